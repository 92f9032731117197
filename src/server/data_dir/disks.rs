//! A node with several data directories: which shards each has, and the replacement of one.

use std::fmt;
use std::fs;
use std::path::PathBuf;

use thalweg_base::NodeId;
use thalweg_base::failure::Failure;
use thalweg_cluster::Metadata;

use super::files::{io_failure, is_same, sync};
use super::shard_lookup::parent_of;
use super::{DataDir, new_incarnations};

/// A directory of `log.dirs`, and the shards in it.
#[derive(Debug, serde::Serialize)]
pub struct Disk {
    pub directory: String,
    pub shards: Vec<u16>,
}

impl fmt::Display for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = Vec::from_iter(self.shards.iter().map(|id| format!("shard-{id}")));
        if !names.is_empty() {
            return write!(f, "{} has {}", self.directory, names.join(", "));
        }
        write!(
            f,
            "{} has no shard, so it gets no records: to use it, stop the broker and move a whole \
             directory shard-N into it",
            self.directory
        )
    }
}

/// Returns each of `paths` with its shards.
pub fn list(dir: &DataDir, paths: &[PathBuf]) -> Vec<Disk> {
    let disks = paths.iter().map(|path| {
        let shards = dir.manifest.shards.iter().filter(|shard| {
            parent_of(&dir.path.join(&shard.directory)).is_some_and(|it| is_same(&it, path))
        });
        Disk {
            directory: path.display().to_string(),
            shards: shards.map(|shard| shard.id.0).collect(),
        }
    });
    disks.collect()
}

/// Returns the shards whose directories are missing. With `execute`, creates them with new
/// incarnations, by which the controller knows that their replicas are empty.
///
/// # Errors
/// Shard 0 or the parent of a shard's directory is missing, or a file cannot be written.
pub fn replace_missing(dir: &mut DataDir, execute: bool) -> Result<Vec<u16>, Failure> {
    let mut manifest = dir.manifest.clone();
    let mut missing = Vec::new();
    for shard in &mut manifest.shards {
        let directory = dir.path.join(&shard.directory);
        if directory.is_dir() {
            continue;
        }
        if shard.id.0 == 0 {
            return Err(Failure::data_dir(
                "shard-0 is missing, which has the metadata: start a node of a cluster with all \
                 its directories empty, and restore a single node from a backup",
            ));
        }
        let parent = directory.parent().unwrap_or(&dir.path);
        fs::read_dir(parent).map_err(|error| io_failure("read", parent, &error))?;
        shard.incarnation = new_incarnations(1)[0];
        missing.push((shard.id.0, directory));
    }
    if execute {
        // The manifest comes first, so that an interrupted command can be repeated.
        dir.rewrite(manifest)?;
        for (_, directory) in &missing {
            fs::create_dir(directory).map_err(|error| io_failure("create", directory, &error))?;
            sync(&directory.join(".."))?;
        }
    }
    Ok(missing.into_iter().map(|(id, _)| id).collect())
}

/// Returns the names of the partitions whose only replica is on one of these `shards` of `node`.
/// Internal topics come last, because a report prints only the first names.
pub fn unreplicated(metadata: &Metadata, node: NodeId, shards: &[u16]) -> Vec<String> {
    let mut names = Vec::new();
    for topic in metadata.topics() {
        for location in topic.partitions() {
            let mut nodes = metadata.nodes().map(|(other, _)| other);
            let is_elsewhere = nodes.any(|other| other != node && metadata.holds(other, location));
            if !is_elsewhere && shards.contains(&metadata.shard_on(node, location).0) {
                names.push(format!("{}-{}", topic.name, location.partition));
            }
        }
    }
    names.sort_by_key(|it| it.starts_with("__"));
    names
}
