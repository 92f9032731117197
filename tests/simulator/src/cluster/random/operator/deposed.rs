//! An unclean election in a compacted partition, with partial copies and damage. Values may be
//! lost, but all replicas must end up with the same ones.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::super::faults::{repair_all, restart};
use super::super::ledger::PartitionId;
use super::super::run::Run;
use super::super::scenario::pick;
use super::super::sim::Sim;
use crate::broker::configs::TOPIC;
use crate::broker::{fetch_of, produce_of};
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_cluster::MIN_ISR_KEY;
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{BatchBuilder, BatchHeader, NewRecord, records};
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;

pub const REPLICAS_DIFFER: &str = "replicas have different values after an unclean election";

pub const PARTIAL_ELECTED: &str = "deposed: a partial copy of a compacted log is elected";
pub const FORMER_ELECTED: &str = "deposed: a partial copy of a formerly compacted log is elected";
const PARTIAL_FOLLOWS: &str = "deposed: a partial copy of a compacted log follows";
const DAMAGED: &str = "deposed: a replica is damaged after the election";
pub const EVENTS: &[&str] = &[PARTIAL_ELECTED, FORMER_ELECTED, PARTIAL_FOLLOWS, DAMAGED];

const NAME: &str = "operator-deposed";
/// The number of keys whose first values the deposed leader compacts away.
const KEYS: usize = 4;
/// The number of large records that lie between those values and the newer ones.
const FILLERS: usize = 30;
const FILLER_BYTES: usize = 20_000;
/// How long a shard compacts nothing after an earlier fault has aborted a round.
const COMPACTION_BACKOFF: Span = Span::seconds(60);

impl Run {
    /// Lets a leader compact values away while its followers are down, and then elects one of them.
    pub fn depose_compacted_leader(&mut self, random: &mut Random) -> Option<()> {
        let mut nodes = self.sim.shuffled_brokers(random);
        // Two of three replicas are down at once, which needs five voters.
        nodes.truncate(if self.sim.cluster.voters(0).len() >= 5 {
            3
        } else {
            2
        });
        if !nodes.iter().all(|node| self.sim.can_spare(*node)) {
            return Some(());
        }
        let id = self.compact_without_followers(&nodes, random)?;
        let elected = pick(random, &nodes[1..]);
        let ends_compaction = random.one_in(2);
        if ends_compaction {
            self.set_config(TOPIC, NAME, "cleanup.policy", "delete")?;
        }
        if let Some(copier) = nodes.get(2).copied() {
            let is_partial = self.copy_partly(id, nodes[0], copier)?;
            let event = if elected != copier {
                PARTIAL_FOLLOWS
            } else if ends_compaction {
                FORMER_ELECTED
            } else {
                PARTIAL_ELECTED
            };
            self.sim.tally.add(event, is_partial.into());
        }

        self.sim.cluster.kill(nodes[0]);
        repair_all(&mut self.sim);
        restart(&mut self.sim, elected);
        self.until_registered(elected)?;
        for node in nodes.iter().filter(|it| **it != elected) {
            self.until_fenced(*node)?;
        }
        self.elect_unclean(|topic| topic == NAME)?;
        self.write_values(id, 0..random.below(3) as usize, "elected")?;
        if random.one_in(2) {
            self.damage_first_value(id, pick(random, &nodes), random)?;
        }
        self.heal()?;

        self.until(REPLICAS_DIFFER, |run| {
            let all = Vec::from_iter(nodes.iter().map(|node| run.newest_offsets(*node)));
            all.iter().all(|it| it.is_some() && *it == all[0])
        })?;
        self.set_config(TOPIC, NAME, "cleanup.policy", "delete")?;
        self.check_expiry_of(&[self.sim.metadata.topic(NAME)?.clone()])?;
        self.delete_topic_of(id)
    }

    /// Creates the partition. The second node gets the first values, and a third one nothing.
    fn compact_without_followers(
        &mut self,
        nodes: &[usize],
        random: &mut Random,
    ) -> Option<PartitionId> {
        let configs = [
            (MIN_ISR_KEY, "1"),
            ("cleanup.policy", "compact"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("max.compaction.lag.ms", "500"),
        ];
        let id = self.create_on("deposed", &[nodes], &configs)?[0];
        self.heal()?;
        nodes[2..].iter().for_each(|it| self.sim.cluster.kill(*it));
        self.write_values(id, 0..KEYS, "first")?;
        let fillers = KEYS + FILLERS * (nodes.len() - 2);
        let shared = pick(random, &[KEYS, fillers]);
        self.write_values(id, KEYS..shared, &"x".repeat(FILLER_BYTES))?;
        self.sim.cluster.kill(nodes[1]);
        self.write_values(id, shared..fillers, &"x".repeat(FILLER_BYTES))?;
        self.write_values(id, 0..KEYS, "deposed")?;
        let place = self.sim.place(id)?;
        let is_compacted = |sim: &mut Sim| {
            let shard = sim.cluster.owner_of(nodes[0], place);
            shard.map(|it| it.parts().replicas).is_some_and(|it| {
                let state = it
                    .partitions
                    .compaction_state(&it.journal, place.stream, &[]);
                state.until.0 as usize >= fillers + KEYS
            })
        };
        self.wait_for(COMPACTION_BACKOFF, is_compacted);
        self.until("a leader does not compact", |run| {
            is_compacted(&mut run.sim)
        })?;
        Some(id)
    }

    /// Runs a follower until it has the holes. Returns true if it still lacks the newer values.
    fn copy_partly(&mut self, id: PartitionId, leader: usize, follower: usize) -> Option<bool> {
        let stream = self.sim.place(id)?.stream;
        let slow = LinkSpeed {
            bytes_per_second: Some(500_000),
            ..LinkSpeed::default()
        };
        restart(&mut self.sim, follower);
        self.sim.cluster.net.set_link(leader, follower, slow);
        self.until("a follower does not catch up", |run| {
            run.sim.stored_offsets(follower, stream).end >= KEYS as i64
        })?;
        self.advance(Span::millis(50));
        let end = self.sim.stored_offsets(follower, stream).end;
        self.sim.cluster.kill(follower);
        Some(end as usize <= KEYS + FILLERS)
    }

    fn damage_first_value(
        &mut self,
        id: PartitionId,
        node: usize,
        random: &mut Random,
    ) -> Option<()> {
        let shard = self.sim.shard_on(node, self.sim.place(id)?);
        let value = value_of(random.below(KEYS as u64) as usize, "first");
        // The restart empties the cache.
        self.sim.cluster.kill(node);
        if (self.sim.cluster.net.world(node).disk(shard)).rot_bytes(value.as_bytes()) {
            self.sim.event(DAMAGED, format_args!("{value} on {node}"));
        }
        Some(())
    }

    fn write_values(
        &mut self,
        id: PartitionId,
        keys: std::ops::Range<usize>,
        text: &str,
    ) -> Option<()> {
        for key in keys {
            let batch = BatchBuilder::new().record(NewRecord {
                timestamp: 1_760_000_000_000,
                key: Some(&key.to_be_bytes()),
                value: Some(value_of(key, text).as_bytes()),
                headers: &[],
            });
            let request = produce_of(NAME, 0, -1, batch.build());
            self.until("the operator cannot write to a partition", |run| {
                let response = run.sim.leader(id).and_then(|it| run.call(it, &request, 9));
                response.is_some_and(|it| it.responses[0].partition_responses[0].error_code == 0)
            })?;
        }
        Some(())
    }

    /// Returns the offset of each key's newest readable value on a replica, or `None` during a
    /// repair.
    fn newest_offsets(&mut self, node: usize) -> Option<BTreeMap<Bytes, i64>> {
        let mut newest = BTreeMap::new();
        let mut offset = 0;
        loop {
            let request = fetch_of(&[(NAME, 0, offset)], 0, 0);
            let response = self.call(
                node,
                &request.with_replica_id(DEBUGGING_REPLICA_ID.into()),
                12,
            )?;
            let data = &response.responses[0].partitions[0];
            let mut rest = data.records.clone().unwrap_or_default();
            if data.error_code == ErrorCode::CorruptMessage.code() {
                offset += 1;
            } else if rest.is_empty() {
                // Reading a replica takes much CPU time, and the caller polls.
                self.advance(Span::millis(200));
                return (data.error_code == 0).then_some(newest);
            }
            while let Ok(header) = BatchHeader::parse(&rest) {
                let batch = rest.split_to(header.size().expect("it has a size"));
                for record in records(&batch, 1 << 20).expect("it is whole") {
                    let record = record.expect("it is whole");
                    newest.insert(record.key?, record.offset);
                }
                offset = header.last_offset() + 1;
            }
        }
    }
}

fn value_of(key: usize, text: &str) -> String {
    format!("<key {key}: {text}>")
}
