//! This node's clients of the last minute, within a budget.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use thalweg_base::client_activity::{
    ClientActivity, ClientCounts, ConsumerSettings, Count, ProducerSettings,
};
use thalweg_base::limits::CLIENT_TOPICS_MAX;
use thalweg_base::{ShardId, Span, Ticks};

use super::findings;
use super::rows::{Change, ClientKey, ClientMinute, ClientRow, Key, Rates, Row};
use super::window::{MINUTE, RECENT, Window, rate, trimmed};

/// The most clients of a node, of about 3 KiB each. The lightest quarter then makes space.
pub(super) const CLIENTS_MAX: usize = 5_000;

#[derive(Debug, Default)]
pub(crate) struct ClientTable {
    clients: BTreeMap<ClientKey, Client>,
    /// The client of each open connection. The broker's budget for connections bounds them.
    connections: BTreeMap<(ShardId, u64), ClientKey>,
    connection_counts: BTreeMap<ClientKey, u32>,
    /// The clients that have made space, and whose rows are yet to be removed.
    evicted: BTreeSet<ClientKey>,
    evicted_at: Option<Ticks>,
}

#[derive(Debug)]
struct Client {
    window: Window<{ Count::COUNT }>,
    software: Arc<str>,
    /// The least recently reported topic first.
    produces: Vec<Arc<str>>,
    consumes: Vec<Arc<str>>,
    producer: Option<ProducerSettings>,
    /// The settings with the highest recent `min_bytes`, and when they were last seen.
    consumer: Option<(ConsumerSettings, Ticks)>,
    lingered_at: Option<Ticks>,
    /// The connections in the client's row, and whether it was idle, unless it has no row yet.
    row: Option<(u32, bool)>,
}

impl ClientTable {
    pub fn on_report(&mut self, shard: ShardId, report: ClientActivity, at: Ticks) {
        let key = ClientKey {
            client_id: report.client_id.clone(),
            user: report.user.clone(),
            host: report.host.clone(),
        };
        self.on_removed(shard, report.id);
        self.connections.insert((shard, report.id), key.clone());
        *self.connection_counts.entry(key.clone()).or_default() += 1;
        if self.clients.len() >= CLIENTS_MAX && !self.clients.contains_key(&key) {
            self.evict(at);
        }
        let client = self.clients.entry(key).or_insert_with(|| Client::new(at));
        client.add(report, at);
    }

    /// Forgets a connection. Its counts stay with its client.
    pub fn on_removed(&mut self, shard: ShardId, id: u64) {
        if let Some(key) = self.connections.remove(&(shard, id))
            && let Some(count) = self.connection_counts.get_mut(&key)
        {
            *count -= 1;
            if *count == 0 {
                self.connection_counts.remove(&key);
            }
        }
    }

    /// Returns whether a client of the last minute is missing for lack of space.
    pub(super) fn is_truncated(&self, now: Ticks) -> bool {
        self.evicted_at.is_some_and(|at| now.since(at) < MINUTE)
    }

    /// Appends the rows that are due. A client without connections goes after an idle minute.
    pub(super) fn take(&mut self, now: Ticks, changes: &mut Vec<Change>) {
        let evicted = std::mem::take(&mut self.evicted).into_iter();
        changes.extend(evicted.map(|key| (Key::Client(key), None)));
        let count = self.clients.len();
        self.clients.retain(|key, client| {
            let connections = self.connection_counts.get(key).copied().unwrap_or(0);
            let is_idle = client.window.is_idle(now);
            let stays = connections > 0 || !is_idle;
            let state = Some((connections, is_idle));
            let has_changed = std::mem::replace(&mut client.row, state) != state;
            if has_changed || !is_idle && client.window.is_due(count, now) {
                let row = stays.then(|| Row::Client(client.row(connections, now)));
                changes.push((Key::Client(key.clone()), row));
            }
            stays
        });
    }

    fn evict(&mut self, now: Ticks) {
        let ranks = self.clients.iter().map(|(key, client)| {
            let counts = ClientCounts(client.window.sum(MINUTE, now));
            let bytes = counts[Count::InBytes].saturating_add(counts[Count::OutBytes]);
            (Reverse((bytes, client.window.added_at)), key.clone())
        });
        let mut ranks = Vec::from_iter(ranks);
        ranks.sort_by_key(|(rank, _)| *rank);
        for (_, key) in ranks.split_off(CLIENTS_MAX / 4 * 3) {
            if self.clients.remove(&key).is_some_and(|it| it.row.is_some()) {
                self.evicted.insert(key);
            }
        }
        self.evicted_at = Some(now);
    }
}

impl Client {
    fn new(at: Ticks) -> Self {
        Self {
            window: Window::new(at),
            software: Arc::default(),
            produces: Vec::new(),
            consumes: Vec::new(),
            producer: None,
            consumer: None,
            lingered_at: None,
            row: None,
        }
    }

    fn add(&mut self, report: ClientActivity, at: Ticks) {
        let mut counts = report.counts;
        // Each report is judged alone, because a healthy producer may have the same client id.
        if !findings::lingers(&counts) {
            for count in [
                Count::HeldRecords,
                Count::HeldMicros,
                Count::HeldFirstMicros,
            ] {
                counts[count] = 0;
            }
        } else if (self.lingered_at).is_none_or(|last| at.since(last) >= Span::millis(900)) {
            (counts[Count::LingerSeconds], self.lingered_at) = (1, Some(at));
        }
        self.window.add(counts.0, at);
        if !report.software.is_empty() {
            self.software = report.software;
        }
        for (topics, more) in [
            (&mut self.produces, report.produces),
            (&mut self.consumes, report.consumes),
        ] {
            topics.retain(|topic| !more.contains(topic));
            topics.extend(more);
            topics.drain(..topics.len().saturating_sub(CLIENT_TOPICS_MAX));
        }
        self.producer = report.producer.or(self.producer);
        if let Some(new) = report.consumer {
            let yields = |(old, seen_at): (ConsumerSettings, Ticks)| {
                old.min_bytes <= new.min_bytes || at.since(seen_at) > RECENT
            };
            if self.consumer.is_none_or(yields) {
                self.consumer = Some((new, at));
            }
        }
    }

    fn row(&self, connections: u32, now: Ticks) -> ClientRow {
        let sum = |span| match self.window.is_idle(now) {
            true => [0; Count::COUNT],
            false => self.window.sum(span, now),
        };
        let (counts, seconds) = (sum(MINUTE), self.window.seconds(now));
        ClientRow {
            software: self.software.clone(),
            connections,
            rates: Rates(std::array::from_fn(|index| rate(counts[index], seconds))),
            produces: self.produces.clone(),
            consumes: self.consumes.clone(),
            minute: ClientMinute {
                seconds,
                counts: trimmed(&counts),
                recent: trimmed(&sum(RECENT)),
                producer: self.producer,
                consumer: self.consumer.map(|(settings, _)| settings),
            },
        }
    }
}
