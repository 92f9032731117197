//! Finds the partitions that prevent the emptying of a node, and the records that prevent its
//! removal.

use std::collections::BTreeSet;

use crate::Failure;
use thalweg_client::admin::assignments::{Assignment, Reassignment};
use thalweg_client::admin::status::Partitions;
use thalweg_cluster::INTERNAL_TOPICS;
use thalweg_wire::set_aside::Listing;

/// The state of the cluster. All ids are broker ids.
#[derive(Debug, Default)]
pub struct Layout {
    /// The brokers that are not fenced.
    pub running: BTreeSet<i32>,
    /// The brokers that are running, with working disks.
    pub up: BTreeSet<i32>,
    /// The brokers that are not cordoned, whether they are up or not.
    pub open: BTreeSet<i32>,
    pub partitions: Vec<Assignment>,
}

/// Why a node cannot be emptied.
#[derive(Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// These partitions have no leader to copy from, so the node may have their last copy.
    NoLeader(Partitions),
    /// No other broker can take a replica of these partitions.
    NoSuccessor(Partitions),
}

impl Obstacle {
    /// Returns false if the obstacle may be the product of an inconsistent layout. Reassignments
    /// and replicas are read by two requests, and a move that starts between them looks like a
    /// higher replication factor. The `previous` check cannot have been misled by the same moves.
    pub fn is_confirmed(&self, previous: Option<&Self>) -> bool {
        matches!(self, Self::NoLeader(_)) || previous == Some(self)
    }
}

/// Checks that each replica of `node` has a source and a successor. Once the emptying `has_started`
/// a successor may be down, as the controller waits for it.
pub fn check(node: i32, layout: &Layout, has_started: bool) -> Result<(), Obstacle> {
    let (mut leaderless, mut stuck) = (Partitions::default(), Partitions::default());
    let all = layout.partitions.iter();
    for it in all.filter(|it| it.replicas.contains(&node)) {
        if it.leader.is_none() {
            leaderless.add(&it.topic, it.partition);
        }
        let target = it.target();
        let is_successor =
            |id: &i32| !target.contains(id) && (has_started || layout.up.contains(id));
        let can_move =
            layout.open.iter().any(is_successor) || reduction(node, it, layout).is_some();
        if target.contains(&node) && !can_move {
            stuck.add(&it.topic, it.partition);
        }
    }
    match (leaderless.is_empty(), stuck.is_empty()) {
        (false, _) => Err(Obstacle::NoLeader(leaderless)),
        (true, false) => Err(Obstacle::NoSuccessor(stuck)),
        (true, true) => Ok(()),
    }
}

/// Returns the reassignment that takes `node` out of a partition of an internal topic, if the
/// remaining cluster is too small for its replicas. The cluster has chosen their number itself, and
/// raises it again when a node joins.
pub fn reduction(node: i32, partition: &Assignment, layout: &Layout) -> Option<Reassignment> {
    let mut replicas = partition.target();
    let is_needed = INTERNAL_TOPICS.contains(&partition.topic.as_str())
        && replicas.contains(&node)
        && layout.open.iter().all(|id| replicas.contains(id));
    replicas.retain(|id| *id != node);
    (is_needed && !replicas.is_empty()).then(|| partition.reassigned_to(replicas))
}

/// Checks a running node's answer to `list_set_aside`. A removed node cannot start again to
/// serve the records that it keeps.
pub fn check_listing(node: u16, listing: Result<Option<Listing>, Failure>) -> Result<(), Failure> {
    match listing {
        Ok(Some(listing)) if !listing.copies.is_empty() => Err(Failure::failed(format!(
            "node {node} is not removed, as it has set aside records that no other node is known \
             to have: restore or delete them with 'thalweg cluster set-aside'"
        ))),
        Ok(Some(listing)) if listing.has_former_replicas => Err(Failure::try_again(format!(
            "node {node} is not removed, as it keeps replicas that have moved away until their \
             partitions have running leaders and its disk works; see 'thalweg cluster status'"
        ))),
        Ok(_) => Ok(()),
        // A node that has just failed is fenced during the retries.
        Err(failure) => Err(Failure::try_again(format!(
            "node {node} is not removed, as it runs but cannot be asked for the records that it \
             has set aside ({}); stop it to remove it without that check",
            failure.message
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the removal of broker 1 of four, for a topic with one partition per list.
    fn obstacle(up: &[i32], lists: &[&[i32]], has_started: bool) -> String {
        let assignment = |(partition, replicas): (i32, &&[i32])| Assignment {
            topic: "t".to_owned(),
            partition,
            leader: replicas.iter().copied().find(|id| up.contains(id)),
            replicas: replicas.to_vec(),
            ..Assignment::default()
        };
        let layout = Layout {
            running: up.iter().copied().collect(),
            up: up.iter().copied().collect(),
            open: (1..=4).collect(),
            partitions: (0..).zip(lists).map(assignment).collect(),
        };
        match check(1, &layout, has_started) {
            Err(Obstacle::NoLeader(partitions)) => format!("no leader: {partitions}"),
            Err(Obstacle::NoSuccessor(partitions)) => format!("no successor: {partitions}"),
            Ok(()) => "none".to_owned(),
        }
    }

    #[test]
    fn a_missing_successor_counts_only_if_two_checks_in_a_row_name_the_same_partitions() {
        let stuck = |partition| {
            let mut partitions = Partitions::default();
            partitions.add("t", partition);
            Obstacle::NoSuccessor(partitions)
        };

        assert!(!stuck(0).is_confirmed(None));
        assert!(!stuck(0).is_confirmed(Some(&stuck(1))));
        assert!(stuck(0).is_confirmed(Some(&stuck(0))));
    }

    #[test]
    fn a_last_copy_or_a_missing_successor_prevents_the_removal_and_is_named() {
        let dead = obstacle(&[2, 3], &[&[1, 2], &[1], &[1, 4]], false);
        let full = obstacle(&[1, 2, 3], &[&[1, 2], &[1, 2, 3]], false);

        assert_eq!([dead, full], ["no leader: t 1-2", "no successor: t 1"]);
    }

    #[test]
    fn only_an_internal_topic_in_a_cluster_that_becomes_too_small_loses_a_replica() {
        let layout = Layout {
            open: (1..=3).collect(),
            ..Layout::default()
        };
        let reduced = |topic: &str, replicas: &[i32]| {
            let partition = Assignment {
                topic: topic.to_owned(),
                replicas: replicas.to_vec(),
                ..Assignment::default()
            };
            reduction(1, &partition, &layout).map(|it| it.replicas)
        };

        assert_eq!(reduced("__consumer_offsets", &[3, 1, 2]), Some(vec![3, 2]));
        assert_eq!(reduced("orders", &[3, 1, 2]), None);
        // Broker 3 is down, but may return.
        assert_eq!(reduced("__consumer_offsets", &[1, 2]), None);
    }

    #[test]
    fn a_running_node_is_removed_only_if_it_keeps_nothing_or_runs_an_older_release() {
        let is_retried = |listing| check_listing(1, listing).map_err(|it| it.is_retriable());
        let mut with_former_replicas = Listing::default();
        with_former_replicas.has_former_replicas = true;

        assert_eq!(is_retried(Ok(Some(Listing::default()))), Ok(()));
        assert_eq!(is_retried(Ok(None)), Ok(()));
        assert_eq!(is_retried(Ok(Some(with_former_replicas))), Err(true));
        assert_eq!(is_retried(Err(Failure::failed("no route"))), Err(true));
    }

    #[test]
    fn a_successor_that_restarts_does_not_end_a_removal_in_progress() {
        assert_eq!(obstacle(&[1, 2, 3], &[&[1, 2, 3]], true), "none");
        assert_eq!(
            obstacle(&[1, 2, 3], &[&[1, 2, 3, 4]], true),
            "no successor: t 0"
        );
    }
}
