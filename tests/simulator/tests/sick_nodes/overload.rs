//! One tenant fills the bandwidth of all disks.

use super::load::Load;
use simulator::broker::security::quota_of;
use simulator::cluster::Cluster;
use thalweg_base::plant::plant;
use thalweg_base::{ShardId, Span};
use thalweg_runtime::sim::DiskSpeed;

/// Returns a cluster with a light and a heavy producer on each partition.
fn overloaded(seed: u64, bytes_per_second: u64, request_bytes: usize) -> Load {
    let mut load = Load::start(Cluster::down(seed, 1), &[]);
    for node in 0..3 {
        let speed = DiskSpeed {
            bytes_per_second: Some(bytes_per_second * (10 + node as u64) / 11),
            ..DiskSpeed::default()
        };
        load.cluster.set_disk_speed(node, Some(speed));
        load.add_producer(node as i32, 100, Some(Span::millis(50)));
        load.add_producer(node as i32, request_bytes, None);
    }
    load
}

fn term(load: &mut Load) -> u64 {
    let machine = load.cluster.net.world(0).machine(ShardId::ZERO);
    let quorum = machine.and_then(|it| it.parts().controller?.quorum_ref());
    quorum.expect("it runs").term()
}

/// Sets a quota for all clients, and returns how long that takes.
fn set_quota(load: &mut Load, bytes_per_second: f64) -> Span {
    let request = quota_of("ANONYMOUS", &["producer_byte_rate"], Some(bytes_per_second));
    let sent = load.cluster.send_request(1, &request, 1).expect("it runs");
    load.until("the quota is set", Span::seconds(20), |it| {
        use simulator::cluster::Reply;
        use thalweg_wire::messages::AlterClientQuotasRequest;
        let reply = it.cluster.reply::<AlterClientQuotasRequest>(sent);
        matches!(reply, Reply::Received(it) if it.entries[0].error_code == 0)
    })
}

/// Returns the p99 of the light producers, beside five heavy connections to each node.
fn p99_beside_many_connections() -> Span {
    let mut load = overloaded(4, 8_000_000, 200_000);
    for partition in (0..3).cycle().take(3 * 4) {
        load.add_producer(partition, 200_000, None);
    }
    load.run_for(Span::seconds(5));
    let p99 = load.p99_of(Span::seconds(4));
    assert!(load.producers.iter().all(|it| !it.acked.is_empty()));
    p99
}

#[test]
fn a_light_producer_does_not_wait_long_for_a_heavy_one_with_many_connections() {
    let p99 = p99_beside_many_connections();
    assert!(p99 < Span::seconds(1), "{p99:?}");

    let _planted = plant("connections multiply the backlog");
    let p99 = p99_beside_many_connections();
    assert!(p99 > Span::seconds(2), "{p99:?}");
}

#[test]
fn saturated_disks_keep_the_controller_serve_others_and_take_a_quota() {
    for (seed, rate, bytes) in [
        (1, 8_000_000, 900_000),
        (2, 30_000_000, 900_000),
        (3, 8_000_000, 50_000),
    ] {
        let mut load = overloaded(seed, rate, bytes);
        let before = term(&mut load);
        load.run_for(Span::seconds(5));

        let p99 = load.p99_of(Span::seconds(3));
        let took = set_quota(&mut load, 1e6);

        assert!(
            p99 < Span::seconds(1) && took < Span::seconds(2),
            "{seed}: {p99:?}, {took:?}"
        );
        load.run_for(Span::seconds(3));
        let acked = |it: &Load| it.producers[1].acked.len() * bytes;
        let before_quota = acked(&load);
        load.run_for(Span::seconds(20));
        let sent = acked(&load) - before_quota;
        assert!((18_000_000..=22_000_000).contains(&sent), "{seed}: {sent}");
        assert_eq!(term(&mut load), before);
        assert!(load.named.is_empty());
    }
}

#[test]
fn a_backlog_that_is_bounded_only_by_bytes_delays_others_for_seconds() {
    let _planted = plant("staging ignores time");
    let mut load = overloaded(1, 8_000_000, 900_000);
    load.run_for(Span::seconds(5));

    assert!(load.p99_of(Span::seconds(3)) > Span::seconds(2));
}

/// Returns whether the term lasts while every flush takes longer than the election timeout.
fn keeps_the_controller_on_slow_flushes() -> bool {
    let mut load = Load::start(Cluster::down(4, 1), &[]);
    let speed = DiskSpeed {
        per_operation: Span::millis(1_400),
        ..DiskSpeed::default()
    };
    (0..3).for_each(|node| load.cluster.set_disk_speed(node, Some(speed)));
    let before = term(&mut load);
    set_quota(&mut load, 1e6);
    term(&mut load) == before
}

#[test]
fn heartbeats_do_not_wait_for_a_flush() {
    assert!(keeps_the_controller_on_slow_flushes());
    let _planted = plant("heartbeats wait for the disk");
    assert!(!std::panic::catch_unwind(keeps_the_controller_on_slow_flushes).unwrap_or(false));
}

#[test]
fn a_controller_is_elected_although_each_vote_takes_longer_than_the_first_timeout() {
    let mut load = overloaded(5, 2_000_000, 900_000);
    load.observer = 1;
    load.run_for(Span::seconds(10));

    load.cluster.kill(0);

    load.until("node 0 is fenced", Span::seconds(15), |it| {
        let known = it.cluster.metadata(1).expect("it runs");
        !known.is_live(thalweg_base::NodeId(0))
    });
}
