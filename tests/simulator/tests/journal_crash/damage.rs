//! Tests that on-disk damage is preserved and reported, and that all other data is still served.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use thalweg_base::random::Random;
use thalweg_base::{ByteCount, Position};
use thalweg_journal::{
    EntryHead, Index, Journal, ReadRequest, ReadToken, Settings, Slice, StreamId,
};
use thalweg_runtime::sim::{DiskFaults, SimDisk};
use thalweg_runtime::{BlockPool, Directory, FileId};

use crate::harness::{Harness, START, check_slice, open, settings};
use crate::model::{Model, Staged, payload_of};
use crate::{ReplayHint, number_from};

/// The kind of damage injected at one disk location.
#[derive(Clone, Copy, Debug)]
pub enum Corruption {
    BitFlip,
    /// Reads of one sector fail.
    BadSector,
    /// A page is overwritten by a write meant for another location.
    MisdirectedWrite,
    /// A segment's index is corrupt.
    BadFooter,
    /// A page of packed rows is corrupt.
    BadPackedPage,
    /// A header of a sorted file is corrupt.
    BadHeader,
    /// The write group with the newest segment table is corrupt.
    BadTable,
    /// The snapshot in a stream's newest checkpoint is corrupt.
    BadCheckpoint,
    /// The write group that records a truncation is corrupt, and the stream has later entries.
    LostTruncation,
}

/// The corruptions to rotate through. Misdirected writes appear twice, as they do the most damage.
const CORRUPTIONS: [Corruption; 10] = [
    Corruption::BitFlip,
    Corruption::BadSector,
    Corruption::MisdirectedWrite,
    Corruption::MisdirectedWrite,
    Corruption::BadFooter,
    Corruption::BadPackedPage,
    Corruption::BadHeader,
    Corruption::BadTable,
    Corruption::LostTruncation,
    Corruption::BadCheckpoint,
];

const PAGE_BYTES: u64 = 4_096;

/// An entry's stream and first index.
type EntryId = (StreamId, Index);

/// Runs a workload, flushes and seals everything, corrupts one location and checks recovery.
/// Returns the counts of missing and served entries.
pub fn run(seed: u64, kind: Corruption) -> (usize, usize) {
    let mut random = Random::with_seed(seed);
    let settings = settings(&mut random);
    let mut disk = SimDisk::new(random.next_u64(), DiskFaults::NONE);
    let opened = open(&mut disk, settings, START, None).expect("an empty disk opens");
    let (journal, _) = opened.expect("nothing crashed");
    let mut harness = Harness::new(disk, journal, Model::default(), random.next_u64(), START);
    if matches!(kind, Corruption::BadPackedPage) {
        (harness.sorts, harness.is_disk_fast) = (true, true);
    }
    for _ in 0..200 + random.below(if harness.is_disk_fast { 4_000 } else { 1_000 }) {
        harness.step();
    }
    harness.quiesce();
    let mut disk = harness.disk;
    disk.kill();
    let intact = disk.clone();
    let damaged = match kind {
        Corruption::BitFlip => disk.rot(),
        Corruption::BadSector => disk.spoil(),
        Corruption::MisdirectedWrite => disk.misplace(),
        Corruption::BadFooter => rot_page(&mut disk, b"TWF1"),
        Corruption::BadPackedPage => rot_packed_page(&mut disk, &harness.journal, &mut random),
        Corruption::BadHeader => rot_page(&mut disk, b"TWO"),
        Corruption::BadTable => rot_table(&mut disk, &harness.journal),
        Corruption::BadCheckpoint => rot_checkpoint(&mut disk, settings, &mut random),
        Corruption::LostTruncation => {
            let group = harness.model.last_implied_truncation();
            group.and_then(|group| rot_page(&mut disk, &header_of(group, settings)))
        }
    };
    let Some(location) = damaged else {
        return (0, 0);
    };
    let opened = open(&mut disk, settings, harness.now, None)
        .unwrap_or_else(|error| panic!("damage at {location:?} keeps it from opening: {error:?}"));
    let (journal, _) = opened.expect("nothing crashed");
    let (group, at_risk) = entries_of_group(intact, settings, &harness.model, location);
    let mut model = harness.model;
    // If a truncation's row is lost, the truncated entries reappear. Recovery can detect that only
    // if the stream has later entries.
    model.streams.retain(|_, stream| {
        let mut cuts = stream.truncations.iter();
        cuts.all(|cut| Some(cut.group) != group || stream.implies(cut))
    });
    check(&mut disk, journal, &model, location, &at_risk)
}

/// Flips a bit in the page that starts with `start`, and returns the location.
fn rot_page(disk: &mut SimDisk, start: &[u8]) -> Option<(FileId, Position)> {
    let is_done = disk.rot_page_of(start, 50);
    let location = disk.corruptions().last().filter(|_| is_done)?;
    Some((location.file, Position(location.range.start)))
}

/// Flips a bit in a page of packed rows, in the first footer of a sorted file.
fn rot_packed_page(
    disk: &mut SimDisk,
    journal: &Journal,
    random: &mut Random,
) -> Option<(FileId, Position)> {
    let mut directory = disk.directory(BlockPool::default(), None);
    let mut pages = Vec::new();
    for segment in journal.segments().iter().filter(|it| it.sorted) {
        let bytes = read(&mut directory, segment.file, 0..segment.used.0);
        let footer = bytes.chunks(PAGE_BYTES as usize).skip(1);
        let footer = footer.take_while(|page| page.starts_with(b"TWF1"));
        // Only pages of packed rows have a row count in their header.
        let packed = footer.filter(|page| page[40..42] != [0, 0]);
        pages.extend(packed.map(|page| page[..24].to_vec()));
    }
    let start = pages.get(random.below(pages.len().max(1) as u64) as usize)?;
    rot_page(disk, start)
}

/// Flips a bit in the header of the write group that the newer superblock names.
fn rot_table(disk: &mut SimDisk, journal: &Journal) -> Option<(FileId, Position)> {
    let number = |slot: &[u8], at: usize| slot[at..].first_chunk().copied().map(u32::from_le_bytes);
    let mut directory = disk.directory(BlockPool::default(), None);
    let slots = read(&mut directory, FileId(0), 0..2 * PAGE_BYTES);
    let slot = slots
        .chunks(PAGE_BYTES as usize)
        .max_by_key(|slot| number(slot, 8))?;
    let segment = journal
        .segments()
        .into_iter()
        .find(|it| Some(it.number) == number(slot, 40))?;
    let at = u64::from(number(slot, 44)?) * PAGE_BYTES;
    let header = read(&mut directory, segment.file, at..at + PAGE_BYTES);
    rot_page(disk, &header[..44])
}

/// Flips a bit in the snapshot from which recovery would restore one of the streams.
fn rot_checkpoint(
    disk: &mut SimDisk,
    settings: Settings,
    random: &mut Random,
) -> Option<(FileId, Position)> {
    let opened = open(&mut disk.clone(), settings, START, None).expect("a whole disk opens");
    let (journal, replayed) = opened.expect("nothing crashed");
    let restored = Vec::from_iter(replayed.restored.iter().filter(|it| it.1 > Index(0)));
    let (_, _, snapshot) = restored.get(random.below(restored.len().max(1) as u64) as usize)?;
    let mut directory = disk.directory(BlockPool::default(), None);
    let (file, at) = journal.segments().iter().rev().find_map(|segment| {
        let bytes = read(&mut directory, segment.file, 0..segment.used.0);
        let at = bytes
            .windows(snapshot.len().max(1))
            .rposition(|it| it == snapshot)?;
        Some((segment.file, at as u64))
    })?;
    let page = at / PAGE_BYTES * PAGE_BYTES;
    let mut bytes = read(&mut directory, file, page..page + PAGE_BYTES);
    bytes[(at - page) as usize] ^= 8;
    (directory.write(file, Position(page), &bytes.into())).expect("a whole disk");
    directory.flush(file).expect("a whole disk");
    Some((file, Position(at)))
}

/// Returns the first bytes of a write group in a journal that contains truncations.
fn header_of(group: u64, settings: Settings) -> Vec<u8> {
    let numbers = [settings.incarnation, group].map(u64::to_le_bytes);
    [*b"TWG1\x02\0\0\0", numbers[0], numbers[1]].concat()
}

/// Returns the number of the damaged write group and its entries, including those relocated from
/// older segments.
fn entries_of_group(
    mut disk: SimDisk,
    settings: Settings,
    model: &Model,
    (file, at): (FileId, Position),
) -> (Option<u64>, BTreeSet<EntryId>) {
    let opened = open(&mut disk, settings, START, None).expect("a whole disk opens");
    let (journal, _) = opened.expect("nothing crashed");
    let mut directory = disk.directory(BlockPool::default(), None);
    let segments = journal.segments();
    let Some(segment) = segments.iter().find(|segment| segment.file == file) else {
        return (None, BTreeSet::new());
    };
    if segment.sorted {
        let bytes = read(&mut directory, file, 0..segment.used.0);
        return (
            None,
            entries_in_page(&bytes, at.0 / PAGE_BYTES * PAGE_BYTES, model),
        );
    }
    let check = journal.check_segment(&mut directory, segment);
    let groups = check.expect("a whole segment").groups.into_iter();
    let mut groups = groups.map(|(start, length)| start.0..start.0 + length.0);
    let Some(group) = groups.find(|group| group.contains(&at.0)) else {
        return (None, BTreeSet::new());
    };
    let bytes = read(&mut directory, file, group);
    let starts = starts_of_payloads(model);
    let windows = bytes.windows(START_BYTES);
    let entries = windows.filter_map(|start| starts.get(start).copied());
    let number = bytes[16..].first_chunk().copied().map(u64::from_le_bytes);
    (number, entries.collect())
}

/// Returns the entries whose payloads overlap the page at `page` of a sorted file.
fn entries_in_page(file: &[u8], page: u64, model: &Model) -> BTreeSet<EntryId> {
    let starts = starts_of_payloads(model);
    let found = (0..page + PAGE_BYTES).zip(file.windows(START_BYTES));
    let overlapping = found.filter_map(|(at, start)| {
        let (stream, first) = *starts.get(start)?;
        let entry = model.streams[&stream]
            .entries
            .iter()
            .find(|it| it.head.first == first)?;
        (at + u64::from(entry.head.length) > page).then_some((stream, first))
    });
    overlapping.collect()
}

/// The length of the payload prefix that identifies an entry.
const START_BYTES: usize = 16;

fn starts_of_payloads(model: &Model) -> BTreeMap<Vec<u8>, EntryId> {
    let entries = model.streams.iter().flat_map(|(id, stream)| {
        let entries = stream.entries.iter();
        entries.map(|entry| (*id, &entry.head))
    });
    let starts = entries.map(|(id, head)| {
        let start = payload_of(head)[..START_BYTES].to_vec();
        (start, (id, head.first))
    });
    starts.collect()
}

fn read(directory: &mut dyn Directory, file: FileId, range: Range<u64>) -> Vec<u8> {
    let length = ByteCount(range.end - range.start);
    let block = directory.read(file, Position(range.start), length);
    block.expect("a whole disk").filled_bytes().to_vec()
}

/// Checks that all entries outside the damaged write group are served, and that losses are
/// reported.
fn check(
    disk: &mut SimDisk,
    journal: Journal,
    model: &Model,
    location: (FileId, Position),
    at_risk: &BTreeSet<EntryId>,
) -> (usize, usize) {
    let damage = journal.damage().len();
    let mut harness = Harness::new(disk.clone(), journal, model.clone(), 1, START);
    let (mut missing, mut served) = (0, 0);
    for (id, stream) in &model.streams {
        if stream.dropped.is_some() {
            continue;
        }
        let kept = |entry: &&Staged| entry.head.end().0 > stream.first();
        let mut has_later = false;
        for entry in stream.entries.iter().filter(kept).rev() {
            let head = &entry.head;
            let outcome = read_one(&mut harness, *id, head.first, head.end());
            if let Outcome::Served(slice) = &outcome {
                assert_eq!(slice.head, *head, "another was served");
                check_slice(model, &slice.head, &slice.payload);
                served += 1;
                has_later = true;
                continue;
            }
            missing += 1;
            assert!(
                at_risk.contains(&(*id, head.first)),
                "damage at {location:?} cost {head:?} of group {}, which lay elsewhere",
                entry.group
            );
            // The lost range is known only if the stream has later entries.
            let skipped = matches!(outcome, Outcome::Skipped) && has_later;
            assert!(
                !skipped || is_reported(&harness.journal, head, Index(stream.first())),
                "damage at {location:?}: nobody is told that {head:?} is gone: {:?}",
                harness.journal.damage()
            );
        }
    }
    let lost = missing > 0 && journal_lost(&harness, model);
    assert!(
        !lost || damage > 0,
        "entries are gone without a report: {location:?}"
    );
    (missing, served)
}

/// Returns whether any stream is missing or ends at a different index than in the model.
fn journal_lost(harness: &Harness, model: &Model) -> bool {
    model.streams.iter().any(|(id, stream)| {
        let range = harness.journal.range(*id);
        stream.dropped.is_none() && range.is_none_or(|(_, end)| end != Index(stream.end()))
    })
}

/// Returns whether the journal reports the entry as lost. Indexes below `kept_from` were trimmed
/// and need no report.
fn is_reported(journal: &Journal, head: &EntryHead, kept_from: Index) -> bool {
    let first = head.first.max(kept_from);
    let mut streams = journal.damage().iter().flat_map(|damage| &damage.streams);
    streams.any(|(stream, from, to)| *stream == head.stream && *from <= first && head.end() <= *to)
}

#[derive(Debug)]
enum Outcome {
    Served(Slice),
    /// The read failed with an error.
    Refused,
    /// The read returned no entry, so a reader moves on to the next one.
    Skipped,
}

/// Reads the entry that starts at `from`.
fn read_one(harness: &mut Harness, stream: StreamId, from: Index, until: Index) -> Outcome {
    let Some((first, _)) = harness.journal.range(stream) else {
        return Outcome::Skipped;
    };
    let request = ReadRequest {
        token: ReadToken(1),
        stream,
        from: from.max(first),
        until,
        bytes_max: ByteCount(0),
        first_whole: true,
        entries_max: usize::MAX,
    };
    let mut done = harness.journal.read(request);
    for _ in 0..100 {
        if let Some(done) = done {
            return match done.result {
                Ok(slices) => slices
                    .into_iter()
                    .next()
                    .map_or(Outcome::Skipped, Outcome::Served),
                Err(_) => Outcome::Refused,
            };
        }
        harness.turn();
        for ticket in harness.disk.in_flight() {
            let ended = harness.disk.finish(ticket);
            harness.journal.completed(harness.now, ended);
        }
        done = harness.journal.take_finished().pop();
    }
    panic!("a read does not end");
}

#[test]
fn damage_at_one_location_is_reported_and_everything_else_is_served() {
    let run = |seed: u64| run(seed, CORRUPTIONS[seed as usize % CORRUPTIONS.len()]);
    if let Some(seed) = number_from("THALWEG_SIM_SEED") {
        println!("missing, served: {:?}", run(seed));
        return;
    }
    let wanted = number_from("THALWEG_CRASH_STATES").unwrap_or(400) / 20;
    let (mut missing, mut served) = (0, 0);
    for seed in 1..=wanted {
        let _replayable = ReplayHint {
            simulation: "journal_damage",
            seed,
        };
        let counts = run(seed);
        missing += counts.0;
        served += counts.1;
    }
    println!("{wanted} damaged journals: {missing} entries refused, {served} served");
    assert!(missing > 0, "no entry was ever damaged");
}
