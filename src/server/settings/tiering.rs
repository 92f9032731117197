//! The settings of tiered storage: whether it is on, and the bucket that they name.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use thalweg_admin::BrokerConfig;
use thalweg_admin::tier_table::{METADATA_CREDENTIALS, STORE_OPTION, STORE_URL, SYSTEM_ENABLE};
use thalweg_base::failure::Failure;
use thalweg_store::{Bucket, BucketConfig};

use super::Settings;
use crate::config_file::{self, KeyPositions};

/// The mode bit of directories that all users share, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Returns the bucket that `remote.log.storage.url` names, if that is set. The provider's usual
/// environment variables apply. There is no network access.
///
/// # Errors
/// The URL is malformed, or an option is unknown or invalid.
pub fn open_bucket(broker: &BrokerConfig) -> Result<Option<Bucket>, Failure> {
    let Some(url) = url(broker) else {
        return Ok(None);
    };
    let (options, variables) = (broker.security.store_options(), std::env::vars_os());
    let mut config = BucketConfig::default();
    config.url = url.to_owned();
    config.options = Vec::from_iter(options.map(|it| (it.0.to_owned(), it.1.to_owned())));
    config.variables =
        Vec::from_iter(variables.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }));
    config.allows_metadata_service = broker.is_on(METADATA_CREDENTIALS);
    let opened = Bucket::open(&config);
    opened
        .map(Some)
        .map_err(|why| Failure::config(format!("{STORE_URL}: {why}")))
}

/// Returns the store's URL, unless it is missing or empty.
pub fn url(broker: &BrokerConfig) -> Option<&str> {
    broker.given(STORE_URL).filter(|url| !url.is_empty())
}

impl Settings {
    /// Opens the bucket, and sets the key by which the shards know that there is one.
    pub(super) fn with_tiering(
        mut self,
        is_dev: bool,
        positions: &KeyPositions,
    ) -> Result<Self, Failure> {
        let broker = &self.broker;
        if broker.given(SYSTEM_ENABLE).is_some() && !broker.is_on(SYSTEM_ENABLE) {
            let note = |_| format!("{STORE_URL} has no effect, because {SYSTEM_ENABLE} is false");
            self.notes.extend(url(broker).map(note));
            return Ok(self);
        }
        let Some(bucket) = positions.annotate(&[STORE_URL], open_bucket(broker))? else {
            if broker.is_on(SYSTEM_ENABLE) {
                let refusal = Failure::config(format!(
                    "{SYSTEM_ENABLE} is true, so set {STORE_URL} to a bucket, such as \
                     s3://BUCKET/PREFIX; Kafka's storage plugins are not used"
                ));
                return positions.annotate(&[SYSTEM_ENABLE], Err(refusal));
            }
            let note = |_| format!("{STORE_OPTION}.* has no effect without {STORE_URL}");
            (self.notes).extend(broker.security.store_options().next().map(note));
            return Ok(self);
        };
        if let Some(directory) = bucket.directory() {
            positions.annotate(&[STORE_URL], self.check_store_directory(directory, is_dev))?;
        }
        let note = |why| format!("tiered storage cannot use its bucket: {why}");
        self.notes.extend(bucket.missing_credentials().map(note));
        config_file::set(&mut self.broker, SYSTEM_ENABLE, "true").map_err(Failure::config)?;
        self.bucket = Some(bucket);
        Ok(self)
    }

    fn check_store_directory(&self, directory: &Path, is_dev: bool) -> Result<(), Failure> {
        if self.peers.is_some() && !is_dev {
            return Err(Failure::config(format!(
                "{STORE_URL}: all nodes of a cluster must see the same objects, so use s3://, \
                 gs:// or az://; file:// is accepted for a trial on one machine, with --dev"
            )));
        }
        let directory = resolved(directory);
        match (self.directories.iter()).find(|data| directory.starts_with(resolved(data))) {
            Some(data) => Err(Failure::config(format!(
                "{STORE_URL} is inside the data directory {}; choose a directory outside it",
                data.display()
            ))),
            None => Ok(()),
        }
    }

    /// Creates the directory of a `file://` URL. A failure is a note, like any outage of the store.
    pub(crate) fn create_store_directory(&mut self) {
        if let Some(directory) = self.bucket.as_ref().and_then(Bucket::directory)
            && let Err(error) = create_private(directory)
        {
            let path = directory.display();
            (self.notes).push(format!("tiered storage cannot prepare {path}: {error}"));
        }
    }
}

/// Creates a directory that only this user can enter, because its objects get the default mode. An
/// existing one that all users can enter is closed too, unless it has other files than a bucket's.
fn create_private(directory: &Path) -> io::Result<()> {
    (DirBuilder::new().recursive(true).mode(0o700)).create(directory)?;
    let mode = fs::metadata(directory)?.permissions().mode();
    if mode & 0o007 == 0 {
        return Ok(());
    }
    let is_of_bucket = |name: &str| {
        let is_topic = name.len() == 32 && name.bytes().all(|it| it.is_ascii_hexdigit());
        is_topic || ["identity", "lost+found"].contains(&name)
    };
    let is_shared = mode & STICKY != 0
        || (fs::read_dir(directory)?.flatten())
            .any(|it| !it.file_name().to_str().is_some_and(is_of_bucket));
    if is_shared {
        return Err(io::Error::other(
            "it has other uses, and all users can read its records; run 'chmod o-rwx' on it",
        ));
    }
    fs::set_permissions(directory, Permissions::from_mode(0o700))
}

/// Returns the absolute form of a path that need not exist, without symbolic links and `..`.
fn resolved(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in (std::path::absolute(path).unwrap_or_else(|_| path.to_owned())).components() {
        match part {
            Component::ParentDir => drop(resolved.pop()),
            _ => resolved.push(part),
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::super::flags::tests::options;
    use super::*;

    const PEERS: [&str; 4] = ["--node-id", "1", "--peers", "localhost:1,localhost:2"];
    const DIRECTORY: (&str, &str) = (STORE_URL, "file:///absent/tier");

    fn is_on(flags: &[&str], overrides: &[(&str, &str)]) -> Result<bool, String> {
        let settings = Settings::resolve(&options(flags, overrides)).map_err(|it| it.message)?;
        assert_eq!(
            settings.broker.is_on(SYSTEM_ENABLE),
            settings.bucket.is_some()
        );
        Ok(settings.bucket.is_some())
    }

    #[test]
    fn a_url_turns_tiering_on_unless_it_is_turned_off() {
        assert_eq!(is_on(&[], &[]), Ok(false));
        assert_eq!(is_on(&[], &[(STORE_URL, "")]), Ok(false));
        assert_eq!(is_on(&[], &[DIRECTORY]), Ok(true));
        assert_eq!(
            is_on(&[], &[DIRECTORY, (SYSTEM_ENABLE, "false")]),
            Ok(false)
        );
        assert_eq!(
            is_on(&[&PEERS[..], &["--dev"]].concat(), &[DIRECTORY]),
            Ok(true)
        );
    }

    #[test]
    fn a_buckets_directory_is_closed_to_other_users_unless_it_has_other_uses() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let path = scratch.path().join("bucket");
        let prepare = || {
            let is_ok = create_private(&path).is_ok();
            let mode = fs::metadata(&path).expect("it exists").permissions().mode();
            (is_ok, mode & 0o777)
        };
        assert_eq!(prepare(), (true, 0o700));

        for (entry, before, expected) in [
            ("identity", 0o755, (true, 0o700)),
            ("b94c0e68bb8744b3b2273b48b6c72d26", 0o777, (true, 0o700)),
            ("lost+found", 0o750, (true, 0o750)),
            ("photos", 0o755, (false, 0o755)),
        ] {
            fs::create_dir(path.join(entry)).expect("ours");
            fs::set_permissions(&path, Permissions::from_mode(before)).expect("ours");

            assert_eq!(prepare(), expected, "{entry}");
        }
    }

    #[test]
    fn settings_that_can_never_work_are_refused() {
        let option = ("remote.log.storage.option.regoin", "hunter2");
        for (flags, overrides, expected) in [
            (&[][..], &[(SYSTEM_ENABLE, "true")][..], "so set"),
            (&[], &[(STORE_URL, "bucket")], "must have the form"),
            (&[], &[(STORE_URL, "s3://b"), option], "regoin is not an"),
            (&PEERS, &[DIRECTORY], "with --dev"),
            (&["--data-dir", "/absent"], &[DIRECTORY], "inside the data"),
            (&["--data-dir", "/absent/x/.."], &[DIRECTORY], "inside"),
        ] {
            let message = is_on(flags, overrides).expect_err(expected);

            assert!(message.contains(expected), "{message}");
            assert!(!message.contains("hunter2"), "{message}");
        }
    }
}
