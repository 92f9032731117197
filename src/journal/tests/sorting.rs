//! Tests of sorting: what it saves and costs, when it pauses, and damaged or missing files.

use super::world::{World, settings};
use crate::format::sorted::SortedHeader;
use crate::{Index, JournalError, ReadRequest, ReadToken, Settings, SortSettings, StreamId};
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::{Directory, DiskOp, FileId};

impl World {
    /// Lets the time between two of a shard's ticks pass, and selects the segments to sort.
    pub fn tick(&mut self) {
        self.now.ticks = self.now.ticks + Span::seconds(5);
        let settings = SortSettings {
            is_enabled: true,
            delay: Span::seconds(10),
        };
        self.journal.sort(settings, self.now);
        self.journal.survey();
    }

    pub fn tick_and_sort(&mut self) {
        self.tick();
        self.finish_sorting();
    }

    /// Runs the jobs that are due, and lets the time pass that paced jobs need.
    pub fn finish_sorting(&mut self) {
        self.settle();
        while self.journal.rewrites_on() {
            self.settle();
        }
    }

    pub fn sort_all(&mut self) {
        (0..6).for_each(|_| self.tick_and_sort());
    }

    /// Stages `rounds` entries for each of `streams` streams, with a write group for each round.
    pub fn interleave(&mut self, streams: u64, rounds: usize, length: usize) {
        for _ in 0..rounds {
            for stream in 16..16 + streams {
                self.stage_retrying(stream, 1, length);
            }
            while self.step() {}
        }
    }

    pub fn sorted(&self) -> Vec<SortedHeader> {
        let segments = self.journal.writer.catalog.segments.values();
        segments.filter_map(|segment| segment.sorted).collect()
    }

    pub fn restart_cold(&mut self) {
        self.close();
        self.reopen().expect("it opens");
        self.disk.reads = 0;
        self.disk.read_bytes = 0;
    }

    /// Starts a read with the limits that one of `streams` partitions has in a fetch.
    fn fetch(&mut self, stream: StreamId, from: Index, until: Index, streams: u64) {
        let done = self.journal.read(ReadRequest {
            token: ReadToken(stream.0),
            stream,
            from,
            until,
            bytes_max: ByteCount::mib(1),
            first_whole: true,
            entries_max: (2_000 / streams as usize).max(500),
        });
        self.finished.extend(done);
    }

    /// Reads the sealed segments of some streams in turns after a restart. Returns the bytes read
    /// from the disk per byte, and the reads per MiB.
    fn replay_cost(&mut self, streams: u64) -> (f64, f64) {
        self.restart_cold();
        let starts = (16..16 + streams).map(|it| (StreamId(it), Index(0)));
        let mut positions = std::collections::VecDeque::from_iter(starts);
        let mut bytes = 0.0;
        while let Some((stream, from)) = positions.pop_front() {
            self.fetch(stream, from, self.journal.settled_end(stream), streams);
            self.settle();
            let done = self.finished.pop().expect("the read has ended");
            let slices = done.result.expect("it succeeds");
            bytes += slices.iter().map(|it| it.payload.len() as f64).sum::<f64>();
            positions.extend(slices.last().map(|last| (stream, last.head.end())));
        }
        let (read_bytes, reads) = (self.disk.read_bytes as f64, self.disk.reads as f64);
        (read_bytes / bytes, reads * f64::from(1 << 20) / bytes)
    }
}

/// Returns a journal with the sizes of a broker that has this much cache.
pub fn full_size(cache_mib: u64) -> World {
    let settings = Settings {
        cache_bytes: ByteCount::mib(cache_mib),
        index_cache_bytes: ByteCount::mib(cache_mib / 8),
        ..Settings::new(77)
    };
    World::with(1, settings)
}

/// Returns a journal with four sealed segments of small entries, and empty caches.
pub fn scattered() -> World {
    let mut world = World::new(2);
    world.interleave(12, 250, 260);
    world.restart_cold();
    world
}

fn sorted() -> World {
    let mut world = scattered();
    world.sort_all();
    assert!(world.sorted().len() >= 4, "{:?}", world.journal.segments());
    world
}

#[test]
fn a_cold_replay_reads_about_what_it_returns_and_the_cache_budget_holds() {
    for (length, rounds, bytes_max, reads_max) in
        [(1_000, 2_000, 1.3, 20.0), (150, 4_000, 1.4, 40.0)]
    {
        let mut world = full_size(64);
        for _ in 0..10 {
            world.tick_and_sort();
            world.interleave(64, rounds / 10, length);
            let (journal, writer) = (&world.journal, &world.journal.writer);
            let used = journal.memory.borrowed + writer.cache.bytes() + writer.catalog.index_bytes;
            assert!(
                (1..9 << 20).contains(&journal.memory.borrowed),
                "the open index"
            );
            assert!(used <= 64 << 20, "{used}");
        }
        world.sort_all();

        let (one, all) = (world.replay_cost(1), world.replay_cost(64));

        println!("{length} B: bytes per byte and reads per MiB: one {one:.2?}, all {all:.2?}");
        assert!(one.0 <= bytes_max && one.1 <= reads_max, "{one:?}");
        assert!(all.0 <= 2.0, "{all:?}");
    }
}

#[test]
fn a_topic_of_ten_times_the_cache_is_read_less_than_twice() {
    let mut world = full_size(8);
    world.tick();
    world.interleave(100, 850, 1_000);
    world.sort_all();

    let (bytes_per_byte, _) = world.replay_cost(100);

    assert!(bytes_per_byte <= 2.0, "{bytes_per_byte}");
}

#[test]
fn sparse_reads_take_bounded_memory_and_return_only_their_payloads() {
    let mut world = full_size(16);
    for _ in 0..400 {
        world.stage_retrying(99, 1, 24_000);
        world.interleave(1, 1, 100);
    }
    world.restart_cold();

    (0..40).for_each(|_| world.fetch(StreamId(16), Index(0), Index(50), 1));
    while world.step() {
        let length = |op: &DiskOp| match op {
            DiskOp::Read { length, .. } => length.0,
            _ => 0,
        };
        let in_flight: u64 = world.disk.in_flight.iter().map(length).sum();
        assert!(in_flight <= 2 << 20, "{in_flight}");
    }

    assert_eq!(world.finished.len(), 40);
    let slices = world.finished[39].result.as_ref().expect("it succeeds");
    let first_end = slices[0].payload.as_ptr_range().end;
    assert_eq!(first_end, slices[1].payload.as_ptr(), "the gap is kept");
}

#[test]
fn large_entries_are_copied_only_beside_expired_ones_and_then_once() {
    let settings = Settings {
        segment_bytes: ByteCount::mib(4),
        ..settings()
    };
    let mut world = World::with(3, settings);
    world.interleave(10, 100, 16 << 10);
    world.sort_all();
    assert_eq!(world.journal.sorter.counts.written_bytes, 0);

    for _ in 0..20 {
        (17..26).for_each(|stream| world.trim(stream, world.end_of(stream)));
        world.tick_and_sort();
        world.interleave(10, 10, 16 << 10);
    }

    let journal = &world.journal;
    let copied = journal.sorter.counts.written_bytes + journal.cleaner.relocated_bytes;
    let copies = copied as f64 / journal.stream_bytes(StreamId(16)).0 as f64;
    assert!((0.7..1.05).contains(&copies), "{copies}");
    world.check_all();
}

#[test]
fn a_lone_small_request_costs_a_block_and_a_copy_once_files_are_recycled() {
    let settings = Settings {
        segment_bytes: ByteCount::mib(4),
        ..settings()
    };
    let mut world = World::with(4, settings);
    let mut bytes_per_request = || {
        let before = world.disk.written_bytes;
        for _ in 0..50 {
            world.interleave(3, 100, 170);
            world.tick_and_sort();
        }
        (world.disk.written_bytes - before) / 5_000
    };

    let (with_new_files, recycled) = (bytes_per_request(), bytes_per_request());

    assert!(recycled <= 5_600, "{recycled}");
    assert!(with_new_files > 6_000, "{with_new_files}");
}

#[test]
fn sorted_segments_stay_in_the_tail_cache_but_are_verified_on_the_device() {
    let mut world = World::new(5);
    world.interleave(12, 250, 260);
    world.sort_all();
    let (file, entry) = (world.sorted()[1].file, world.staged[1_000].clone());
    let at = world.disk.locate_in(file, &entry.payload);
    world.disk.corrupt(file, at.expect("it is in that file"));
    world.disk.reads = 0;

    let cached = world.read(entry.stream, entry.first, entry.first + 1, 0);
    assert_eq!(world.disk.reads, 0);
    world.journal.verify(entry.stream, Index(entry.first));
    world.settle();

    assert_eq!(cached.expect("it reads")[0].payload, entry.payload);
    assert_eq!(world.journal.take_lost()[0].file, file);
}

#[test]
fn followers_get_no_groups_from_before_a_sorted_segment() {
    let mut world = World::new(5);
    let before = world.journal.sealed();
    world.interleave(12, 250, 260);
    assert!(world.journal.sealed_after(before).is_some());

    world.sort_all();
    let after = world.journal.sealed();
    world.interleave(12, 3, 260);

    assert!(world.journal.sealed_after(before).is_none());
    let groups = world.journal.sealed_after(after).expect("in memory");
    assert_eq!(groups.flat_map(|group| group.entries()).count(), 36);
}

#[test]
fn beside_producers_a_job_is_spread_over_less_time_than_its_segment_took_to_fill() {
    let mut world = full_size(256);
    // The journal does not know how long its first segment has taken.
    world.settle();
    world.journal.writer.end_segment();
    let (mut began, mut sealed) = (None, None);
    let start = world.now.ticks;
    for millis in 1.. {
        world.now.ticks = start + Span::millis(millis);
        if millis % 1_000 == 0 {
            let settings = SortSettings {
                is_enabled: true,
                delay: Span::seconds(2),
            };
            world.journal.sort(settings, world.now);
        }
        world.interleave(32, 1, 300);
        (0..4).for_each(|_| while world.step() {});
        sealed = sealed.or((world.journal.writer.open_segment() > 2).then_some(millis));
        began = began.or((world.journal.sorter.counts.written_bytes > 0).then_some(millis));
        if let (Some(began), Some(fill), [_]) = (began, sealed, &world.sorted()[..]) {
            let taken = millis - began;
            assert!((fill / 4..fill).contains(&taken), "{taken} of {fill}");
            return;
        }
        assert!(millis < 30_000, "nothing is sorted");
    }
}

#[test]
fn beside_producers_a_footer_is_encoded_with_pauses_and_ends_without_them() {
    let mut world = full_size(256);
    world.interleave(64, 100, 20);
    world.journal.writer.end_segment();
    let sealed_at = world.now.ticks;

    world.interleave(64, 10, 20);
    assert!(!world.journal.segments()[0].indexed);
    world.settle();

    assert!(world.journal.segments()[0].indexed);
    assert!(world.now.ticks.since(sealed_at) >= Span::millis(8));
    world.crash_and_reopen();
}

#[test]
fn producers_that_outrun_the_pace_of_footers_do_not_hold_back_checkpoints() {
    let settings = Settings {
        segment_bytes: ByteCount::mib(1),
        ..settings()
    };
    let mut world = World::with(6, settings);

    // No time passes, so a pause would never end.
    world.interleave(64, 500, 50);

    let writer = &world.journal.writer;
    assert!(writer.open_segment() > 5);
    assert!(writer.replay_from() + 2 >= writer.open_segment());
}

#[test]
fn continuous_readers_do_not_hold_back_the_sorter() {
    let mut world = scattered();
    (0..3).for_each(|_| world.tick());

    (16..28).for_each(|stream| drop(world.journal.verify(StreamId(stream), Index(0))));
    for _ in 0..20_000 {
        let done = world.disk.complete_one(&mut world.random);
        done.into_iter()
            .for_each(|done| world.journal.completed(world.now, done));
        for done in std::mem::take(&mut world.finished) {
            let stream = done.result.expect("it succeeds")[0].head.stream;
            world.journal.verify(stream, Index(0));
        }
        world.turn();
    }

    assert_eq!(world.sorted()[0].segment, 1);
}

#[test]
fn low_space_or_a_write_error_stops_no_entry_and_leaves_no_unfinished_sorted_file() {
    for is_full in [true, false] {
        let mut world = scattered();
        (0..3).for_each(|_| world.tick());
        while world.journal.sorter.counts.written_bytes == 0 {
            world.step();
        }

        world.disk.capacity = is_full.then(|| world.disk.used() + (1 << 20));
        world.disk.write_error = !is_full;
        world.sort_all();
        world.interleave(12, 60, 260);

        let files = world.disk.list().expect("a list");
        let is_short = |length: &ByteCount| *length != world.settings.segment_bytes;
        let short = files[1..].iter().map(|it| it.length).filter(is_short);
        // Files that free space are still written on a full disk.
        assert_eq!(short.count(), world.sorted().len(), "{files:?}");
        assert!(is_full || world.sorted().is_empty());
        world.disk.capacity = None;
        (0..2).for_each(|_| world.sort_all());
        assert!(world.sorted().len() >= 4);
        world.crash_and_reopen();
    }
}

#[test]
fn entries_are_flushed_while_an_operation_of_the_sorter_hangs() {
    let mut world = scattered();
    (0..3).for_each(|_| world.tick());
    while world.journal.sorter.counts.written_bytes == 0 || world.disk.in_flight.len() != 1 {
        world.step();
    }
    world.disk.in_flight.clear();

    world.interleave(12, 200, 260);

    assert!(world.journal.sorter.is_busy());
    assert_eq!(world.journal.flushed(), world.journal.newest_staged());
}

#[test]
fn a_damaged_entry_is_reported_and_its_segment_is_sorted_after_the_repair() {
    let mut world = scattered();
    let entry = world.staged[100].clone();
    let copy = world.read(entry.stream, entry.first, entry.first + 1, 0);
    let (file, at) = world.disk.locate(&entry.payload);
    world.disk.corrupt(file, at + 50);

    world.sort_all();
    assert_eq!(world.sorted()[0].segment, 2);
    assert_eq!(world.journal.take_lost()[0].first, Index(entry.first));
    let repaired = world
        .journal
        .replace(&copy.expect("it reads"), &world.caller);
    repaired.expect("the copy is accepted");
    world.sort_all();

    assert_eq!(world.sorted()[0].segment, 1);
    world.crash_and_reopen();
}

#[test]
fn each_repair_in_a_sorted_file_reports_the_next_damaged_entry_without_a_reader() {
    let mut world = sorted();
    let (file, copies) = (
        world.sorted()[0].file,
        world.read_range(StreamId(16), 0, 20),
    );
    for copy in &copies[3..15] {
        let at = world.disk.locate_in(file, &copy.payload);
        world.disk.corrupt(file, at.expect("it is in that file"));
    }

    world.journal.verify(StreamId(16), Index(3));
    world.settle();
    while let Some(lost) = world.journal.take_lost().pop() {
        let copy = &copies[lost.first.0 as usize..][..1];
        world
            .journal
            .replace(copy, &world.caller)
            .expect("the copy is accepted");
        world.settle();
    }

    world.crash_and_reopen();
}

#[test]
fn no_single_header_footer_page_or_table_is_needed() {
    let header = sorted().sorted()[1];
    let pages = header.footers().into_iter();
    let pages = pages.flat_map(|it| (0..it.pages()).map(move |page| it.page_at(page).into()));
    for (at, has_table) in pages
        .chain(header.positions().map(|it| it.0))
        .flat_map(|at| [(at, true), (at, false)])
    {
        let mut world = sorted();
        world.disk.corrupt(header.file, at + 20);
        if !has_table {
            world.disk.remove(FileId(0)).expect("it exists");
        }

        world.crash_and_reopen();

        let segment = world.journal.segments()[1];
        let check = world.journal.check_segment(&mut world.disk, &segment);
        assert_eq!(check.expect("it reads").bad, [thalweg_base::Position(at)]);
        assert_eq!(world.journal.writer.superblock.version, 4);
    }
}

#[test]
fn a_page_that_is_damaged_in_both_footers_costs_only_its_rows() {
    let mut world = sorted();
    let header = world.sorted()[1];
    let at = thalweg_base::Position(header.footer.page_at(3).into());
    let page = world.disk.read(header.file, at, ByteCount::kib(4));
    let records = (header.footer).records(3, page.expect("it reads").filled_bytes());
    for footer in header.footers() {
        world.disk.corrupt(header.file, footer.page_at(3).into());
    }

    let mut lost = 0;
    for entry in world.staged.clone() {
        match world.read(entry.stream, entry.first, entry.first + 1, 0) {
            Ok(slices) if slices.is_empty() => lost += 1,
            Ok(slices) => assert_eq!(slices[0].payload, entry.payload),
            Err(JournalError::Lost { .. }) => lost += 1,
            Err(error) => panic!("{error:?}"),
        }
    }

    assert_eq!(lost, records.expect("the page was valid").len());
}

#[test]
fn a_sorted_file_without_a_readable_header_is_reported_and_kept() {
    let mut world = sorted();
    let header = world.sorted()[1];
    for at in header.positions() {
        world.disk.corrupt(header.file, at.0);
    }

    world.restart_cold();
    assert_eq!(world.journal.damage()[0].file, header.file);
    world.sort_all();
    world.restart_cold();

    let files = world.disk.list().expect("a list");
    assert!(files.iter().any(|it| it.file == header.file));
}

#[test]
fn a_sorted_file_is_sorted_again_when_half_has_expired_and_deleted_when_all_has() {
    let mut world = sorted();

    (16..25).for_each(|stream| world.drop_stream(stream));
    world.sort_all();
    assert_eq!(world.sorted()[0].generation, 2);
    world.crash_and_reopen();
    (25..28).for_each(|stream| world.drop_stream(stream));
    world.sort_all();

    assert!(world.disk.used() < 3 * world.settings.segment_bytes.0);
    assert_eq!(world.sorted(), []);
}
