//! What a demotion means for the replicas, and how far a demoted node is behind.
//!
//! A demoted node joins an ISR as soon as that needs it. So while it keeps up, another node may
//! stop, and while it is behind, such a stop halts writes until it has caught up.

use std::collections::BTreeSet;

use super::{Node, Status};
use thalweg_wire::disk_use::FollowerLag;
use thalweg_wire::messages::metadata_response::MetadataResponsePartition;

/// A demoted node with less lag keeps up. The records of a relaxed topic alone may take a second.
const KEEPS_UP_MS: u64 = 2_000;
/// A demoted node stays in an ISR that has fewer other replicas.
const OTHERS_IN_SYNC_MIN: usize = 2;

const MEANING: &str = "A demoted node hands over its leaderships, and goes on copying outside \
    each ISR that has enough other replicas, so that those writes do not wait for it.";

/// The replicas of a node that are outside the ISR because it is demoted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeptOut {
    pub partitions: usize,
    /// The partitions that have since lost another replica, and whose commits wait for this one.
    pub awaited: usize,
    /// The broker ids of the leaders of both kinds.
    pub leaders: BTreeSet<i32>,
}

/// Returns how many other replicas an ISR needs to do without a demoted one. With fewer, commits
/// wait for that replica, even if `minimum`, the partition's min ISR, is 1.
pub(super) fn others_needed(minimum: usize) -> usize {
    minimum.max(OTHERS_IN_SYNC_MIN)
}

impl Node {
    fn is_demoted_and_copying(&self) -> bool {
        let is_copying = self.is_up && !self.is_storage_offline && !self.is_empty;
        is_copying && self.condition.demoted_by.is_some()
    }
}

impl Status {
    /// Returns the replicas of a partition that are outside its ISR because they are demoted.
    pub(super) fn kept_out_of(
        &self,
        minimum: usize,
        partition: &MetadataResponsePartition,
    ) -> Vec<i32> {
        match partition.isr_nodes.len() >= others_needed(minimum) {
            true => self.demoted_outside_isr(partition),
            false => Vec::new(),
        }
    }

    /// Returns the demoted replicas that a partition's commits wait for, because its ISR has become
    /// too small since they left it. That happens even if `minimum` is 1.
    pub(super) fn awaited_by(
        &self,
        minimum: usize,
        partition: &MetadataResponsePartition,
    ) -> Vec<i32> {
        let was_kept_out = partition.replica_nodes.len() > others_needed(minimum);
        match was_kept_out && partition.isr_nodes.len() < others_needed(minimum) {
            true => self.demoted_outside_isr(partition),
            false => Vec::new(),
        }
    }

    fn demoted_outside_isr(&self, partition: &MetadataResponsePartition) -> Vec<i32> {
        let isr = &partition.isr_nodes;
        if partition.leader_id.0 < 0 {
            return Vec::new();
        }
        let outside = partition
            .replica_nodes
            .iter()
            .filter(|it| !isr.contains(it));
        let is_demoted = |id: &i32| self.nodes.get(id).is_some_and(Node::is_demoted_and_copying);
        outside.map(|id| id.0).filter(is_demoted).collect()
    }

    /// Returns how far a node is behind on the replicas that its demotion keeps out of the ISR, or
    /// `None` if there are none, or one of their leaders has not reported that.
    pub(super) fn demoted_lag(&self, node: &Node) -> Option<FollowerLag> {
        let lags = node.kept_out.leaders.iter().map(|leader| {
            let reported = self.nodes.get(leader)?.follower_lags.as_ref()?;
            reported.0.get(&node.id).copied()
        });
        let lags: Vec<FollowerLag> = lags.collect::<Option<_>>()?;
        lags.into_iter().reduce(FollowerLag::worse)
    }

    /// Returns true if a demoted node is known to be able to join the ISRs at once.
    fn keeps_up(&self, node: &Node) -> bool {
        let lag = self.demoted_lag(node);
        lag.is_some_and(|it| it.ms < KEEPS_UP_MS && !it.is_catching_up)
    }

    /// Returns a demoted node that would have to take the place of `node`, and does not keep up.
    pub(super) fn lagging_substitute(&self, node: &Node) -> Option<&Node> {
        let mut substitutes = node.substitutes.iter().filter_map(|id| self.nodes.get(id));
        substitutes.find(|it| !self.keeps_up(it))
    }

    /// Returns the sentences that say what a node's demotion means, and what follows from it.
    pub(super) fn explain_demotion(&self, node: &Node) -> String {
        let KeptOut {
            partitions,
            awaited,
            ..
        } = node.kept_out;
        let count = partitions + awaited;
        if count == 0 {
            return MEANING.to_owned();
        }
        let lag = match self.demoted_lag(node) {
            None => "It is unknown how far it is behind.".to_owned(),
            Some(_) if self.keeps_up(node) => {
                "It keeps up, and can take the place of another node at once.".to_owned()
            }
            Some(lag) => format!(
                "It is {}, and can take the place of another node only once it has caught up.",
                match lag.ms / 1_000 {
                    0 => "catching up".to_owned(),
                    seconds => format!("at least {seconds} s behind"),
                }
            ),
        };
        let noun = if count == 1 {
            "partition"
        } else {
            "partitions"
        };
        let waits = match awaited {
            0 => String::new(),
            _ => format!(" Writes with acks=all to {awaited} of them wait for that."),
        };
        format!("{MEANING} That is why it is outside the ISR of {count} {noun}. {lag}{waits}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{brokers, partition};
    use super::*;
    use thalweg_wire::codes::CONDITION;
    use thalweg_wire::disk_use::FollowerLags;

    /// Returns the status of one partition, which node 1 leads, beside the demoted node 3.
    fn status_of(replicas: &[i32], isr: &[i32], minimum: usize, missing: i32) -> Status {
        let (mut brokers, only) = (brokers(missing), partition(1, replicas, isr));
        let condition = json!({"demoted_by": "operator"}).to_string();
        (brokers[2].unknown_tagged_fields).insert(CONDITION, condition.into());
        let mut status = Status::of(&brokers, [(minimum, &only)].into_iter());
        status.classify("t", minimum, &only);
        status
    }

    fn with_lag(ms: u64, is_catching_up: bool) -> Status {
        let mut status = status_of(&[1, 2, 3], &[1, 2], 2, 0);
        let lags = FollowerLags([(3, FollowerLag { ms, is_catching_up })].into());
        status.nodes.get_mut(&1).expect("it exists").follower_lags = Some(lags);
        status
    }

    #[test]
    fn the_missing_replicas_of_a_demoted_node_are_its_consequence_and_no_second_fault() {
        let status = with_lag(30, false);

        let (text, json) = (status.to_string(), status.to_json());

        assert_eq!(status.problems(), ["node 3 is demoted"]);
        assert!(text.contains(MEANING) && !text.contains("lack"), "{text}");
        assert!(text.contains("ISR of 1 partition. It keeps up"), "{text}");
        assert_eq!(status.may_stop(), [1, 2, 3]);
        assert_eq!(json["nodes"][2]["kept_out_of_isr"], 1);
        assert_eq!(json["nodes"][2]["demoted_lag_ms"], 30);
        assert_eq!(json["is_healthy_apart_from_slow_nodes"], true);
        assert_eq!(json["is_replication_healthy"], false);
    }

    #[test]
    fn no_other_node_may_stop_unless_the_demoted_one_is_known_to_keep_up() {
        for (status, words) in [
            (with_lag(26_400, false), "It is at least 26 s behind"),
            (
                status_of(&[1, 2, 3], &[1, 2], 1, 0),
                "It is unknown how far",
            ),
            (with_lag(100, true), "It is catching up"),
            (
                status_of(&[1, 2, 3], &[1, 2], 2, 0),
                "It is unknown how far",
            ),
        ] {
            let reason = status.why_needed(&status.nodes[&2]).expect("it is needed");

            assert!(status.to_string().contains(words), "{status}");
            assert_eq!(status.may_stop(), [3]);
            assert!(reason.contains("demoted node 3"), "{reason}");
            assert_eq!(status.to_json()["nodes"][1]["waits_for_demoted"], true);
        }
    }

    #[test]
    fn a_replica_that_the_demotion_does_not_explain_is_still_a_fault() {
        let lacking = "partitions that lack a replica in sync: 1".to_owned();
        for status in [
            status_of(&[1, 3], &[1], 1, 0),
            status_of(&[1, 2, 3], &[1, 2], 3, 0),
            status_of(&[1, 2, 3], &[1, 3], 2, 0),
            status_of(&[1, 2, 3], &[1, 2], 2, 3),
            status_of(&[1, 2, 3, 4], &[1, 2], 2, 0),
        ] {
            assert!(status.problems().contains(&lacking), "{status}");
            assert!(!status.is_healthy_apart_from_slow_nodes(), "{status}");
        }
    }

    #[test]
    fn the_lag_and_the_outage_are_shown_when_another_node_has_failed() {
        for minimum in [1, 2] {
            let mut status = status_of(&[1, 2, 3], &[1], minimum, 2);
            let (ms, is_catching_up) = (22_000, true);
            let lags = FollowerLags([(3, FollowerLag { ms, is_catching_up })].into());
            status.nodes.get_mut(&1).expect("it exists").follower_lags = Some(lags);

            let (text, json) = (status.to_string(), status.to_json());

            let outage = "partitions that cannot be written with acks=all: 1".to_owned();
            assert!(status.problems().contains(&outage), "{text}");
            assert!(text.contains("at least 22 s behind"), "{text}");
            assert!(text.contains("to 1 of them wait"), "{text}");
            assert_eq!(json["nodes"][2]["demoted_lag_ms"], 22_000);
        }
    }

    #[test]
    fn with_two_replicas_a_demoted_node_is_in_sync_and_any_node_may_stop() {
        let status = status_of(&[1, 3], &[1, 3], 1, 0);

        assert_eq!(status.problems(), ["node 3 is demoted"]);
        assert!(!status.to_string().contains("That is why"), "{status}");
        assert_eq!(status.may_stop(), [1, 2, 3]);
    }
}
