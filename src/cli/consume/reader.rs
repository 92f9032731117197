//! Fetches partitions from their leaders and prints the records.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use bytes::Bytes;

use super::aborted::Aborted;
use super::fetch::{fetch_request, whole_batches};
use super::newest::Newest;
use super::record::write_record;
use crate::arguments::{Consume, Format, IsolationLevel, Output};
use crate::client::check;
use crate::cluster::{Cluster, Round};
use crate::group::offsets::{EARLIEST, LATEST, OffsetLookup};
use crate::{Failure, hint, stdout_failure};
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::records;
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::{FetchRequest, FetchResponse};

/// The total fetch wait of one round when no records are available.
pub const FETCH_WAIT: Duration = Duration::from_millis(500);

/// The consumer's position in each partition, and its output state.
pub struct Reader<'a> {
    pub options: &'a Consume,
    /// The next offset to read, per partition.
    pub next: BTreeMap<i32, i64>,
    /// The last known committed offsets of the group.
    pub committed: BTreeMap<i32, i64>,
    /// Start offset lookups for partitions that have no position yet, or one that is out of range.
    starts: OffsetLookup,
    /// The end offsets at startup, for `--until-end`.
    pub ends: OffsetLookup,
    /// The partitions that existed at startup.
    known: BTreeSet<i32>,
    printed: u64,
    /// Whether the last round returned no records.
    is_idle: bool,
    /// Whether an open transaction blocked the last round.
    is_blocked: bool,
    /// Whether the hint on why the consumer is waiting has been shown.
    is_explained: bool,
    /// Collects records instead of printing them, during `scan`.
    scanned: Option<Newest>,
}

impl<'a> Reader<'a> {
    /// Creates a reader with no assigned partitions. `known` lists the existing partitions.
    pub fn new(options: &'a Consume, known: &[i32]) -> Self {
        let wanted = if options.until_end {
            known.to_vec()
        } else {
            Vec::new()
        };
        let isolation = options.isolation_level;
        let lookup = |wanted| OffsetLookup {
            isolation,
            ..OffsetLookup::at(LATEST, wanted)
        };
        Self {
            options,
            next: BTreeMap::new(),
            committed: BTreeMap::new(),
            starts: lookup(Vec::new()),
            ends: lookup(wanted),
            known: known.iter().copied().collect(),
            printed: 0,
            is_idle: false,
            is_blocked: false,
            is_explained: false,
            scanned: None,
        }
    }

    /// Assigns a partition, starting at `offset` or else as the flags specify. A partition created
    /// after startup is read from its earliest offset.
    pub fn assign(&mut self, partition: i32, offset: Option<i64>) {
        if let Some(offset) = offset {
            self.next.insert(partition, offset);
            return;
        }
        let is_new = !self.known.contains(&partition);
        let timestamp = match self.options.at {
            _ if is_new || self.options.from_beginning => EARLIEST,
            Some(time) => time,
            None => LATEST,
        };
        self.starts.wanted.insert(partition, timestamp);
    }

    /// Assigns those of `partitions` that are not assigned yet.
    pub fn assign_new(&mut self, partitions: &[i32]) {
        for partition in partitions {
            let is_assigned = self.next.contains_key(partition);
            if !is_assigned && !self.starts.wanted.contains_key(partition) {
                self.assign(*partition, None);
            }
        }
    }

    /// Replaces the assignment after a rebalance. Resumes after the printed records unless another
    /// member has committed since. With slow output the session may expire before each commit, and
    /// the same records would otherwise repeat forever.
    pub fn reassign(&mut self, partitions: &[i32], committed: &BTreeMap<i32, i64>) {
        self.is_explained = false;
        let printed = std::mem::take(&mut self.next);
        let ours = std::mem::take(&mut self.committed);
        self.starts.wanted.clear();
        self.starts.found.clear();
        for partition in partitions {
            let theirs = committed.get(partition).copied();
            let printed = printed.get(partition).copied();
            let printed = printed.filter(|_| theirs == ours.get(partition).copied());
            self.assign(*partition, printed.or(theirs));
            let known = theirs.map(|offset| (*partition, offset));
            self.committed.extend(known);
        }
    }

    /// Returns true if `--max-messages` or `--until-end` is reached.
    pub fn is_done(&self) -> bool {
        let is_read = || self.starts.wanted.is_empty() && self.unfinished().is_empty();
        self.has_enough() || (self.options.until_end && is_read())
    }

    fn has_enough(&self) -> bool {
        let max = self.options.max_messages;
        max.is_some_and(|max| self.printed >= max)
    }

    /// Returns the exclusive end offset for printing: 0 for a partition created after startup, and
    /// `i64::MAX` without `--until-end` or while the end is unknown.
    fn end_of(&self, partition: i32) -> i64 {
        if self.options.until_end && !self.ends.wanted.contains_key(&partition) {
            self.ends.found.get(&partition).copied().unwrap_or(0)
        } else {
            i64::MAX
        }
    }

    fn unfinished(&self) -> Vec<i32> {
        let positions = self.next.iter();
        let unfinished = positions.filter(|(partition, next)| **next < self.end_of(**partition));
        unfinished.map(|(partition, _)| *partition).collect()
    }

    /// Fetches once from each leader. On return, all records before `next` are written and flushed,
    /// even after an error. Unavailable leaders are retried (`Cluster::after`).
    pub fn round(&mut self, cluster: &mut Cluster, out: &mut impl Write) -> Result<(), Failure> {
        let before = self.next.clone();
        self.is_blocked = false;
        let mut round = Round::default();
        let result = self.fetch_all(cluster, &mut round, out);
        out.flush().map_err(stdout_failure)?;
        self.is_idle = self.next == before;
        result?;
        if self.is_idle && !self.is_explained && round.trouble.is_none() && !self.is_done() {
            self.is_explained = true;
            hint(&format!("{} Ctrl-C ends it.", self.explanation()));
        }
        cluster.after(round)
    }

    /// Reads to the end, and adds the records to `newest` instead of printing them.
    pub fn scan(&mut self, cluster: &mut Cluster, newest: Newest) -> Result<Newest, Failure> {
        self.scanned = Some(newest);
        while !self.is_done() {
            self.round(cluster, &mut std::io::sink())?;
        }
        Ok(self.scanned.take().expect("it was set above"))
    }

    /// Returns a message that explains why the consumer is waiting.
    fn explanation(&self) -> String {
        let options = self.options;
        let topic = &options.topic;
        let has_start = options.from_beginning || options.offset.is_some() || options.at.is_some();
        let has_start = has_start || options.last.is_some();
        match &options.group {
            Some(group) if self.next.is_empty() => {
                format!("Other members of {group} read all of {topic}: waiting for one to leave.")
            }
            _ if self.is_blocked => format!(
                "An open transaction holds up the next records of {topic}: waiting for its end. \
                 'thalweg transaction list' shows whose it is."
            ),
            _ if self.printed > 0 => format!("That was all of {topic}: waiting for more."),
            Some(group) => format!("{topic} has nothing new for {group}: waiting for records."),
            None if has_start => format!("{topic} has nothing there yet: waiting for records."),
            None => format!(
                "Waiting for new records of {topic}; --from-beginning shows existing records."
            ),
        }
    }

    fn fetch_all(
        &mut self,
        cluster: &mut Cluster,
        round: &mut Round,
        out: &mut impl Write,
    ) -> Result<(), Failure> {
        self.resolve_offsets(cluster, round)?;
        let leaders = cluster.by_leader(&self.unfinished());
        // Leaders are fetched sequentially, so an idle one must not delay one that has records.
        let wait = if self.is_idle {
            FETCH_WAIT / leaders.len().max(1) as u32
        } else {
            Duration::ZERO
        };
        for (leader, partitions) in leaders {
            if self.has_enough() {
                break;
            }
            let request = self.request(cluster, &partitions, wait);
            let result = cluster.client(leader).and_then(|it| it.call(&request));
            if let Some((_, reply)) = round.note(result)? {
                self.print(&reply, round, out)?;
            }
        }
        Ok(())
    }

    /// Resolves end offsets before start offsets, so that records arriving in between are excluded.
    fn resolve_offsets(&mut self, cluster: &mut Cluster, round: &mut Round) -> Result<(), Failure> {
        self.ends.poll(cluster, round)?;
        self.starts.poll(cluster, round)?;
        for (partition, start) in std::mem::take(&mut self.starts.found) {
            if let Some(gone) = self.next.insert(partition, start) {
                eprintln!(
                    "thalweg: {} partition {partition}: offset {gone} is out of range; resuming \
                     at {start}, the earliest offset",
                    self.options.topic
                );
            }
        }
        Ok(())
    }

    fn request(&self, cluster: &Cluster, partitions: &[i32], wait: Duration) -> FetchRequest {
        let positions = partitions.iter().map(|it| (*it, self.next[it]));
        fetch_request(cluster, positions, 1 << 20)
            .with_max_wait_ms(wait.as_millis() as i32)
            .with_max_bytes(16 << 20)
            .with_isolation_level(self.options.isolation_level as i8)
    }

    fn print(
        &mut self,
        reply: &FetchResponse,
        round: &mut Round,
        out: &mut impl Write,
    ) -> Result<(), Failure> {
        round.note(check(reply.error_code, None, &self.options.topic))?;
        for data in reply.responses.iter().flat_map(|topic| &topic.partitions) {
            let partition = data.partition_index;
            let Some(next) = self.next.get(&partition) else {
                continue;
            };
            let what = format!(
                "{} partition {partition} at offset {next}",
                self.options.topic
            );
            let is_gone = data.error_code == ErrorCode::OffsetOutOfRange.code();
            if is_gone && self.options.offset.is_none() {
                // Retention deleted the offset, or the topic was recreated.
                self.starts.wanted.insert(partition, EARLIEST);
            } else if round.is_served(data.error_code, &what)? {
                self.print_batches(data, out)?;
                let reads_committed = self.options.isolation_level == IsolationLevel::ReadCommitted;
                self.is_blocked |= reads_committed && data.last_stable_offset < data.high_watermark;
            }
        }
        Ok(())
    }

    fn print_batches(&mut self, data: &PartitionData, out: &mut impl Write) -> Result<(), Failure> {
        let partition = data.partition_index;
        let mut aborted = Aborted::of(data);
        for (header, batch) in whole_batches(data) {
            if aborted.accept(&header, &batch) && !self.print_batch(partition, &batch, out)? {
                break;
            }
            let next = (header.last_offset() + 1).min(self.end_of(partition));
            self.next.insert(partition, next);
        }
        Ok(())
    }

    /// Prints a batch's records. Returns false if `--max-messages` was reached before its end.
    fn print_batch(
        &mut self,
        partition: i32,
        batch: &Bytes,
        out: &mut impl Write,
    ) -> Result<bool, Failure> {
        let broken = |error| Failure::failed(format!("a batch of partition {partition}: {error}"));
        let format = match self.options.broker.output {
            Output::Json => Format::Json,
            Output::Text => self.options.format,
        };
        // A batch is fetched whole even when the wanted offset or the end lies inside it.
        let wanted = self.next[&partition]..self.end_of(partition);
        for record in records(batch, BATCH_BYTES_MAX.as_usize()).map_err(broken)? {
            let record = record.map_err(broken)?;
            if !wanted.contains(&record.offset) {
                continue;
            }
            if self.has_enough() {
                return Ok(false);
            }
            match &mut self.scanned {
                Some(newest) => newest.add(partition, (record.timestamp, record.offset)),
                None => write_record(format, partition, &record, out).map_err(stdout_failure)?,
            }
            self.printed += 1;
            self.next.insert(partition, record.offset + 1);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
