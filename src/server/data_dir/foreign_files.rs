//! Rejects a new data directory that already contains another program's files.

use std::fs::{self, DirEntry};
use std::path::{Path, PathBuf};

use thalweg_base::failure::Failure;

use super::files::is_same;
use crate::data_dir;

/// Names that file systems, NAS devices and desktops create on a volume. Ignored, like hidden
/// files.
const SYSTEM_FILES: [&str; 11] = [
    "#recycle",
    "#snapshot",
    "$RECYCLE.BIN",
    "@eaDir",
    "System Volume Information",
    "Thumbs.db",
    "aquota.group",
    "aquota.user",
    "desktop.ini",
    "lost+found",
    "quota.user",
];

/// Files that an interrupted first startup leaves behind.
const LEFTOVER_FILES: [&str; 2] = ["lock", "manifest.toml.new"];

/// Maximum number of file names listed in a message.
const SHOWN_MAX: usize = 3;

/// Checks a broker's data directories for foreign files, and returns warnings. Directories that are
/// already initialized may contain anything, and the `config` file is always allowed.
///
/// # Errors
/// A new directory contains files of Kafka or of another program.
pub fn check(paths: &[PathBuf], config: Option<&Path>) -> Result<Vec<String>, Failure> {
    let shards = data_dir::shard_directories_in(paths);
    let mut notes = Vec::new();
    for path in paths {
        let foreign = ForeignFiles::in_directory(path, config);
        let same = |shard: &PathBuf| shard.parent().is_some_and(|parent| is_same(parent, path));
        let is_ours = path.join("manifest.toml").exists() || shards.iter().any(same);
        match foreign.refusal(path) {
            // An unwritable directory is reported later, when it is opened.
            Some(message) if !is_ours && can_write(path) => return Err(Failure::data_dir(message)),
            Some(_) if is_ours && foreign.is_kafkas => notes.push(format!(
                "{} holds files of Kafka, too ({}), whose next start there would rename ours",
                path.display(),
                foreign.shown()
            )),
            Some(_) | None => {}
        }
    }
    Ok(notes)
}

fn can_write(path: &Path) -> bool {
    let name = path.join(format!(".probe-{}", std::process::id()));
    fs::write(&name, "")
        .and_then(|()| fs::remove_file(&name))
        .is_ok()
}

/// The sorted names of the foreign files in a directory.
struct ForeignFiles {
    names: Vec<String>,
    is_kafkas: bool,
}

impl ForeignFiles {
    /// Lists the foreign files in `path`. A missing or unreadable directory counts as empty.
    fn in_directory(path: &Path, config: Option<&Path>) -> Self {
        let entries = fs::read_dir(path).into_iter().flatten().flatten();
        let foreign = entries.filter(|entry| {
            !is_ignored(entry)
                && !config.is_some_and(|config_path| is_same(config_path, &entry.path()))
        });
        let foreign: Vec<DirEntry> = foreign.collect();
        let (kafkas, others): (Vec<_>, Vec<_>) = foreign.iter().partition(|it| is_kafkas(it));
        let is_kafkas = !kafkas.is_empty();
        let shown = if is_kafkas { kafkas } else { others };
        let names = shown.into_iter().map(|entry| entry.file_name());
        let mut names: Vec<String> = names.map(|it| it.to_string_lossy().into_owned()).collect();
        names.sort_unstable();
        Self { names, is_kafkas }
    }

    fn shown(&self) -> String {
        let shown = self.names.iter().take(SHOWN_MAX).map(String::as_str);
        let shown = shown.collect::<Vec<_>>().join(", ");
        match self.names.len().saturating_sub(SHOWN_MAX) {
            0 => shown,
            more => format!("{shown} and {more} more"),
        }
    }

    fn refusal(&self, path: &Path) -> Option<String> {
        let (shown, path) = (self.shown(), path.display());
        match self.is_kafkas {
            _ if self.names.is_empty() => None,
            true => Some(format!(
                "{path} holds data of Kafka ({shown}), which Thalweg cannot read, and Kafka's \
                 next start would rename Thalweg's directories: choose another directory, with \
                 --data-dir or as log.dirs, such as {path}-thalweg"
            )),
            false => Some(format!(
                "{path} is not empty, and what it holds is not Thalweg's ({shown}): choose another \
                 directory with --data-dir, such as {path}/thalweg-data"
            )),
        }
    }
}

/// Returns true for a volume's system files and for leftovers of an interrupted startup.
fn is_ignored(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    // Some operators create an empty marker file to detect whether the disk is mounted.
    let is_mount_marker = || {
        let is_empty = entry
            .metadata()
            .is_ok_and(|it| it.is_file() && it.len() == 0);
        is_empty && name.to_ascii_lowercase().contains("mount")
    };
    // `data_dir` rejects shard directories that are not empty.
    let is_shard = || {
        let number = name.strip_prefix("shard-");
        number.is_some_and(|number| number.parse::<u16>().is_ok())
            && !entry.path().join("partition.metadata").exists()
    };
    name.starts_with('.')
        || SYSTEM_FILES.contains(&&*name)
        || LEFTOVER_FILES.contains(&&*name)
        || is_shard()
        || is_mount_marker()
}

/// Returns true for Kafka's `meta.properties`, checkpoint files and partition directories.
fn is_kafkas(entry: &DirEntry) -> bool {
    let name = entry.file_name();
    let name = name.to_string_lossy();
    let has = |file: &str| entry.path().join(file).exists();
    name == "meta.properties"
        || name.ends_with("-offset-checkpoint")
        || name == "bootstrap.checkpoint"
        || has("partition.metadata")
        || has("leader-epoch-checkpoint")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A temporary directory with the given entries; names that end in a slash are directories.
    struct Volume(tempfile::TempDir);

    impl Volume {
        fn with(entries: &[&str]) -> Self {
            let root = tempfile::tempdir().expect("a scratch directory");
            for entry in entries {
                let entry = root.path().join(entry);
                fs::create_dir_all(entry.parent().expect("below")).expect("a folder");
                if entry.to_string_lossy().ends_with('/') {
                    fs::create_dir_all(&entry).expect("a folder")
                } else {
                    fs::write(&entry, "words").expect("a file")
                }
            }
            Self(root)
        }

        fn check(&self) -> Result<Vec<String>, String> {
            let checked = check(&[self.0.path().to_owned()], None);
            checked.map_err(|failure| failure.message)
        }
    }

    #[test]
    fn system_files_and_startup_leftovers_are_ignored() {
        let marks = [
            "lost+found/",
            ".snapshot/daily/a",
            ".hidden",
            "$RECYCLE.BIN/a",
        ];
        let volume = Volume::with(&marks);
        fs::write(volume.0.path().join("MOUNTED"), "").expect("a sign");
        let early = Volume::with(&["lock", "manifest.toml.new", "shard-0/"]);

        assert_eq!(volume.check(), Ok(Vec::new()));
        assert_eq!(early.check(), Ok(Vec::new()));
        assert_eq!(check(&[PathBuf::from("/no/such")], None), Ok(Vec::new()));
    }

    #[test]
    fn kafka_data_is_rejected_with_a_suggested_directory() {
        for files in [
            &["meta.properties", "a"][..],
            &["orders-0/partition.metadata"],
            &["recovery-point-offset-checkpoint"],
            &["shard-0/partition.metadata"],
        ] {
            let volume = Volume::with(files);

            let refusal = volume.check().expect_err("Kafka's");

            assert!(refusal.contains("holds data of Kafka ("), "{refusal}");
            let instead = format!("such as {}-thalweg", volume.0.path().display());
            assert!(refusal.ends_with(&instead), "{refusal}");
        }
    }

    #[test]
    fn foreign_files_are_rejected_only_in_a_new_data_directory() {
        let volume = Volume::with(&["a", "b.toml", "c/d", "e", "f"]);
        let config = Volume::with(&["broker.toml"]);
        let config_path = config.0.path().join("broker.toml");

        let refusal = volume.check().expect_err("somebody's");
        let alone = check(&[config.0.path().to_owned()], Some(&config_path));
        fs::write(volume.0.path().join("manifest.toml"), "{}").expect("a file");

        assert!(refusal.contains("(a, b.toml, c and 2 more)"), "{refusal}");
        assert_eq!(alone, Ok(Vec::new()));
        assert_eq!(volume.check(), Ok(Vec::new()));
        fs::write(volume.0.path().join("meta.properties"), "").expect("a file");
        let notes = volume.check().expect("it was ours before");
        assert!(
            notes[0].contains("files of Kafka, too (meta.properties)"),
            "{notes:?}"
        );
    }
}
