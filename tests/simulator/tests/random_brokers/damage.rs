//! Determines which records the injected disk damage is allowed to have lost.
//!
//! An independent parser reads the original contents of the damaged bytes, so that the broker does
//! not decide what is excused. Each write group lists its streams and offsets, and only those of
//! damaged groups may be missing. All other records must exist, on every shard.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::ShardId;
use thalweg_base::crc::{crc32c, crc32c_append};
use thalweg_journal::StreamId;
use thalweg_runtime::sim::Corruption;

use super::history::{History, Tp};
use simulator::broker::boot::World;

/// An anomaly that is a violation unless disk damage explains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// The record at this offset is missing.
    Record(Tp, i64),
    /// The partition now ends before this offset, or another record has it. Damage explains this
    /// only if it looked like a torn tail.
    Truncated(Tp, i64),
    /// The partition's producer state is wrong.
    Producers(Tp),
    /// The topic is missing, or differs from how it was created.
    Topic(usize),
    /// Shard 0 fails to start because its metadata is unreadable.
    Metadata,
}

/// The shard and journal stream that store a partition.
#[derive(Clone, Copy, Debug)]
struct Location {
    shard: ShardId,
    stream: u64,
}

/// Half-open offset ranges, by stream.
type Ranges = BTreeMap<u64, Vec<(i64, i64)>>;

/// The injected disk damage that the checker knows about, and the records it affects.
#[derive(Debug, Default)]
pub struct KnownDamage {
    /// The offsets in damaged write groups.
    entries: Ranges,
    /// The offsets in write groups that were truncated because damage looked like a torn tail.
    truncated: Ranges,
    /// The streams with any row in a damaged write group, including checkpoints.
    touched: BTreeSet<u64>,
    locations: BTreeMap<Tp, Location>,
    /// The number of damage events already processed, per shard.
    seen: BTreeMap<u16, usize>,
    /// The write groups damaged since the last crash, per shard. The next crash determines whether
    /// a later group proves that they were flushed.
    open: BTreeMap<u16, Vec<Group>>,
}

impl KnownDamage {
    /// Records the partitions' locations and all new disk damage, except the events in `hidden`.
    pub fn update(&mut self, world: &mut World, history: &History, hidden: &[(ShardId, usize)]) {
        let metadata = world
            .machine(ShardId::ZERO)
            .and_then(|it| it.known_metadata());
        for topic in metadata.into_iter().flat_map(|it| it.topics()) {
            let Some(index) = history.topic_named(&topic.name) else {
                continue;
            };
            for location in topic.partitions() {
                let (shard, stream) = (location.shard, location.stream.0);
                let partition = location.partition as i32;
                let tp = Tp {
                    topic: index,
                    partition,
                };
                self.locations.insert(tp, Location { shard, stream });
            }
        }
        for (shard, disk) in (0..).zip(world.disks()) {
            let known = self.seen.entry(shard).or_default();
            let first = std::mem::replace(known, disk.corruptions().len());
            for (number, damage) in disk.corruptions().iter().enumerate().skip(first) {
                if !hidden.contains(&(ShardId(shard), number)) {
                    self.add_damage(shard, damage);
                }
            }
        }
    }

    fn add_damage(&mut self, shard: u16, damage: &Corruption) {
        let image = damage.image_before();
        let hit = |group: &Group| {
            let end = group.at + group.length;
            group.at < damage.range.end && damage.range.start < end
        };
        let mut groups: Vec<Group> = groups_of(&image).into_iter().filter(hit).collect();
        if let Some((at, data)) = &damage.strayed {
            groups.extend(group_at(data, 0, at.0));
        }
        for group in groups {
            self.add_group(&group);
            self.open.entry(shard).or_default().push(group);
        }
    }

    fn add_group(&mut self, group: &Group) {
        self.touched.extend(group.rows.iter().map(|row| row.stream));
        group.note_entries(&mut self.entries);
    }

    /// Accounts for a crash. A damaged write group that nothing on disk proves flushed looks torn,
    /// so recovery may truncate it and all later groups.
    pub fn crashed(&mut self, world: &mut World) {
        for (shard, disk) in (0..).zip(world.disks()) {
            let open = self.open.remove(&shard).unwrap_or_default();
            if open.is_empty() {
                continue;
            }
            let groups: Vec<Group> = disk.images().flat_map(|image| groups_of(&image)).collect();
            let flushed = groups.iter().map(|group| group.flushed).max();
            let sequences = open.iter().map(|group| group.sequence);
            let torn = sequences.filter(|it| Some(*it) > flushed).min();
            let is_truncated = |group: &&Group| torn.is_some_and(|torn| group.sequence >= torn);
            for group in open.iter().chain(&groups).filter(is_truncated) {
                self.add_group(group);
                group.note_entries(&mut self.truncated);
            }
        }
    }

    pub fn shard_of(&self, tp: Tp) -> Option<ShardId> {
        self.locations.get(&tp).map(|location| location.shard)
    }

    /// Returns whether the record at this offset was in a damaged write group.
    pub fn is_damaged(&self, tp: Tp, offset: i64) -> bool {
        self.is_among(&self.entries, tp, offset)
    }

    fn is_among(&self, ranges: &Ranges, tp: Tp, offset: i64) -> bool {
        let location = self.locations.get(&tp);
        let ranges = location.and_then(|location| ranges.get(&location.stream));
        let mut ranges = ranges.into_iter().flatten();
        ranges.any(|(first, end)| (*first..*end).contains(&offset))
    }

    pub fn explains(&self, anomaly: Anomaly) -> bool {
        let is_touched = |stream: u64| self.touched.contains(&stream);
        match anomaly {
            Anomaly::Record(tp, offset) => self.is_damaged(tp, offset),
            Anomaly::Truncated(tp, offset) => self.is_among(&self.truncated, tp, offset),
            Anomaly::Producers(tp) => self
                .locations
                .get(&tp)
                .is_some_and(|it| is_touched(it.stream)),
            Anomaly::Topic(_) | Anomaly::Metadata => is_touched(StreamId::METADATA.0),
        }
    }
}

/// A write group of a journal, as `journal::format` describes it.
#[derive(Debug)]
struct Group {
    at: u64,
    length: u64,
    segment: u32,
    sequence: u64,
    flushed: u64,
    rows: Vec<Row>,
}

impl Group {
    fn note_entries(&self, ranges: &mut Ranges) {
        for row in self.rows.iter().filter(|row| row.is_data) {
            let known = ranges.entry(row.stream).or_default();
            known.push((row.first, row.end));
        }
    }
}

#[derive(Debug)]
struct Row {
    stream: u64,
    first: i64,
    end: i64,
    /// Whether the row is an entry, either new or relocated.
    is_data: bool,
}

const PAGE_BYTES: u64 = 4096;
const HEADER_BYTES: usize = 64;
const ROW_BYTES: usize = 64;

/// Parses the write groups of a segment file, skipping leftovers from the file's previous use.
fn groups_of(image: &[u8]) -> Vec<Group> {
    let mut groups: Vec<Group> = Vec::new();
    let mut at = 0;
    while at < image.len() as u64 {
        let group = group_at(image, at as usize, at);
        let first = groups.first().map(|first| first.segment);
        let group = group.filter(|group| first.is_none_or(|first| first == group.segment));
        at += group.as_ref().map_or(PAGE_BYTES, |group| group.length);
        groups.extend(group);
    }
    groups
}

/// Parses the write group at `bytes[from..]`, if it is valid and belongs at file position `at`.
fn group_at(bytes: &[u8], from: usize, at: u64) -> Option<Group> {
    let bytes = bytes.get(from..)?;
    let word = |at: usize| Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
    let long = |at: usize| Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?));
    let (table, rows) = (word(48)? as usize, word(52)? as usize);
    let belongs = bytes.starts_with(b"TWG1") && u64::from(word(36)?) * PAGE_BYTES == at;
    if !belongs || table < HEADER_BYTES {
        return None;
    }
    let table = bytes.get(table..table.checked_add(rows.checked_mul(ROW_BYTES)?)?)?;
    if crc32c_append(crc32c(&bytes[..60]), table) != word(60)? {
        return None;
    }
    let rows = table.as_chunks::<ROW_BYTES>().0.iter().map(|row| {
        let long = |at: usize| u64::from_le_bytes(*row[at..].first_chunk().expect("a whole row"));
        let count = u32::from_le_bytes(*row[44..].first_chunk().expect("a whole row"));
        let first = long(8).cast_signed();
        Row {
            stream: long(0),
            first,
            end: first + i64::from(count),
            is_data: matches!(row[62], 0 | 4),
        }
    });
    Some(Group {
        at,
        length: u64::from(word(44)?),
        segment: word(32)?,
        sequence: long(16)?,
        flushed: long(24)?,
        rows: rows.collect(),
    })
}
