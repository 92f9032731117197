//! Assignments of members with random subscriptions, which join, change them and leave.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::*;
use crate::members::Members;
use crate::request::{Assignment, JOIN_EPOCH, LEAVE_EPOCH, ShareHeartbeat};
use thalweg_base::random::Random;

const TOPICS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// The client-side state of a member.
#[derive(Default)]
struct Client {
    epoch: i32,
    topics: Vec<Arc<str>>,
    assignment: Assignment,
}

#[derive(Default)]
struct Group {
    members: Members,
    clients: BTreeMap<u64, Client>,
    /// The partition count of each of `TOPICS`, or 0 if the topic does not exist.
    partitions: [u32; TOPICS.len()],
}

impl Group {
    fn heartbeat(&mut self, member: u64, topics: Option<Vec<Arc<str>>>) {
        let client = self.clients.entry(member).or_default();
        let heartbeat = ShareHeartbeat {
            group: "g".into(),
            member: member.to_string().into(),
            epoch: client.epoch,
            rack: None,
            topics: topics.clone(),
            client_id: "c".into(),
            client_host: "/h".into(),
        };
        let metadata = |name: &str| {
            let index = TOPICS.iter().position(|topic| *topic == name)?;
            let partitions = self.partitions[index];
            (partitions > 0).then_some((Uuid::from_u128(index as u128), partitions))
        };
        let config = ShareConfig::default();
        let response = self
            .members
            .heartbeat(heartbeat, &metadata, &config, Ticks(0));
        let response = response.expect("a valid heartbeat");
        client.epoch = response.epoch;
        if let Some(topics) = topics {
            client.topics = topics;
        }
        if let Some(assignment) = response.assignment {
            client.assignment = assignment;
        }
    }

    fn change(&mut self, random: &mut Random) {
        let member = random.below(6);
        match (random.below(4), self.clients.get_mut(&member)) {
            (0, _) => self.partitions[random.below(5) as usize] += 1 + random.below(4) as u32,
            (1, Some(client)) => {
                assert_ne!(client.epoch, JOIN_EPOCH);
                client.epoch = LEAVE_EPOCH;
                self.heartbeat(member, None);
                self.clients.remove(&member);
            }
            _ => {
                let topics = TOPICS.into_iter().filter(|_| random.one_in(2));
                self.heartbeat(member, Some(topics.map(Arc::from).collect()));
            }
        }
    }

    /// Asserts that the topic's partitions are all assigned, evenly, and to its subscribers only.
    fn check(&self, topic: usize, seed: u64) {
        let mut readers = vec![0; self.partitions[topic] as usize];
        let mut sizes = Vec::new();
        for client in self.clients.values() {
            let assigned = client.assignment.iter();
            let assigned = assigned.filter(|(id, _)| id.as_u128() == topic as u128);
            let assigned: Vec<i32> = assigned
                .flat_map(|(_, partitions)| partitions.clone())
                .collect();
            let subscribes = client.topics.contains(&TOPICS[topic].into());
            assert_eq!(
                assigned.is_empty(),
                !subscribes || readers.is_empty(),
                "{seed}"
            );
            sizes.extend(subscribes.then_some(assigned.len()));
            for partition in assigned {
                readers[partition as usize] += 1;
            }
        }
        assert!(
            sizes.is_empty() || !readers.contains(&0),
            "seed {seed}: a partition is not assigned: {readers:?}"
        );
        for counts in [readers, sizes] {
            let min = counts.iter().min().unwrap_or(&0);
            let is_even = counts.iter().all(|count| *count <= min + 1);
            assert!(is_even, "seed {seed}: {counts:?}");
        }
    }
}

#[test]
fn every_subscribed_partition_is_assigned_after_one_heartbeat_of_each_member() {
    for seed in 0..100 {
        let mut random = Random::with_seed(seed);
        let mut group = Group::default();
        for _ in 0..30 {
            group.change(&mut random);

            let members: Vec<u64> = group.clients.keys().copied().collect();
            for member in members {
                group.heartbeat(member, None);
            }

            (0..TOPICS.len()).for_each(|topic| group.check(topic, seed));
        }
    }
}
