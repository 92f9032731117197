//! What a demoted node does, and what a sick leader or controller gives up by itself.

use super::load::{Load, TOPIC};
use simulator::broker::{batch_of, create_topic_request, produce_of};
use simulator::cluster::Cluster;
use simulator::cluster::sickness::Sickness;
use thalweg_base::condition::SlowCause;
use thalweg_base::plant::plant;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::AUTO_DEMOTE_KEY;
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse};
use thalweg_runtime::sim::{LinkLoss, LinkSpeed, logged};
use thalweg_wire::messages::MetadataRequest;

const SECOND: Span = Span::seconds(1);

/// Returns three nodes whose leaders are all busy, and whose observer is not `sick`.
fn busy(seed: u64, shards: u16, sick: usize, demotes: bool) -> Load {
    let mut cluster = Cluster::down(seed, shards);
    (cluster.broker_configs).push((AUTO_DEMOTE_KEY, demotes.to_string()));
    let mut load = Load::start(cluster, &[]);
    for partition in 0..3 {
        load.add_producer(partition, 10_000, Some(Span::millis(20)));
    }
    load.observer = (sick + 1) % 3;
    load.run_for(SECOND);
    load
}

impl Load {
    fn request(&mut self, request: BalanceRequest) {
        let response = self.cluster.balance(self.observer, request);
        assert_eq!(response, BalanceResponse::Accepted);
    }

    fn sicken(&mut self, node: usize, sickness: Sickness) {
        (self.cluster).sicken(node, sickness, |_| LinkSpeed::default());
    }

    fn leads(&mut self, node: usize) -> bool {
        (0..3).any(|partition| self.leader(partition) == Some(node))
    }

    fn isrs_with(&mut self, node: usize) -> usize {
        let known = self.cluster.metadata(self.observer).expect("it runs");
        let places = known.topic(TOPIC).expect("it exists").partitions();
        let sets = places.filter_map(|it| known.set(it.set?));
        sets.filter(|it| it.is_in_sync(NodeId(node as u16))).count()
    }
}

#[test]
fn a_demotion_and_its_end_lose_no_record_with_acks_1_even_from_a_sick_node() {
    let sicknesses = [
        Sickness::NarrowDisk(300_000),
        Sickness::NarrowLink(300_000),
        Sickness::Lossy(5),
    ];
    for (seed, sickness) in (1..).zip(sicknesses) {
        let mut load = busy(seed, 2, 1, false);
        (0..3).for_each(|it| load.add_producer(it, 100, Some(Span::millis(2))).acks = 1);
        load.sicken(1, sickness);
        load.run_for(Span::seconds(3));

        load.request(BalanceRequest::Demote(NodeId(1)));

        load.until("it is out", Span::seconds(8), |it| {
            !it.leads(1) && it.isrs_with(1) == 0
        });
        load.run_for(SECOND);
        assert!(load.p99_of(SECOND) < Span::millis(10), "{sickness:?}");
        load.cluster.cure(1);
        (0..3).for_each(|from| load.cluster.net.set_link(from, 1, LinkSpeed::default()));
        load.request(BalanceRequest::Promote(NodeId(1)));
        load.until("it leads again", Span::seconds(20), |it| it.leads(1));
        load.run_for(SECOND);
        load.check_records();
    }
}

#[test]
fn a_demoted_node_goes_on_copying_and_serves_at_once_where_min_isr_needs_it() {
    for is_clean in [false, true] {
        let mut load = busy(4, 1, 2, true);
        load.request(BalanceRequest::Demote(NodeId(2)));
        load.run_for(Span::seconds(5));
        assert_eq!(load.isrs_with(2), 0);

        match is_clean {
            true => load.cluster.stop(1),
            false => load.cluster.kill(1),
        }

        assert!(load.p99_of(Span::seconds(2)) < Span::millis(300));
        assert!(load.isrs_with(2) == 3 && !load.leads(2));
        let known = load.cluster.metadata(0).expect("it runs");
        assert_eq!(known.condition(NodeId(1)).is_stopped, is_clean);
        load.cluster.boot(1);
        load.until("it is out again", Span::seconds(5), |it| {
            it.isrs_with(2) == 0
        });
        load.request(BalanceRequest::Promote(NodeId(2)));
        load.check_records();
    }
}

#[test]
fn a_move_to_a_demoted_node_completes() {
    let mut load = Load::start(Cluster::down_of(5, &[1; 4]), &[]);
    load.add_producer(0, 1_000, Some(Span::millis(20)));
    load.request(BalanceRequest::Demote(NodeId(3)));

    load.cluster.reassign_all(TOPIC, Some(&[3, 2, 1]));

    let has_moved = |it: &mut Load| it.cluster.is_on(TOPIC, &[3, 2, 1]) && it.isrs_with(3) == 0;
    load.until("it has moved", Span::seconds(20), has_moved);
    assert!(!load.leads(3));
}

#[test]
fn a_slow_node_is_named_but_stays_if_demotion_is_off_and_a_controller_hands_over() {
    let mut load = busy(6, 1, 0, false);
    assert_eq!(load.cluster.controller_node(), 0);

    load.sicken(0, Sickness::SlowDisk(100));
    load.run_for(Span::seconds(5));

    let known = load.cluster.metadata(1).expect("it runs");
    let condition = known.condition(NodeId(0));
    assert_eq!(
        (condition.slow, condition.demoted_by),
        (Some(SlowCause::Disk), None)
    );
    assert!(load.leads(0) && load.cluster.controller_node() != 0);
}

#[test]
fn a_second_slow_node_is_named_and_not_demoted() {
    let mut load = busy(7, 1, 2, true);
    load.sicken(2, Sickness::SlowDisk(100));
    load.run_for(Span::seconds(5));

    load.sicken(1, Sickness::SlowDisk(100));
    load.run_for(Span::seconds(5));

    let known = load.cluster.metadata(0).expect("it runs");
    let states = [0, 1, 2].map(|it| (known.is_slow(NodeId(it)), known.is_demoted(NodeId(it))));
    assert_eq!(states, [(false, false), (true, false), (true, true)]);
}

fn a_leader_whose_large_packets_vanish() {
    let mut load = busy(8, 1, 2, false);

    load.sicken(2, Sickness::WrongMtu);

    load.until("it resigns", Span::seconds(6), |it| !it.leads(2));
    load.run_for(Span::seconds(3));
    assert!(load.p99_of(Span::seconds(5)) < Span::millis(10));
}

#[test]
fn a_leader_that_cannot_replicate_resigns_although_its_links_come_back() {
    a_leader_whose_large_packets_vanish();
}

#[test]
#[should_panic(expected = "never: it resigns")]
fn a_leader_that_takes_its_links_for_progress_is_noticed() {
    let _planted = plant("a link counts as progress");
    a_leader_whose_large_packets_vanish();
}

fn a_leader_whose_only_follower_gets_no_large_packets(seed: u64, is_demoted: bool) {
    let mut request = create_topic_request(TOPIC, 3, &[("min.insync.replicas", "1")]);
    request.topics[0].replication_factor = 2;
    let mut cluster = Cluster::down(seed, 1);
    (cluster.broker_configs).push((AUTO_DEMOTE_KEY, "false".to_owned()));
    let mut load = Load::start_with(cluster, &request);
    let (leader, follower) = (load.replicas(0)[0], load.replicas(0)[1]);
    load.observer = leader;
    load.add_producer(0, 10_000, Some(Span::millis(20)));
    if is_demoted {
        load.request(BalanceRequest::Demote(NodeId(follower as u16)));
    }
    load.run_for(SECOND);

    load.sicken(follower, Sickness::WrongMtu);

    for _ in 0..100 {
        load.run_for(Span::millis(100));
        assert_eq!(load.leader(0), Some(leader), "it has resigned");
    }
    assert!(load.p99_of(SECOND) < Span::millis(10));
}

#[test]
fn a_healthy_leader_does_not_resign_for_one_failing_link() {
    for seed in 10..14 {
        a_leader_whose_only_follower_gets_no_large_packets(seed, seed % 2 == 0);
    }
}

#[test]
#[should_panic(expected = "it has resigned")]
fn a_leader_that_resigns_for_one_failing_link_is_noticed() {
    let _planted = plant("a leader resigns for one failing link");
    for seed in 10..14 {
        a_leader_whose_only_follower_gets_no_large_packets(seed, false);
    }
}

/// The disk needs 45 s for the backlog, and 2.5 s for one read of a catch-up.
fn a_backlog_for_a_very_narrow_disk() {
    let mut load = busy(11, 1, 2, false);
    load.sicken(2, Sickness::NarrowDisk(200_000));
    load.run_for(Span::seconds(6));

    (load.producers.iter_mut()).for_each(|it| it.interval = Some(Span::seconds(100)));

    load.until("it catches up", Span::seconds(70), |it| {
        it.isrs_with(2) == 3
    });
}

#[test]
fn a_disk_that_takes_seconds_for_each_write_of_a_catch_up_is_kept_busy() {
    a_backlog_for_a_very_narrow_disk();
}

#[test]
#[should_panic(expected = "never: it catches up")]
fn a_catch_up_that_counts_as_a_hung_disk_is_noticed() {
    let _planted = plant("a long write of a catch-up is a hung disk");
    a_backlog_for_a_very_narrow_disk();
}

#[test]
fn a_healthy_controller_stays_beside_a_demoted_node_whose_large_packets_vanish() {
    let mut load = busy(8, 1, 2, false);
    load.sicken(2, Sickness::WrongMtu);
    load.run_for(Span::seconds(10));
    let controller = load.cluster.controller_node();

    for _ in 0..70 {
        load.run_for(Span::seconds(1));
        assert_eq!(load.cluster.controller_node(), controller);
    }
}

#[test]
fn a_node_that_large_metadata_changes_do_not_reach_stays_cut_off_and_is_fenced() {
    let mut load = Load::start(Cluster::down(9, 1), &[]);
    load.add_producer(2, 100, Some(Span::millis(100)));
    assert_eq!(load.leader(2), Some(2));
    load.sicken(2, Sickness::WrongMtu);

    let long = "1:1,".repeat(500) + "1:1";
    let configs = [("leader.replication.throttled.replicas", &*long)];
    load.cluster
        .call(0, &create_topic_request("large", 1, &configs), 7);

    load.until("it is replaced", Span::seconds(5), |it| {
        it.leader(2) != Some(2)
    });
    for _ in 0..50 {
        load.run_for(Span::millis(100));
        let metadata = load
            .cluster
            .call(2, &MetadataRequest::default().with_topics(None), 12);
        let mut partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        assert!(
            partitions.all(|it| it.leader_id.0 < 0),
            "it names a stale leader"
        );
    }
    load.cluster.cure(2);
    load.check_records();
}

#[test]
fn a_node_that_is_demoted_for_its_network_closes_the_connections_of_producers_only() {
    let mut load = busy(10, 1, 2, true);
    let request = produce_of(TOPIC, 2, -1, batch_of(b"the last one"));
    let producer = load.cluster.send_request(2, &request, 9).expect("it runs");
    let other = load
        .cluster
        .send_request(2, &MetadataRequest::default(), 12);

    load.sicken(2, Sickness::NarrowLink(300_000));

    load.until("it leads nothing", Span::seconds(5), |it| !it.leads(2));
    load.until("it is closed", SECOND, |it| {
        it.cluster.closed.contains(&producer.end)
    });
    assert!(!load.cluster.closed.contains(&other.expect("it runs").end));
}

#[test]
fn a_node_whose_control_connection_is_blocked_is_fenced_without_its_help() {
    for (from, to) in [(2, 0), (0, 2)] {
        let mut load = Load::start(Cluster::down(12, 1), &[]);
        let loss = LinkLoss {
            drops_full_segments: true,
            ..LinkLoss::default()
        };
        load.cluster.net.losses.insert((from, to), loss);

        // The request is forwarded, and its change replicated, again on each new link.
        let long = "1:1,".repeat(500) + "1:1";
        let configs = [("leader.replication.throttled.replicas", &*long)];
        load.cluster
            .send_request(from, &create_topic_request("large", 1, &configs), 7);

        load.until("it is replaced", Span::seconds(2), |it| !it.leads(2));
    }
}

#[test]
fn a_slow_node_an_isr_shrink_and_the_loss_of_the_controller_are_logged_once() {
    let count = |lines: &[String], text| lines.iter().filter(|it| it.contains(text)).count();
    let mut load = busy(11, 2, 2, true);

    let of_cut = logged(|| {
        load.cluster.net.cut(1, 2);
        load.run_for(Span::seconds(3));
    });
    load.cluster.net.heal();
    load.until("it heals", Span::seconds(5), |it| it.cluster.is_healthy());
    let of_sickness = logged(|| {
        load.sicken(2, Sickness::SlowDisk(100));
        load.run_for(Span::seconds(8));
    });
    let of_loss = logged(|| {
        [0, 2].into_iter().for_each(|it| load.cluster.kill(it));
        load.cluster.advance(Span::seconds(8));
    });

    assert_eq!(
        count(&of_cut, "a replica has left the ISR"),
        2,
        "{of_cut:?}"
    );
    let named = "node 2 is slow, probably because of its disk, and is demoted";
    let warnings = [count(&of_sickness, named), count(&of_sickness, "WARN")];
    assert_eq!(warnings, [3, 3], "one on each node: {of_sickness:?}");
    assert_eq!(count(&of_loss, "there is no controller"), 1, "{of_loss:?}");
}

#[test]
fn a_change_of_the_controller_is_logged_by_each_node() {
    let mut load = busy(11, 1, 0, true);

    let lines = logged(|| {
        load.cluster.stop(0);
        load.run_for(Span::seconds(3));
    });

    let count = |text| lines.iter().filter(|it| it.contains(text)).count();
    let changes = count("the controller has changed from node 0");
    assert!((2..=3).contains(&changes), "{lines:?}");
    assert_eq!(
        count("another leader now: 0, without one: 0"),
        0,
        "{lines:?}"
    );
}

/// Returns in how many of some runs a controller that loses packets fences a healthy node.
fn runs_that_fence_a_healthy_node() -> usize {
    let fences = |seed: &u64| {
        let mut load = busy(*seed, 1, 0, true);
        load.sicken(0, Sickness::Lossy(15));
        // All retransmissions from one node fail.
        load.cluster.net.cut_one_way(1, 0);
        (0..250).any(|_| {
            load.run_for(Span::millis(10));
            !load
                .cluster
                .metadata(2)
                .expect("it runs")
                .is_live(NodeId(1))
        })
    };
    (10..16).filter(fences).count()
}

#[test]
fn a_controller_that_loses_packets_fences_no_healthy_node() {
    assert_eq!(runs_that_fence_a_healthy_node(), 0);
    let _planted = plant("a controller trusts its links");
    assert!(runs_that_fence_a_healthy_node() > 0);
}
