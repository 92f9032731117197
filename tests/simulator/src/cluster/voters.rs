//! The voters that a healthy cluster has, and tests of their spread over racks.

use std::collections::BTreeSet;

use super::Cluster;
use super::scripted::TOPIC;
use crate::broker::create_topic_request;
use thalweg_base::{NodeId, Span};
use thalweg_shard::testing::RACK_AWARE_SELECTOR;

impl Cluster {
    /// Returns true if a node knows as many voters as the roles and racks allow, and no rack of
    /// three or more has half of them.
    pub fn has_all_voters(&mut self, node: usize) -> bool {
        let controllers = self.deployment.controllers;
        let candidates = if controllers > 0 {
            controllers
        } else {
            self.nodes
        };
        let Some(quorum) = self.quorum_of(node) else {
            return false;
        };
        let (known, voters) = (quorum.metadata(), &quorum.voters().voters);
        let rack = |node: NodeId| known.member(node)?.rack.as_deref();
        let racks = Vec::from_iter((0..candidates as u16).map(NodeId).map(rack));
        let distinct = BTreeSet::from_iter(racks.iter().copied());
        // The number of voters is odd.
        let usual = [0, 1, 1, 3, 3][..].get(candidates).copied().unwrap_or(5);
        if distinct.len() < 3 {
            return voters.len() >= usual;
        }
        let size = |of| racks.iter().filter(|it| *it == of).count();
        let usable: usize = distinct.iter().map(|it| size(it).min(2)).sum();
        let votes = |of| voters.iter().filter(|it| rack(**it) == of).count();
        voters.len() >= if usable < 5 { 3 } else { usual }
            && distinct.iter().all(|it| votes(*it) * 2 < voters.len())
    }
}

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
