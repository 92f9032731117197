//! The data directory: who holds it, and its manifest file.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use crate::base::{ByteCount, NodeId};
use crate::runtime::probe;
use crate::shard::Manifest;

use super::Failure;

const NODE: NodeId = NodeId(1);

/// What a data directory is to be, if it is new.
#[derive(Clone, Debug)]
pub struct Wanted {
    pub node: Option<NodeId>,
    /// None: a random one.
    pub cluster_id: Option<String>,
    pub shards: Option<usize>,
    /// The cores that the shards are to run on.
    pub cores: usize,
    /// Of its segment files.
    pub segment_bytes: ByteCount,
}

/// A data directory that this process holds. Dropping it lets go.
#[derive(Debug)]
pub struct DataDir {
    pub path: PathBuf,
    pub manifest: Manifest,
    /// True if this start made it.
    pub is_new: bool,
    _locks: Vec<File>,
}

impl DataDir {
    /// Takes hold of `paths`; the first has the manifest. A directory that holds no broker yet gets
    /// `shards` shards, or one per core. One with fewer shards than cores gets more, unless it was
    /// said how many there are. A new shard i lives in directory i mod n of `paths`; from then on
    /// the manifest decides.
    pub fn open(paths: &[PathBuf], new: Wanted) -> Result<Self, Failure> {
        Self::open_for(paths, new, false)
    }

    /// As `open`. A new manifest records whether the node has peers.
    pub(super) fn open_for(
        paths: &[PathBuf],
        new: Wanted,
        has_peers: bool,
    ) -> Result<Self, Failure> {
        let Wanted {
            node,
            shards,
            cores,
            ..
        } = new;
        let locks = paths.iter().map(|path| {
            fs::create_dir_all(path).map_err(|error| refused("make", path, &error))?;
            lock(
                path,
                "; stop that one first, or choose another directory with --data-dir",
            )
        });
        let locks: Vec<File> = locks.collect::<Result<_, _>>()?;
        let path = paths.first().map_or(Path::new("."), PathBuf::as_path);
        let found = read_manifest(path)?;
        let is_new = found.is_none();
        let (manifest, known) = match found {
            None => {
                let incarnations = new_incarnations(wanted(None, shards, cores));
                let node = node.unwrap_or(NODE);
                let cluster_id = new.cluster_id.unwrap_or_else(random_id);
                let manifest = Manifest::new(node, cluster_id, &incarnations);
                let segment_bytes = new.segment_bytes.0;
                (
                    Manifest {
                        segment_bytes,
                        created_with_peers: has_peers,
                        ..manifest
                    },
                    0,
                )
            }
            Some(manifest) => {
                check_known(path, &manifest, node)?;
                let known = manifest.shards.len();
                let missing = wanted(Some(known), shards, cores) - known;
                (manifest.with_more(&new_incarnations(missing)), known)
            }
        };
        check_empty(paths, known, manifest.shards.len())?;
        check_room(paths, known, &manifest)?;
        let manifest = make_new(paths, manifest, known)?;
        Ok(Self {
            path: path.to_owned(),
            manifest,
            is_new,
            _locks: locks,
        })
    }

    /// Writes a manifest anew, in place of the one that is there.
    pub fn rewrite(&mut self, manifest: Manifest) -> Result<(), Failure> {
        self.manifest = write_manifest(&self.path, manifest)?;
        Ok(())
    }

    /// Removes what was made there, if this start made it a data directory. Other files in it are
    /// kept, and then the directory stays, too.
    pub fn remove(self) {
        if self.is_new
            && let Err(error) = self.remove_made()
        {
            tracing::warn!(
                "cannot remove {}: {error}; remove it by hand",
                self.path.display()
            );
        }
    }

    fn remove_made(&self) -> std::io::Result<()> {
        for shard in &self.manifest.shards {
            fs::remove_dir_all(self.path.join(&shard.directory))?;
        }
        fs::remove_file(self.path.join("manifest.toml"))?;
        fs::remove_file(self.path.join("lock"))?;
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // Of a measurement that was killed (`runtime::probe`).
            if entry.file_name().as_encoded_bytes().starts_with(b".probe-") {
                fs::remove_file(entry.path())?;
            }
        }
        // It is refused where something is left.
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }
}

/// How many shards `DataDir::open` would find or make there. Touches nothing.
///
/// # Errors
/// There is a manifest that can not be read.
pub fn shards_to_be(
    paths: &[PathBuf],
    shards: Option<usize>,
    cores: usize,
) -> Result<usize, Failure> {
    let path = paths.first().map_or(Path::new("."), PathBuf::as_path);
    let known = read_manifest(path)?.map(|manifest| manifest.shards.len());
    Ok(wanted(known, shards, cores))
}

/// The shards of a directory that has `known` of them, if it is one already.
fn wanted(known: Option<usize>, shards: Option<usize>, cores: usize) -> usize {
    match known {
        None => shards.unwrap_or(cores),
        Some(known) if shards.is_none() => known.max(cores),
        Some(known) => known,
    }
}

/// True if a broker has used it.
pub fn is_one(path: &Path) -> bool {
    path.join("manifest.toml").is_file()
}

/// The node that a directory belongs to. None: there is no data that can be read.
pub fn node(path: &Path) -> Option<NodeId> {
    let manifest = read_manifest(path).ok().flatten();
    manifest.map(|manifest| manifest.node)
}

/// True if the directory was created for a node of a cluster.
pub(super) fn was_created_with_peers(path: &Path) -> bool {
    let manifest = read_manifest(path).ok().flatten();
    manifest.is_some_and(|manifest| manifest.created_with_peers)
}

/// Takes hold of a directory that is there, as a broker would; its manifest, too.
///
/// # Errors
/// A broker uses it, or it is not a data directory.
pub fn hold(path: &Path) -> Result<DataDir, Failure> {
    if !is_one(path) {
        return Err(Failure::data_dir(format!(
            "{} is not a data directory: it has no manifest; name the one that 'thalweg serve' was \
             given as --data-dir",
            path.display()
        )));
    }
    let lock = lock(path, "; stop that one first")?;
    let manifest = read_manifest(path)?
        .ok_or_else(|| Failure::data_dir(format!("{}: the manifest is missing", path.display())))?;
    Ok(DataDir {
        path: path.to_owned(),
        manifest,
        is_new: false,
        _locks: vec![lock],
    })
}

/// Whether a broker uses the directory now.
pub fn is_held(path: &Path) -> bool {
    let Ok(file) = File::open(path.join("lock")) else {
        return false;
    };
    matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock))
}

/// Where the shards of a data directory live; none if it has no manifest that can be read.
pub fn shard_directories(path: &Path) -> Vec<PathBuf> {
    let manifest = read_manifest(path).ok().flatten();
    let shards = manifest.map_or_else(Vec::new, |manifest| manifest.shards);
    let directories = shards.iter().map(|shard| path.join(&shard.directory));
    directories.collect()
}

/// What the manifest lists must be there: a disk that is not mounted looks like an empty one, and
/// a shard made anew in its place would have lost everything.
fn check_known(path: &Path, manifest: &Manifest, node: Option<NodeId>) -> Result<(), Failure> {
    if let Some(node) = node.filter(|node| *node != manifest.node) {
        let own = manifest.node.0;
        return Err(Failure::data_dir(format!(
            "{} belongs to node {own}, and node.id is {}; the machine that has this data must be \
             node {own}: start it with --node-id {own}, and in a cluster {}, the same on all nodes",
            path.display(),
            node.0,
            super::peers::how_to_be(manifest.node)
        )));
    }
    for shard in &manifest.shards {
        let directory = path.join(&shard.directory);
        if !directory.is_dir() {
            let remedy = match renamed(&directory) {
                Some(name) => {
                    format!("Kafka has renamed it to {name}: stop Kafka, and rename it back")
                }
                None => "mount or restore it".to_owned(),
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

/// What a shard's directory is called since Kafka ran on the same `log.dirs`: it takes `shard-0`
/// for a partition of a topic that it does not know, and names it `shard-0.ID-stray`.
fn renamed(directory: &Path) -> Option<String> {
    let begin = format!("{}.", directory.file_name()?.to_str()?);
    let beside = fs::read_dir(directory.parent()?).ok()?.flatten();
    let names = beside.filter_map(|entry| entry.file_name().into_string().ok());
    let mut renamed = names.filter(|name| name.starts_with(&begin));
    renamed.find(|name| name.ends_with("-stray") || name.ends_with("-delete"))
}

/// Where a new shard is to live there must be nothing: it would take the place of what is there.
fn check_empty(paths: &[PathBuf], known: usize, shards: usize) -> Result<(), Failure> {
    let new = paths.iter().cycle().enumerate().take(shards).skip(known);
    for (shard, path) in new {
        let directory = path.join(format!("shard-{shard}"));
        if fs::read_dir(&directory).is_ok_and(|mut files| files.next().is_some()) {
            return Err(Failure::data_dir(format!(
                "{} holds data, and no manifest.toml has it: restore that file in {}, or choose \
                 another directory with --data-dir",
                directory.display(),
                paths[0].display()
            )));
        }
    }
    Ok(())
}

/// A new shard needs room for its first segment. Asked before the manifest names it, for from then
/// on no start does without it.
fn check_room(paths: &[PathBuf], known: usize, manifest: &Manifest) -> Result<(), Failure> {
    let (shards, segment) = (manifest.shards.len(), ByteCount(manifest.segment_bytes));
    for (place, path) in paths.iter().enumerate() {
        let new = (known..shards).filter(|shard| shard % paths.len() == place);
        let needed = ByteCount(new.count() as u64 * segment.0);
        // Those that are there need none.
        if needed.0 == 0 {
            continue;
        }
        let free =
            probe::free(path).map_err(|error| refused("ask for the space of", path, &error))?;
        if needed > free {
            let instead = match known {
                0 => "choose another directory with --data-dir, or fewer --shards".to_owned(),
                _ => format!("go on with those that are there: --shards {known}"),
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

/// Makes the directories of the shards from `known` on, then says so in the manifest.
fn make_new(paths: &[PathBuf], mut manifest: Manifest, known: usize) -> Result<Manifest, Failure> {
    let path = paths.first().map_or(Path::new("."), PathBuf::as_path);
    let turns = paths.iter().cycle().enumerate().skip(known);
    for (shard, (_, parent)) in manifest.shards.iter_mut().skip(known).zip(turns) {
        let parent = std::path::absolute(parent);
        let parent = parent.map_err(|error| refused("find", path, &error))?;
        let directory = parent.join(&shard.directory);
        fs::create_dir_all(&directory).map_err(|error| refused("make", &directory, &error))?;
        sync(&parent)?;
        if std::path::absolute(path).is_ok_and(|own| own != parent) {
            shard.directory = directory.display().to_string();
        }
    }
    if known == manifest.shards.len() {
        return Ok(manifest);
    }
    write_manifest(path, manifest)
}

/// Random, because a restored or wiped directory must differ from what it was.
fn new_incarnations(count: usize) -> Vec<u64> {
    let draw = |_| uuid::Uuid::new_v4().as_u64_pair().0 | 1;
    (0..count).map(draw).collect()
}

/// 22 characters, as Kafka writes the 16 bytes of its cluster ids: base 64 for URLs, no padding.
pub fn random_id() -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut rest = uuid::Uuid::new_v4().as_u128();
    let digits = (0..22).map(|_| {
        let digit = DIGITS[(rest % 64) as usize];
        rest /= 64;
        char::from(digit)
    });
    digits.collect()
}

fn lock(path: &Path, remedy: &str) -> Result<File, Failure> {
    let name = path.join("lock");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&name);
    let file = file.map_err(|error| refused("open", &name, &error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(Failure::data_dir(format!(
            "{} is in use by a broker{remedy}",
            path.display()
        ))),
        Err(fs::TryLockError::Error(error)) => Err(refused("lock", &name, &error)),
    }
}

fn read_manifest(path: &Path) -> Result<Option<Manifest>, Failure> {
    let name = path.join("manifest.toml");
    let text = match fs::read_to_string(&name) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(refused("read", &name, &error)),
    };
    let manifest = Manifest::from_text(&text)
        .map_err(|error| Failure::data_dir(format!("{}: {error}", name.display())))?;
    Ok(Some(manifest))
}

/// Written beside, flushed, then renamed: a crash leaves the old state or the new one.
fn write_manifest(path: &Path, manifest: Manifest) -> Result<Manifest, Failure> {
    let (draft, name) = (path.join("manifest.toml.new"), path.join("manifest.toml"));
    let write = || -> std::io::Result<()> {
        let mut file = File::create(&draft)?;
        file.write_all(manifest.to_text().as_bytes())?;
        file.sync_all()?;
        fs::rename(&draft, &name)
    };
    write().map_err(|error| refused("write", &name, &error))?;
    sync(path)?;
    Ok(manifest)
}

fn sync(path: &Path) -> Result<(), Failure> {
    let flush = File::open(path).and_then(|directory| directory.sync_all());
    flush.map_err(|error| refused("flush", path, &error))
}

fn refused(what: &str, path: &Path, error: &std::io::Error) -> Failure {
    Failure::data_dir(format!(
        "can not {what} {}: {error}; check that it exists, is on a local disk with space, and \
         belongs to this user",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use crate::base::limits::SEGMENT_BYTES;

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
    fn what_was_in_the_directory_before_it_became_ours_is_not_removed_with_it() {
        let path = std::env::temp_dir().join(format!("thalweg-data-{}", std::process::id()));
        let open = || DataDir::open(std::slice::from_ref(&path), wanted_of(1));

        open().expect("there is room").remove();
        assert!(!path.exists());

        fs::create_dir(&path).expect("a directory");
        fs::write(path.join("notes"), "mine").expect("a file");
        open().expect("there is room").remove();
        let left = fs::read_dir(&path).expect("it stays");
        let left: Vec<_> = left.flatten().map(|entry| entry.file_name()).collect();
        assert_eq!(left, ["notes"]);

        fs::remove_dir_all(&path).expect("ours");
    }

    #[test]
    fn a_new_shard_takes_no_others_place_on_any_disk_and_one_that_kafka_renamed_is_found() {
        let path = std::env::temp_dir().join(format!("thalweg-disks-{}", std::process::id()));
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
        drop(open().expect("there is room"));
        let stray = disks[1].join("shard-1.0123-stray");
        fs::rename(disks[1].join("shard-1"), &stray).expect("ours");
        let refusal = open().expect_err("Kafka was there");
        assert!(
            refusal.contains("renamed it to shard-1.0123-stray"),
            "{refusal}"
        );

        fs::remove_dir_all(&path).expect("ours");
    }
}
