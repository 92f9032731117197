//! Changes of retention and of `cleanup.policy` that one node learns late or never.
//!
//! The operator gives a key a value that deletes records, and takes that back during a fault. Every
//! replica must keep the records that were not deletable yet when the second change was
//! acknowledged. Cleanup runs once per tick, so the fault begins shortly before one.

use super::super::super::chance::{FULL, HANGS};
use super::super::features::Feature;
use super::super::ledger::{PartitionId, label_of, record_in};
use super::super::run::Run;
use super::super::scenario::pick;
use super::super::sim::Sim;
use super::tools::broker_ids;
use crate::broker::configs::{BROKER, DELETE, SET, TOPIC, edit_of};
use crate::broker::produce_of;
use thalweg_base::limits::TICK_WAIT;
use thalweg_base::random::Random;
use thalweg_base::{NodeId, Span};
use thalweg_cluster::MIN_ISR_KEY;
use thalweg_wire::batch::{BatchBuilder, NewRecord};
use thalweg_wire::messages::IncrementalAlterConfigsRequest;

pub const OUTDATED: &str = "a replica deletes a record by an outdated config";

const UNNOTICED: &str = "operator: cleanup is due on a node that has just missed a change";
const DURING_ROUND: &str = "operator: cleanup.policy changed during a round of compaction";
const DELETED: &str = "operator: a short retention or compaction deletes records";
const BY_RESTART: &str = "operator: a restart changes a default for cleanup";
pub const EVENTS: &[&str] = &[UNNOTICED, DURING_ROUND, DELETED, BY_RESTART];
/// Too few seeds have both features for this to be one of `EVENTS`.
pub const LOST_CHANGE: &str = "operator: a recovery loses a longer retention";

/// A topic config, with a value that deletes records and Kafka's default, which keeps them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Key {
    name: &'static str,
    broker_name: &'static str,
    deleting: &'static str,
    keeping: &'static str,
}

const TIME: Key = Key {
    name: "retention.ms",
    broker_name: "log.retention.ms",
    deleting: "1000",
    keeping: "604800000",
};
const SIZE: Key = Key {
    name: "retention.bytes",
    broker_name: "log.retention.bytes",
    deleting: "1",
    keeping: "-1",
};
const POLICY: Key = Key {
    name: "cleanup.policy",
    broker_name: "log.cleanup.policy",
    deleting: "compact",
    keeping: "delete",
};
/// `TIME.deleting` as a number.
const RETENTION_MS: i64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    Topic,
    Cluster,
    /// The static config of one broker, while all others have the deleting value.
    Broker,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    CutOff,
    Down,
    Paused,
    FullDisk,
    HungDisk,
    Compacting,
}

/// An acknowledged record. Times are those of the wall clock, in milliseconds.
#[derive(Debug)]
struct Written {
    partition: PartitionId,
    number: usize,
    /// The earliest time at which `Key::deleting` lets the record go.
    deletable_at: i64,
}

/// One change to a deleting value and back.
pub struct CleanupChange {
    key: Key,
    scope: Scope,
    /// The node that misses the second change, and the one that gets the requests.
    victim: usize,
    other: usize,
    /// One partition only on the victim, one that it leads, and one that it follows.
    ids: Vec<PartitionId>,
    sent: usize,
    written: Vec<Written>,
    /// A tick of the victim at which the first records are past their grace period.
    tick_at: i64,
    /// The time from which the deleting value is certainly not in force.
    reverted_at: i64,
}

impl Sim {
    fn wall_ms(&self) -> i64 {
        1_760_000_000_000 + (self.now().0 / 1_000_000) as i64
    }

    /// Returns the time to the next tick of the shard that has a node's replica.
    fn time_to_tick(&mut self, node: usize, id: PartitionId) -> Option<Span> {
        let (place, now) = (self.place(id)?, self.cluster.net.world(node).clocks().ticks);
        Some(self.cluster.owner_of(node, place)?.next_tick()?.since(now))
    }

    fn compacts_any(&mut self, node: usize, ids: &[PartitionId]) -> bool {
        let places = Vec::from_iter(ids.iter().filter_map(|id| self.place(*id)));
        places.into_iter().any(|place| {
            let shard = self.cluster.owner_of(node, place);
            shard.is_some_and(|it| it.compacted_stream() == Some(place.stream))
        })
    }

    fn has_replica_of(&self, node: usize, id: PartitionId) -> bool {
        (self.place(id)).is_some_and(|it| self.metadata.holds(NodeId(node as u16), it))
    }

    /// Returns the records that the disk of a replica lacks, each with that node.
    fn missing<'a>(&mut self, change: &'a CleanupChange) -> Vec<(usize, &'a Written)> {
        let mut missing = Vec::new();
        for node in 0..self.cluster.nodes {
            for id in change.ids.iter().copied() {
                let Some(place) = self.place(id).filter(|_| self.has_replica_of(node, id)) else {
                    continue;
                };
                let values = self.cluster.values_on_disk(node, place.stream);
                let found = Vec::from_iter(values.iter().filter_map(|it| record_in(it)));
                let is_missing = |it: &&Written| it.partition == id && !found.contains(&it.number);
                missing.extend(
                    change
                        .written
                        .iter()
                        .filter(is_missing)
                        .map(|it| (node, it)),
                );
            }
        }
        missing
    }
}

impl Run {
    pub fn change_cleanup_configs(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (key, scope, condition) = draw(random, self.sim.scenario.has(Feature::DiskFaults));
        let detail = format_args!("{}, {scope:?}, node {} {condition:?}", key.name, brokers[0]);
        self.sim.event("operator: cleanup config", detail);
        let mut change = self.prepare_change(key, scope, &brokers)?;
        let victim = change.victim;
        if key == POLICY && condition != Condition::Compacting {
            // An earlier tick would use up the segment roll that compaction needs.
            self.advance_to(change.tick_at - 4_800);
        }
        self.set_cleanup_config(&change, key.deleting)?;

        let chore_delay = self.sim.cluster.net.world(victim).chore_delay_max;
        self.begin_condition(&change, condition, random);
        let began_at = self.sim.wall_ms();
        self.revert(&mut change)?;
        let is_unnoticed = condition == Condition::CutOff && change.reverted_at < change.tick_at;
        let is_in_round =
            condition == Condition::Compacting && self.sim.compacts_any(victim, &change.ids);
        self.sim.tally.add(UNNOTICED, is_unnoticed.into());
        self.sim.tally.add(DURING_ROUND, is_in_round.into());
        // Retention by size deletes only from full segments.
        let (count, bytes) = if key == SIZE { (12, 30_000) } else { (2, 0) };
        for id in change.ids.clone() {
            let now = self.sim.wall_ms();
            (0..count).try_for_each(|_| self.write_at(&mut change, id, now, bytes));
        }
        self.advance_to(began_at + pick(random, &[2_000, 2_000, 7_000]));
        self.sim.cluster.net.world(victim).chore_delay_max = chore_delay;
        self.heal()?;

        let wait = self.sim.time_to_tick(victim, change.ids[0]);
        self.advance(wait.unwrap_or(TICK_WAIT));
        self.check_kept_records(&change)?;
        if scope == Scope::Broker {
            self.sim.tally.hit(BY_RESTART);
            self.configure_other_brokers(&change, None)?;
        }
        self.delete_topic_of(change.ids[0])
    }

    /// Lengthens a retention while the first of `brokers`, the survivor of a recovery, is cut off.
    pub fn hide_longer_retention(&mut self, brokers: &[usize]) -> Option<CleanupChange> {
        let mut change = self.prepare_change(TIME, Scope::Topic, brokers)?;
        self.set_cleanup_config(&change, TIME.deleting)?;
        self.heal()?;
        self.sim.cluster.isolate(change.victim);
        self.revert(&mut change)?;
        let surviving = self.sim.cluster.metadata(change.victim)?.clone();
        let is_lost = surviving.version() < self.sim.metadata.version();
        self.sim.tally.add(LOST_CHANGE, is_lost.into());
        self.sim.metadata = surviving;
        (change.ids).retain(|id| self.sim.has_replica_of(change.victim, *id));
        Some(change)
    }

    /// Checks every replica. One that is being moved or flushed gets time to complete.
    pub fn check_kept_records(&mut self, change: &CleanupChange) -> Option<()> {
        let mut missing = Vec::new();
        for _ in 0..10 {
            self.advance(Span::seconds(1));
            self.heal()?;
            missing = self.sim.missing(change);
            self.sim.tally.add(DELETED, (!missing.is_empty()).into());
            missing.retain(|(_, it)| it.deletable_at >= change.reverted_at);
            if missing.is_empty() {
                return Some(());
            }
        }
        let (key, at, (node, record)) = (change.key.name, change.reverted_at, missing[0]);
        let detail = format!("{key} was changed by {at}, but node {node} lacks {record:?}");
        self.sim.violate(OUTDATED, detail);
        Some(())
    }

    /// Creates a topic whose records expire around the victim's second tick from now.
    fn prepare_change(
        &mut self,
        key: Key,
        scope: Scope,
        brokers: &[usize],
    ) -> Option<CleanupChange> {
        if scope != Scope::Topic {
            self.exempt_topics_from_default(key)?;
        }
        let (victim, other) = (brokers[0], brokers[1]);
        let fixed = [TIME, SIZE].into_iter().filter(|it| *it != key);
        let mut configs = Vec::from_iter(fixed.map(|it| (it.name, "-1")));
        configs.extend([("max.compaction.lag.ms", "1"), (MIN_ISR_KEY, "1")]);
        let lists: [&[usize]; 2] = [&[victim, other], &[other, victim]];
        let suffix = format!("cleanup-{}", self.sim.metadata.version());
        let ids = self.create_on(&suffix, &[lists[0], lists[0], lists[1]], &configs)?;
        self.reassign(&ids[..1], &[victim])?;
        let mut change = CleanupChange {
            key,
            scope,
            victim,
            other,
            ids,
            sent: 0,
            written: Vec::new(),
            tick_at: 0,
            reverted_at: i64::MAX,
        };
        if scope == Scope::Broker {
            self.edit_config(
                other,
                &edit_of(BROKER, "", &[(key.broker_name, DELETE, None)]),
            )?;
            self.configure_other_brokers(&change, Some(key.deleting))?;
        }
        self.heal()?;
        let wait = self
            .sim
            .time_to_tick(victim, change.ids[0])
            .unwrap_or(TICK_WAIT);
        let now = self.sim.wall_ms();
        change.tick_at = now + ((wait.0 + TICK_WAIT.0) / 1_000_000) as i64;
        for id in change.ids.clone() {
            for expiry in [-4_000, -400, -20, 1_000, 4_000] {
                let timestamp = if key == TIME {
                    change.tick_at + expiry - RETENTION_MS
                } else {
                    now
                };
                self.write_at(&mut change, id, timestamp, 0);
            }
        }
        Some(change)
    }

    /// Gives each existing topic a value of its own, so that it must keep all of its records.
    fn exempt_topics_from_default(&mut self, key: Key) -> Option<()> {
        for topic in Vec::from_iter(self.sim.metadata.topics().cloned()) {
            if !topic.is_internal() && !topic.overrides.contains_key(key.name) {
                self.set_config(TOPIC, &topic.name, key.name, key.keeping)?;
            }
        }
        Some(())
    }

    /// Sends a record to the leader. All records have the same key.
    fn write_at(
        &mut self,
        change: &mut CleanupChange,
        partition: PartitionId,
        timestamp: i64,
        bytes: usize,
    ) -> Option<()> {
        // The numbers differ from those of the ledger, whose labels are searched for on disks.
        let (number, now) = (9_000_000 + change.sent, self.sim.wall_ms());
        change.sent += 1;
        let mut value = label_of(number);
        value.resize(value.len().max(bytes), b'.');
        let record = NewRecord {
            timestamp,
            key: Some(b"key"),
            value: Some(&value),
            headers: &[],
        };
        let batch = BatchBuilder::new().record(record).build();
        let topic = &self.sim.ledger.partitions[&partition].topic;
        let request = produce_of(topic, partition.index, -1, batch).with_timeout_ms(300);
        let leader = self.sim.leader(partition).unwrap_or(change.victim);
        let response = self.call(leader, &request, 9)?;
        let deletable_at = if change.key == TIME {
            timestamp + RETENTION_MS
        } else {
            now
        };
        let is_acknowledged = response.responses[0].partition_responses[0].error_code == 0;
        is_acknowledged.then(|| {
            change.written.push(Written {
                partition,
                number,
                deletable_at,
            })
        })
    }

    fn begin_condition(
        &mut self,
        change: &CleanupChange,
        condition: Condition,
        random: &mut Random,
    ) {
        let victim = change.victim;
        if condition != Condition::Compacting {
            self.advance_to(change.tick_at - 200 - random.below(1_100) as i64);
        }
        let cluster = &mut self.sim.cluster;
        let shard = random.below(cluster.shards(victim).len() as u64) as u16;
        match condition {
            Condition::CutOff => cluster.isolate(victim),
            Condition::Down => cluster.kill(victim),
            Condition::Paused => cluster.net.world(victim).pause(Span::millis(1_400)),
            Condition::FullDisk => cluster.set_faults(victim, shard, FULL),
            Condition::HungDisk => cluster.set_faults(victim, shard, HANGS),
            Condition::Compacting => {
                cluster.net.world(victim).chore_delay_max = Span::millis(400);
                self.wait_for(Span::seconds(17), |sim| {
                    sim.compacts_any(victim, &change.ids)
                });
            }
        }
    }

    fn revert(&mut self, change: &mut CleanupChange) -> Option<()> {
        self.set_cleanup_config(change, change.key.keeping)?;
        change.reverted_at = self.sim.wall_ms();
        self.sim
            .event("operator: cleanup config reverted", change.key.name);
        Some(())
    }

    fn set_cleanup_config(&mut self, change: &CleanupChange, value: &'static str) -> Option<()> {
        let (key, node) = (change.key, change.other);
        let topic = &self.sim.ledger.partitions[&change.ids[0]].topic;
        let request = match change.scope {
            Scope::Topic => edit_of(TOPIC, topic, &[(key.name, SET, Some(value))]),
            Scope::Cluster => edit_of(BROKER, "", &[(key.broker_name, SET, Some(value))]),
            Scope::Broker => {
                self.sim.cluster.kill(node);
                (self.sim.cluster.node_configs).push((node, key.broker_name, value));
                self.sim.boot(node);
                let process = self.sim.cluster.processes;
                if !self.wait_for(TICK_WAIT, |sim| sim.serves(node)) || value == key.deleting {
                    self.heal()?;
                }
                return self.until_registered_as(node, process);
            }
        };
        self.edit_config(node, &request)
    }

    /// Sets or deletes the dynamic default of each broker but the one that restarts.
    fn configure_other_brokers(
        &mut self,
        change: &CleanupChange,
        value: Option<&str>,
    ) -> Option<()> {
        let edit = (change.key.broker_name, value.map_or(DELETE, |_| SET), value);
        let brokers = self.sim.scenario.controllers..self.sim.cluster.nodes;
        brokers
            .filter(|it| *it != change.other)
            .try_for_each(|node| {
                let id = broker_ids(&[node])[0].to_string();
                self.edit_config(node, &edit_of(BROKER, &id, &[edit]))
            })
    }

    /// Repeats a request until it succeeds. Heals the cluster if a fault keeps it from that.
    fn edit_config(&mut self, node: usize, request: &IncrementalAlterConfigsRequest) -> Option<()> {
        let mut heals_at = Some(self.sim.now() + TICK_WAIT);
        self.until("the operator cannot change a config", |run| {
            if heals_at.take_if(|at| *at < run.sim.now()).is_some() {
                run.heal();
            }
            let response = run.call(node, request, 1);
            response.is_some_and(|it| it.responses[0].error_code == 0)
        })
    }

    fn advance_to(&mut self, wall_ms: i64) {
        self.advance(Span::millis((wall_ms - self.sim.wall_ms()).max(0) as u64));
    }
}

fn draw(random: &mut Random, has_disk_faults: bool) -> (Key, Scope, Condition) {
    use Condition::*;
    let key = pick(random, &[TIME, TIME, TIME, SIZE, POLICY, POLICY, POLICY]);
    // `commands` identifies its effects by the cluster's default for the size.
    let scopes = [Scope::Topic, Scope::Cluster, Scope::Broker];
    let scope = pick(random, if key == SIZE { &scopes[..1] } else { &scopes });
    let mut conditions = vec![CutOff, CutOff, CutOff, CutOff, Down, Paused];
    if has_disk_faults {
        conditions.extend([FullDisk, HungDisk].repeat(3));
    }
    if key == POLICY && random.one_in(2) {
        conditions = vec![Compacting];
    }
    (key, scope, pick(random, &conditions))
}
