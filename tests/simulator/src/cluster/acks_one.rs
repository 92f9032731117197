//! A simulated `acks=1` producer and its guarantee: a record stays at its acknowledged offset,
//! unless a node that lacks it becomes leader.

use std::collections::BTreeMap;

use super::clients::{ClientChannel, RequestState, assert_retriable};
use super::replicas::Record;
use super::{Cluster, NODES};
use crate::broker::{batch_of, produce_of};
use thalweg_base::Span;
use thalweg_base::random::Random;

const PREFIX: &str = "trusting ";
/// The pause between two records.
const PAUSE: Span = Span::millis(30);

/// A record that was acknowledged.
#[derive(Clone, Copy, Debug)]
struct AckedRecord {
    number: u32,
    offset: i64,
    pub node: usize,
    /// The node's leader epoch when the record was sent. The append was in this epoch or a later
    /// one.
    epoch: i32,
}

/// A non-idempotent producer that writes numbered values to one partition and never retries.
pub struct AcksOneProducer {
    pub client: ClientChannel,
    topic: String,
    partition: i32,
    /// The last number sent, and the leader epoch at that time.
    sent: (u32, i32),
    acks: Vec<AckedRecord>,
    /// The leader of each epoch that any node has seen.
    leaders: BTreeMap<i32, usize>,
}

impl AcksOneProducer {
    pub fn new(topic: &str, partition: i32, random: Random) -> Self {
        Self {
            client: ClientChannel::new(random),
            topic: topic.to_owned(),
            partition,
            sent: (0, 0),
            acks: Vec::new(),
            leaders: BTreeMap::new(),
        }
    }

    pub fn partition(&self) -> i32 {
        self.partition
    }

    pub fn acked(&self) -> usize {
        self.acks.len()
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        let known: [_; NODES] = std::array::from_fn(|node| self.leader_known_to(cluster, node));
        self.leaders.extend(known.into_iter().flatten());
        let Some(node) = self.client.node else {
            return self
                .client
                .find_leader(cluster, &self.topic, self.partition);
        };
        let request = || {
            self.sent = (self.sent.0 + 1, known[node].map_or(0, |(epoch, _)| epoch));
            let batch = batch_of(&value(self.sent.0));
            produce_of(&self.topic, self.partition, 1, batch)
        };
        let RequestState::Received(response) = self.client.poll_request(cluster, request, 9) else {
            return;
        };
        let part = &response.responses[0].partition_responses[0];
        if part.error_code != 0 {
            assert_retriable(part.error_code, &response);
            return self.client.disconnect(cluster);
        }
        self.acks.push(AckedRecord {
            number: self.sent.0,
            offset: part.base_offset,
            node,
            epoch: self.sent.1,
        });
        self.client.back_off(cluster, PAUSE);
    }

    /// Returns the leader epoch and leader according to the node's shard that owns the partition.
    fn leader_known_to(&self, cluster: &mut Cluster, node: usize) -> Option<(i32, usize)> {
        let known = cluster.metadata(node)?;
        let place = known.partition(&self.topic, self.partition as u32)?;
        let machine = cluster.net.world(node).machine(place.shard)?;
        let (leader, epoch) = machine.known_metadata()?.leader_of(place)?;
        Some((epoch.0, usize::from(leader.0)))
    }

    /// Checks the acknowledgements against `records`, the whole partition. Unacknowledged records
    /// may be at any offset, but at most once.
    #[track_caller]
    pub fn check(&self, records: &[Record]) {
        let mut offsets = BTreeMap::new();
        for (offset, _, value) in records {
            if value.starts_with(PREFIX.as_bytes()) {
                let before = offsets.insert(value, *offset);
                assert_eq!(before, None, "written again at {offset}");
            }
        }
        let mut last = -1;
        for ack in &self.acks {
            let Some(offset) = offsets.get(&value(ack.number)).copied() else {
                let is_excused = self.has_failed_over(ack, records);
                assert!(is_excused, "lost without a failover: {ack:?}");
                continue;
            };
            assert_eq!(offset, ack.offset, "moved: {ack:?}");
            assert!(last < offset, "out of order: {ack:?}");
            last = offset;
        }
    }

    /// Returns true if another node led after the record was sent, and before the log continued
    /// from its offset in a later epoch. The record now at that offset may be older, if that node
    /// already had it.
    fn has_failed_over(&self, ack: &AckedRecord, records: &[Record]) -> bool {
        let mut since = records.iter().filter(|record| record.0 >= ack.offset);
        let next = since.find(|record| record.1 >= ack.epoch);
        let until = next.map_or(i32::MAX, |record| record.1);
        let later = self.leaders.range(ack.epoch + 1..);
        let mut between = later.take_while(|(epoch, _)| **epoch <= until);
        between.any(|(_, leader)| *leader != ack.node)
    }
}

fn value(number: u32) -> Vec<u8> {
    format!("{PREFIX}{number}").into_bytes()
}
