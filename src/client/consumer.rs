//! A consumer for one topic, which fetches from one leader after another, without sessions.
//!
//! `batches` splits a response and filters aborted transactions, and `newest` finds a topic's last
//! records. A consumer in a group takes its partitions from a `Membership`.

mod batches;
mod newest;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use crate::member::MemberStatus;
use crate::offsets::{IsolationLevel, OffsetLookup};
use crate::{Cluster, EARLIEST, Failure, LATEST, Membership, Round, requests};
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::{Record, records};
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::{FetchRequest, FetchResponse};

pub use batches::{Aborted, whole_batches};

/// The size limit of a Fetch response.
const FETCH_BYTES_MAX: i32 = 16 << 20;

/// Receives a record with its partition. After an error, the record counts as not consumed.
pub type OnRecord<'a> = dyn FnMut(i32, &Record) -> Result<(), Failure> + 'a;

/// The settings of a `Consumer`. By default it reads new records, without an end.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ConsumerConfig {
    pub isolation: IsolationLevel,
    /// Where a partition without an offset starts: a timestamp, `EARLIEST` or `LATEST`.
    pub start: i64,
    /// If set, a position that is out of range is reset to the earliest offset, and this function
    /// receives a warning. Otherwise such a position is an error.
    pub on_reset: Option<fn(&str)>,
    /// Whether to stop at the end offsets that the partitions had when the consumer was opened.
    pub stops_at_end: bool,
    /// The number of records after which to stop.
    pub records_max: Option<u64>,
    /// The total wait of one poll when no records are available.
    pub fetch_wait: Duration,
    /// Kafka's `max.partition.fetch.bytes`.
    pub partition_bytes_max: i32,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            isolation: IsolationLevel::default(),
            start: LATEST,
            on_reset: None,
            stops_at_end: false,
            records_max: None,
            fetch_wait: Duration::from_millis(500),
            partition_bytes_max: 1 << 20,
        }
    }
}

/// Reads its assigned partitions in order, and follows their leaders.
#[derive(Debug)]
#[non_exhaustive]
pub struct Consumer {
    pub cluster: Cluster,
    pub config: ConsumerConfig,
    /// The next offset to read, per partition.
    pub positions: BTreeMap<i32, i64>,
    /// The number of records consumed.
    pub consumed: u64,
    /// Whether the last poll advanced no position.
    pub is_idle: bool,
    /// Whether an open transaction blocked the last poll.
    pub is_blocked: bool,
    /// Whether the last poll returned nothing for a partition that has readable records, as while
    /// they are loaded from an object store.
    pub is_behind: bool,
    /// The group's offsets, as last committed or fetched.
    committed: BTreeMap<i32, i64>,
    /// Start offset lookups for partitions that have no position yet, or one that is out of range.
    starts: OffsetLookup,
    /// The end offsets at startup, for `stops_at_end`.
    ends: OffsetLookup,
    /// The partitions that existed at startup.
    initial_partitions: BTreeSet<i32>,
}

impl Consumer {
    /// Creates a consumer for `partitions`, none of which is assigned yet.
    pub fn open(
        cluster: Cluster,
        config: ConsumerConfig,
        partitions: &[i32],
    ) -> Result<Self, Failure> {
        let lookup = |wanted: &[i32]| OffsetLookup {
            isolation: config.isolation,
            ..OffsetLookup::at(LATEST, wanted.to_vec())
        };
        let mut consumer = Self {
            cluster,
            config,
            positions: BTreeMap::new(),
            committed: BTreeMap::new(),
            consumed: 0,
            is_idle: false,
            is_blocked: false,
            is_behind: false,
            starts: lookup(&[]),
            ends: lookup(if config.stops_at_end { partitions } else { &[] }),
            initial_partitions: partitions.iter().copied().collect(),
        };
        // List the end offsets at once, since joining a group can be slow. Unavailable leaders are
        // retried later.
        consumer.resolve_offsets(&mut Round::default())?;
        Ok(consumer)
    }

    /// Assigns a partition, starting at `offset` or else at the configured start. A partition
    /// created after startup is read from its earliest offset.
    pub fn assign(&mut self, partition: i32, offset: Option<i64>) {
        if let Some(offset) = offset {
            self.positions.insert(partition, offset);
            return;
        }
        let is_new = !self.initial_partitions.contains(&partition);
        let timestamp = if is_new { EARLIEST } else { self.config.start };
        self.starts.wanted.insert(partition, timestamp);
    }

    /// Assigns the topic's partitions that are not assigned yet, refreshing stale metadata first.
    pub fn assign_new(&mut self) -> Result<(), Failure> {
        self.cluster.freshen()?;
        for partition in self.cluster.partitions() {
            let is_assigned = self.positions.contains_key(&partition);
            if !is_assigned && !self.starts.wanted.contains_key(&partition) {
                self.assign(partition, None);
            }
        }
        Ok(())
    }

    /// Replaces the assignment after a rebalance. Resumes after the consumed records unless another
    /// member has committed since. If processing is slow, the session may expire before each
    /// commit, and the same records would otherwise repeat forever.
    pub fn reassign(&mut self, partitions: &[i32], committed: &BTreeMap<i32, i64>) {
        let consumed = std::mem::take(&mut self.positions);
        let ours = std::mem::take(&mut self.committed);
        self.starts.wanted.clear();
        self.starts.found.clear();
        for partition in partitions {
            let theirs = committed.get(partition).copied();
            let consumed = consumed.get(partition).copied();
            let consumed = consumed.filter(|_| theirs == ours.get(partition).copied());
            self.assign(*partition, consumed.or(theirs));
            let entry = theirs.map(|offset| (*partition, offset));
            self.committed.extend(entry);
        }
    }

    /// Commits the positions if they have changed. That includes the start offsets, so that the
    /// group resumes there even if no record arrives.
    pub fn commit(&mut self, member: &mut Membership) -> Result<MemberStatus, Failure> {
        if self.positions == self.committed {
            return Ok(MemberStatus::Member);
        }
        let status = member.commit(&self.positions)?;
        if status == MemberStatus::Member {
            self.committed.clone_from(&self.positions);
        }
        Ok(status)
    }

    /// Returns true if the consumer has reached `records_max`, or the end that it stops at.
    pub fn is_done(&self) -> bool {
        let is_read = || self.starts.wanted.is_empty() && self.unfinished().is_empty();
        self.has_enough() || (self.config.stops_at_end && is_read())
    }

    fn has_enough(&self) -> bool {
        let max = self.config.records_max;
        max.is_some_and(|max| self.consumed >= max)
    }

    /// Returns the exclusive end offset for reading: 0 for a partition created after startup, and
    /// `i64::MAX` without `stops_at_end` or while the end is unknown.
    fn end_of(&self, partition: i32) -> i64 {
        if self.config.stops_at_end && !self.ends.wanted.contains_key(&partition) {
            self.ends.found.get(&partition).copied().unwrap_or(0)
        } else {
            i64::MAX
        }
    }

    fn unfinished(&self) -> Vec<i32> {
        let positions = self.positions.iter();
        let unfinished = positions.filter(|(partition, next)| **next < self.end_of(**partition));
        unfinished.map(|(partition, _)| *partition).collect()
    }

    /// Fetches once from each leader, and passes the records to `each`. If no leader is available,
    /// backs off and refreshes the metadata.
    ///
    /// # Errors
    /// `each` fails, an error is not retriable, or no leader has responded for the retry timeout.
    pub fn poll(&mut self, each: &mut OnRecord<'_>) -> Result<(), Failure> {
        let round = self.fetch(each)?;
        self.cluster.after(round)
    }

    /// The first half of `poll`, for a caller that has work to do before a backoff. The result must
    /// be passed to `Cluster::after`.
    pub fn fetch(&mut self, each: &mut OnRecord<'_>) -> Result<Round, Failure> {
        let before = self.positions.clone();
        (self.is_blocked, self.is_behind) = (false, false);
        let mut round = Round::default();
        self.resolve_offsets(&mut round)?;
        let leaders = self.cluster.by_leader(&self.unfinished());
        // Leaders are fetched sequentially, so an idle one must not delay one that has records.
        let wait = if self.is_idle {
            self.config.fetch_wait / leaders.len().max(1) as u32
        } else {
            Duration::ZERO
        };
        for (leader, partitions) in leaders {
            if self.has_enough() {
                break;
            }
            let request = self.request(&partitions, wait);
            let result = self.cluster.client(leader).and_then(|it| it.call(&request));
            if let Some((_, reply)) = round.note(result)? {
                self.on_response(&reply, &mut round, each)?;
            }
        }
        self.is_idle = self.positions == before;
        Ok(round)
    }

    /// Resolves end offsets before start offsets, so that records arriving in between are excluded.
    fn resolve_offsets(&mut self, round: &mut Round) -> Result<(), Failure> {
        self.ends.poll(&mut self.cluster, round)?;
        self.starts.poll(&mut self.cluster, round)?;
        for (partition, start) in std::mem::take(&mut self.starts.found) {
            if let Some(gone) = self.positions.insert(partition, start)
                && let Some(warn) = self.config.on_reset
            {
                warn(&format!(
                    "{} partition {partition}: offset {gone} is out of range; resuming \
                     at {start}, the earliest offset",
                    self.cluster.topic
                ));
            }
        }
        Ok(())
    }

    fn request(&self, partitions: &[i32], wait: Duration) -> FetchRequest {
        let positions = partitions.iter().map(|it| (*it, self.positions[it]));
        let (topic, topic_id) = (&self.cluster.topic, self.cluster.topic_id);
        requests::fetch(topic, topic_id, positions, self.config.partition_bytes_max)
            .with_min_bytes(1)
            .with_max_wait_ms(wait.as_millis() as i32)
            .with_max_bytes(FETCH_BYTES_MAX)
            .with_isolation_level(self.config.isolation as i8)
    }

    fn on_response(
        &mut self,
        reply: &FetchResponse,
        round: &mut Round,
        each: &mut OnRecord<'_>,
    ) -> Result<(), Failure> {
        let connector = self.cluster.connector();
        round.note(connector.check(reply.error_code, None, &self.cluster.topic))?;
        for data in reply.responses.iter().flat_map(|topic| &topic.partitions) {
            let partition = data.partition_index;
            let Some(&next) = self.positions.get(&partition) else {
                continue;
            };
            let what = format!(
                "{} partition {partition} at offset {next}",
                self.cluster.topic
            );
            let is_gone = data.error_code == ErrorCode::OffsetOutOfRange.code();
            if is_gone && self.config.on_reset.is_some() {
                // Retention deleted the offset, or the topic was recreated.
                self.starts.wanted.insert(partition, EARLIEST);
            } else if round.note_code(self.cluster.connector(), data.error_code, &what)? {
                self.read_batches(data, each)?;
                let reads_committed = self.config.isolation == IsolationLevel::ReadCommitted;
                self.is_blocked |= reads_committed && data.last_stable_offset < data.high_watermark;
                let readable_end = match reads_committed {
                    true => data.last_stable_offset,
                    false => data.high_watermark,
                };
                self.is_behind |= next < readable_end && whole_batches(data).next().is_none();
            }
        }
        Ok(())
    }

    fn read_batches(
        &mut self,
        data: &PartitionData,
        each: &mut OnRecord<'_>,
    ) -> Result<(), Failure> {
        let partition = data.partition_index;
        let mut aborted = Aborted::of(data);
        for (header, batch) in whole_batches(data) {
            if aborted.accept(&header, &batch) && !self.read_batch(partition, &batch, each)? {
                break;
            }
            let next = (header.last_offset() + 1).min(self.end_of(partition));
            self.positions.insert(partition, next);
        }
        Ok(())
    }

    /// Consumes a batch's records. Returns false if `records_max` was reached before its end.
    fn read_batch(
        &mut self,
        partition: i32,
        batch: &Bytes,
        each: &mut OnRecord<'_>,
    ) -> Result<bool, Failure> {
        let broken = |error| Failure::failed(format!("a batch of partition {partition}: {error}"));
        // A batch is fetched whole even when the wanted offset or the end lies inside it.
        let wanted = self.positions[&partition]..self.end_of(partition);
        for record in records(batch, BATCH_BYTES_MAX.as_usize()).map_err(broken)? {
            let record = record.map_err(broken)?;
            if !wanted.contains(&record.offset) {
                continue;
            }
            if self.has_enough() {
                return Ok(false);
            }
            each(partition, &record)?;
            self.consumed += 1;
            self.positions.insert(partition, record.offset + 1);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
