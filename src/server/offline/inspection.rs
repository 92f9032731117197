//! The contents of a data directory, and its corruption.
//!
//! The journals go through normal recovery on an in-memory overlay, so truncations and repairs are
//! reported but nothing is written. A directory in use by a broker is rejected, because concurrent
//! writes would make the result inconsistent.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::failure::Failure;
use thalweg_base::{Position, ShardId};
use thalweg_cluster::{Metadata, MetadataLog};
use thalweg_journal::{Journal, JournalError, SegmentCheck, StreamId};
use thalweg_runtime::FileId;
use thalweg_shard::{Committed, ShardPlace, read_committed};

use super::replicas::{Replicas, Truncations};
use crate::data_dir::DataDir;
use crate::data_dir::journals::{Nothing, open_journal, unreadable};

/// The journals of a node, and the metadata that describes their streams.
pub struct Inspection {
    /// The cluster id from the metadata, which overrides one generated before the node joined.
    pub cluster: String,
    pub names: StreamNames,
    /// The replica sets, or `None` for a standalone node.
    pub replicas: Option<Replicas>,
    pub shards: Vec<ShardJournal>,
}

/// One shard's journal.
pub struct ShardJournal {
    pub shard: ShardId,
    pub journal: Journal,
    pub truncations: Truncations,
    committed: Committed,
    /// The result of verifying each segment, by its number.
    pub checks: BTreeMap<u32, SegmentCheck>,
    /// The sealed segments that are worth sorting.
    pub sort_due: BTreeSet<u32>,
}

/// The display name of each stream: topic and partition.
pub type StreamNames = BTreeMap<StreamId, String>;

impl Inspection {
    /// Opens all journals. With `verify`, reads every write group and verifies its checksums.
    pub fn read(dir: &DataDir, verify: bool) -> Result<Self, Failure> {
        let mut metadata = Metadata::default();
        let mut shards = Vec::new();
        for shard in &dir.manifest.shards {
            shards.push(open(dir, shard, verify, &mut metadata)?);
        }
        let mut names = StreamNames::from([
            (StreamId::METADATA, "(metadata)".to_owned()),
            (StreamId::QUORUM, "(quorum)".to_owned()),
            (StreamId::COMMITTED, "(committed)".to_owned()),
            (StreamId::STARTS, "(starts)".to_owned()),
            (StreamId::SWITCHES, "(switches)".to_owned()),
            (StreamId::SET_ASIDE_COUNT, "(set-aside count)".to_owned()),
            (StreamId::HISTORY, "(history)".to_owned()),
            (StreamId::CLEANUP_PAUSE, "(cleanup pause)".to_owned()),
            (StreamId::OLD_SEGMENTS, "(old segments)".to_owned()),
            (StreamId::MISSING_SEGMENTS, "(missing segments)".to_owned()),
        ]);
        for topic in metadata.topics() {
            for partition in topic.partitions() {
                names.insert(
                    partition.stream,
                    format!("{}-{}", topic.name, partition.partition),
                );
            }
        }
        let node = dir.manifest.node;
        metadata.localize(node);
        let committed = shards.iter_mut();
        let committed = committed.flat_map(|one| std::mem::take(&mut one.committed));
        let replicas = Replicas::of(&metadata, node, committed.collect());
        for one in &mut shards {
            let partitions = metadata.topics().flat_map(|topic| topic.partitions());
            let is_held = |partition| replicas.is_none() || metadata.holds(node, partition);
            let here =
                partitions.filter(|partition| partition.shard == one.shard && is_held(*partition));
            let mut streams = here.map(|partition| partition.stream);
            one.journal.reconcile(&mut streams, &mut Nothing);
        }
        let cluster = match metadata.cluster_id() {
            "" => dir.manifest.cluster_id.clone(),
            id => id.to_owned(),
        };
        Ok(Self {
            cluster,
            names,
            replicas,
            shards,
        })
    }

    /// Counts the locations that cannot be read.
    pub fn damage_count(&self) -> usize {
        self.shards.iter().map(ShardJournal::damage_count).sum()
    }
}

fn open(
    dir: &DataDir,
    shard: &ShardPlace,
    verify: bool,
    metadata: &mut Metadata,
) -> Result<ShardJournal, Failure> {
    let broken = |error: JournalError| unreadable(dir, shard, &error);
    let mut cuts = Truncations::default();
    let (mut journal, mut shadow) = open_journal(dir, shard, &mut cuts)?;
    if shard.id == ShardId::ZERO {
        let log = MetadataLog::open(&mut journal, &mut shadow)
            .map_err(|error| unreadable(dir, shard, &format_args!("the metadata: {error:?}")))?;
        *metadata = log.metadata().clone();
    }
    // Corruption in this stream is reported together with all other corruption.
    let committed = read_committed(&mut journal, &mut shadow).unwrap_or_default();
    let mut checks = BTreeMap::new();
    let mut sort_due = BTreeSet::new();
    for segment in journal.segments() {
        if journal.is_sort_due(&mut shadow, &segment).map_err(broken)? {
            sort_due.insert(segment.number);
        }
        if verify {
            let check = journal
                .check_segment(&mut shadow, &segment)
                .map_err(broken)?;
            checks.insert(segment.number, check);
        }
    }
    Ok(ShardJournal {
        shard: shard.id,
        journal,
        truncations: cuts,
        committed,
        checks,
        sort_due,
    })
}

impl ShardJournal {
    /// Counts the corrupt locations found by recovery, plus those found only by `--verify`.
    fn damage_count(&self) -> usize {
        let segments = self.journal.segments();
        let unnoticed = segments.iter().map(|segment| {
            let check = self.checks.get(&segment.number);
            let bad = check.map_or(&[][..], |check| &check.bad);
            let new = (0..bad.len()).filter(|number| !self.is_reported(segment.file, bad, *number));
            new.count()
        });
        self.journal.damage().len() + unnoticed.sum::<usize>()
    }

    /// Returns true if recovery already reported `bad[number]`. Recovery detects a lost write group
    /// at the following group, which lies before the next corrupt position.
    fn is_reported(&self, file: FileId, bad: &[Position], number: usize) -> bool {
        let (at, next) = (bad[number], bad.get(number + 1));
        self.journal.damage().iter().any(|damage| {
            let before_next = next.is_none_or(|next| damage.at < *next);
            damage.file == file && damage.at >= at && before_next
        })
    }
}
