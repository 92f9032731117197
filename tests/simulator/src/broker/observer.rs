//! A reader of a node's metrics, which keeps what the shards have last reported.

use std::collections::BTreeMap;

use super::*;
use thalweg_base::activity::{Activity, Denial, GroupActivity, TopicShape};
use thalweg_base::client_activity::ClientActivity;
use thalweg_base::delays::{Delay, DelayHistogram};
use thalweg_base::limits::ACTIVITY_ROWS_MAX;
use thalweg_runtime::{ConnectionId, Machine};

/// The reader of one node's metrics.
#[derive(Debug, Default)]
pub struct Observer {
    /// Each shard's last report of each group.
    pub groups: BTreeMap<(Arc<str>, ShardId), GroupActivity>,
    /// The number of reports about groups so far.
    pub reports: usize,
    /// The reports about everything else.
    pub others: Reports,
}

impl Observer {
    pub fn of(broker: &mut Broker) -> Self {
        let mut observer = Self::default();
        observer.read(&mut broker.world);
        observer
    }

    /// Reads the reports ten times a second, like a driver.
    pub fn watch(&mut self, broker: &mut Broker, seconds: u64) -> &Reports {
        for _ in 0..10 * seconds {
            broker.advance(Span::millis(100));
            self.read(&mut broker.world);
        }
        &self.others
    }

    /// Takes the pending reports, and forgets those of a process that has ended.
    pub fn read(&mut self, world: &mut World<Shard>) {
        let now = world.clocks();
        for shard in (0..world.disks().count() as u16).map(ShardId) {
            let machine = world.machine_mut(shard);
            if machine.as_ref().is_none_or(|it| it.parts().lag.is_none()) {
                self.groups.retain(|(_, of), _| *of != shard);
                self.others.forget(shard);
            }
            let Some(machine) = machine else { continue };
            let mut has_more = true;
            while has_more {
                let (mut out, before) = (Vec::new(), self.reports);
                // What remains may be due later.
                has_more = machine.take_activity(now, &mut out) && !out.is_empty();
                out.into_iter().for_each(|it| self.apply(shard, it));
                assert!(self.reports - before <= ACTIVITY_ROWS_MAX);
            }
        }
    }

    fn apply(&mut self, shard: ShardId, activity: Activity) {
        match activity {
            Activity::Group(group) => self.groups.insert((group.name.clone(), shard), group),
            Activity::GroupRemoved(name) => self.groups.remove(&(name, shard)),
            other => return self.others.apply(shard, other),
        };
        self.reports += 1;
    }

    /// Returns the reports of a group by all shards.
    pub fn reports_of(&self, group: &str) -> impl Iterator<Item = &GroupActivity> {
        self.groups.values().filter(move |it| *it.name == *group)
    }
}

/// What a node's shards have reported, other than groups.
#[derive(Debug, Default)]
pub struct Reports {
    pub shapes: BTreeMap<Arc<str>, TopicShape>,
    pub stored_bytes: BTreeMap<(ShardId, Arc<str>), u64>,
    /// The last report of each open connection, with the sum of its counts.
    pub clients: BTreeMap<(ShardId, u64), ClientActivity>,
    pub closed_clients: Vec<ClientActivity>,
    /// The delays of all topics, indexed by `Delay`.
    pub delays: [DelayHistogram; Delay::ALL.len()],
    pub denials: Vec<Denial>,
    pub summaries: Vec<(NodeId, Arc<[u8]>)>,
    /// The number of reports about connections so far.
    pub client_reports: usize,
}

impl Reports {
    pub fn apply(&mut self, shard: ShardId, activity: Activity) {
        let is_first = shard == ShardId::ZERO;
        match activity {
            Activity::Topic(it) => {
                let added = it.recent.delays.unwrap_or_default();
                let sums = self.delays.iter_mut().flat_map(|it| &mut it.0);
                (sums.zip(added.iter().flat_map(|it| it.0))).for_each(|(sum, more)| *sum += more);
                self.stored_bytes.insert((shard, it.name), it.stored_bytes);
            }
            Activity::TopicShape(it) if is_first => _ = self.shapes.insert(it.name.clone(), it),
            Activity::TopicRemoved(name) => {
                self.shapes.retain(|it, _| !is_first || *it != name);
                self.stored_bytes.remove(&(shard, name));
            }
            Activity::Client(mut it) => {
                it.counts += (self.clients.get(&(shard, it.id))).map_or_default(|it| it.counts);
                self.client_reports += 1;
                self.clients.insert((shard, it.id), *it);
            }
            Activity::ClientRemoved(id) => {
                let last = self.clients.remove(&(shard, id)).expect("it was reported");
                self.closed_clients.push(last);
            }
            Activity::Denial(it) => self.denials.push(*it),
            Activity::Summary(node, it) if is_first => self.summaries.push((node, it)),
            Activity::Stages(_) => {}
            other => panic!("shard {shard} has reported {other:?}"),
        }
    }

    /// Forgets the reports of a shard whose process has ended.
    pub fn forget(&mut self, shard: ShardId) {
        self.shapes.retain(|_, _| shard != ShardId::ZERO);
        self.stored_bytes.retain(|(of, _), _| *of != shard);
        self.clients.retain(|(of, _), _| *of != shard);
    }

    /// Compares the reports with the state of the shards, which must have been quiet for a while.
    pub fn compare(&self, world: &mut World<Shard>) -> Result<(), String> {
        let shards = (0..world.disks().count() as u16).map(ShardId);
        for shard in shards.filter_map(|it| world.machine(it)) {
            let known = shard
                .parts()
                .metadata
                .image()
                .ok_or("a shard has no metadata")?;
            let expected = known.topics().map(|topic| {
                let held = topic.partitions().map(|it| it.stream);
                let held = held.filter(|it| shard.parts().replicas.partitions.contains(*it));
                let bytes = held.map(|it| shard.parts().replicas.journal.stream_bytes(it).0);
                (&topic.name, bytes.sum::<u64>())
            });
            let expected: Vec<_> = expected.filter(|it| it.1 > 0).collect();
            let found = self
                .stored_bytes
                .iter()
                .filter(|it| it.0.0 == shard.parts().id);
            let found = found.map(|((_, name), bytes)| (name, *bytes));
            let found: Vec<_> = found
                .filter(|it| it.1 > 0 || known.topic(it.0).is_none())
                .collect();
            if found != expected {
                return Err(format!("stored: {expected:?}, reported: {found:?}"));
            }
            let shapes = self.shapes.values().map(|it| (&it.name, it.partitions));
            if !shapes.eq(known.topics().map(|it| (&it.name, it.partition_count()))) {
                return Err(format!("the topics are not {:?}", self.shapes));
            }
            let is_open = |id| {
                shard
                    .parts()
                    .clients
                    .connections
                    .get(ConnectionId(id))
                    .is_some()
            };
            let mut clients = self.clients.iter().filter(|it| it.0.0 == shard.parts().id);
            if let Some(client) = clients.find(|it| !is_open(it.0.1)) {
                return Err(format!("a closed connection is reported: {client:?}"));
            }
        }
        Ok(())
    }
}
