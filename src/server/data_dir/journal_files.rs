//! Refuses a start on journal files whose records recovery would miss, and later overwrite.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use thalweg_base::failure::Failure;
use thalweg_base::limits::ALIGN_BYTES;
use thalweg_runtime::FileId;
use thalweg_shard::ShardPlace;

use super::DataDir;
use super::journals::{Nothing, open_journal};

/// Checks the files of all shards. Errors of the disk are left to recovery, which reports them.
pub fn check(dir: &DataDir) -> Result<(), Failure> {
    for shard in &dir.manifest.shards {
        let entries = fs::read_dir(dir.path.join(&shard.directory));
        let entries = entries.into_iter().flatten().flatten();
        let mut files = Vec::from_iter(entries.map(|entry| entry.path()));
        files.retain(|file| file.extension().is_some_and(|it| it == "journal"));
        // A link is not followed, because a copy of the directory would share its target.
        if let Some(link) = files.iter().find(|file| file.is_symlink()) {
            return Err(Failure::data_dir(format!(
                "{} is a symbolic link: put the file itself in its place. Only the whole \
                 directory of a shard can be moved to another disk",
                link.display()
            )));
        }
        let is_shared = |file: &&PathBuf| file.metadata().is_ok_and(|it| it.nlink() > 1);
        if let Some(file) = files.iter().find(is_shared) {
            return Err(Failure::data_dir(format!(
                "{} has another hard link, whose records the broker would overwrite. Remove that \
                 link, or replace this directory with a copy made by 'cp -a --no-preserve=links'",
                file.display()
            )));
        }
        if let Some(file) = incomplete_segment(dir, shard, files) {
            return Err(Failure::data_dir(format!(
                "{0} is incomplete: if its copy was interrupted, copy it again. If the rest is \
                 lost, or a file of this name was moved away while the broker ran, extend it with \
                 'truncate -s {1} {0}'",
                file.display(),
                dir.manifest.segment_bytes
            )));
        }
    }
    Ok(())
}

/// Returns one of `files` that holds a segment, but is shorter than one.
fn incomplete_segment(
    dir: &DataDir,
    shard: &ShardPlace,
    mut files: Vec<PathBuf>,
) -> Option<PathBuf> {
    let is_short = |it: fs::Metadata| (1..dir.manifest.segment_bytes).contains(&it.len());
    files.retain(|file| !file.ends_with(FileId(0).name()) && file.metadata().is_ok_and(is_short));
    if files.is_empty() {
        return None;
    }
    // A crash can leave a spare file short, and recovery may write its seal to that.
    let mut segments = open_journal(dir, shard, &mut Nothing).ok()?.0.segments();
    segments.retain(|segment| segment.used > ALIGN_BYTES);
    let has_segment = |file: &PathBuf| segments.iter().any(|it| file.ends_with(it.file.name()));
    files.into_iter().find(has_segment)
}
