//! Finds the rows of this node that have changed, from the reports of its shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use thalweg_base::activity::TopicCounts;
use thalweg_base::{ShardId, Ticks};

use super::client_table::ClientTable;
use super::meter::{Meter, Seconds};
use super::rows::{Change, Key, Rates, Row, TopicRow};
use super::topic_table::TopicTable;
use crate::groups::Groups;
use crate::topics::Topics;

/// The subjects whose rows may change. An idle topic or group costs no time.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// The topics that were reported in the last seconds, with the time of each shard's report.
    topics: BTreeMap<Arc<str>, (Meter<5>, BTreeMap<ShardId, Ticks>)>,
    groups: BTreeSet<Arc<str>>,
    pub clients: ClientTable,
    pub topic_minutes: TopicTable,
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

    /// Returns the rows that may have changed in `seconds`. They include every row with a rate.
    pub(super) fn take(
        &mut self,
        seconds: Seconds,
        now: Ticks,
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
        self.clients.take(now, &mut changes);
        self.topic_minutes.take(now, &mut changes);
        changes
    }
}
