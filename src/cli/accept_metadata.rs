//! `thalweg cluster recover --accept-metadata`: lets a node start although its metadata lacks
//! changes that its other shards have applied.
//!
//! The manifest names the positions that the shards have now, so a directory that is put in place
//! later is checked again.

use std::collections::BTreeSet;

use serde_json::json;

use super::arguments::Output;
use super::recover::Recover;
use super::{Failure, print_line};
use thalweg_base::ShardId;
use thalweg_cluster::history::HistoryPosition;
use thalweg_cluster::{Metadata, MetadataLog};
use thalweg_log::CopyId;
use thalweg_server::data_dir::journals::{Nothing, open_journal, unreadable};
use thalweg_server::data_dir::{self, DataDir};
use thalweg_shard::Manifest;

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
pub fn survey(dir: &DataDir, metadata: &Metadata) -> Vec<ShardSurvey> {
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
pub fn accepting(manifest: &Manifest, shards: &[ShardSurvey]) -> Manifest {
    let position = |it: &ShardSurvey| Some((it.shard.0, it.lacked?));
    let mut manifest = manifest.clone();
    (manifest.accepted_history).extend(shards.iter().filter_map(position));
    manifest
}

/// Reports what a start with this metadata would lose and, with `--execute`, allows that start.
pub fn run(options: &Recover) -> Result<u8, Failure> {
    let mut dir = data_dir::hold(&options.data_dir)?;
    let first = &dir.manifest.shards[0];
    let (mut journal, mut shadow) = open_journal(&dir, first, &mut Nothing)?;
    let log = MetadataLog::open(&mut journal, &mut shadow);
    let log = log.map_err(|it| unreadable(&dir, first, &it))?;
    let mut shards = survey(&dir, log.metadata());
    if dir.manifest.recovery.is_none() {
        check_single_node(log.metadata(), &shards)?;
    }
    shards.retain(|it| it.lacked.is_some());
    if options.execute && !shards.is_empty() {
        dir.rewrite(accepting(&dir.manifest, &shards))?;
    }
    let unknown: usize = shards.iter().map(|it| it.unknown).sum();
    let shards = Vec::from_iter(shards.iter().map(|it| it.shard.0));
    match options.output {
        Output::Text => print_line(to_text(&shards, unknown, options.execute))?,
        Output::Json => print_line(json!({
            "shards": shards,
            "unknown_to_metadata": unknown,
            "executed": options.execute,
        }))?,
    }
    Ok(0)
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

fn to_text(shards: &[u16], unknown: usize, is_executed: bool) -> String {
    if shards.is_empty() {
        return "The metadata has all changes that the shards have applied. Nothing was changed."
            .to_owned();
    }
    let next = match is_executed {
        true => "The next start does so.",
        false => "Nothing was changed: copy the data directory, and add --execute to proceed.",
    };
    format!(
        "The metadata lacks changes that the shards {shards:?} have applied. A start with it:\n  \
         deletes the records of {unknown} partitions that it does not know;\n  \
         has shard 0's partitions as they were in its backup, and uses later offsets again;\n  \
         may serve the records of a lost topic as those of one that was created on a backup;\n  \
         applies its own topic configs. Retention and compaction pause for an hour or until a \
         restart, so that you can correct them.\n{next}"
    )
}
