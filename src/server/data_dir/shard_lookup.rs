//! Finds the directories of a manifest's shards among the data directories that a command names.
//!
//! The manifest has the absolute path of each shard outside the first directory, and so has a copy
//! of the manifest. That path alone is therefore no proof that the shard belongs to this node. Each
//! such shard has a file `owner`, with the first directory of the node that last ran on it.

use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use thalweg_base::failure::Failure;
use thalweg_journal::incarnation_in;
use thalweg_runtime::FileId;
use thalweg_shard::ShardPlace;

use super::files::{first_of, is_same, write_atomically};
use super::journal_files;

const OWNER_FILE: &str = "owner";

/// The data directories that a command names. The first has the manifest.
pub struct NamedDirectories<'a> {
    paths: &'a [PathBuf],
    /// The same without symbolic links. Directories that do not exist are left out.
    resolved: Vec<PathBuf>,
}

impl<'a> NamedDirectories<'a> {
    pub fn new(paths: &'a [PathBuf]) -> Self {
        let resolved = paths.iter().filter_map(|it| it.canonicalize().ok());
        let resolved = resolved.collect();
        Self { paths, resolved }
    }

    /// Returns the directory of `shard` in the manifest's notation. It does not exist if the shard
    /// is found nowhere.
    ///
    /// # Errors
    /// The shard may be another node's, or it is unknown which of several copies is meant.
    pub fn find(&self, shard: &ShardPlace) -> Result<String, Failure> {
        let stored = self.first().join(&shard.directory);
        let name = format!("shard-{}", shard.id.0);
        let namesakes = self.paths.iter().map(|path| path.join(&name));
        let namesakes: Vec<PathBuf> = namesakes.filter(|it| self.contains(it)).collect();
        let is_shard = |it: &&PathBuf| incarnation_in(&superblock(it)) == Some(shard.incarnation);
        let copies: Vec<&PathBuf> = namesakes.iter().filter(is_shard).collect();
        if self.contains(&stored) {
            copies
                .iter()
                .try_for_each(|copy| check_not_partly_moved(&stored, copy))?;
            return Ok(shard.directory.clone());
        }
        let (id, shown) = (shard.id, stored.display());
        let refusal = match (&copies[..], owner_of(&stored)) {
            ([one, other, ..], _) => format!(
                "both {} and {} hold shard {id}: name only one of them in --data-dir",
                one.display(),
                other.display()
            ),
            // The copy may be outdated. Release 0.2.0 recorded no owner.
            ([copy], owner)
                if owner.as_ref().is_none_or(|it| is_same(self.first(), it))
                    && stored.is_dir()
                    && is_changed(&stored, copy) =>
            {
                self.changed_copy(&stored, copy)
            }
            ([copy], _) => return Ok(self.notation(copy, name)),
            ([], _) if !stored.is_dir() => return Ok(shard.directory.clone()),
            ([], Some(owner)) if !is_same(self.first(), &owner) => format!(
                "{} has shard {id} in {shown}, which is outside --data-dir and belongs to {}. \
                 Name all directories of this node, separated by commas; a copy of a node needs \
                 a copy of each. If the node was only moved, remove {}",
                self.first().display(),
                owner.display(),
                stored.join(OWNER_FILE).display()
            ),
            ([], None) if !namesakes.is_empty() => format!(
                "{} does not hold shard {id}, and {shown} is outside --data-dir: complete the \
                 copy, or name the directory that has the shard",
                namesakes[0].display()
            ),
            ([], _) => return Ok(shard.directory.clone()),
        };
        Err(Failure::data_dir(refusal))
    }

    /// Returns the refusal of a copy that differs from the shard at the `stored` path.
    fn changed_copy(&self, stored: &Path, copy: &Path) -> String {
        let shown = stored.display();
        format!(
            "{} is a copy of {shown}, and a broker has run on one of them since. The manifest \
             names {shown}: to go on with it, name its parent in --data-dir. To use the copy, \
             write its path into {}",
            copy.display(),
            self.first().join("manifest.toml").display()
        )
    }

    /// Returns whether `shard` exists directly in one of the directories, and is not a symbolic
    /// link to another place.
    pub fn contains(&self, shard: &Path) -> bool {
        parent_of(shard).is_some_and(|parent| self.resolved.contains(&parent))
    }

    /// Records the first directory as the owner of `shard`, unless the shard is in it.
    pub fn record_owner(&self, shard: &Path) -> std::io::Result<()> {
        let first = self.first().canonicalize()?;
        let is_recorded = parent_of(shard).is_some_and(|parent| parent == first)
            || owner_of(shard).is_some_and(|owner| owner == first);
        if is_recorded {
            return Ok(());
        }
        write_atomically(shard, OWNER_FILE, first.as_os_str().as_bytes())?;
        File::open(shard)?.sync_all()
    }

    fn first(&self) -> &Path {
        first_of(self.paths)
    }

    /// Returns `name` for a shard in the first directory, and the absolute path for any other.
    fn notation(&self, shard: &Path, name: String) -> String {
        if shard == self.first().join(&name) {
            return name;
        }
        let absolute = std::path::absolute(shard).unwrap_or_else(|_| shard.to_owned());
        absolute.display().to_string()
    }
}

/// Returns the directory that really holds the directory `shard`, or `None` if there is none.
pub fn parent_of(shard: &Path) -> Option<PathBuf> {
    let resolved = shard.canonicalize().ok().filter(|it| it.is_dir())?;
    resolved.parent().map(Path::to_owned)
}

fn owner_of(shard: &Path) -> Option<PathBuf> {
    let bytes = fs::read(shard.join(OWNER_FILE)).ok()?;
    Some(std::ffi::OsStr::from_bytes(&bytes).into())
}

/// Returns the bytes of a shard's superblock, or none if they cannot be read.
fn superblock(shard: &Path) -> Vec<u8> {
    fs::read(shard.join(FileId(0).name())).unwrap_or_default()
}

/// Returns whether `stored` holds the same journal as `copy`, in another state. Every start writes
/// the superblock.
fn is_changed(stored: &Path, copy: &Path) -> bool {
    let (stored, copy) = (superblock(stored), superblock(copy));
    incarnation_in(&stored) == incarnation_in(&copy) && stored != copy
}

/// Refuses a shard that lacks files of its `copy`, unless a broker has run since and may have
/// deleted them. Between disks, `mv` copies all files and then removes the originals one by one.
fn check_not_partly_moved(stored: &Path, copy: &Path) -> Result<(), Failure> {
    if is_same(stored, copy) || is_changed(stored, copy) {
        return Ok(());
    }
    let files = journal_files::list(copy);
    let mut names = files.iter().filter_map(|file| file.file_name());
    if names.all(|name| stored.join(name).exists()) {
        return Ok(());
    }
    Err(Failure::data_dir(format!(
        "{0} lacks journal files that its copy {1} has. If a move to {1} was interrupted, move {0} \
         out of the data directories. If {1} is an outdated copy, move that out instead",
        stored.display(),
        copy.display()
    )))
}

#[cfg(test)]
mod tests;
