//! The data directory: its lock and its manifest file.
//!
//! Knows: the files beside the journals, locks, where each shard is.
//! Must not know: listeners, the other nodes.
//! May use: `config_file`.

pub(crate) mod disk_space;
pub mod disks;
mod files;
pub(crate) mod foreign_files;
pub(crate) mod journal_files;
pub mod journals;
pub(crate) mod omitted_defaults;
mod shard_lookup;
mod volume;

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use thalweg_base::failure::Failure;
use thalweg_base::limits::SMALL_SEGMENT_BYTES;
use thalweg_base::{ByteCount, NodeId};
use thalweg_runtime::probe;
use thalweg_shard::{Manifest, ShardPlace};

use self::files::{first_of, io_failure, lock, read_manifest, sync, write_manifest};
use self::shard_lookup::{NamedDirectories, parent_of};
use self::volume::{Volumes, segment_bytes_for};

/// The id of a node that is given none.
pub(crate) const NODE: NodeId = NodeId(1);

const OTHER_DIRECTORY: &str = "; stop that one first, or choose another directory with --data-dir";

/// Parameters for creating a data directory.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub node: Option<NodeId>,
    /// The cluster id, or `None` to generate a random one.
    pub cluster_id: Option<String>,
    pub shards: Option<usize>,
    /// The number of cores that will run the shards.
    pub cores: usize,
    /// The size of each segment file, unless the volume is too small for that.
    pub segment_bytes: ByteCount,
}

/// A data directory locked by this process. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    pub path: PathBuf,
    pub manifest: Manifest,
    /// True if this process initialized the directory.
    pub is_new: bool,
    locks: Vec<File>,
}

impl DataDir {
    /// Locks and opens `paths`; the first holds the manifest. A new directory gets `shards` shards,
    /// or one per core. An existing one grows to one shard per core unless `shards` is set. A small
    /// volume gets fewer. New shard i is placed in directory i mod n of `paths`, which the manifest
    /// records. An existing shard is looked up in `paths` first: see `shard_lookup`.
    pub fn open(paths: &[PathBuf], new: Wanted) -> Result<Self, Failure> {
        let batch_bytes_max = new.segment_bytes;
        Self::open_for(paths, new, batch_bytes_max, false)
    }

    /// Opens the directory like `open`, and records `has_peers` in a new manifest. On a small
    /// volume, segments become smaller as long as they take a batch of `batch_bytes_max`.
    pub(crate) fn open_for(
        paths: &[PathBuf],
        new: Wanted,
        batch_bytes_max: ByteCount,
        has_peers: bool,
    ) -> Result<Self, Failure> {
        let locks = paths.iter().map(|path| {
            fs::create_dir_all(path).map_err(|error| io_failure("create", path, &error))?;
            lock(path, OTHER_DIRECTORY)
        });
        let mut locks: Vec<File> = locks.collect::<Result<_, _>>()?;
        let path = first_of(paths);
        let named = NamedDirectories::new(paths);
        let found = read_manifest(path)?;
        let volumes = Volumes::of(paths);
        let count = shard_count(found.as_ref(), new.shards, new.cores, volumes);
        let first_new = found.as_ref().map_or(0, |it| it.shards.len());
        let manifest = match &found {
            None => {
                let node = new.node.unwrap_or(NODE);
                let cluster_id = new.cluster_id.unwrap_or_else(random_id);
                let fitting = volumes.segment_bytes(count, new.segment_bytes);
                let needed = segment_bytes_for(batch_bytes_max).min(new.segment_bytes);
                Manifest {
                    segment_bytes: fitting.max(needed).0,
                    created_with_peers: has_peers,
                    ..Manifest::new(node, cluster_id, &new_incarnations(count))
                }
            }
            Some(stored) => {
                let manifest = with_shards_found(stored.clone(), &named)?;
                check_existing(path, &manifest, new.node)?;
                locks.extend(lock_shards(path, &manifest.shards, &named)?);
                report_empty_shards(path, &manifest.shards);
                manifest.with_more(&new_incarnations(count - first_new))
            }
        };
        check_empty(paths, first_new, manifest.shards.len())?;
        check_free_space(paths, first_new, &manifest)?;
        let mut manifest = create_shards(paths, manifest, first_new)?;
        locks.extend(lock_shards(path, &manifest.shards[first_new..], &named)?);
        if found.as_ref() != Some(&manifest) {
            manifest = write_manifest(path, manifest)?;
        }
        let stored = found.as_ref().map_or(&[][..], |it| &it.shards);
        record_owners(path, &manifest.shards, stored, &named);
        Ok(Self {
            path: path.to_owned(),
            manifest,
            is_new: found.is_none(),
            locks,
        })
    }

    /// Atomically replaces the manifest.
    pub fn rewrite(&mut self, manifest: Manifest) -> Result<(), Failure> {
        self.manifest = write_manifest(&self.path, manifest)?;
        Ok(())
    }

    /// Removes the broker's files if this process initialized the directory. Unrelated files are
    /// kept, and with them the directory.
    pub fn remove(self) {
        if self.is_new
            && let Err(error) = self.remove_created()
        {
            thalweg_base::warn!(
                "cannot remove {}: {error}; remove it by hand",
                self.path.display()
            );
        }
    }

    fn remove_created(&self) -> std::io::Result<()> {
        for shard in &self.manifest.shards {
            fs::remove_dir_all(self.path.join(&shard.directory))?;
        }
        fs::remove_file(self.path.join("manifest.toml"))?;
        fs::remove_file(self.path.join("lock"))?;
        // Most directories do not have this file.
        let _ = fs::remove_file(self.path.join(omitted_defaults::LAST_FILE));
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // Left over from an interrupted disk probe (`runtime::probe`).
            if entry.file_name().as_encoded_bytes().starts_with(b".probe-") {
                fs::remove_file(entry.path())?;
            }
        }
        // Fails, as intended, if the directory is not empty.
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }
}

/// Returns the manifest with the directories in which its shards are now.
fn with_shards_found(
    mut manifest: Manifest,
    named: &NamedDirectories<'_>,
) -> Result<Manifest, Failure> {
    for shard in &mut manifest.shards {
        shard.directory = named.find(shard)?;
    }
    Ok(manifest)
}

/// Locks the shard directories that exist. The locks of the data directories do not cover a shard
/// that lies elsewhere.
fn lock_shards(
    path: &Path,
    shards: &[ShardPlace],
    named: &NamedDirectories<'_>,
) -> Result<Vec<File>, Failure> {
    let mut locks = Vec::new();
    for directory in shards.iter().map(|shard| path.join(&shard.directory)) {
        let (Some(parent), Ok(file)) = (parent_of(&directory), File::open(&directory)) else {
            continue;
        };
        // Release 0.2.0 locks only data directories. Not every file system can lock a directory.
        let is_locked = matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock));
        if is_locked || !named.contains(&directory) && is_held(&parent) {
            return Err(Failure::data_dir(format!(
                "{} is in use by a broker; stop that one first",
                directory.display()
            )));
        }
        locks.push(file);
    }
    Ok(locks)
}

/// Records the shards' owner, and logs those that are not where `stored` or the command says.
fn record_owners(
    path: &Path,
    shards: &[ShardPlace],
    stored: &[ShardPlace],
    named: &NamedDirectories<'_>,
) {
    for (index, shard) in shards.iter().enumerate() {
        let directory = path.join(&shard.directory);
        let (id, shown) = (shard.id, directory.display());
        if let Some(before) = stored.get(index).filter(|it| *it != shard) {
            let before = path.join(&before.directory);
            thalweg_base::warn!("shard {id} is now in {shown}, not in {}", before.display());
        } else if !named.contains(&directory) {
            thalweg_base::warn!(
                "shard {id} is in {shown}, outside --data-dir; a backup must include it"
            );
        }
        // A full disk must not prevent the start that deletes records.
        if let Err(error) = named.record_owner(&directory) {
            thalweg_base::warn!("cannot record the owner of {shown}: {error}");
        }
    }
}

/// Returns the shard count that `DataDir::open` would produce, without changing anything.
///
/// # Errors
/// The manifest exists but cannot be read.
pub fn shards_to_be(
    paths: &[PathBuf],
    shards: Option<usize>,
    cores: usize,
) -> Result<usize, Failure> {
    let path = first_of(paths);
    let (found, volumes) = (read_manifest(path)?, Volumes::of(paths));
    Ok(shard_count(found.as_ref(), shards, cores, volumes))
}

/// Returns the target shard count. `found` is the manifest, if there is one.
fn shard_count(
    found: Option<&Manifest>,
    shards: Option<usize>,
    cores: usize,
    volumes: Volumes,
) -> usize {
    match found {
        None => shards.unwrap_or_else(|| volumes.shards(cores, SMALL_SEGMENT_BYTES)),
        Some(found) if shards.is_none() => {
            let fitting = volumes.shards(cores, ByteCount(found.segment_bytes));
            found.shards.len().max(fitting)
        }
        Some(found) => found.shards.len(),
    }
}

/// Returns the directory's segment size, or `None` if it has no readable manifest.
pub(crate) fn segment_bytes(path: &Path) -> Option<ByteCount> {
    Some(ByteCount(read_manifest(path).ok()??.segment_bytes))
}

/// Returns true if `path` is a data directory, that is, has a manifest.
pub fn has_manifest(path: &Path) -> bool {
    path.join("manifest.toml").is_file()
}

/// Returns the directory's node id, or `None` if it has no readable manifest.
pub fn node(path: &Path) -> Option<NodeId> {
    Some(read_manifest(path).ok()??.node)
}

/// True if the directory was created for a node of a cluster.
pub(crate) fn was_created_with_peers(path: &Path) -> bool {
    let manifest = read_manifest(path).ok().flatten();
    manifest.is_some_and(|manifest| manifest.created_with_peers)
}

/// Returns the peer address of a node that has joined a cluster with `--join`.
pub(crate) fn peer_address(path: &Path) -> Option<String> {
    read_manifest(path).ok()??.peer_address
}

/// Locks an existing data directory and reads its manifest. `path` may list all directories of the
/// node, separated by commas.
///
/// # Errors
/// A broker is using the directory, it is not a data directory, or a shard may be another node's.
pub fn hold(path: &Path) -> Result<DataDir, Failure> {
    match path.to_str().filter(|_| !has_manifest(path)) {
        Some(list) => hold_all(&Vec::from_iter(list.split(',').map(PathBuf::from))),
        None => hold_all(&[path.to_owned()]),
    }
}

/// Does what `hold` does, for the directories `paths`.
pub fn hold_all(paths: &[PathBuf]) -> Result<DataDir, Failure> {
    let path = first_of(paths);
    if !has_manifest(path) {
        return Err(Failure::data_dir(format!(
            "{} is not a data directory: it has no manifest; name the one that 'thalweg serve' was \
             given as --data-dir",
            path.display()
        )));
    }
    let existing = paths.iter().filter(|it| it.is_dir());
    let locks = existing.map(|it| lock(it, "; stop that one first"));
    let mut locks: Vec<File> = locks.collect::<Result<_, _>>()?;
    let dir = read(paths)?
        .ok_or_else(|| Failure::data_dir(format!("{}: the manifest is missing", path.display())))?;
    let named = NamedDirectories::new(paths);
    locks.extend(lock_shards(path, &dir.manifest.shards, &named)?);
    Ok(DataDir { locks, ..dir })
}

/// Finds the shards as a start does, but takes no lock. Returns `None` for a new directory.
pub(crate) fn read_unlocked(paths: &[PathBuf]) -> Result<Option<DataDir>, Failure> {
    let checked = |dir: DataDir| check_existing(&dir.path, &dir.manifest, None).map(|()| dir);
    read(paths)?.map(checked).transpose()
}

/// Reads the manifest, if there is one, and looks for its shards.
fn read(paths: &[PathBuf]) -> Result<Option<DataDir>, Failure> {
    let path = first_of(paths);
    let Some(manifest) = read_manifest(path)? else {
        return Ok(None);
    };
    let manifest = with_shards_found(manifest, &NamedDirectories::new(paths))?;
    Ok(Some(DataDir {
        path: path.to_owned(),
        manifest,
        is_new: false,
        locks: Vec::new(),
    }))
}

/// Returns true if a running broker has locked the directory.
pub fn is_held(path: &Path) -> bool {
    let Ok(file) = File::open(path.join("lock")) else {
        return false;
    };
    matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock))
}

/// Returns the shard directories, or an empty list if there is no readable manifest. Omits those
/// that may be another node's.
pub fn shard_directories(path: &Path) -> Vec<PathBuf> {
    shard_directories_in(&[path.to_owned()])
}

/// Does what `shard_directories` does, for a node with the directories `paths`.
pub(crate) fn shard_directories_in(paths: &[PathBuf]) -> Vec<PathBuf> {
    let path = first_of(paths);
    let manifest = read_manifest(path).ok().flatten();
    let shards = manifest.map_or_else(Vec::new, |manifest| manifest.shards);
    let named = NamedDirectories::new(paths);
    let found = shards.iter().filter_map(|shard| named.find(shard).ok());
    found.map(|directory| path.join(directory)).collect()
}

/// Checks the node id, and that every shard directory in the manifest exists. An unmounted disk
/// looks empty, and recreating a shard there would lose its data.
fn check_existing(path: &Path, manifest: &Manifest, node: Option<NodeId>) -> Result<(), Failure> {
    if let Some(node) = node.filter(|node| *node != manifest.node) {
        let stored = manifest.node.0;
        return Err(Failure::data_dir(format!(
            "{} belongs to node {stored}, and node.id is {}; the machine that has this data must \
             be node {stored}: start it with --node-id {stored}, and in a cluster {}, the same \
             on all nodes; if this is a new disk that was first started with another id, empty the \
             directory instead",
            path.display(),
            node.0,
            node_id_hint(manifest.node)
        )));
    }
    for shard in &manifest.shards {
        let directory = path.join(&shard.directory);
        if !directory.is_dir() {
            let remedy = match renamed(&directory) {
                Some(name) => {
                    format!("Kafka has renamed it to {name}: stop Kafka, and rename it back")
                }
                None => "mount or restore it, and name its parent in --data-dir. If the disk was \
                         replaced, run 'thalweg cluster recover --replaced-disk' with the same \
                         --data-dir"
                    .to_owned(),
            };
            return Err(Failure::data_dir(format!(
                "{} is missing, where the manifest of {} has shard {}: {remedy}",
                directory.display(),
                path.display(),
                shard.id
            )));
        }
    }
    Ok(())
}

/// Logs an error for each of `shards` that has no journal, unless none has one, as after a failed
/// first start. The start goes on, because the shard's disk may have been replaced.
fn report_empty_shards(path: &Path, shards: &[ShardPlace]) {
    let directories = shards.iter().map(|shard| path.join(&shard.directory));
    let empty = Vec::from_iter(directories.filter(|it| journal_files::list(it).is_empty()));
    if empty.len() == shards.len() {
        return;
    }
    for directory in empty {
        thalweg_base::error!(
            "{} has no journal files, so the shard starts without any records that it had. If \
             the files still exist, stop the broker, and move the new ones away before you put \
             them back",
            directory.display()
        );
    }
}

/// Returns a hint on how to write `--peers` so that a machine gets the id `node`.
pub(crate) fn node_id_hint(node: NodeId) -> String {
    match node.0 {
        0 => "write it as 0@HOST:PORT in --peers".to_owned(),
        node => format!("put it at position {node} of --peers (or write it as {node}@HOST:PORT)"),
    }
}

/// Returns the name that Kafka gave a shard directory when run on the same `log.dirs`. Kafka treats
/// `shard-0` as a stray partition and renames it to `shard-0.ID-stray`.
fn renamed(directory: &Path) -> Option<String> {
    let prefix = format!("{}.", directory.file_name()?.to_str()?);
    let siblings = fs::read_dir(directory.parent()?).ok()?.flatten();
    let names = siblings.filter_map(|entry| entry.file_name().into_string().ok());
    let mut renamed = names.filter(|name| name.starts_with(&prefix));
    renamed.find(|name| name.ends_with("-stray") || name.ends_with("-delete"))
}

/// Checks that the directories of new shards are empty, so that no data is overwritten.
fn check_empty(paths: &[PathBuf], first_new: usize, shards: usize) -> Result<(), Failure> {
    if first_new == 0
        && let Some(first) = paths[1..].iter().find(|path| has_manifest(path))
    {
        return Err(Failure::data_dir(format!(
            "{} has the manifest.toml of a node: name that directory first in --data-dir",
            first.display()
        )));
    }
    for shard in first_new..shards {
        let directory = paths[shard % paths.len()].join(format!("shard-{shard}"));
        if fs::read_dir(&directory).is_ok_and(|mut files| files.next().is_some()) {
            return Err(Failure::data_dir(format!(
                "{} holds data, but no manifest.toml lists it: restore that file in {}, or \
                 choose another directory with --data-dir. If that disk of a cluster's node was \
                 replaced, move the shards off its other disks too: it then copies all replicas",
                directory.display(),
                paths[0].display()
            )));
        }
    }
    Ok(())
}

/// Checks for free space for each new shard's first segment. Runs before the manifest lists the
/// shard, because from then on the broker cannot start without it.
fn check_free_space(
    paths: &[PathBuf],
    first_new: usize,
    manifest: &Manifest,
) -> Result<(), Failure> {
    let (shards, segment) = (manifest.shards.len(), ByteCount(manifest.segment_bytes));
    for (index, path) in paths.iter().enumerate() {
        let new = (first_new..shards).filter(|shard| shard % paths.len() == index);
        let needed = ByteCount(new.count() as u64 * segment.0);
        // Existing shards need no extra space.
        if needed.0 == 0 {
            continue;
        }
        let free =
            probe::free(path).map_err(|error| io_failure("get the free space of", path, &error))?;
        if needed > free {
            let instead = match first_new {
                0 => "choose another directory with --data-dir, or fewer --shards".to_owned(),
                _ => format!("keep the existing shards: --shards {first_new}"),
            };
            return Err(Failure::data_dir(format!(
                "{} has {free} free, and new shards need {needed}, {segment} each: free some \
                 space, or {instead}",
                path.display()
            )));
        }
    }
    Ok(())
}

/// Creates the directories of the shards from `first_new` on, and returns the manifest with them.
fn create_shards(
    paths: &[PathBuf],
    mut manifest: Manifest,
    first_new: usize,
) -> Result<Manifest, Failure> {
    let path = first_of(paths);
    let parents = paths.iter().cycle().skip(first_new);
    for (shard, parent) in manifest.shards.iter_mut().skip(first_new).zip(parents) {
        let parent = std::path::absolute(parent);
        let parent = parent.map_err(|error| io_failure("find", path, &error))?;
        let directory = parent.join(&shard.directory);
        fs::create_dir_all(&directory).map_err(|error| io_failure("create", &directory, &error))?;
        sync(&parent)?;
        if std::path::absolute(path).is_ok_and(|first| first != parent) {
            shard.directory = directory.display().to_string();
        }
    }
    Ok(manifest)
}

/// Generates random incarnation ids, so that a restored or wiped directory can be detected.
fn new_incarnations(count: usize) -> Vec<u64> {
    let draw = |_| uuid::Uuid::new_v4().as_u64_pair().0 | 1;
    (0..count).map(draw).collect()
}

/// Generates a cluster id in Kafka's format: 16 bytes as 22 URL-safe base64 characters.
pub fn random_id() -> String {
    URL_SAFE_NO_PAD.encode(uuid::Uuid::new_v4())
}

#[cfg(test)]
mod tests {
    use thalweg_base::limits::SEGMENT_BYTES;

    use super::*;

    fn wanted_of(shards: usize) -> Wanted {
        Wanted {
            node: None,
            cluster_id: None,
            shards: Some(shards),
            cores: 1,
            segment_bytes: SEGMENT_BYTES,
        }
    }

    #[test]
    fn removing_a_data_directory_keeps_unrelated_files() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("data");
        let open = || DataDir::open(std::slice::from_ref(&path), wanted_of(1));

        open().expect("enough free space").remove();
        assert!(!path.exists());

        fs::create_dir(&path).expect("a directory");
        fs::write(path.join("notes"), "mine").expect("a file");
        open().expect("enough free space").remove();
        let left = fs::read_dir(&path).expect("it stays");
        let left: Vec<_> = left.flatten().map(|entry| entry.file_name()).collect();
        assert_eq!(left, ["notes"]);
    }

    #[test]
    fn a_new_shard_overwrites_no_data_and_a_shard_renamed_by_kafka_is_reported() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("data");
        let disks = [path.join("a"), path.join("b")];
        let open = || {
            let opened = DataDir::open(&disks, wanted_of(2));
            opened.map_err(|failure| failure.message)
        };
        fs::create_dir_all(disks[1].join("shard-1")).expect("a directory");
        fs::write(disks[1].join("shard-1/1"), "records").expect("a file");

        let refusal = open().expect_err("another broker's");
        assert!(refusal.contains("shard-1 holds data"), "{refusal}");
        fs::remove_file(disks[1].join("shard-1/1")).expect("ours");
        drop(open().expect("enough free space"));
        let stray = disks[1].join("shard-1.0123-stray");
        fs::rename(disks[1].join("shard-1"), &stray).expect("ours");
        let refusal = open().expect_err("Kafka was there");
        assert!(
            refusal.contains("renamed it to shard-1.0123-stray"),
            "{refusal}"
        );
    }
}
