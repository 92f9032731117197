//! Refuses a start on journal files whose records recovery would miss, and later overwrite.

use std::fs;

use thalweg_base::failure::Failure;

use super::DataDir;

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
    }
    Ok(())
}
