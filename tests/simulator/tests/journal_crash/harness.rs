//! Drives a journal on a simulated disk step by step, checking its invariants along the way.

use std::collections::BTreeSet;

use thalweg_base::crc::crc32c;
use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Now, Span as Wait, Ticks, WallMs};
use thalweg_journal::{
    Entry, EntryHead, Index, Journal, JournalError, ReadDone, ReadRequest, ReadToken, Replay,
    RewriteRequest, Rewriting, Settings, Slice, SortSettings, StreamId,
};
use thalweg_runtime::sim::{DiskFaults, SimDisk};
use thalweg_runtime::{BlockPool, DiskOp, FileId};

use crate::model::{Model, Staged, Stream, head_of, payload_of};

pub const HEAD_BYTES: usize = 21;

/// One incarnation of a journal, with its simulated disk and model.
pub struct Harness {
    pub disk: SimDisk,
    pub journal: Journal,
    pub model: Model,
    pub random: Random,
    pub now: Now,
    next_token: u64,
    flushed: u64,
    /// Whether new entries are staged with relaxed durability.
    relaxed: bool,
    /// Whether the oldest stream gets most of the bytes and a shorter retention. The other streams
    /// then have old parts in many segments, which exercises folding, cleaning and merging.
    is_one_busy: bool,
    /// The stream being rewritten, if any.
    rewritten: Option<StreamId>,
    rewrite_entries: Option<Vec<Slice>>,
    /// Whether the disk keeps up with the writers, so that background work gets far.
    pub is_disk_fast: bool,
    pub sorts: bool,
    /// Whether truncations often meet a read in flight, such as the cleaner's.
    pub truncates_during_reads: bool,
    /// Whether an operation on a sorted file has begun or ended since this was last reset.
    pub has_sorter_acted: bool,
    sorted_files: BTreeSet<FileId>,
    sorter_tickets: BTreeSet<thalweg_runtime::Ticket>,
    /// Whether the disk injects no errors.
    pub reads_must_succeed: bool,
}

pub fn settings(random: &mut Random) -> Settings {
    Settings {
        segment_bytes: ByteCount::kib(256 << random.below(3)),
        chunk_bytes: ByteCount::kib(64),
        cache_bytes: ByteCount::kib(256 << (2 * random.below(3))),
        index_cache_bytes: ByteCount::kib(64),
        reserve_bytes: ByteCount(0),
        parts_max: 4 << random.below(3),
        incarnation: 7,
    }
}

/// The snapshots and entries that the journal replayed during recovery.
#[derive(Debug, Default)]
pub struct Replayed {
    pub restored: Vec<(StreamId, Index, Vec<u8>)>,
    pub heads: Vec<EntryHead>,
}

impl Replay for Replayed {
    fn restored(&mut self, stream: StreamId, _first: Index, end: Index, snapshot: &[u8]) {
        self.restored.push((stream, end, snapshot.to_vec()));
    }

    fn entry(&mut self, head: &EntryHead) {
        self.heads.push(*head);
    }

    fn trimmed(&mut self, _: StreamId, _: Index) {}

    fn cut(&mut self, stream: StreamId, end: Index) {
        self.heads
            .retain(|head| head.stream != stream || head.end() <= end);
        for (restored, known, snapshot) in &mut self.restored {
            if *restored == stream && *known > end {
                // The snapshot covers truncated entries.
                *known = end;
                snapshot.clear();
            }
        }
    }

    fn dropped(&mut self, stream: StreamId) {
        self.heads.retain(|head| head.stream != stream);
        self.restored.retain(|(restored, _, _)| *restored != stream);
    }

    fn lost(&mut self, _: StreamId, _: Index) {}
}

/// Opens the journal. Returns `None` if it crashed after `ops_left` operations (see
/// `SimDisk::directory`).
pub fn open(
    disk: &mut SimDisk,
    settings: Settings,
    now: Now,
    ops_left: Option<u64>,
) -> Result<Option<(Journal, Replayed)>, JournalError> {
    let mut replayed = Replayed::default();
    let pool = BlockPool::default();
    let mut directory = disk.directory(pool.clone(), ops_left);
    let opened = Journal::open(settings, &mut directory, pool, now, &mut replayed);
    if directory.has_crashed() {
        return Ok(None);
    }
    opened.map(|journal| Some((journal, replayed)))
}

impl Harness {
    pub fn new(disk: SimDisk, journal: Journal, model: Model, seed: u64, now: Now) -> Self {
        let flushed = journal.flushed().0;
        let mut random = Random::with_seed(seed);
        Self {
            disk,
            journal,
            model,
            is_one_busy: random.one_in(2),
            is_disk_fast: random.one_in(2),
            sorts: !random.one_in(3),
            truncates_during_reads: false,
            has_sorter_acted: false,
            sorted_files: BTreeSet::new(),
            sorter_tickets: BTreeSet::new(),
            reads_must_succeed: false,
            random,
            now,
            next_token: 0,
            flushed,
            relaxed: false,
            rewritten: None,
            rewrite_entries: None,
        }
    }

    /// Performs one random operation and checks the invariants.
    pub fn step(&mut self) {
        match self.random.below(if self.is_disk_fast { 250 } else { 100 }) {
            0..30 => self.stage_some(),
            30..33 => self.trim(),
            33 => self.drop_stream(),
            34..37 => self.truncate(),
            37..65 => self.turn(),
            65..92 => self.finish_one(),
            92..95 => self.read(),
            95 => self.rewrite(),
            96 => self.repair(),
            97..100 => self.wait(),
            100..110 => self.read(),
            110 => self.rewrite(),
            111..140 => self.turn(),
            _ => self.finish_one(),
        }
        self.check_order();
    }

    fn check_order(&mut self) {
        let [flushed, written, staged] = [
            self.journal.flushed().0,
            self.journal.written().0,
            self.journal.staged().0,
        ];
        assert!(flushed <= written, "flushed {flushed} > written {written}");
        assert!(written <= staged, "written {written} > staged {staged}");
        assert!(self.flushed <= flushed, "flushed went back to {flushed}");
        self.flushed = flushed;
    }

    fn pick(&mut self) -> Option<StreamId> {
        let streams = self.model.streams.iter();
        let live: Vec<StreamId> = streams
            .filter(|(_, stream)| stream.dropped.is_none())
            .map(|(id, _)| *id)
            .collect();
        let pick = self.random.below(live.len().max(1) as u64) as usize;
        live.get(pick).copied()
    }

    fn busy(&self) -> Option<StreamId> {
        let mut streams = self.model.streams.iter();
        let oldest = streams.find(|(_, stream)| stream.dropped.is_none());
        oldest.map(|(id, _)| *id).filter(|_| self.is_one_busy)
    }

    /// Picks an existing or new stream for the next entry.
    fn pick_or_create(&mut self) -> StreamId {
        let busy = self.busy().filter(|_| self.random.one_in(2));
        let new_in = if self.is_one_busy || self.is_disk_fast {
            100
        } else {
            10
        };
        match busy.or_else(|| self.pick()) {
            Some(id) if !self.random.one_in(new_in) => id,
            _ => {
                self.model.last_stream += 1;
                StreamId(StreamId::FIRST_FREE + self.model.last_stream)
            }
        }
    }

    fn stage_some(&mut self) {
        self.relaxed ^= self.random.one_in(3);
        for _ in 0..1 + self.random.below(6) {
            let busy = self.busy();
            let id = self.pick_or_create();
            let length = match self.random.below(40) {
                _ if busy == Some(id) => self.random.below(40_000),
                _ if self.is_one_busy => self.random.below(300),
                0 => 60_000 + self.random.below(60_000),
                1..6 => self.random.below(20_000),
                _ => self.random.below(1_500),
            };
            self.stage(id, HEAD_BYTES as u32 + length as u32);
        }
    }

    pub fn stage(&mut self, id: StreamId, length: u32) {
        let stream = self.model.streams.entry(id).or_default();
        if stream.trims.is_empty() {
            stream.trims.push((0, 0));
            stream.is_new = true;
        }
        if self.random.one_in(20) {
            stream.term += 1;
        }
        let head = head_of(id, stream.end(), stream.term, length, &mut self.random);
        let payload = payload_of(&head);
        let (start, body) = payload.split_at(HEAD_BYTES);
        let placed = self.journal.stage(&Entry {
            stream: id,
            first: head.first,
            term: head.term,
            count: head.count,
            time_max: head.time_max,
            note: head.note,
            head: start,
            body,
            body_sum: crc32c(body),
            flush_within: self.relaxed.then(|| Wait::millis(3)),
        });
        match placed {
            Ok(placed) => {
                let group = placed.group.0;
                assert!(group > self.journal.written().0, "staged into the past");
                if stream.is_new {
                    (stream.created_in, stream.is_new) = (group, false);
                }
                stream.entries.push(Staged { head, group });
            }
            Err(error) => {
                let is_expected = matches!(
                    error,
                    JournalError::Busy | JournalError::Full | JournalError::Stopped
                );
                assert!(is_expected || self.journal.failure().is_some(), "{error:?}");
                if stream.is_new {
                    self.model.streams.remove(&id);
                }
            }
        }
    }

    fn trim(&mut self) {
        let busy = self.busy();
        let Some(id) = busy.or_else(|| self.pick()) else {
            return;
        };
        let stream = self.model.streams.get_mut(&id).expect("picked");
        let span = (stream.end() - stream.first()) as u64;
        let first = stream.first() + self.random.below(span + 1) as i64;
        if first == stream.first() {
            return;
        }
        if let Ok(placed) = self.journal.trim(id, Index(first)) {
            stream.trims.push((placed.group.0, first));
        }
    }

    /// Truncates a stream, usually by a few entries and sometimes entirely. Later entries may have
    /// an older term than the removed ones.
    fn truncate(&mut self) {
        let rewritten = self.rewritten.filter(|_| self.random.one_in(2));
        let Some(id) = rewritten.or_else(|| self.pick()) else {
            return;
        };
        let Some(stream) = self.model.streams.get_mut(&id) else {
            return;
        };
        let kept = stream.entries.iter().rev();
        let kept = kept.take_while(|entry| entry.head.first.0 >= stream.first());
        let max = match self.random.below(4) {
            0 => usize::MAX,
            _ => 8,
        };
        let count = self.random.below(kept.count().min(max) as u64 + 1) as usize;
        let number = stream.entries.len() - count;
        let Some(first) = stream.entries.get(number).map(|entry| entry.head.first) else {
            return;
        };
        if let Ok(placed) = self.journal.truncate(id, first) {
            stream.truncate(number, placed.group.0);
            let left = stream.entries.last().map_or(0, |entry| entry.head.term.0);
            let before = std::mem::replace(&mut stream.term, left + self.random.below(3) as i32);
            self.disk.tally.hit("cut");
            if stream.term < before {
                self.disk.tally.hit("cut, then an older term");
            }
        }
    }

    fn drop_stream(&mut self) {
        let Some(id) = self.pick() else { return };
        if let Ok(placed) = self.journal.drop_stream(id) {
            let stream: &mut Stream = self.model.streams.get_mut(&id).expect("picked");
            stream.dropped = Some(placed.group.0);
        }
    }

    pub fn turn(&mut self) {
        let mut ops = Vec::new();
        self.journal.end_turn(self.now, &self.model, &mut ops);
        // A shard gives background work the further turns that it asks for, after its pauses too.
        for _ in 0..if self.is_disk_fast { 4 } else { 0 } {
            let soon = self.now.ticks + Wait::millis(25);
            match self.journal.wake_at().filter(|at| *at <= soon) {
                _ if self.journal.rewrites_on() => {}
                Some(at) => self.advance(at.since(self.now.ticks.min(at))),
                None => break,
            }
            self.journal.end_turn(self.now, &self.model, &mut ops);
        }
        let reads = ops.iter().any(|it| matches!(it, DiskOp::Read { .. }));
        for op in ops {
            self.note_if_of_sorter(&op);
            self.disk.submit(self.now.ticks, op);
        }
        if self.truncates_during_reads && reads && self.random.one_in(3) {
            self.truncate();
        }
        self.poll_rewrite();
    }

    fn note_if_of_sorter(&mut self, op: &DiskOp) {
        let file = match *op {
            // The length of a segment, or of the front of a recycled one, is a power of two.
            DiskOp::Prepare { file, length, .. } if !length.0.is_power_of_two() => {
                self.sorted_files.insert(file);
                file
            }
            DiskOp::Write { file, ref data, .. } if data.starts_with(b"TWO") => {
                assert_eq!(data[3], b'2', "only packed rows are written");
                self.disk.tally.hit("packed file");
                file
            }
            DiskOp::Write { file, .. }
            | DiskOp::Flush { file, .. }
            | DiskOp::Remove { file, .. } => file,
            _ => return,
        };
        if self.sorted_files.contains(&file) {
            self.sorter_tickets.insert(op.ticket());
            self.has_sorter_acted = true;
        }
    }

    /// Leaves this many bytes free on the disk, or any number.
    pub fn limit_free_space(&mut self, bytes: Option<u64>) {
        let capacity = bytes.map(|free| ByteCount(self.disk.used().0 + free));
        self.disk.set_faults(DiskFaults {
            capacity: capacity.unwrap_or(DiskFaults::NONE.capacity),
            ..DiskFaults::NONE
        });
    }

    /// Replaces an entry with an equal copy, as the repair from another replica does.
    fn repair(&mut self) {
        let Some(id) = self.pick() else { return };
        let entries = &self.model.streams[&id].entries;
        let number = self.random.below(entries.len() as u64 + 1) as usize;
        let Some(Staged { head, .. }) = entries.get(number) else {
            return;
        };
        let copy = Slice {
            head: *head,
            payload: payload_of(head).into(),
        };
        if self.journal.replace(&[copy], &self.model).is_ok() {
            self.disk.tally.hit("repaired");
        }
    }

    /// Starts rewriting a stream, which relocates its entries without changing them.
    fn rewrite(&mut self) {
        if self.rewritten.is_some() {
            return;
        }
        let Some(id) = self.pick() else { return };
        let stream = &self.model.streams[&id];
        self.journal.rewrite(RewriteRequest {
            stream: id,
            from: Index(stream.first()),
            until: Index(stream.end()),
        });
        self.rewritten = Some(id);
    }

    /// Advances the rewrite. Holds its entries for several turns, so that a truncation can race
    /// with it.
    fn poll_rewrite(&mut self) {
        if self.rewritten.is_none() {
            return;
        }
        if self.rewrite_entries.is_some() && self.random.one_in(20) {
            self.journal
                .rewritten(self.rewrite_entries.take().expect("some"));
        }
        match self.journal.rewriting() {
            Rewriting::InProgress => {}
            Rewriting::Entries(slices) => {
                self.disk.tally.hit("rewritten");
                self.rewrite_entries = Some(slices);
            }
            Rewriting::Done(_) | Rewriting::Aborted => {
                (self.rewritten, self.rewrite_entries) = (None, None)
            }
        }
    }

    /// Completes a random in-flight disk operation, so that operations finish in any order.
    pub fn finish_one(&mut self) {
        let tickets = self.disk.in_flight();
        let pick = self.random.below(tickets.len().max(1) as u64) as usize;
        let Some(ticket) = tickets.get(pick) else {
            return;
        };
        self.has_sorter_acted |= self.sorter_tickets.remove(ticket);
        let done = self.disk.finish(*ticket);
        self.journal.completed(self.now, done);
        if self.random.one_in(2) {
            self.turn();
        }
        for done in self.journal.take_finished() {
            self.check_read(done);
        }
    }

    fn wait(&mut self) {
        let millis = 1 + self.random.below(80);
        self.advance(Wait::millis(millis));
        let sorting = SortSettings {
            is_enabled: self.sorts,
            delay: Wait::millis(20),
        };
        self.journal.sort(sorting, self.now);
        if self.sorts {
            self.journal.survey();
        }
        self.turn();
    }

    pub fn advance(&mut self, wait: Wait) {
        self.now.ticks = self.now.ticks + wait;
        self.now.wall = WallMs(self.now.wall.0 + (wait.0 / 1_000_000) as i64);
    }

    pub fn read(&mut self) {
        let Some(id) = self.pick() else { return };
        let stream = &self.model.streams[&id];
        let span = (stream.end() - stream.first()).max(0) as u64;
        if span == 0 {
            return;
        }
        let from = Index(stream.first() + self.random.below(span) as i64);
        self.next_token += 1;
        let done = self.journal.read(ReadRequest {
            token: ReadToken(self.next_token),
            stream: id,
            from,
            until: Index(stream.end()),
            bytes_max: ByteCount(self.random.below(100_000)),
            first_whole: true,
            entries_max: usize::MAX,
        });
        if let Some(done) = done {
            self.check_read(done);
        }
    }

    /// Checks that a read returned what was staged. Ignores errors, which the disk may inject.
    fn check_read(&self, done: ReadDone) {
        if let Err(error) = done.result
            && self.reads_must_succeed
        {
            assert_eq!(error, JournalError::OutOfRange);
        }
        for slice in done.result.unwrap_or_default() {
            check_slice(&self.model, &slice.head, &slice.payload);
        }
    }

    /// Runs until everything staged is flushed and sealed, or the journal has failed.
    pub fn quiesce(&mut self) {
        for _ in 0..20_000 {
            if self.journal.is_idle() || self.journal.failure().is_some() {
                return;
            }
            self.turn();
            if self.disk.in_flight().is_empty() {
                self.advance(Wait::millis(10));
            }
            self.finish_one();
            self.check_order();
        }
        panic!("the journal does not become idle");
    }
}

/// Asserts that an entry equals the one staged at its index. Skips streams that the model dropped.
pub fn check_slice(model: &Model, head: &EntryHead, payload: &[u8]) {
    let Some(stream) = model.streams.get(&head.stream) else {
        return;
    };
    check_head(stream, head);
    assert!(payload == payload_of(head), "payload of {head:?} differs");
}

pub fn check_head(stream: &Stream, head: &EntryHead) {
    let position = stream
        .entries
        .binary_search_by_key(&head.first, |entry| entry.head.first);
    let Ok(position) = position else {
        panic!("{head:?} was never staged")
    };
    assert_eq!(stream.entries[position].head, *head, "an entry changed");
}

pub const START: Now = Now {
    ticks: Ticks(1_000_000_000),
    wall: WallMs(1_760_000_000_000),
};
