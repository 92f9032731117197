//! A producer with `acks=1`, and what it is promised: a record stays where it was told, unless
//! another node takes over before that one has it.

use std::collections::BTreeMap;

use super::clients::{Answer, Line, assert_may_pass};
use super::replicas::{Record, finding};
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use crate::base::Span;
use crate::base::random::Random;
use crate::shard::tests::{batch_of, produce_of};

const PREFIX: &str = "trusting ";
/// Between two records.
const REST: Span = Span::millis(30);

/// A record that was acknowledged.
#[derive(Clone, Copy, Debug)]
struct Promise {
    number: u32,
    offset: i64,
    node: usize,
    /// As the node knew it when the record was sent: it was written in this one, or a later one.
    epoch: i32,
}

/// Writes numbered values to one partition. It has no id, and sends no value twice.
pub struct Trusting {
    line: Line,
    topic: String,
    partition: i32,
    /// The last number that was sent, and the epoch of then.
    sent: (u32, i32),
    promises: Vec<Promise>,
    /// Who led in each epoch that any node has known.
    leaders: BTreeMap<i32, usize>,
}

impl Trusting {
    pub fn new(topic: &str, partition: i32, random: Random) -> Self {
        Self {
            line: Line::new(random),
            topic: topic.to_owned(),
            partition,
            sent: (0, 0),
            promises: Vec::new(),
            leaders: BTreeMap::new(),
        }
    }

    pub fn partition(&self) -> i32 {
        self.partition
    }

    pub fn acked(&self) -> usize {
        self.promises.len()
    }

    pub fn step(&mut self, cluster: &mut Cluster) {
        let known: [_; NODES] = std::array::from_fn(|node| self.leader_known_to(cluster, node));
        self.leaders.extend(known.into_iter().flatten());
        let Some(node) = self.line.node else {
            return self.line.find_leader(cluster, &self.topic, self.partition);
        };
        let request = || {
            self.sent = (self.sent.0 + 1, known[node].map_or(0, |(epoch, _)| epoch));
            let batch = batch_of(&value(self.sent.0));
            produce_of(&self.topic, self.partition, 1, batch)
        };
        let Answer::Came(response) = self.line.ask(cluster, request, 9) else {
            return;
        };
        let part = &response.responses[0].partition_responses[0];
        if part.error_code != 0 {
            assert_may_pass(part.error_code, &response);
            return self.line.give_up(cluster);
        }
        self.promises.push(Promise {
            number: self.sent.0,
            offset: part.base_offset,
            node,
            epoch: self.sent.1,
        });
        self.line.rest(cluster, REST);
    }

    /// Epoch and leader, on the shard that has the partition.
    fn leader_known_to(&self, cluster: &mut Cluster, node: usize) -> Option<(i32, usize)> {
        let known = cluster.metadata(node)?;
        let place = known.partition(&self.topic, self.partition as u32)?;
        let machine = cluster.net.world(node).machine(place.shard)?;
        let (leader, epoch) = machine.known_metadata()?.leader_of(place)?;
        Some((epoch.0, usize::from(leader.0)))
    }

    /// `records`: the whole partition. Those that got no answer may be anywhere in it, but once.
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
        for promise in &self.promises {
            let Some(offset) = offsets.get(&value(promise.number)).copied() else {
                let is_excused = self.has_failed_over(promise, records);
                assert!(is_excused, "lost without a failover: {promise:?}");
                continue;
            };
            assert_eq!(offset, promise.offset, "moved: {promise:?}");
            assert!(last < offset, "out of order: {promise:?}");
            last = offset;
        }
    }

    /// True if another node led after the record was sent, and before the log went on from its
    /// offset in a later epoch. What has that offset now may be older: that node had it all along.
    fn has_failed_over(&self, promise: &Promise, records: &[Record]) -> bool {
        let mut since = records.iter().filter(|record| record.0 >= promise.offset);
        let went_on = since.find(|record| record.1 >= promise.epoch);
        let until = went_on.map_or(i32::MAX, |record| record.1);
        let later = self.leaders.range(promise.epoch + 1..);
        let mut between = later.take_while(|(epoch, _)| **epoch <= until);
        between.any(|(_, leader)| *leader != promise.node)
    }
}

fn value(number: u32) -> Vec<u8> {
    format!("{PREFIX}{number}").into_bytes()
}

#[test]
fn a_record_with_one_acknowledgement_may_be_lost_by_a_failover_and_in_no_other_way() {
    let (mut cluster, leader) = with_topic(411);
    let mut client = Trusting::new(TOPIC, 0, Random::with_seed(411));
    let mut write = |cluster: &mut Cluster, more: usize| {
        let goal = client.acked() + more;
        cluster.until("records are acknowledged", |cluster| {
            client.step(cluster);
            client.acked() >= goal
        });
    };
    write(&mut cluster, 3);
    cluster.cut_off(leader);
    write(&mut cluster, 2);
    cluster.kill(leader);
    write(&mut cluster, 3);

    let stream = cluster.place(TOPIC, 0).stream;
    let mut records = cluster.on_disk(client.line.node.expect("it has answered"), stream);

    assert!(records.len() < client.acked(), "nothing is lost");
    client.check(&records);
    records[0].2 = b"another".to_vec();
    let found = finding(|| client.check(&records)).expect("it is noticed");
    assert!(found.contains("lost without a failover"), "{found}");
}
