//! `thalweg cluster recover --accept-metadata`: lets a node start although its metadata lacks
//! changes that its other shards have applied.
//!
//! The manifest names the positions that the shards have now, so a directory that is put in place
//! later is checked again.

use std::collections::BTreeSet;

use thalweg_base::ShardId;
use thalweg_base::failure::Failure;
use thalweg_cluster::Metadata;
use thalweg_cluster::history::HistoryPosition;
use thalweg_log::CopyId;
use thalweg_shard::Manifest;

use crate::data_dir::DataDir;
use crate::data_dir::journals::{Nothing, open_journal, open_metadata};

/// The differences between a shard's journal and the metadata.
#[derive(Clone, Copy, Debug)]
pub struct ShardSurvey {
    pub shard: ShardId,
    /// The shard's stored position, if the metadata lacks it.
    pub lacked: Option<HistoryPosition>,
    /// The number of partitions with records that the metadata has never known.
    pub unknown: usize,
    /// Whether the shard has a stream id that the metadata has not assigned yet.
    has_newer_stream: bool,
}

/// Compares each shard but the first with the metadata.
pub(super) fn survey(dir: &DataDir, metadata: &Metadata) -> Vec<ShardSurvey> {
    let shards = dir.manifest.shards[1..].iter().filter_map(|shard| {
        // A shard that cannot be read must not prevent the recovery of the others.
        let (journal, _) = open_journal(dir, shard, &mut Nothing).ok()?;
        let lacked = HistoryPosition::stored_in(&journal).filter(|it| metadata.lacks(*it));
        let original = |stream| CopyId::of(stream).map_or(stream, |it| it.original);
        let mut all = Vec::from_iter(journal.streams());
        all.retain(|it| !it.stream.is_internal());
        let with_records = all.iter().filter(|it| it.first < it.end);
        let streams = BTreeSet::from_iter(with_records.map(|it| original(it.stream)));
        let next = metadata.next_stream();
        Some(ShardSurvey {
            shard: shard.id,
            lacked,
            unknown: match lacked {
                Some(_) => streams.len() - metadata.locate(&streams).count(),
                None => streams.range(next..).count(),
            },
            has_newer_stream: all.iter().any(|it| original(it.stream) >= next),
        })
    });
    shards.collect()
}

/// Returns a manifest that lets these shards start although the metadata lacks their positions.
pub(super) fn accepting(manifest: &Manifest, shards: &[ShardSurvey]) -> Manifest {
    let position = |it: &ShardSurvey| Some((it.shard.0, it.lacked?));
    let mut manifest = manifest.clone();
    (manifest.accepted_history).extend(shards.iter().filter_map(position));
    manifest
}

/// Returns the shards that are newer than the metadata. With `execute`, allows a start with them.
pub fn accept(dir: &mut DataDir, execute: bool) -> Result<Vec<ShardSurvey>, Failure> {
    let log = open_metadata(dir)?;
    let mut shards = survey(dir, log.metadata());
    if dir.manifest.recovery.is_none() {
        check_single_node(log.metadata(), &shards)?;
    }
    shards.retain(|it| it.lacked.is_some());
    if execute && !shards.is_empty() {
        dir.rewrite(accepting(&dir.manifest, &shards))?;
    }
    Ok(shards)
}

/// Refuses the cases in which a node without a recovery would still not start.
fn check_single_node(metadata: &Metadata, shards: &[ShardSurvey]) -> Result<(), Failure> {
    if metadata.nodes().count() > 1 {
        return Err(Failure::failed(
            "--accept-metadata: this node belongs to a cluster, and has no recovery. Start it as \
             before: it gets the metadata from the others. If it refuses that, keep this directory \
             elsewhere, and start it on an empty one",
        ));
    }
    match shards.iter().find(|it| it.has_newer_stream) {
        None => Ok(()),
        Some(newer) => Err(Failure::failed(format!(
            "--accept-metadata: shard {} has partitions that were created after this metadata, \
             which would use their ids again. Nothing was changed. Restore a later backup of shard \
             0, or copy this directory and restore all shards from one backup",
            newer.shard.0
        ))),
    }
}
