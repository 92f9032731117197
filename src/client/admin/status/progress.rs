//! How many bytes the reassignments have copied, and how many are left.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;

use super::Status;
use crate::Client;
use crate::admin::Partition;
use crate::admin::assignments::Assignment;
use crate::admin::partition_stats::{Figures, sizes_by_broker};

/// `BalanceRequest::Plan(Some(0))`, which any existing plan satisfies.
pub(super) const CURRENT_PLAN: &[u8] = br#"{"Plan":0}"#;

#[derive(Debug, Default)]
pub struct Progress {
    /// The sizes of the moving replicas on each broker that has responded.
    sizes: BTreeMap<i32, Figures>,
    /// `None` if the controller has not responded.
    pub queued: Option<Queued>,
}

/// The moves that the balancer has yet to start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Queued {
    pub moves: u64,
    pub bytes: u64,
}

/// The bytes of one move, summed over its new replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MoveBytes {
    pub copied: u64,
    pub total: u64,
}

impl Progress {
    /// Queries the controller and the brokers that send or receive. Without moves, sends nothing.
    pub fn gather(status: &Status, mut client: Client) -> Self {
        let moving: Vec<&Assignment> = status.moves.assignments().collect();
        if moving.is_empty() {
            let queued = Some(Queued::default());
            return Self {
                queued,
                ..Self::default()
            };
        }
        let plan = status.metadata_leader.and_then(|_| {
            let body = client.call_balancer(Bytes::from_static(CURRENT_PLAN), true);
            serde_json::from_slice::<Value>(&body.ok()??).ok()
        });
        let mut hosted = BTreeMap::<i32, Vec<Partition>>::new();
        for it in moving.iter().filter(|it| !it.adding.is_empty()) {
            for broker in it.adding.iter().chain(&it.leader) {
                hosted.entry(*broker).or_default().push(partition_of(it));
            }
        }
        let brokers = hosted.into_iter().filter_map(|(id, partitions)| {
            let node = status.nodes.get(&id).filter(|node| node.is_up)?;
            Some((node.address.clone(), (id, partitions)))
        });
        Self {
            sizes: sizes_by_broker(client.connector(), brokers),
            queued: plan.and_then(|plan| Queued::of(&plan, &moving)),
        }
    }

    /// Returns `None` if the size of a replica is unknown.
    pub fn bytes_of(&self, it: &Assignment) -> Option<MoveBytes> {
        let partition = partition_of(it);
        let size_on = |id: i32| u64::try_from(*self.sizes.get(&id)?.get(&partition)?).ok();
        let mut bytes = MoveBytes::default();
        for id in &it.adding {
            let size = size_on(it.leader?)?;
            bytes.total += size;
            // Replicas are compacted separately, so their sizes need not become equal.
            bytes.copied += match it.isr.contains(id) {
                true => size,
                false => size_on(*id)?.min(size),
            };
        }
        Some(bytes)
    }
}

impl Queued {
    /// Subtracts the moves in progress from the plan in a `BalanceResponse`.
    fn of(response: &Value, moving: &[&Assignment]) -> Option<Self> {
        let plan = response.get("Plan")?;
        let hold = &plan["hold"];
        if !hold.is_null() && hold.get("Emptying").is_none() {
            return Some(Self::default());
        }
        let started = moving
            .iter()
            .map(|it| (it.topic.as_str(), i64::from(it.partition)));
        let started: BTreeSet<_> = started.collect();
        let (mut moves, mut bytes) = (plan["moves_left"].as_u64()?, plan["bytes_left"].as_u64()?);
        for it in plan["moves"].as_array()? {
            if started.contains(&(it["topic"].as_str()?, it["partition"].as_i64()?)) {
                let (from, to) = (it["from"].as_array()?, it["to"].as_array()?);
                let copies = to.iter().filter(|node| !from.contains(node)).count() as u64;
                moves = moves.saturating_sub(1);
                bytes = bytes.saturating_sub(it["bytes"].as_u64()?.saturating_mul(copies));
            }
        }
        Some(Self { moves, bytes })
    }
}

fn partition_of(it: &Assignment) -> Partition {
    (it.topic.clone(), it.partition)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn moving(adding: &[i32]) -> Assignment {
        Assignment {
            topic: "t".to_owned(),
            leader: Some(1),
            isr: vec![1, 2],
            adding: adding.to_vec(),
            ..Assignment::default()
        }
    }

    #[test]
    fn a_replica_in_sync_is_complete_and_one_without_a_size_is_unknown() {
        let figures = |(id, size)| (id, Figures::from([(partition_of(&moving(&[])), size)]));
        let sizes = [(1, 100), (2, 90), (3, 30), (4, 120)].map(figures).into();
        let progress = Progress {
            sizes,
            queued: None,
        };
        let bytes = |adding| {
            progress
                .bytes_of(&moving(adding))
                .map(|it| (it.copied, it.total))
        };

        assert_eq!(bytes(&[2, 3, 4]), Some((230, 300)));
        assert_eq!(bytes(&[]), Some((0, 0)));
        assert_eq!(bytes(&[3, 5]), None);
    }

    #[test]
    fn only_the_unstarted_moves_of_a_running_plan_are_queued() {
        let queued = |hold: Value| {
            let one =
                |at| json!({"topic": "t", "partition": at, "from": [1], "to": [3], "bytes": 9});
            let moves = [one(0), one(1)];
            let plan = json!({"hold": hold, "moves": moves, "moves_left": 5, "bytes_left": 45});
            Queued::of(&json!({ "Plan": plan }), &[&moving(&[3])]).map(|it| (it.moves, it.bytes))
        };

        assert_eq!(queued(Value::Null), Some((4, 36)));
        assert_eq!(queued(json!({"Emptying": 1})), Some((4, 36)));
        assert_eq!(queued(json!("Off")), Some((0, 0)));
        assert_eq!(Queued::of(&json!("Unavailable"), &[]), None);
    }
}
