//! Tests of which shard directories a node and a copy of it use.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use thalweg_base::{ByteCount, Now};
use thalweg_journal::{Journal, Settings};
use thalweg_runtime::BlockPool;
use thalweg_runtime::real::FileDirectory;

use crate::data_dir::journals::Nothing;
use crate::data_dir::{DataDir, Wanted, hold, shard_directories};

/// A stopped node in the directories `a` and `b`, and a copy of it in `copy-a` and `copy-b`.
struct Disks(TempDir);

impl Disks {
    fn new() -> Self {
        let disks = Self(tempfile::tempdir().expect("a scratch directory"));
        disks.run("a,b");
        disks.copy("a", "copy-a");
        disks.copy("b", "copy-b");
        disks
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.0.path().join(name)
    }

    fn copy(&self, from: &str, to: &str) {
        fs::create_dir(self.path(to)).expect("a directory");
        for entry in fs::read_dir(self.path(from)).expect("ours").flatten() {
            let name = entry.file_name().into_string().expect("UTF-8");
            let to = format!("{to}/{name}");
            if entry.path().is_dir() {
                self.copy(&format!("{from}/{name}"), &to);
            } else {
                fs::copy(entry.path(), self.path(to)).expect("a copy");
            }
        }
    }

    fn open(&self, names: &str) -> Result<DataDir, String> {
        let paths: Vec<PathBuf> = names.split(',').map(|it| self.path(it)).collect();
        let wanted = Wanted {
            node: None,
            cluster_id: None,
            shards: Some(2),
            cores: 1,
            segment_bytes: thalweg_base::limits::SMALL_SEGMENT_BYTES,
        };
        DataDir::open(&paths, wanted).map_err(|failure| failure.message)
    }

    /// Opens the directories and the journals in them, as a start does.
    fn run(&self, names: &str) {
        let dir = self.open(names).expect("it opens");
        for shard in &dir.manifest.shards {
            let (path, pool) = (dir.path.join(&shard.directory), BlockPool::default());
            let mut files = FileDirectory::open(&path, pool.clone(), true).expect("it exists");
            let settings = Settings {
                segment_bytes: ByteCount::kib(256),
                ..dir.manifest.journal_of(shard)
            };
            Journal::open(settings, &mut files, pool, Now::default(), &mut Nothing).expect("ours");
        }
    }

    /// Checks that a start on `names` has its second shard in `parent`.
    #[track_caller]
    fn check_uses(&self, names: &str, parent: &str) {
        let dir = self.open(names).expect("it opens");
        let shard = dir.path.join(&dir.manifest.shards[1].directory);
        assert_eq!(shard, self.path(parent).join("shard-1"));
        assert_eq!(shard_directories(&dir.path)[1], shard);
    }

    #[track_caller]
    fn check_refused(&self, names: &str, words: &str) {
        let refusal = self.open(names).expect_err("it is refused");
        assert!(refusal.contains(words), "{refusal}");
    }

    /// Removes what release 0.2.0 did not write.
    fn remove_owners(&self) {
        for parent in ["b", "copy-b"] {
            fs::remove_file(self.path(parent).join("shard-1/owner")).expect("it has one");
        }
    }
}

#[test]
fn a_copy_of_a_node_uses_its_own_shards_while_the_original_runs() {
    let disks = Disks::new();
    disks.run("a,b");
    let original = disks.open("a,b").expect("it opens");

    disks.check_uses("copy-a,copy-b", "copy-b");

    drop(original);
    disks.check_uses("copy-a", "copy-b");
    disks.check_uses("a", "b");
}

#[test]
fn a_moved_disk_is_found_and_two_copies_of_it_are_refused() {
    let disks = Disks::new();
    fs::rename(disks.path("b"), disks.path("c")).expect("ours");

    disks.check_refused("a", "is missing");
    disks.check_refused("a,c,copy-b", "name only one");
    disks.check_uses("a,c", "c");
    disks.check_uses("a,copy-b,c", "c");
}

#[test]
fn the_source_of_an_interrupted_move_is_refused_until_it_is_gone() {
    let disks = Disks::new();
    disks.check_uses("a,b,copy-b", "b");

    fs::write(disks.path("copy-b/shard-1/00000099.journal"), "").expect("ours");
    disks.check_refused("a,b,copy-b", "lacks journal files");
    fs::remove_file(disks.path("b/shard-1/00000000.journal")).expect("ours");
    disks.check_refused("a,b,copy-b", "lacks journal files");

    fs::remove_dir_all(disks.path("b/shard-1")).expect("ours");
    disks.check_uses("a,b,copy-b", "copy-b");
}

#[test]
fn an_outdated_copy_with_more_files_does_not_stop_a_shard_that_has_run_since() {
    let disks = Disks::new();
    fs::write(disks.path("copy-b/shard-1/00000099.journal"), "").expect("ours");
    disks.run("a,b");

    disks.check_uses("a,b,copy-b", "b");
}

#[test]
fn an_outdated_copy_of_a_second_disk_is_refused() {
    let disks = Disks::new();
    disks.run("a,b");

    disks.check_refused("a,copy-b", "a broker has run on one of them");
}

#[test]
fn an_incomplete_copy_never_uses_the_shard_of_the_original() {
    let disks = Disks::new();
    fs::remove_file(disks.path("copy-b/shard-1/00000000.journal")).expect("ours");

    disks.check_refused("copy-a", "belongs to");
    disks.check_refused("copy-a,copy-b", "belongs to");
    disks.remove_owners();
    disks.check_refused("copy-a,copy-b", "complete the copy");
}

#[test]
fn directories_of_the_last_release_open_unless_it_is_unknown_which_copy_is_meant() {
    let disks = Disks::new();
    disks.remove_owners();
    disks.copy("copy-a", "later-a");
    disks.copy("copy-b", "later-b");

    disks.check_uses("copy-a,copy-b", "copy-b");
    disks.run("a");
    fs::remove_file(disks.path("b/shard-1/owner")).expect("the start has written it");
    disks.check_refused("later-a,later-b", "a broker has run on one of them");
}

#[test]
fn a_shard_behind_a_symbolic_link_serves_only_one_node() {
    let disks = Disks::new();
    let target = disks.path("elsewhere");
    fs::rename(disks.path("a/shard-0"), &target).expect("ours");
    fs::remove_dir_all(disks.path("copy-a/shard-0")).expect("ours");
    for link in ["a/shard-0", "copy-a/shard-0"] {
        std::os::unix::fs::symlink(&target, disks.path(link)).expect("a link");
    }

    let _original = disks.open("a,b").expect("it opens");

    disks.check_refused("copy-a,copy-b", "belongs to");
    fs::remove_file(target.join("owner")).expect("the start has written it");
    disks.check_refused("copy-a,copy-b", "in use by a broker");
}

#[test]
fn commands_for_a_stopped_broker_find_the_same_shards() {
    let disks = Disks::new();
    let [first, second] = ["copy-a", "copy-b"].map(|it| disks.path(it));
    let both = PathBuf::from(format!("{},{}", first.display(), second.display()));

    let refusal = hold(&first).expect_err("the original's shard").message;
    let held = hold(&both).expect("it opens");

    assert!(refusal.contains("belongs to"), "{refusal}");
    assert_eq!(shard_directories(&first), [first.join("shard-0")]);
    let shard = held.path.join(&held.manifest.shards[1].directory);
    assert_eq!(shard, second.join("shard-1"));
}
