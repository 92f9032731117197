//! Tests of the spread of voters over racks.

use super::Cluster;
use super::scripted::TOPIC;
use simulator::broker::create_topic_request;
use thalweg_base::Span;
use thalweg_shard::testing::RACK_AWARE_SELECTOR;

/// Starts a node in the rack of each letter.
fn in_racks(seed: u64, racks: &str) -> Cluster {
    let mut cluster = Cluster::elastic(seed, &vec![1; racks.len()], racks.len());
    for node in 0..racks.len() {
        cluster.boot_in_rack(node, &racks[node..=node], RACK_AWARE_SELECTOR);
    }
    cluster.advance(Span::seconds(4));
    cluster
}

/// Returns true if a topic can be created after all nodes of rack `a` have failed.
fn survives_first_rack(racks: &str) -> bool {
    let mut cluster = in_racks(911, racks);
    (racks.match_indices('a')).for_each(|(node, _)| cluster.kill(node));
    cluster.advance(Span::seconds(3));
    let request = create_topic_request(TOPIC, 1, &[]);
    let response = cluster.call_within(Span::seconds(3), racks.len() - 1, &request, 7);
    response.is_some_and(|it| it.topics[0].error_code == 0)
}

#[test]
fn the_quorum_survives_the_loss_of_one_of_three_racks() {
    const LAYOUTS: [&str; 3] = ["aaabbbccc", "aaabc", "aabc"];
    assert_eq!(LAYOUTS.map(survives_first_rack), [true; 3]);
}

#[test]
fn votes_return_to_a_rack_that_was_down_and_then_stay() {
    let mut cluster = in_racks(912, "aaabbc");
    cluster.until_healthy();
    cluster.kill(5);
    cluster.until("its vote is replaced", |it| it.voters(0) == [0, 1, 2, 3, 4]);

    cluster.boot_in_rack(5, "c", RACK_AWARE_SELECTOR);
    cluster.until_healthy();

    let voters = cluster.voters(0);
    assert!(voters.ends_with(&[3, 4, 5]), "{voters:?}");
    for _ in 0..100 {
        cluster.advance(Span::millis(30));
        assert_eq!(cluster.voters(0), voters);
    }
}
