//! Tests that the reads of a start and of a first fetch overlap, and that damage adds few.

use super::world::{World, settings};
use crate::format::group::{Kind, UNIT};
use crate::format::pages::Footer;
use crate::{Index, ReadRequest, ReadToken, Settings, SortSettings, StreamId};
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::FileId;

const STREAMS: u64 = 16;
const ENTRY_BYTES: usize = 150;

impl World {
    fn stage_round(&mut self, length: usize) {
        for stream in 16..16 + STREAMS {
            self.stage_retrying(stream, 1, length);
        }
    }

    /// Sorts all segments that can be sorted.
    pub(super) fn sort_sealed(&mut self) {
        let settings = SortSettings {
            is_enabled: true,
            delay: Span(0),
        };
        let mut before = None;
        while before != Some(self.sorted_files()) {
            before = Some(self.sorted_files());
            for _ in 0..3 {
                self.now.ticks = self.now.ticks + Span::seconds(5);
                self.journal.sort(settings, self.now);
                self.settle();
                while self.journal.rewrites_on() {
                    self.settle();
                }
            }
        }
    }

    fn sorted_files(&self) -> usize {
        let segments = self.journal.writer.catalog.segments.values();
        segments.filter(|it| it.sorted.is_some()).count()
    }

    /// Stops cleanly, applies `damage`, and starts with the disk's counters at zero.
    fn restart_with(&mut self, damage: impl FnOnce(&mut Self)) {
        self.close();
        damage(self);
        self.disk.ranges_read.clear();
        (self.disk.reads, self.disk.overlapped_reads) = (0, 0);
        self.reopen().expect("a journal opens");
    }

    /// Returns the file and the footer of each sealed segment.
    fn sealed(&self) -> Vec<(FileId, Footer)> {
        let segments = self.journal.writer.catalog.segments.values();
        Vec::from_iter(segments.filter_map(|it| Some((it.file, it.footer?))))
    }

    /// Returns the number of footers whose rows were read. The middle of a footer has only those.
    fn footers_read(&self, sealed: &[(FileId, Footer)]) -> usize {
        let middle = |footer: &Footer| u64::from(footer.page_at(footer.pages() / 2));
        let read = |(file, footer): &&(FileId, Footer)| self.disk.reads_of(*file, middle(footer));
        sealed.iter().filter(|it| read(it) > 0).count()
    }

    /// Damages the payloads of a stream's rows of this kind in the open segment.
    fn damage_open_rows(&mut self, kind: Kind, stream: StreamId) {
        let writer = &self.journal.writer;
        let segment = &writer.catalog.segments[&writer.open_segment()];
        for entry in segment.index.iter().flat_map(|it| it.entries.iter()) {
            if (entry.row.kind, entry.row.stream) == (kind, stream) {
                self.disk.corrupt(segment.file, u64::from(entry.at) + 5);
            }
        }
    }

    /// Returns the file and the position of the group that has the newest segment table.
    pub(super) fn table_group(&self) -> (FileId, u64) {
        let writer = &self.journal.writer;
        let (segment, at) = writer.superblock.table.expect("a table");
        (writer.catalog.segments[&segment].file, at.into())
    }
}

/// Returns a journal with `segments` sealed segments of interleaved entries. It also has the idle
/// stream 99, whose only entry is in the first.
fn journal_of(segments: u32, length: usize, settings: Settings) -> World {
    let mut world = World::with(5, settings);
    world.stage_retrying(99, 1, length);
    while world.journal.writer.open_segment() <= segments {
        (0..(16_000 / length / STREAMS as usize).max(1)).for_each(|_| world.stage_round(length));
        while world.step() {}
    }
    world.settle();
    world
}

/// Returns journals of 12 sealed segments, without and with sorted files.
fn journals() -> [World; 2] {
    [false, true].map(|sorts| {
        let mut world = journal_of(12, ENTRY_BYTES, settings());
        if sorts {
            world.sort_sealed();
            assert!(world.sorted_files() >= 10, "{}", world.sorted_files());
        }
        for _ in 0..3 {
            world.stage_round(ENTRY_BYTES);
            world.settle();
        }
        world
    })
}

#[test]
fn a_lost_group_after_the_segment_table_makes_a_start_read_no_old_index() {
    for mut world in journals() {
        let sealed = world.sealed();
        let lost = world.staged[world.staged.len() - 2 * STREAMS as usize].clone();
        let (file, at) = world.disk.locate(&lost.payload);

        world.restart_with(|world| {
            world
                .disk
                .corrupt(file, at / UNIT as u64 * UNIT as u64 + 20)
        });

        assert_eq!(world.journal.damage().len(), 1);
        assert_eq!(world.footers_read(&sealed), 0);
        assert_eq!(world.read_range(StreamId(99), 0, 1).len(), 1);
        let before = world.read_range(lost.stream, 0, lost.first);
        assert_eq!(before.len() as i64, lost.first);
    }
}

#[test]
fn an_unreadable_checkpoint_makes_a_start_go_back_only_to_the_one_before() {
    for mut world in journals() {
        let sealed = world.sealed();

        world.restart_with(|world| world.damage_open_rows(Kind::Checkpoint, StreamId(20)));

        let touched =
            |(file, footer): &&(FileId, Footer)| world.disk.reads_of(*file, footer.at.into()) > 0;
        assert_eq!(sealed.iter().filter(touched).count(), 1);
        assert_eq!(world.replayed.restored as u64, STREAMS + 1);
        world.check_all();
    }
}

/// That group also has the newest checkpoint of every stream. With sorted files, no table is left.
#[test]
fn a_lost_segment_table_makes_a_start_read_the_rows_of_few_segments() {
    for mut world in journals() {
        let (sealed, (file, at)) = (world.sealed(), world.table_group());
        let ends = Vec::from_iter((16..16 + STREAMS).map(|it| world.end_of(it)));

        world.restart_with(|world| {
            world.damage_open_rows(Kind::Segments, StreamId::JOURNAL);
            world.disk.corrupt(file, at + 20);
        });

        assert_ne!(world.journal.damage(), []);
        let read = world.footers_read(&sealed);
        assert!(read <= 2, "{read} of {} footers", sealed.len());
        assert_eq!(world.read_range(StreamId(99), 0, 1).len(), 1);
        for (stream, end) in (16..).zip(ends) {
            assert_eq!(world.end_of(stream), end);
            let old = world.read_range(StreamId(stream), 0, end - 20);
            assert_eq!(old.len() as i64, end - 20);
        }
    }
}

/// Reads the first entry of a stream. Returns how often it has waited for the disk, which completes
/// all reads in flight together.
fn waits_of_first_fetch(world: &mut World) -> usize {
    let done = world.journal.read(ReadRequest {
        token: ReadToken(1),
        stream: StreamId(20),
        from: Index(0),
        until: Index(i64::MAX),
        bytes_max: ByteCount(1),
        first_whole: true,
        entries_max: 1,
    });
    assert!(done.is_none(), "nothing is cached");
    let mut waits = 0;
    while world.finished.is_empty() {
        world.turn();
        waits += usize::from(!world.disk.in_flight.is_empty());
        while let Some(done) = world.disk.complete_one(&mut world.random) {
            world.journal.completed(world.now, done);
        }
    }
    let slices = world.finished.remove(0).result.expect("it is read");
    assert_eq!(slices[0].head.first, Index(0));
    waits
}

/// `THALWEG_FILES` selects another size, of up to a few hundred: the table of many more would fill
/// these small segments. `tests/README.md` has the printed counts.
#[test]
fn the_reads_of_a_start_and_of_a_first_fetch_overlap() {
    let size = std::env::var("THALWEG_FILES").ok();
    let files = size.map(|it| it.parse().expect("a number"));
    let parts_max = files.map_or(4, |_| thalweg_base::limits::STREAM_PARTS_MAX);
    let files = files.unwrap_or(100);
    for sorts in [false, true] {
        let mut world = journal_of(
            files,
            1_000,
            Settings {
                parts_max,
                ..settings()
            },
        );
        if sorts {
            world.sort_sealed();
            assert!(world.sorted_files() as u32 >= files - 2);
        }

        world.restart_with(|_| {});
        let (reads, alone) = (
            world.disk.reads,
            world.disk.reads - world.disk.overlapped_reads,
        );
        world.settle();
        world.disk.reads = 0;
        let waits = waits_of_first_fetch(&mut world);

        let fetch_reads = world.disk.reads as usize;
        println!("{files} files, sorted: {sorts}");
        println!("  start: {reads} reads, {alone} of them alone");
        let stream = world.journal.writer.catalog.streams.get(StreamId(20));
        let spread = stream.expect("it exists").parts[0].spread() as usize;
        println!("  first fetch: {spread} segments, {fetch_reads} reads in {waits} rounds");
        assert!(fetch_reads <= spread + 3, "{fetch_reads} for {spread}");
        assert!(
            reads >= files.into() && alone <= 30 + reads / 50,
            "{alone} of {reads}"
        );
        assert!(waits <= 3 + fetch_reads / 7, "{waits} for {fetch_reads}");
    }
}
