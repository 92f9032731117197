//! Checks every record read against every record acknowledged.

use std::fmt;
use std::time::Instant;

use super::value::ValueId;
use super::writer::{Outcome, Writer};
use crate::kafka::Connection;

/// The number of already verified records per partition that an incremental check rereads.
const READ_AGAIN: usize = 2_000;
/// The maximum number of violations to print.
const SHOWN: usize = 5;

/// The ledger's running totals, in records.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    pub acknowledged: u64,
    /// The number of acknowledged records that were missing.
    pub lost: u64,
    pub in_doubt: u64,
    pub read: u64,
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            acknowledged,
            in_doubt,
            read,
            lost: _,
        } = self;
        write!(
            f,
            "{acknowledged} records acknowledged, {in_doubt} never answered, {read} read"
        )
    }
}

/// The id of every value read so far, by partition and offset.
pub struct Ledger {
    partitions: Vec<Vec<ValueId>>,
    /// The offset at which each value was read, by writer and number, or -1 if it was not read.
    offsets: Vec<Vec<i64>>,
    /// The number of batches already checked, per writer.
    checked: Vec<usize>,
    violations: Vec<String>,
    count: Count,
}

impl Ledger {
    pub fn new(partitions: usize, writers: usize) -> Self {
        Self {
            partitions: vec![Vec::new(); partitions],
            offsets: vec![Vec::new(); writers],
            checked: vec![0; writers],
            violations: Vec::new(),
            count: Count::default(),
        }
    }

    pub fn count(&self) -> Count {
        self.count
    }

    /// Returns the number of records read from a partition.
    pub fn known(&self, partition: usize) -> i64 {
        self.partitions[partition].len() as i64
    }

    /// Records a value that the consumer read under load. Once visible, it must never disappear.
    pub fn observed(&mut self, partition: usize, offset: i64, id: ValueId) {
        if offset > self.known(partition) {
            self.violate(format!("skipped: offset {offset} of partition {partition}"));
        } else {
            self.see(partition, offset as usize, id);
        }
    }

    /// Reads and verifies the new records, or all if `all` is set. No writer may be running. The
    /// error lists the violations.
    pub fn check(
        &mut self,
        connection: &mut Connection,
        writers: &[Writer],
        all: bool,
    ) -> Result<(), String> {
        for partition in 0..self.partitions.len() {
            if let Err(error) = self.read(connection, partition, all) {
                self.violate(format!("unreadable: partition {partition}: {error}"));
            }
        }
        for writer in writers {
            self.check_writer(writer);
        }
        self.check_real_time(writers);
        for writer in writers {
            self.checked[writer.id as usize] = writer.settled();
        }
        match self.violations.len() {
            0 => Ok(()),
            many => Err(format!(
                "{many} offences:\n  {}",
                self.violations[..many.min(SHOWN)].join("\n  ")
            )),
        }
    }

    fn violate(&mut self, violation: String) {
        self.violations.push(violation);
    }

    fn read(
        &mut self,
        connection: &mut Connection,
        partition: usize,
        all: bool,
    ) -> Result<(), String> {
        let number = partition as i32;
        let start = connection
            .list_offset(number, -2)
            .map_err(|e| e.to_string())?;
        let end = connection
            .list_offset(number, -1)
            .map_err(|e| e.to_string())?;
        let known = self.partitions[partition].len();
        if start != 0 {
            return Err(format!("it begins at {start}, and nothing was deleted"));
        }
        if end < known as i64 {
            self.violate(format!(
                "lost: partition {partition} ends at {end}, and {known} records had been read"
            ));
        }
        let from = if all {
            0
        } else {
            known.saturating_sub(READ_AGAIN)
        };
        let mut next = from as i64;
        while next < end {
            let fetched = connection.fetch(number, next).map_err(|e| e.to_string())?;
            if fetched.records.is_empty() {
                return Err(format!("nothing at {next}, and the end is {end}"));
            }
            for record in fetched.records {
                if record.offset != next {
                    return Err(format!("offset {} where {next} belongs", record.offset));
                }
                let id = ValueId::of(&record.key, &record.value)
                    .ok_or_else(|| format!("what lies at {next} was never sent"))?;
                self.see(partition, next as usize, id);
                next += 1;
            }
        }
        Ok(())
    }

    /// Records a value read at an offset, checking for changes, duplicates and reordering.
    fn see(&mut self, partition: usize, offset: usize, id: ValueId) {
        let seen = &mut self.partitions[partition];
        if let Some(before) = seen.get(offset).copied() {
            if before != id {
                self.violate(format!(
                    "two values at one offset: {before:?}, now {id:?}, partition {partition} \
                     offset {offset}"
                ));
            }
            return;
        }
        seen.push(id);
        self.count.read += 1;
        let offsets = &mut self.offsets[id.writer as usize];
        let number = id.number as usize;
        if offsets.len() <= number {
            offsets.resize(number + 1, -1);
        }
        let before = std::mem::replace(&mut offsets[number], offset as i64);
        let later = offsets[number + 1..].iter().any(|position| *position >= 0);
        if before >= 0 {
            self.violate(format!(
                "duplicate: {id:?} at offsets {before} and {offset}"
            ));
        } else if later {
            self.violate(format!(
                "order: {id:?} at offset {offset}, after a later one"
            ));
        }
    }

    /// Checks that a writer's new batches are at their acknowledged offsets, and that
    /// unacknowledged ones are complete or absent.
    fn check_writer(&mut self, writer: &Writer) {
        let partition = writer.partition;
        for sent in &writer.history[self.checked[writer.id as usize]..writer.settled()] {
            let position = |number: u64| {
                let offsets = &self.offsets[writer.id as usize];
                offsets.get(number as usize).copied().unwrap_or(-1)
            };
            let numbers = sent.first..sent.first + u64::from(sent.count);
            let offsets: Vec<i64> = numbers.clone().map(position).collect();
            let range = format!("writer {} {numbers:?}", writer.id);
            match sent.outcome {
                Outcome::Acknowledged { offset, .. } => {
                    self.count.acknowledged += u64::from(sent.count);
                    let wanted = offset..offset + i64::from(sent.count);
                    let right = wanted.clone().eq(offsets.iter().copied());
                    let missing = offsets.iter().filter(|position| **position < 0).count();
                    self.count.lost += missing as u64;
                    if missing > 0 {
                        self.violate(format!(
                            "lost: {range}, acknowledged at {offset} of partition {partition}"
                        ));
                    } else if !right {
                        self.violate(format!(
                            "elsewhere: {range}, acknowledged at {wanted:?}, read at {offsets:?}"
                        ));
                    }
                }
                Outcome::Unknown => {
                    self.count.in_doubt += u64::from(sent.count);
                    let kept = offsets.iter().filter(|position| **position >= 0).count();
                    if kept != 0 && kept != offsets.len() {
                        self.violate(format!("torn: {range}, read at {offsets:?}"));
                    }
                }
            }
        }
    }

    /// Checks that a batch acknowledged before another was sent has the lower offset.
    fn check_real_time(&mut self, writers: &[Writer]) {
        for partition in 0..self.partitions.len() as i32 {
            let mut batches: Vec<(i64, Instant, Instant)> = Vec::new();
            for writer in writers.iter().filter(|w| w.partition == partition) {
                for sent in &writer.history[self.checked[writer.id as usize]..writer.settled()] {
                    if let Outcome::Acknowledged { offset, at } = sent.outcome {
                        batches.push((offset, sent.at, at));
                    }
                }
            }
            batches.sort_unstable();
            let mut latest_sent = None;
            for (offset, sent, answered) in batches {
                if latest_sent.is_some_and(|earlier| answered < earlier) {
                    self.violate(format!(
                        "real time: partition {partition} offset {offset} was acknowledged \
                         before a batch was sent that lies before it"
                    ));
                }
                latest_sent = latest_sent.max(Some(sent));
            }
        }
    }
}
