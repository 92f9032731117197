//! Opens the journals of a stopped broker on an in-memory overlay, so that nothing is written.

use std::fmt::Debug;

use thalweg_base::Now;
use thalweg_base::failure::Failure;
use thalweg_cluster::MetadataLog;
use thalweg_journal::{EntryHead, Index, Journal, Replay, StreamId};
use thalweg_runtime::BlockPool;
use thalweg_runtime::real::FileDirectory;
use thalweg_runtime::shadow::Shadow;
use thalweg_shard::ShardPlace;

use super::DataDir;

/// A `Replay` that ignores all events, for callers that need only the journal's own index.
pub struct Nothing;

impl Replay for Nothing {
    fn restored(&mut self, _: StreamId, _: Index, _: Index, _: &[u8]) {}
    fn entry(&mut self, _: &EntryHead) {}
    fn trimmed(&mut self, _: StreamId, _: Index) {}
    fn cut(&mut self, _: StreamId, _: Index) {}
    fn dropped(&mut self, _: StreamId) {}

    fn lost(&mut self, _: StreamId, _: Index) {}
}

/// Opens a shard's journal without writing anything.
pub(crate) fn open_journal(
    dir: &DataDir,
    shard: &ShardPlace,
    replay: &mut dyn Replay,
) -> Result<(Journal, Shadow<FileDirectory>), Failure> {
    let (path, pool) = (dir.path.join(&shard.directory), BlockPool::default());
    let files = FileDirectory::open(&path, pool.clone(), true);
    let files = files.map_err(|it| unreadable(dir, shard, &it))?;
    let mut shadow = Shadow::over(files, pool.clone());
    let settings = dir.manifest.journal_of(shard);
    let journal = Journal::open(settings, &mut shadow, pool, Now::default(), replay);
    Ok((journal.map_err(|it| unreadable(dir, shard, &it))?, shadow))
}

/// Reads the metadata from shard 0 without writing anything.
pub fn open_metadata(dir: &DataDir) -> Result<MetadataLog, Failure> {
    let first = &dir.manifest.shards[0];
    let (mut journal, mut shadow) = open_journal(dir, first, &mut Nothing)?;
    MetadataLog::open(&mut journal, &mut shadow).map_err(|it| unreadable(dir, first, &it))
}

/// Returns the stored name of the node's cluster, or `None` if it never had the state of a quorum.
pub(crate) fn cluster_name(dir: &DataDir) -> Result<Option<String>, Failure> {
    let first = &dir.manifest.shards[0];
    let (mut journal, mut shadow) = open_journal(dir, first, &mut Nothing)?;
    if journal.range(StreamId::QUORUM).is_none() {
        return Ok(None);
    }
    let log = MetadataLog::open(&mut journal, &mut shadow);
    let log = log.map_err(|it| unreadable(dir, first, &it))?;
    Ok(Some(log.metadata().cluster_name().to_owned()))
}

pub(crate) fn unreadable(dir: &DataDir, shard: &ShardPlace, error: &dyn Debug) -> Failure {
    let path = dir.path.join(&shard.directory);
    Failure::data_dir(format!("{} cannot be read: {error:?}", path.display()))
}
