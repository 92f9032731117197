//! Planned leader changes under an `acks=1` producer, on links that are slower than the client.

use super::Cluster;
use super::elections::{with_configs, write};
use super::planted::check;
use simulator::broker::{batch_of, produce_of};
use thalweg_base::Span;
use thalweg_runtime::sim::LinkSpeed;

const TOPIC: &str = "t";
const REPLICAS: [usize; 3] = [2, 3, 4];
const LINK_DELAY: Span = Span::millis(20);

/// Writes to whichever node believes that it leads, until `is_done`. Returns the acknowledged
/// values.
fn write_until(
    cluster: &mut Cluster,
    prefix: &str,
    is_done: impl Fn(&mut Cluster) -> bool,
) -> Vec<Vec<u8>> {
    let (mut acked, mut sent) = (Vec::new(), 0);
    cluster.until(prefix, |cluster| {
        for node in REPLICAS {
            if cluster.serves(node) && cluster.leader(node, TOPIC, 0) == Some(node) {
                sent += 1;
                let value = format!("{prefix} {sent}").into_bytes();
                let request = produce_of(TOPIC, 0, 1, batch_of(&value));
                let response = cluster.call_within(Span::seconds(1), node, &request, 9);
                let code = response.map(|it| it.responses[0].partition_responses[0].error_code);
                acked.extend((code == Some(0)).then_some(value));
            }
        }
        is_done(cluster)
    });
    acked
}

fn with_slow_links(seed: u64) -> Cluster {
    let mut cluster = with_configs(seed, 1, &[&[2, 3, 4]], &[]);
    // A leader that is the controller would learn of the change before its followers.
    assert!(!REPLICAS.contains(&cluster.controller_node()));
    let speed = LinkSpeed {
        delay: LINK_DELAY,
        connection_delay_max: Span(0),
        bytes_per_second: None,
    };
    for from in REPLICAS {
        (REPLICAS.iter()).for_each(|to| cluster.net.set_link(from, *to, speed));
    }
    cluster
}

/// Restarts the preferred leader. Returns how many acknowledged records its shutdown has lost, and
/// how many its return.
fn lost_in_a_restart(seed: u64) -> [usize; 2] {
    let (mut cluster, leader) = (with_slow_links(seed), REPLICAS[0]);

    cluster.stop(leader);
    let leaving = write_until(&mut cluster, "it stops", |it| !it.is_up(leader));
    cluster.boot(leader);
    let returning = write_until(&mut cluster, "it leads again", |it| {
        it.serves(leader)
            && REPLICAS
                .iter()
                .all(|node| it.leader(*node, TOPIC, 0) == Some(leader))
    });
    cluster.until_healthy();
    write(&mut cluster, 0, "last");

    let stream = cluster.place(TOPIC, 0).stream;
    let stored = cluster.values_on_disk(leader, stream);
    [leaving, returning].map(|acked| {
        assert!(!acked.is_empty(), "seed {seed}: nothing was written");
        acked.iter().filter(|it| !stored.contains(it)).count()
    })
}

#[test]
fn a_shutdown_and_a_preferred_election_lose_no_acks_1_record() {
    for seed in 1..=3 {
        assert_eq!(lost_in_a_restart(seed), [0, 0], "seed {seed}");
    }
}

#[test]
fn acks_1_waits_for_no_follower_while_a_new_leader_keeps_the_partition() {
    let (mut cluster, preferred) = (with_slow_links(1), REPLICAS[0]);
    cluster.kill(preferred);
    let successor = |it: &mut Cluster| it.leader(0, TOPIC, 0).filter(|it| *it != preferred);
    cluster.until("another node leads", |it| successor(it).is_some());
    let leader = successor(&mut cluster).expect("it leads");
    cluster.boot(preferred);
    cluster.until("it is in the ISR", |it| it.set_of(TOPIC, 0).has_full_isr());
    cluster.advance(Span::millis(200));

    let request = produce_of(TOPIC, 0, 1, batch_of(b"prompt"));
    let response = cluster.call_within(LINK_DELAY, leader, &request, 9);

    let code = response.map(|it| it.responses[0].partition_responses[0].error_code);
    assert_eq!(code, Some(0));
    cluster.until("it leads again", |it| {
        it.leader(0, TOPIC, 0) == Some(preferred)
    });
}

/// Stops the leader after a burst that the `slow` followers need `seconds` to receive. Returns
/// whether records are lost, and whether another replica led within 3 s.
fn stop_beside(seed: u64, slow: &[usize], seconds: u64) -> (bool, bool) {
    let (mut cluster, leader) = (with_configs(seed, 1, &[&[2, 3, 4]], &[]), REPLICAS[0]);
    let speed = LinkSpeed {
        bytes_per_second: Some(20_000),
        ..LinkSpeed::default()
    };
    (slow.iter()).for_each(|to| cluster.net.set_link(leader, *to, speed));
    let values = Vec::from_iter((0..5 * seconds).map(|it| format!("{it:4000}").into_bytes()));
    for value in &values {
        let response = cluster.call(leader, &produce_of(TOPIC, 0, 1, batch_of(value)), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    let start = cluster.net.now();
    cluster.stop(leader);
    cluster.until("another replica leads", |it| {
        it.leader(0, TOPIC, 0).is_some_and(|node| node != leader)
    });
    let is_prompt = cluster.net.now().since(start) < Span::seconds(3);
    cluster.until("it has stopped", |it| !it.is_up(leader));
    (slow.iter()).for_each(|to| cluster.net.set_link(leader, *to, LinkSpeed::default()));
    cluster.boot(leader);
    cluster.until_healthy();
    write(&mut cluster, 0, "last");

    let stream = cluster.place(TOPIC, 0).stream;
    let stored = cluster.values_on_disk(leader, stream);
    (!stored.starts_with(&values), is_prompt)
}

#[test]
fn a_shutdown_beside_a_slow_follower_is_prompt_and_loses_no_acks_1_record() {
    let outcomes = [(false, true), (true, false)];
    check("a stop waits for all followers", outcomes, || {
        stop_beside(4, &[3], 20)
    });
    assert_eq!(stop_beside(5, &[4], 20), (false, true));
}

#[test]
fn a_shutdown_waits_for_the_first_of_two_slow_followers() {
    assert_eq!(stop_beside(6, &[3, 4], 5), (false, false));
}
