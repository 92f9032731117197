//! Finds the rows of this node that have changed, from the reports of its shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use thalweg_base::activity::{ClientActivity, ClientCounts, TopicCounts};
use thalweg_base::{ShardId, Ticks};

use super::meter::{Meter, Seconds};
use super::rows::{Change, ClientKey, ClientRow, Key, Rates, Row, TopicRow};
use crate::groups::Groups;
use crate::topics::Topics;

type ConnectionId = (ShardId, u64);

/// The subjects whose rows may change. An idle topic, group or client costs no time.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The topics that were reported in the last seconds, with the time of each shard's report.
    topics: BTreeMap<Arc<str>, (Meter<5>, BTreeMap<ShardId, Ticks>)>,
    groups: BTreeSet<Arc<str>>,
    /// The clients that were reported in the last seconds.
    clients: BTreeMap<ClientKey, Meter<6>>,
    /// The last report of each open connection, and its time.
    connections: BTreeMap<ConnectionId, (ClientActivity, Ticks)>,
    connections_of: BTreeMap<ClientKey, BTreeSet<ConnectionId>>,
}

impl Changes {
    pub fn on_topic(&mut self, shard: ShardId, name: Arc<str>, added: TopicCounts, at: Ticks) {
        let (meter, reported_at) = self.topics.entry(name).or_default();
        let amounts = [
            added.in_records,
            added.in_bytes,
            added.out_records,
            added.out_bytes,
            added.errors,
        ];
        meter.add(amounts, reported_at.insert(shard, at), at);
    }

    pub fn on_group(&mut self, name: Arc<str>) {
        self.groups.insert(name);
    }

    pub fn on_connection(&mut self, shard: ShardId, report: ClientActivity, at: Ticks) {
        let (id, key) = ((shard, report.id), key_of(&report));
        let last = self.remove_connection(shard, report.id);
        let mut added = amounts_of(report.counts);
        let before = last.as_ref().map(|(last, _)| amounts_of(last.counts));
        for (added, before) in added.iter_mut().zip(before.unwrap_or_default()) {
            *added = added.saturating_sub(before);
        }
        let meter = self.clients.entry(key.clone()).or_default();
        meter.add(added, last.map(|(_, at)| at), at);
        self.connections_of.entry(key).or_default().insert(id);
        self.connections.insert(id, (report, at));
    }

    /// Forgets a connection, and returns its last report and the time of that.
    pub fn remove_connection(
        &mut self,
        shard: ShardId,
        id: u64,
    ) -> Option<(ClientActivity, Ticks)> {
        let (report, at) = self.connections.remove(&(shard, id))?;
        let key = key_of(&report);
        let others = self.connections_of.get_mut(&key)?;
        others.remove(&(shard, id));
        if others.is_empty() {
            self.connections_of.remove(&key);
        }
        self.clients.entry(key).or_default();
        Some((report, at))
    }

    /// Returns the rows that may have changed in `seconds`. They include every row with a rate.
    pub(super) fn take(
        &mut self,
        seconds: Seconds,
        topics: &Topics,
        groups: &Groups,
    ) -> Vec<Change> {
        let mut changes = Vec::new();
        for name in std::mem::take(&mut self.groups) {
            let row = groups.get(&name).map(|group| Row::Group(group.into()));
            changes.push((Key::Group(name), row));
        }
        // A subject stays until its row has been changed to the rate 0.
        self.topics.retain(|name, (meter, _)| {
            let is_active = !meter.is_empty();
            let rates = Rates(meter.take_rates(seconds));
            let row = topics.stored_bytes(name).map(|stored_bytes| TopicRow {
                rates,
                stored_bytes,
                remote: topics.remote_size(name),
                has_busy_owners: false,
            });
            changes.push((Key::Topic(name.clone()), row.map(Row::Topic)));
            is_active
        });
        self.clients.retain(|key, meter| {
            let is_active = !meter.is_empty();
            let mut row = ClientRow {
                rates: Rates(meter.take_rates(seconds)),
                ..ClientRow::default()
            };
            for id in self.connections_of.get(key).into_iter().flatten() {
                let (report, _) = &self.connections[id];
                row.connections += 1;
                row.describe(&report.software, &report.produces, &report.consumes);
            }
            let row = (row.connections > 0).then_some(Row::Client(row));
            changes.push((Key::Client(key.clone()), row));
            is_active
        });
        changes
    }
}

fn key_of(report: &ClientActivity) -> ClientKey {
    ClientKey {
        client_id: report.client_id.clone(),
        user: report.user.clone(),
        host: report.host.clone(),
    }
}

fn amounts_of(counts: ClientCounts) -> [u64; 6] {
    [
        counts.requests,
        counts.in_bytes,
        counts.out_bytes,
        counts.throttled_ms,
        counts.routed_own,
        counts.routed_mesh,
    ]
}
