//! The write buffer in random histories. Relaxed entries, flushed entries, trims and truncations
//! are interrupted by kills and power cuts, which also hit the start that follows.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use super::world::{Caller, settings};
use crate::{
    CopyNumber, Entry, EntryHead, Index, Journal, ReadRequest, ReadToken, Replay, Sequence,
    StreamId, Term,
};
use thalweg_base::crc::crc32c;
use thalweg_base::plant::plant;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Now, Position, Span};
use thalweg_runtime::sim::{DiskFaults, SimDisk};
use thalweg_runtime::{BlockPool, Directory, FileId};

const SEEDS: u64 = 150;
/// The write buffer's geometry with the segments of `settings`.
const SLOT: usize = 16 << 10;
const SLOTS: usize = 8;

/// A stream's payloads after one change, and the group and buffer copy that hold the change.
#[derive(Clone, Default)]
struct Version {
    payloads: Vec<bytes::Bytes>,
    group: Sequence,
    copy: Option<CopyNumber>,
}

/// The disk operations that do not complete.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stall {
    Device,
    WriteBuffer,
}

struct History {
    random: Random,
    disk: SimDisk,
    journal: Journal,
    now: Now,
    /// The versions of each stream since the last start.
    streams: BTreeMap<StreamId, Vec<Version>>,
    /// How often a kill has left an acknowledged entry in the write buffer only.
    recovered: u64,
}

/// A `Replay` that ignores everything: after a crash during recovery, reads fail and look like
/// damage.
struct Ignored;

impl Replay for Ignored {
    fn restored(&mut self, _: StreamId, _: Index, _: Index, _: &[u8]) {}
    fn entry(&mut self, _: &EntryHead) {}
    fn trimmed(&mut self, _: StreamId, _: Index) {}
    fn cut(&mut self, _: StreamId, _: Index) {}
    fn dropped(&mut self, _: StreamId) {}
    fn lost(&mut self, _: StreamId, _: Index) {}
}

fn open(disk: &mut SimDisk, ops_left: Option<u64>) -> Option<Journal> {
    let pool = BlockPool::default();
    let mut directory = disk.directory(pool.clone(), ops_left);
    let opened = Journal::open(
        settings(),
        &mut directory,
        pool,
        Now::default(),
        &mut Ignored,
    );
    if directory.has_crashed() {
        return None;
    }
    let mut journal = opened.expect("it opens");
    assert!(journal.damage().is_empty(), "{:?}", journal.damage());
    assert!(journal.writer.catalog.quarantined.is_empty());
    journal.enable_write_buffer();
    Some(journal)
}

impl History {
    fn new(seed: u64) -> Self {
        let mut disk = SimDisk::new(seed, DiskFaults::NONE);
        let streams = (16..19).map(|id| (StreamId(id), vec![Version::default()]));
        Self {
            random: Random::with_seed(seed),
            journal: open(&mut disk, None).expect("nothing crashed"),
            disk,
            now: Now::default(),
            streams: streams.collect(),
            recovered: 0,
        }
    }

    fn run(seed: u64) -> u64 {
        let mut history = Self::new(seed);
        for _ in 0..8 {
            let write_error = 50 * u64::from(history.random.one_in(5));
            history.disk.set_faults(DiskFaults {
                write_error,
                ..DiskFaults::NONE
            });
            let steps = history.random.below(600);
            let stalls_at = steps.saturating_sub(history.random.below(300));
            let stall = [Stall::Device, Stall::Device, Stall::WriteBuffer];
            let stall = stall[history.random.below(3) as usize];
            (0..steps).for_each(|step| history.step((step >= stalls_at).then_some(stall)));
            history.crash();
        }
        history.recovered
    }

    /// Runs one random step.
    fn step(&mut self, stall: Option<Stall>) {
        let stream = StreamId(16 + self.random.below(3));
        match self.random.below(100) {
            0..30 => {
                // The larger entries fill up to three slots of the buffer.
                let max = [40_000, 2_000][usize::from(!self.random.one_in(20))];
                let length = 8 + self.random.below(max) as usize;
                let is_relaxed = !self.random.one_in(20);
                self.stage(stream, length, is_relaxed);
            }
            30 | 31 => self.truncate(stream),
            32..36 => self.now.ticks = self.now.ticks + Span::millis(self.random.below(30)),
            36..40 => self.read_newest(stream),
            40..42 => self.trim(stream),
            42..65 => self.end_turn(),
            _ => _ = self.complete_one(stall),
        }
    }

    fn end_turn(&mut self) {
        let mut ops = Vec::new();
        self.journal
            .end_turn(self.now, &Caller::default(), &mut ops);
        for op in ops {
            self.disk.submit(self.now.ticks, op);
        }
    }

    /// Completes a random disk operation that is not stalled. Returns false if there is none.
    fn complete_one(&mut self, stall: Option<Stall>) -> bool {
        let mut tickets = self.disk.in_flight();
        tickets.retain(|ticket| match self.disk.is_cached_write(*ticket) {
            true => stall != Some(Stall::WriteBuffer),
            false => stall != Some(Stall::Device),
        });
        let pick = self.random.below(tickets.len().max(1) as u64) as usize;
        let Some(ticket) = tickets.get(pick) else {
            return false;
        };
        self.journal.completed(self.now, self.disk.finish(*ticket));
        true
    }

    /// Stages a relaxed entry, and completes all operations that are not stalled. Returns whether
    /// the entry has a copy.
    fn append(&mut self, length: usize, stall: Option<Stall>) -> bool {
        self.stage(StreamId(16), length, true);
        self.end_turn();
        while self.complete_one(stall) {
            self.end_turn();
        }
        self.newest(StreamId(16)).copy.is_some()
    }

    fn buffer_length(&mut self) -> usize {
        let mut directory = self.disk.directory(BlockPool::default(), None);
        let file = directory.read(FileId::WRITE_BUFFER, Position(0), ByteCount::mib(1));
        file.expect("it exists").filled()
    }

    fn newest(&self, stream: StreamId) -> Version {
        self.streams[&stream].last().cloned().expect("a version")
    }

    fn stage(&mut self, stream: StreamId, length: usize, is_relaxed: bool) {
        let mut payload = vec![0; length];
        self.random.fill(&mut payload);
        let mut version = self.newest(stream);
        let placed = self.journal.stage(&Entry {
            stream,
            first: Index(version.payloads.len() as i64),
            term: Term(1),
            count: 1,
            time_max: 0,
            note: [0; 16],
            head: &payload[..4],
            body: &payload[4..],
            body_sum: crc32c(&payload[4..]),
            flush_within: is_relaxed.then_some(Span::millis(100)),
        });
        if let Ok(placed) = placed {
            version.payloads.push(payload.into());
            (version.group, version.copy) = (placed.group, self.journal.last_copy());
            self.streams.entry(stream).or_default().push(version);
        }
    }

    fn first(&self, stream: StreamId) -> usize {
        let range = self.journal.range(stream);
        range.map_or(0, |(first, _)| first.0 as usize)
    }

    /// Trims a stream, and leaves it some entries. Its versions keep the trimmed payloads.
    fn trim(&mut self, stream: StreamId) {
        let first = self.newest(stream).payloads.len().saturating_sub(5);
        if first > self.first(stream) {
            _ = self.journal.trim(stream, Index(first as i64));
        }
    }

    fn truncate(&mut self, stream: StreamId) {
        let mut version = self.newest(stream);
        let count = 1 + self.random.below(2) as usize;
        if let Some(end) = version.payloads.len().checked_sub(count)
            && (end > self.first(stream) || self.first(stream) == 0)
            && let Ok(placed) = self.journal.truncate(stream, Index(end as i64))
        {
            version.payloads.truncate(end);
            (version.group, version.copy) = (placed.group, None);
            self.streams.entry(stream).or_default().push(version);
        }
    }

    /// Checks that an entry in the write buffer is readable even while its group is open.
    fn read_newest(&mut self, stream: StreamId) {
        let Version { payloads, copy, .. } = self.newest(stream);
        if copy.is_none() {
            return;
        }
        let end = payloads.len() as i64;
        let read = self.journal.read(ReadRequest {
            token: ReadToken(1),
            stream,
            from: Index(end - 1),
            until: Index(end),
            bytes_max: ByteCount::mib(1),
            first_whole: true,
            entries_max: 1,
        });
        if let Some(done) = read {
            let slices = done.result.expect("it can be read");
            assert_eq!(slices.first().map(|it| &it.payload), payloads.last());
        }
    }

    /// Crashes and checks that each stream recovers its last acknowledged version or a later one.
    fn crash(&mut self) {
        let (flushed, written) = (self.journal.flushed(), self.journal.written());
        let stored = self.journal.stored_copy();
        self.disk.set_faults(DiskFaults::NONE);
        let mut has_lost_power = false;
        self.journal = loop {
            self.disk.kill();
            if self.random.one_in(5) {
                self.disk.cut_power();
                has_lost_power = true;
            }
            let ops_left = (!self.random.one_in(4)).then(|| self.random.below(60));
            if let Some(journal) = open(&mut self.disk, ops_left) {
                break journal;
            }
        };
        let files = self.disk.directory(BlockPool::default(), None).list();
        let mut files = files.expect("a list").into_iter();
        assert!(files.all(|it| it.file != thalweg_runtime::FileId::WRITE_BUFFER));
        let is_promised = |it: &Version| {
            let survives_kill = it.group <= written || it.copy.is_some_and(|copy| copy <= stored);
            it.group <= flushed || survives_kill && !has_lost_power
        };
        let (mut last_kept, mut first_lost) = (CopyNumber(0), CopyNumber(u64::MAX));
        for (stream, versions) in &mut self.streams {
            let directory = &mut self.disk.directory(BlockPool::default(), None);
            let first = self.journal.range(*stream).map_or(Index(0), |it| it.0);
            let slices = self.journal.read_at_boot(directory, *stream, first);
            let slices = slices.expect("it can be read").into_iter();
            let newest = versions.last().expect("a version");
            let mut payloads = newest.payloads[..first.0 as usize].to_vec();
            payloads.extend(slices.map(|slice| slice.payload));
            let promised = versions
                .iter()
                .rposition(is_promised)
                .expect("the first is");
            let is_allowed = versions[promised..]
                .iter()
                .any(|it| it.payloads == payloads);
            assert!(is_allowed, "{stream:?} has lost or changed entries");
            let is_found = |it: &Version| it.payloads == payloads;
            let mut found = versions.iter().enumerate().filter(|(_, it)| is_found(it));
            let (first, version) = found.next().expect("it is allowed");
            let last = found.next_back().map_or(first, |(number, _)| number);
            last_kept = last_kept.max(version.copy.unwrap_or_default());
            let lost = versions.get(last + 1).and_then(|it| it.copy);
            first_lost = first_lost.min(lost.unwrap_or(first_lost));
            assert!(last_kept < first_lost, "an entry was kept after a lost one");
            self.recovered += u64::from(versions[promised].group > written);
            *versions = vec![Version {
                payloads,
                ..Version::default()
            }];
        }
    }
}

#[test]
fn a_kill_loses_no_acknowledged_entry_and_a_power_cut_no_flushed_one() {
    let seeds = (0..SEEDS).inspect(|seed| println!("seed {seed}"));

    let recovered: u64 = seeds.map(History::run).sum();

    assert!(recovered >= SEEDS, "only {recovered} came from the buffer");
}

#[test]
fn the_histories_notice_planted_bugs() {
    for bug in [
        "copies overwritten early",
        "a copy needs no predecessor",
        "a copy outlives a lost truncation",
        "written copies are appended",
        "copies after a gap are appended",
    ] {
        let _planted = plant(bug);
        let is_noticed = |seed| catch_unwind(|| History::run(seed)).is_err();
        assert!((0..SEEDS).any(is_noticed), "not noticed: {bug}");
    }
}

#[test]
fn entries_of_any_size_are_acknowledged_while_the_device_stalls_until_the_buffer_is_full() {
    for (length, expected) in [(SLOT / 3, 2 * SLOTS), (SLOT + 1, SLOTS / 2), (7 * SLOT, 1)] {
        let mut history = History::new(1);
        assert!(!history.append(100, None), "it creates the file");

        let copied = (0..).take_while(|_| history.append(length, Some(Stall::Device)));
        let copied = copied.count();

        assert_eq!(copied, expected, "{length} bytes");
        assert_eq!(history.journal.stored_copy(), CopyNumber(copied as u64));
        history.crash();
    }
}

#[test]
fn an_entry_behind_a_trim_is_acknowledged_while_the_device_stalls() {
    let mut history = History::new(4);
    (0..10).for_each(|_| _ = history.append(100, None));

    history.trim(StreamId(16));

    assert_eq!(history.first(StreamId(16)), 5);
    assert!(history.append(100, Some(Stall::Device)));
    history.crash();
}

#[test]
fn the_buffer_does_not_grow_while_the_device_keeps_up() {
    let mut history = History::new(2);
    history.append(100, None);

    assert!((0..100).all(|_| history.append(SLOT / 5, None)));

    assert_eq!(history.buffer_length(), 2 * SLOT);
}

#[test]
fn a_stalled_buffer_queues_no_more_than_its_length_and_groups_are_still_written() {
    let mut history = History::new(3);
    history.append(100, None);

    let copies = (0..100).filter(|_| history.append(SLOT / 3, Some(Stall::WriteBuffer)));

    assert_eq!(copies.count(), 2 * SLOTS);
    assert!(history.newest(StreamId(16)).group <= history.journal.written());
}
