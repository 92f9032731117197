//! Fetches partitions from their leaders, and prints what comes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::Duration;

use bytes::Bytes;

use super::aborted::Aborted;
use super::newest::Newest;
use super::record::write_record;
use crate::base::limits::BATCH_BYTES_MAX;
use crate::cli::arguments::{Consume, Format, IsolationLevel, Output};
use crate::cli::client::{check, text};
use crate::cli::cluster::{Cluster, Round};
use crate::cli::group::offsets::{EARLIEST, LATEST, Places};
use crate::cli::{Failure, hint, unwritten};
use crate::wire::ErrorCode;
use crate::wire::batch::{BatchHeader, records};
use crate::wire::messages::fetch_request::{FetchPartition, FetchTopic};
use crate::wire::messages::fetch_response::PartitionData;
use crate::wire::messages::{BrokerId, FetchRequest, FetchResponse, TopicName};

/// How long a round waits for records where there are none.
pub const WAIT: Duration = Duration::from_millis(500);

/// Where we are in each partition, and how much was printed.
pub struct Reader<'a> {
    pub options: &'a Consume,
    /// The next offset to read, per partition.
    pub next: BTreeMap<i32, i64>,
    /// What our group has committed of these partitions, as far as we know.
    pub committed: BTreeMap<i32, i64>,
    /// Where partitions begin that are not in `next` yet, or have no such offset any more.
    starts: Places,
    /// Where each partition ended when we began, for `--until-end`.
    pub ends: Places,
    /// The partitions that were there when we began.
    known: BTreeSet<i32>,
    printed: u64,
    /// Whether the last round brought nothing.
    is_idle: bool,
    /// Whether the last round met an open transaction that we wait for.
    is_held: bool,
    /// Whether who watches was told what we wait for.
    is_explained: bool,
    /// During `scan`: takes the records, which are not printed then.
    scanned: Option<Newest>,
}

impl<'a> Reader<'a> {
    /// Reads nothing yet; `known` are the partitions that are there.
    pub fn new(options: &'a Consume, known: &[i32]) -> Self {
        let wanted = match options.until_end {
            true => known.to_vec(),
            false => Vec::new(),
        };
        let isolation = options.isolation_level;
        let places = |wanted| Places {
            isolation,
            ..Places::at(LATEST, wanted)
        };
        Self {
            options,
            next: BTreeMap::new(),
            committed: BTreeMap::new(),
            starts: places(Vec::new()),
            ends: places(wanted),
            known: known.iter().copied().collect(),
            printed: 0,
            is_idle: false,
            is_held: false,
            is_explained: false,
            scanned: None,
        }
    }

    /// Reads a partition too: from `offset` on or, without one, from where the flags say. One that
    /// was added since we began is read from its beginning.
    pub fn begin(&mut self, partition: i32, offset: Option<i64>) {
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

    /// Reads those of `partitions` too that were added since the last look.
    pub fn begin_added(&mut self, partitions: &[i32]) {
        for partition in partitions {
            let is_begun = self.next.contains_key(partition);
            if !is_begun && !self.starts.wanted.contains_key(partition) {
                self.begin(*partition, None);
            }
        }
    }

    /// Reads these partitions from now on, given the committed offsets of our group. It goes on
    /// behind what we have printed, unless another member has committed since we did. Where an
    /// output is slow, a session may end before its records are committed, and they would otherwise
    /// come again for ever.
    pub fn go_on(&mut self, partitions: &[i32], committed: &BTreeMap<i32, i64>) {
        self.is_explained = false;
        let printed = std::mem::take(&mut self.next);
        let ours = std::mem::take(&mut self.committed);
        self.starts.wanted.clear();
        self.starts.found.clear();
        for partition in partitions {
            let theirs = committed.get(partition).copied();
            let printed = printed.get(partition).copied();
            let printed = printed.filter(|_| theirs == ours.get(partition).copied());
            self.begin(*partition, printed.or(theirs));
            let known = theirs.map(|offset| (*partition, offset));
            self.committed.extend(known);
        }
    }

    /// Whether `--max-messages` or `--until-end` is reached.
    pub fn is_done(&self) -> bool {
        let is_read = || self.starts.wanted.is_empty() && self.unfinished().is_empty();
        self.has_enough() || (self.options.until_end && is_read())
    }

    fn has_enough(&self) -> bool {
        let most = self.options.max_messages;
        most.is_some_and(|most| self.printed >= most)
    }

    /// The first offset that is not to be printed. A partition that was not there when we began
    /// ended at 0 then; where one did whose leader is away is not known yet.
    fn end_of(&self, partition: i32) -> i64 {
        match self.options.until_end && !self.ends.wanted.contains_key(&partition) {
            true => self.ends.found.get(&partition).copied().unwrap_or(0),
            false => i64::MAX,
        }
    }

    fn unfinished(&self) -> Vec<i32> {
        let places = self.next.iter();
        let unfinished = places.filter(|(partition, next)| **next < self.end_of(**partition));
        unfinished.map(|(partition, _)| *partition).collect()
    }

    /// Asks each leader once. What `next` has passed when it returns is written and flushed, also
    /// if one of them could not be asked: that ends nothing while others can, nor for a while where
    /// none can (`Cluster::after`).
    pub fn round(&mut self, cluster: &mut Cluster, out: &mut impl Write) -> Result<(), Failure> {
        let before = self.next.clone();
        self.is_held = false;
        let mut round = Round::default();
        let asked = self.ask_leaders(cluster, &mut round, out);
        out.flush().map_err(unwritten)?;
        self.is_idle = self.next == before;
        asked?;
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

    /// What we wait for.
    fn explanation(&self) -> String {
        let options = self.options;
        let topic = &options.topic;
        let has_begin = options.from_beginning || options.offset.is_some() || options.at.is_some();
        let has_begin = has_begin || options.last.is_some();
        match &options.group {
            Some(group) if self.next.is_empty() => {
                format!("Other members of {group} read all of {topic}: waiting for one to leave.")
            }
            _ if self.is_held => format!(
                "An open transaction holds up the next records of {topic}: waiting for its end. \
                 'thalweg transaction list' shows whose it is."
            ),
            _ if self.printed > 0 => format!("That was all of {topic}: waiting for more."),
            Some(group) => format!("{topic} has nothing new for {group}: waiting for records."),
            None if has_begin => format!("{topic} has nothing there yet: waiting for records."),
            None => format!(
                "Waiting for new records of {topic}; --from-beginning shows those there are."
            ),
        }
    }

    fn ask_leaders(
        &mut self,
        cluster: &mut Cluster,
        round: &mut Round,
        out: &mut impl Write,
    ) -> Result<(), Failure> {
        self.find_places(cluster, round)?;
        let leaders = cluster.by_leader(&self.unfinished());
        // Leaders are asked in turn: one that has nothing must not hold up one that has more.
        let wait = match self.is_idle {
            true => WAIT / leaders.len().max(1) as u32,
            false => Duration::ZERO,
        };
        for (leader, partitions) in leaders {
            if self.has_enough() {
                break;
            }
            let request = self.request(cluster, &partitions, wait);
            let asked = cluster.client(leader).and_then(|it| it.call(&request));
            if let Some((_, reply)) = round.note(asked)? {
                self.print(&reply, round, out)?;
            }
        }
        Ok(())
    }

    /// Ends first: what comes meanwhile is not to be printed.
    fn find_places(&mut self, cluster: &mut Cluster, round: &mut Round) -> Result<(), Failure> {
        self.ends.ask(cluster, round)?;
        self.starts.ask(cluster, round)?;
        for (partition, start) in std::mem::take(&mut self.starts.found) {
            if let Some(gone) = self.next.insert(partition, start) {
                eprintln!(
                    "thalweg: {} partition {partition}: offset {gone} is not there any more; \
                     reading goes on at {start}, the oldest that is kept",
                    self.options.topic
                );
            }
        }
        Ok(())
    }

    fn request(&self, cluster: &Cluster, partitions: &[i32], wait: Duration) -> FetchRequest {
        let asked = partitions.iter().map(|partition| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_current_leader_epoch(-1)
                .with_fetch_offset(self.next[partition])
                .with_partition_max_bytes(1 << 20)
        });
        let topic = FetchTopic::default()
            .with_topic(TopicName(text(&self.options.topic)))
            .with_topic_id(cluster.topic_id)
            .with_partitions(asked.collect());
        FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(wait.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(16 << 20)
            .with_isolation_level(self.options.isolation_level as i8)
            .with_session_epoch(-1)
            .with_topics(vec![topic])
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
                // Retention was faster than we are, or the topic was made anew.
                self.starts.wanted.insert(partition, EARLIEST);
            } else if round.is_served(data.error_code, &what)? {
                self.print_batches(data, out)?;
                let reads_committed = self.options.isolation_level == IsolationLevel::ReadCommitted;
                self.is_held |= reads_committed && data.last_stable_offset < data.high_watermark;
            }
        }
        Ok(())
    }

    fn print_batches(&mut self, data: &PartitionData, out: &mut impl Write) -> Result<(), Failure> {
        let partition = data.partition_index;
        let mut aborted = Aborted::of(data);
        let mut bytes = data.records.clone().unwrap_or_default();
        while let Ok(header) = BatchHeader::parse(&bytes) {
            let Some(size) = header.size().filter(|size| *size <= bytes.len()) else {
                break;
            };
            let batch = bytes.split_to(size);
            if aborted.lets_pass(&header, &batch) && !self.print_batch(partition, &batch, out)? {
                break;
            }
            let next = (header.last_offset() + 1).min(self.end_of(partition));
            self.next.insert(partition, next);
        }
        Ok(())
    }

    /// False: there is more in it than `--max-messages` allows.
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
                None => write_record(format, partition, &record, out).map_err(unwritten)?,
            }
            self.printed += 1;
            self.next.insert(partition, record.offset + 1);
        }
        Ok(true)
    }
}

#[cfg(test)]
#[path = "reader_tests.rs"]
mod tests;
