//! Compares a log with the ledger, and with the log of the other cluster.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::client::Log;
use super::consumers::ABORTED_READ;
use super::ledger::{BRIEF, KEYS, Ledger, Record, RecordId, TopicId, Transaction, UNCLEAN};
use super::world::{OLD, Site, World};
use thalweg_cluster::Uuid;
use thalweg_wire::batch::{BATCH_HEADER_BYTES, BatchHeader, TimestampType, records};
use thalweg_wire::mirror::MirrorState;

pub const LOST: &str = "an acknowledged record is lost";
pub const MISPLACED: &str = "a record is at another offset than was acknowledged";
pub const KEY_IS_BACK: &str = "a deleted key is back";
pub const EQUAL_PRODUCER_IDS: &str = "event: both clusters had a producer id in one partition";

impl World {
    /// Checks a record that was read from a partition of a cluster.
    pub fn check_position(&mut self, at: (Site, Uuid, i32), offset: i64, id: RecordId) {
        let (site, topic_id, partition) = at;
        let record = self.ledger.records[id].clone();
        let name = self.ledger.topics[record.topic].name.clone();
        let detail = || format!("{name}-{partition} at {offset} on {site}: {id}: {record:?}");
        let contents = self.ledger.contents.entry((site, topic_id));
        if *contents.or_insert(record.topic) != record.topic || record.partition != partition {
            self.violate("a partition has a record of another", detail());
        }

        // A leader that no longer has a batch stores its retry again.
        let is_stored_once = record.producer >= 0 && ![BRIEF, UNCLEAN].contains(&&*name);
        if is_stored_once && record.acknowledged.is_some_and(|it| it.0 != offset) {
            self.violate(MISPLACED, detail());
        }
    }

    /// Checks that a log has only records that were sent, and all that it must have.
    pub fn check_log(&mut self, site: Site, (name, partition): (&str, i32), log: &Log) {
        let topic = self.ledger.current(name).expect("it was created");
        let topic_id = self.topic(site, name).expect("it was read").id;
        let found = self.check_batches((site, topic_id, partition), log);
        self.count_equal_producer_ids(site, &found);
        let deleted = self.ledger.partition(topic, partition).deletion_requested;
        let first_record = found.keys().next().copied().unwrap_or(log.end);
        let is_copy = self.state(site, name) == Some(MirrorState::Mirroring);
        let due_from = match name {
            // Retention moves the log start past offsets that compaction has emptied.
            KEYS if log.start > deleted => deleted,
            // A mirror append sets a log start beyond the end after its batches have committed. If
            // its leader fails in between, a standby or a backup begins with a gap.
            _ if is_copy || self.ledger.forced == Some(site) => {
                log.start.max(deleted.min(first_record))
            }
            _ => log.start,
        };
        if log.start > deleted && ![BRIEF, KEYS].contains(&name) {
            let detail = format_args!("{name}-{partition} starts at {} on {site}", log.start);
            self.violate(LOST, detail);
        }
        let mut copied = found.iter().rev();
        let last_copied = copied.find(|(_, id)| self.ledger.records[**id].site != site);
        let copied_end = last_copied.map_or(0, |(offset, _)| offset + 1);
        let cutoff = self.ledger.topics[topic].complete_before[site];
        for id in self.ledger.partition(topic, partition).sent.clone() {
            let record = self.ledger.records[id].clone();
            let Some((offset, at)) = record.acknowledged.filter(|it| it.0 >= due_from) else {
                continue;
            };
            let is_complete = record.site == site || cutoff.is_some_and(|cutoff| at < cutoff);
            let may_be_lost = self.ledger.topics[topic].had_election && record.site == OLD;
            let problem = match name {
                KEYS if is_complete => self.ledger.key_problem(topic, id, offset, log),
                KEYS => None,
                _ if may_be_lost || !is_complete && offset >= copied_end => None,
                _ if found.get(&offset) != Some(&id) => Some(LOST),
                _ => {
                    let is_committed =
                        self.ledger.transaction_of(&record) == Transaction::Committed;
                    let is_due = is_committed && is_complete && offset < log.stable_end;
                    (is_due && !log.committed.contains_key(&offset)).then_some(LOST)
                }
            };
            if let Some(check) = problem {
                self.violate(
                    check,
                    format_args!("{name}-{partition} on {site}: {id}: {record:?}"),
                );
            }
        }
    }

    fn count_equal_producer_ids(&mut self, site: Site, found: &BTreeMap<i64, RecordId>) {
        let records = &self.ledger.records;
        let producers = |of: Site| {
            let all = found.values().map(|id| &records[*id]);
            all.filter(move |it| it.site == of && it.producer >= 0)
                .map(|it| it.producer)
        };
        let are_equal = producers(site).any(|id| producers(1 - site).any(|other| other == id));
        (self.outcome.tally).add(EQUAL_PRODUCER_IDS, u64::from(are_equal));
    }

    /// Compares each record with what was sent, and returns the ids by offset.
    fn check_batches(&mut self, at: (Site, Uuid, i32), log: &Log) -> BTreeMap<i64, RecordId> {
        let mut found = BTreeMap::new();
        for (header, batch) in log.batches.iter().filter(|it| !it.0.is_control()) {
            for stored in records(batch, 64 << 20).expect("it was decoded") {
                let stored = stored.expect("it was decoded");
                let id = stored.headers[0].1.as_deref().and_then(Ledger::id_in);
                let id = id.expect("it is an id");
                let sent = self.ledger.records[id].clone();
                let is_stamped = header.timestamp_type() == TimestampType::LogAppendTime;
                let is_same = (&stored.key, &stored.value) == (&Some(sent.key()), &sent.value(id))
                    && (is_stamped || stored.timestamp == sent.timestamp)
                    && header.is_transactional() == sent.transaction.is_some();
                if !is_same {
                    self.violate("a record has changed", format_args!("{stored:?}: {sent:?}"));
                }
                let is_aborted = self.ledger.transaction_of(&sent) == Transaction::NotCommitted;
                if is_aborted && log.committed.contains_key(&stored.offset) {
                    self.violate(ABORTED_READ, format_args!("{at:?}: {stored:?}: {sent:?}"));
                }
                self.check_position(at, stored.offset, id);
                found.insert(stored.offset, id);
            }
        }
        found
    }
}

impl Ledger {
    /// Returns the check that a compacted log violates for an acknowledged record.
    fn key_problem(
        &self,
        topic: TopicId,
        id: RecordId,
        offset: i64,
        log: &Log,
    ) -> Option<&'static str> {
        let record = &self.records[id];
        if self.transaction_of(record) != Transaction::Committed || offset >= log.stable_end {
            return None;
        }
        let live = log.live_keys().get(&Some(record.key())).copied();
        if record.padding.is_none() {
            return live.is_some_and(|at| at < offset).then_some(KEY_IS_BACK);
        }
        let may_delete = |other: &Record| {
            other.key == record.key
                && other.padding.is_none()
                && other.acknowledged.is_none_or(|it| it.0 > offset)
                && self.transaction_of(other) != Transaction::NotCommitted
        };
        let mut others = self.topics[topic].partitions[&record.partition].sent.iter();
        let is_lost = live.is_none_or(|at| at < offset);
        (is_lost && !others.any(|it| may_delete(&self.records[*it]))).then_some(LOST)
    }
}

/// Describes the first difference between two logs that have stopped growing, apart from their
/// starts, their leader epochs and what compaction may have removed.
pub fn difference(source: &Log, target: &Log, is_compacted: bool) -> Option<String> {
    let ends = [source, target].map(|it| (it.end, it.stable_end));
    if ends[0] != ends[1] {
        return Some(format!("the ends and stable ends are {ends:?}"));
    }
    let start = source.start.max(target.start);
    if is_compacted {
        let keys = [source, target].map(|log| {
            let live = log.live_keys().into_values().filter(|it| *it >= start);
            BTreeMap::from_iter(live.map(|offset| (offset, &log.committed[&offset])))
        });
        let offsets = || keys.each_ref().map(|it| Vec::from_iter(it.keys()));
        return (keys[0] != keys[1]).then(|| format!("the live keys are at {:?}", offsets()));
    }
    let batches = [source, target].map(|log| {
        let all = log.batches.iter().filter(|it| it.0.last_offset() >= start);
        Vec::from_iter(all.map(without_epoch))
    });
    let count = batches[0].len().max(batches[1].len());
    if let Some(index) = (0..count).find(|it| batches[0].get(*it) != batches[1].get(*it)) {
        let headers = batches.map(|it| it.get(index).map(|it| it.0));
        return Some(format!("the batches differ: {headers:?}"));
    }
    let [source, target] = [source, target].map(|it| it.committed.range(start..));
    (!source.eq(target)).then(|| "other records are committed".to_owned())
}

fn without_epoch((header, batch): &(BatchHeader, Bytes)) -> (BatchHeader, Bytes) {
    let header = BatchHeader {
        leader_epoch: -1,
        ..*header
    };
    (header, batch.slice(BATCH_HEADER_BYTES..))
}
