//! A shard's journal over a simulated disk, with its partitions: for tests of `log` and `cluster`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{
    AckToken, Append, Appended, FetchParams, FetchToken, Isolation, LeaderEpoch, LogError, Offset,
    OffsetFound, OffsetPlan, OffsetSpec, Overrides, Partitions, PartitionsSettings, Settled,
    TopicConfig,
};
use thalweg_base::{ByteCount, Now, Span, Ticks, WallMs};
use thalweg_journal::{
    EntryHead, Journal, ReadDone, ReadRequest, ReadToken, Replay, SearchRequest, Settings, Slice,
    StreamId,
};
use thalweg_runtime::BlockPool;
use thalweg_runtime::sim::{DiskFaults, SimDisk};
pub use thalweg_wire::batch::CheckedBatch;
use thalweg_wire::batch::{BatchBuilder, Marker, check_produced};

/// The stream of the partition that most tests use.
pub const P: StreamId = StreamId(20);
/// The stream of a second partition.
pub(crate) const Q: StreamId = StreamId(21);

pub struct World {
    pub disk: SimDisk,
    pub journal: Journal,
    pub partitions: Partitions,
    pub now: Now,
    settled: Settled,
    /// The tokens that `settle` has acknowledged and woken.
    pub acked: BTreeSet<u64>,
    pub woken: Vec<u64>,
    next_token: u64,
    /// The finished reads that `await_read` has taken from the journal for other readers.
    finished: Vec<ReadDone>,
}

fn settings() -> Settings {
    Settings {
        segment_bytes: ByteCount::kib(256),
        chunk_bytes: ByteCount::kib(64),
        cache_bytes: ByteCount::mib(16),
        index_cache_bytes: ByteCount::mib(1),
        reserve_bytes: ByteCount(0),
        parts_max: 32,
        incarnation: 1,
    }
}

fn open(disk: &mut SimDisk, now: Now) -> (Journal, Partitions) {
    let mut partitions = Partitions::new(PartitionsSettings::default(), now);
    let pool = BlockPool::default();
    let mut directory = disk.directory(pool.clone(), None);
    let journal = Journal::open(settings(), &mut directory, pool, now, &mut partitions)
        .expect("the journal opens");
    (journal, partitions)
}

impl World {
    /// Creates an empty journal without partitions.
    pub fn empty() -> Self {
        let now = Now {
            ticks: Ticks(1),
            wall: WallMs(1_000_000_000_000),
        };
        let mut disk = SimDisk::new(7, DiskFaults::NONE);
        let (journal, partitions) = open(&mut disk, now);
        Self {
            disk,
            journal,
            partitions,
            now,
            settled: Settled::default(),
            acked: BTreeSet::new(),
            woken: Vec::new(),
            next_token: 0,
            finished: Vec::new(),
        }
    }

    /// Creates partitions `P` and `Q` with these config overrides.
    pub fn with(overrides: &[(&str, &str)]) -> Self {
        let mut world = Self::empty();
        world.create(P, overrides);
        world.create(Q, overrides);
        world
    }

    pub fn create(&mut self, stream: StreamId, overrides: &[(&str, &str)]) {
        self.partitions
            .create(stream, LeaderEpoch(0), config(overrides));
    }

    /// Appends a batch to `P`. Returns the result and its token's number.
    pub fn append(&mut self, batch: &CheckedBatch) -> Result<(Appended, u64), LogError> {
        self.append_to(P, batch)
    }

    pub fn append_to(
        &mut self,
        stream: StreamId,
        batch: &CheckedBatch,
    ) -> Result<(Appended, u64), LogError> {
        self.next_token += 1;
        let token = Some(AckToken(self.next_token));
        let (journal, now) = (&mut self.journal, self.now);
        let partitions = &mut self.partitions;
        match partitions.append(journal, stream, batch, &mut None, token, now)? {
            Append::Done(appended) => Ok((appended, self.next_token)),
            Append::Unfinished => panic!("one turn is not enough for this batch"),
        }
    }

    pub fn trim(&mut self, before: Option<i64>) -> Result<Offset, LogError> {
        self.trim_of(P, before)
    }

    pub fn trim_of(&mut self, stream: StreamId, before: Option<i64>) -> Result<Offset, LogError> {
        self.next_token += 1;
        let token = AckToken(self.next_token);
        let (journal, before) = (&mut self.journal, before.map(Offset));
        let partitions = &mut self.partitions;
        let deleted = partitions.delete_records(journal, stream, before, token)?;
        Ok(deleted.log_start)
    }

    /// Returns the number of the newest token.
    pub fn last_token(&self) -> u64 {
        self.next_token
    }

    /// Runs one turn and completes the disk operations in flight, oldest first.
    pub fn step(&mut self) {
        let mut ops = Vec::new();
        self.journal.end_turn(self.now, &self.partitions, &mut ops);
        for op in ops {
            self.disk.submit(self.now.ticks, op);
        }
        self.now.ticks = self.now.ticks + Span::millis(1);
        for ticket in self.disk.in_flight() {
            let done = self.disk.finish(ticket);
            self.journal.completed(self.now, done);
        }
        self.settle();
    }

    pub fn settle(&mut self) {
        self.partitions.settle(&self.journal, &mut self.settled);
        let acked = self.settled.acked.iter().map(|token| token.0);
        self.acked.extend(acked);
        self.woken
            .extend(self.settled.woken.iter().map(|FetchToken(token)| token));
        self.settled.clear();
    }

    /// Runs until everything staged is durable and settled.
    pub fn flush(&mut self) {
        for _ in 0..1_000 {
            self.step();
            if self.journal.is_idle() {
                return;
            }
        }
        panic!("the journal does not become idle");
    }

    /// Simulates a power cut and a restart.
    pub fn crash(&mut self) {
        self.disk.cut_power();
        self.finished.clear();
        (self.journal, self.partitions) = open(&mut self.disk, self.now);
    }

    /// Runs recovery on the disk and reports its contents to `replay`.
    pub fn replay(&mut self, replay: &mut dyn Replay) {
        let pool = BlockPool::default();
        let mut directory = self.disk.directory(pool.clone(), None);
        let opened = Journal::open(settings(), &mut directory, pool, self.now, replay);
        opened.expect("the journal opens");
    }

    pub fn end(&self, stream: StreamId) -> i64 {
        self.facts(stream).end.0
    }

    pub fn high_watermark(&self, stream: StreamId) -> i64 {
        self.facts(stream).high_watermark.0
    }

    /// Returns the last stable offset.
    pub fn stable_end(&self, stream: StreamId) -> i64 {
        let partition = self.partitions.find(stream);
        partition
            .expect("the partition is there")
            .last_stable_offset()
            .0
    }

    pub fn facts(&self, stream: StreamId) -> super::PartitionFacts {
        let facts = self.partitions.facts(&self.journal, stream);
        facts.expect("the partition is there")
    }

    /// Returns all entries of a partition, including those above the high watermark.
    pub fn entries(&mut self, stream: StreamId) -> Vec<EntryHead> {
        let Some((mut from, until)) = self.journal.range(stream) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        while from < until {
            let done = self.run_read(ReadRequest {
                token: ReadToken(3),
                stream,
                from,
                until,
                bytes_max: ByteCount::mib(1),
                first_whole: true,
                entries_max: usize::MAX,
            });
            let slices = done.result.expect("it can be read");
            from = slices.last().expect("there are more").head.end();
            all.extend(slices.into_iter().map(|slice| slice.head));
        }
        all
    }

    /// Fetches from partition `P`, starting at `from`.
    pub fn read(&mut self, from: i64) -> Result<Vec<Slice>, LogError> {
        let plan = self.partitions.plan_read(P, &fetch_from(from))?;
        let Some(request) = plan.request(ReadToken(1), usize::MAX) else {
            return Ok(Vec::new());
        };
        let slices = self.run_read(request).result.map_err(LogError::from)?;
        Ok(slices)
    }

    pub fn list(&mut self, spec: OffsetSpec) -> OffsetFound {
        self.list_with(spec, Isolation::ReadUncommitted)
    }

    pub fn list_with(&mut self, spec: OffsetSpec, isolation: Isolation) -> OffsetFound {
        let plan = self.partitions.plan_offset(P, spec, isolation, None);
        let mut search = match plan.expect("the partition is there") {
            OffsetPlan::Known(found) => return found,
            OffsetPlan::Search(plan) => self.partitions.start_search(plan),
        };
        loop {
            let request = search.plan().request(ReadToken(2));
            let slices = self.run_search(request).result.expect("a search");
            let mut batch = search.plan().look_into(slices.first());
            let mut all = usize::MAX;
            let found = batch.step(&mut all).expect("all of it was looked at");
            if let Some(found) = search.advance(&batch, found) {
                return found;
            }
        }
    }

    fn run_read(&mut self, request: ReadRequest) -> ReadDone {
        let token = request.token;
        let done = self.journal.read(request);
        done.unwrap_or_else(|| self.await_read(token))
    }

    fn run_search(&mut self, request: SearchRequest) -> ReadDone {
        let token = request.token;
        let done = self.journal.search(request);
        done.unwrap_or_else(|| self.await_read(token))
    }

    fn await_read(&mut self, token: ReadToken) -> ReadDone {
        for _ in 0..100 {
            self.step();
            self.finished.extend(self.journal.take_finished());
            if let Some(index) = self.finished.iter().position(|it| it.token == token) {
                return self.finished.remove(index);
            }
        }
        panic!("the read does not end");
    }

    /// Like `Journal::take_finished`, with the reads that have ended while a test awaited its own.
    pub fn take_finished(&mut self) -> Vec<ReadDone> {
        self.finished.extend(self.journal.take_finished());
        std::mem::take(&mut self.finished)
    }
}

pub(crate) fn fetch_from(from: i64) -> FetchParams {
    FetchParams {
        from: Offset(from),
        leader_epoch: None,
        isolation: Isolation::ReadUncommitted,
        bytes_max: ByteCount::mib(1),
        first_whole: true,
    }
}

pub fn config(overrides: &[(&str, &str)]) -> Arc<TopicConfig> {
    let pair = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
    let overrides: Overrides = overrides.iter().map(pair).collect();
    Arc::new(TopicConfig::from_overrides(&overrides).expect("a valid configuration"))
}

/// Returns a batch with one record per timestamp.
pub fn batch(times: &[i64]) -> CheckedBatch {
    built(BatchBuilder::new(), times)
}

/// Returns a batch of three records from an idempotent producer.
pub fn produced(id: i64, sequence: i32) -> CheckedBatch {
    built(BatchBuilder::new().producer(id, 0, sequence), &[5, 6, 7])
}

/// Returns a transactional batch with one record.
pub fn transactional(producer: i64, time: i64) -> CheckedBatch {
    let builder = BatchBuilder::new().producer(producer, 0, 0);
    built(builder.transactional(), &[time])
}

/// Returns a commit or abort marker for the producer.
pub fn marker(producer: i64, commits: bool, time: i64) -> CheckedBatch {
    let marker = Marker {
        producer_id: producer,
        producer_epoch: 0,
        commits,
        coordinator_epoch: 0,
    };
    marker.batch(time).expect("a marker")
}

fn built(builder: BatchBuilder, times: &[i64]) -> CheckedBatch {
    let add = |builder: BatchBuilder, time: &i64| builder.value(*time, b"value");
    let bytes = times.iter().fold(builder, add).build();
    check_produced(&bytes).expect("a valid batch")
}
