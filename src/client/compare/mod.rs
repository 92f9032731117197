//! Compares the logs of one partition, for `cluster verify` and the mirror, without I/O.
//!
//! Logs apply retention and compaction at different times. So one may lack what lies below its log
//! start, and the records that compaction may remove (see `keys`). What two have must be equal.

mod keys;

use std::collections::BTreeMap;
use std::ops::Range;

use crate::nonblocking::batches::Batch;
use keys::LastRecords;
use thalweg_wire::batch::Record;

pub use keys::{DeletedValues, KeyShare};

/// The logs that are compared. They are numbered from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logs {
    /// This many replicas, which also have the same leader epochs and producers.
    Replicas(usize),
    SourceAndCopy,
}

/// What a readable log has at the next offset at which any log has a batch.
#[derive(Clone, Copy)]
pub struct Head<'a> {
    pub log: usize,
    pub batch: Option<&'a Batch>,
    pub log_start: i64,
}

pub enum Observation {
    /// This many records are equal in at least two logs.
    Equal(u64),
    /// These offsets differ between groups of logs, each of which agrees within itself.
    Different(Range<i64>, Vec<Vec<usize>>),
    /// A log lacks records that another has.
    Absent {
        log: usize,
        why: Absence,
        offsets: Range<i64>,
        records: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    BelowLogStart,
    /// Compaction may have removed them. `LogComparison::unexplained` has those that it has not.
    Compacted,
    /// The log has a batch that begins at this offset, within the batch that it lacks.
    Overlap(i64),
    Lost,
}

/// Gets the batches of all logs in the order of their offsets.
#[derive(Debug)]
pub struct LogComparison {
    logs: Logs,
    is_compacted: bool,
    /// The values that each log has and another lacks. It is empty unless keys are checked.
    extra: Vec<LastRecords>,
    /// The tombstones of the source, or of all replicas, if keys are checked.
    tombstones: Option<LastRecords>,
    /// Whether each log lacks one of those.
    pub lacks_tombstone: Vec<bool>,
    /// The offsets of the last batch of any log.
    previous: Range<i64>,
}

type Observer<'a> = &'a mut dyn FnMut(Observation);

impl LogComparison {
    /// Creates a comparison. With `keys`, it checks that compaction explains what it tolerates.
    pub fn new(logs: Logs, is_compacted: bool, keys: Option<KeyShare>) -> Self {
        let count = match logs {
            Logs::Replicas(count) => count,
            Logs::SourceAndCopy => 2,
        };
        Self {
            logs,
            is_compacted,
            extra: Vec::from_iter((0..count).filter_map(|_| keys.map(LastRecords::new))),
            tombstones: keys.map(LastRecords::new),
            lacks_tombstone: vec![false; count],
            previous: 0..0,
        }
    }

    /// Compares the batches at one offset. Each must then be passed to `follow`.
    pub fn compare(&mut self, mut heads: Vec<Head<'_>>, observe: Observer<'_>) {
        let copies = Vec::from_iter(heads.iter().filter_map(|it| Some((it.log, it.batch?))));
        let Some(&(_, first)) = copies.first() else {
            return;
        };
        let offsets = first.start()..first.end();
        let records = first.header.count as u64;
        let absent = |log, why, offsets| Observation::Absent {
            log,
            why,
            offsets,
            records,
        };
        // Compaction never moves the bounds of a batch.
        let previous = std::mem::replace(&mut self.previous, offsets.clone());
        if offsets.start < previous.end {
            for (log, _) in copies {
                observe(absent(
                    log,
                    Absence::Overlap(offsets.start),
                    previous.clone(),
                ));
            }
            return;
        }
        for head in heads.extract_if(.., |it| it.batch.is_none() && offsets.end <= it.log_start) {
            observe(absent(head.log, Absence::BelowLogStart, offsets.clone()));
        }
        let origins = groups(copies.iter().map(|(log, it)| (*log, self.origin(it))));
        if origins.len() > 1 {
            return observe(Observation::Different(offsets, origins));
        }
        let are_equal = heads
            .iter()
            .all(|it| it.batch.is_some_and(|it| it.equals(first)));
        let needs_records = heads.iter().any(|it| it.log_start > offsets.start)
            || self.extra.iter().any(|it| !it.is_empty());
        if (needs_records || !are_equal)
            && let Some(by_offset) = records_by_offset(&heads)
        {
            for (offset, records) in by_offset {
                self.compare_records(&heads, offset, &records, observe);
            }
        } else if !are_equal {
            let bytes = heads
                .iter()
                .map(|it| (it.log, it.batch.map(|it| &it.bytes)));
            observe(Observation::Different(offsets, groups(bytes)));
        } else if heads.len() > 1 {
            observe(Observation::Equal(records));
        }
    }

    /// Returns what must be equal in all copies of a batch, whichever records they still have.
    fn origin<'a>(&self, batch: &'a Batch) -> impl PartialEq + use<'a> {
        let it = &batch.header;
        let transaction = it.is_transactional().then_some(it.producer_id);
        let producer = (it.producer_id, it.producer_epoch, it.base_sequence);
        let bytes = (!self.is_compacted).then_some(&batch.bytes);
        let are_replicas = self.logs != Logs::SourceAndCopy;
        let of_replica = are_replicas.then_some((it.leader_epoch, producer, bytes));
        (batch.end(), it.is_control(), transaction, of_replica)
    }

    fn compare_records(
        &mut self,
        heads: &[Head<'_>],
        offset: i64,
        records: &[(usize, Record)],
        observe: Observer<'_>,
    ) {
        let record_of = |log| records.iter().find(|it| it.0 == log).map(|it| &it.1);
        let first = &records[0].1;
        if records.iter().any(|it| it.1 != *first) {
            let groups = groups(records.iter().cloned());
            observe(Observation::Different(offset..offset + 1, groups));
        } else if records.len() > 1 {
            observe(Observation::Equal(1));
        }
        let mut is_extra = false;
        for head in heads.iter().filter(|it| record_of(it.log).is_none()) {
            let why = if offset < head.log_start {
                Absence::BelowLogStart
            } else if self.is_compacted {
                is_extra = first.value.is_some();
                self.lacks_tombstone[head.log] |= first.value.is_none();
                Absence::Compacted
            } else {
                Absence::Lost
            };
            observe(Observation::Absent {
                log: head.log,
                why,
                offsets: offset..offset + 1,
                records: 1,
            });
        }
        for head in heads {
            if let Some(extra) = self.extra.get_mut(head.log)
                && let Some((batch, record)) = head.batch.zip(record_of(head.log))
            {
                extra.on_record(batch, record, is_extra);
            }
        }
    }

    /// Notes the marker or the tombstones in a log's next batch.
    pub fn follow(&mut self, log: usize, batch: &Batch) {
        let Some(tombstones) = &mut self.tombstones else {
            return;
        };
        self.extra[log].on_batch(batch);
        if log == 0 || self.logs != Logs::SourceAndCopy {
            for record in batch.records().into_iter().flatten() {
                tombstones.on_record(batch, &record, record.value.is_none());
            }
            tombstones.on_batch(batch);
        }
    }

    /// Returns the offsets below `end` of a log's values that another lacks without a reason.
    pub fn unexplained(&self, log: usize, end: i64) -> Vec<i64> {
        let extra = self.extra.get(log);
        extra.map(|it| it.offsets_below(end)).unwrap_or_default()
    }

    /// Returns a search that needs a log once more, unless that has all tombstones.
    pub fn deleted_values(&self, log: usize) -> Option<DeletedValues<'_>> {
        let tombstones = self.tombstones.as_ref().filter(|it| !it.is_empty())?;
        self.lacks_tombstone[log].then(|| DeletedValues::new(tombstones))
    }

    /// Returns whether there were too many keys for one pass.
    pub fn has_overflowed(&self) -> bool {
        let first_copy = usize::from(self.logs == Logs::SourceAndCopy);
        let are_needed = self.lacks_tombstone[first_copy..].contains(&true);
        let tombstones = self.tombstones.iter().filter(|_| are_needed);
        tombstones.chain(&self.extra).any(|it| it.has_overflowed)
    }
}

/// Returns each log's record at each offset, or `None` if a batch is malformed.
fn records_by_offset(heads: &[Head<'_>]) -> Option<BTreeMap<i64, Vec<(usize, Record)>>> {
    let mut by_offset = BTreeMap::<_, Vec<_>>::new();
    for head in heads {
        let Some(batch) = head.batch else { continue };
        for record in batch.records()? {
            if record.offset >= head.log_start {
                let copies = by_offset.entry(record.offset).or_default();
                copies.push((head.log, record));
            }
        }
    }
    Some(by_offset)
}

/// Groups the logs by their value.
fn groups<T: PartialEq>(values: impl Iterator<Item = (usize, T)>) -> Vec<Vec<usize>> {
    let mut groups: Vec<(T, Vec<usize>)> = Vec::new();
    for (log, value) in values {
        match groups.iter_mut().find(|(known, _)| *known == value) {
            Some((_, logs)) => logs.push(log),
            None => groups.push((value, vec![log])),
        }
    }
    groups.into_iter().map(|(_, logs)| logs).collect()
}
