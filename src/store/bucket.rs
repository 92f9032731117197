//! A configured store, and its operations as futures.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{GetOptions, GetResultPayload, ObjectStore, ObjectStoreExt};

use crate::causes::{Secrets, TIMEOUT, is_missing_object};
use crate::location::{Location, Provider};
use crate::providers::{self, Remote};
use thalweg_runtime::store::{STORE_TIMEOUT, StoreError, StoreOp, StoreOutput, StoreResult};

/// The end of the largest range that is requested. Servers parse it as a signed number.
const RANGE_END_MAX: u64 = i64::MAX as u64;

/// The settings of a store.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct BucketConfig {
    pub url: String,
    /// The NAME and the value of each `remote.log.storage.option.NAME`.
    pub options: Vec<(String, String)>,
    /// The environment, in which each provider finds its usual variables.
    pub variables: Vec<(String, String)>,
    /// Whether a client without other credentials may ask the machine's metadata service.
    pub allows_metadata_service: bool,
}

/// A store whose settings are valid. It has no thread, and has not touched the network.
#[derive(Clone)]
pub struct Bucket {
    backend: Backend,
    prefix: Path,
    secrets: Secrets,
}

#[derive(Clone)]
enum Backend {
    Directory(PathBuf),
    Remote(Remote),
}

impl Bucket {
    /// Validates the settings, and reads the files of credentials that they name.
    ///
    /// # Errors
    /// The URL is malformed, or an option is unknown or invalid.
    pub fn open(config: &BucketConfig) -> Result<Self, String> {
        let (provider, bucket, prefix) = match Location::parse(&config.url)? {
            Location::Directory(path) => return Self::of_directory(path, config),
            Location::Remote {
                provider,
                bucket,
                prefix,
            } => (provider, bucket, prefix),
        };
        let (remote, secrets) = match provider {
            Provider::S3 => providers::open::<AmazonS3ConfigKey>(&bucket, config),
            Provider::Gcs => providers::open::<GoogleConfigKey>(&bucket, config),
            Provider::Azure => providers::open::<AzureConfigKey>(&bucket, config),
        }?;
        Ok(Self {
            backend: Backend::Remote(remote),
            prefix,
            secrets,
        })
    }

    fn of_directory(path: PathBuf, config: &BucketConfig) -> Result<Self, String> {
        if let Some((name, _)) = config.options.first() {
            let name = name.escape_debug();
            return Err(format!(
                "remote.log.storage.option.{name} is not an option of file://, which has none"
            ));
        }
        Ok(Self {
            backend: Backend::Directory(path),
            prefix: Path::default(),
            secrets: Secrets::default(),
        })
    }

    /// Returns the directory of a `file://` URL. Requests fail while it does not exist.
    pub fn directory(&self) -> Option<&std::path::Path> {
        match &self.backend {
            Backend::Directory(path) => Some(path),
            Backend::Remote(_) => None,
        }
    }

    /// Returns the error of every request, if there are no credentials.
    pub fn missing_credentials(&self) -> Option<&str> {
        match &self.backend {
            Backend::Remote(Err(message)) => Some(message),
            Backend::Remote(Ok(_)) | Backend::Directory(_) => None,
        }
    }

    pub(crate) async fn perform(&self, op: StoreOp) -> StoreResult {
        let client = &*in_time(self.client()).await??;
        match op {
            StoreOp::Put { key, body } => {
                let (path, payload) = (self.path(&key)?, body.into_pieces().into_iter().collect());
                self.finish(client.put(&path, payload)).await?;
                Ok(StoreOutput::Done)
            }
            StoreOp::Get { key, range } => {
                match in_time(read(client, &self.path(&key)?, range)).await? {
                    Ok(bytes) => Ok(StoreOutput::Bytes(bytes)),
                    Err(error) if is_missing_object(&error) => Err(StoreError::NotFound),
                    Err(error) => Err(self.failure(&error)),
                }
            }
            StoreOp::List { prefix, count_max } => {
                let (mut objects, mut listed) = (client.list(Some(&self.path(&prefix)?)), vec![]);
                while listed.len() < count_max
                    && let Some(object) = self.finish(objects.try_next()).await?
                {
                    listed.extend(self.key(&object.location).map(|key| (key, object.size)));
                }
                Ok(StoreOutput::Listing(listed))
            }
            StoreOp::Delete { key } => match in_time(client.delete(&self.path(&key)?)).await? {
                Err(error) if !is_missing_object(&error) => Err(self.failure(&error)),
                Ok(()) | Err(_) => Ok(StoreOutput::Done),
            },
            _ => Err(StoreError::Failed("the operation is unknown".to_owned())),
        }
    }

    /// Returns the names that follow `prefix` in keys, and are followed by a further slash.
    pub(crate) async fn folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let (client, path) = (in_time(self.client()).await??, self.path(prefix)?);
        let listed = self.finish(client.list_with_delimiter(Some(&path))).await?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    async fn client(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let path = match &self.backend {
            Backend::Remote(remote) => return remote.clone().map_err(StoreError::Failed),
            Backend::Directory(path) => path.clone(),
        };
        // Each request looks for the directory. Otherwise a missing one would seem empty.
        let opened = tokio::task::spawn_blocking(move || LocalFileSystem::new_with_prefix(path));
        let opened = opened.await.map_err(object_store::Error::from).flatten();
        let files = opened.map_err(|error| {
            let cause = self.secrets.describe(&error);
            StoreError::Failed(format!("cannot open the store's directory: {cause}"))
        })?;
        Ok(Arc::new(
            files.with_fsync(true).with_automatic_cleanup(true),
        ))
    }

    fn path(&self, key: &str) -> Result<Path, StoreError> {
        let path = match self.prefix.as_ref() {
            "" => Path::parse(key),
            prefix => Path::parse(format!("{prefix}/{key}")),
        };
        path.map_err(|_| StoreError::Failed(format!("the key {key:?} is malformed")))
    }

    fn key(&self, path: &Path) -> Option<String> {
        let key = path.as_ref().strip_prefix(self.prefix.as_ref())?;
        Some(key.strip_prefix('/').unwrap_or(key).to_owned())
    }

    async fn finish<T>(
        &self,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, StoreError> {
        in_time(request).await?.map_err(|it| self.failure(&it))
    }

    fn failure(&self, error: &object_store::Error) -> StoreError {
        StoreError::Failed(self.secrets.describe(error))
    }
}

async fn in_time<T>(request: impl Future<Output = T>) -> Result<T, StoreError> {
    let result = tokio::time::timeout(Duration::from_nanos(STORE_TIMEOUT.0), request).await;
    result.map_err(|_| StoreError::Failed(TIMEOUT.to_owned()))
}

/// Reads the part of `range` that the object has, into one allocation of that size.
async fn read(
    client: &dyn ObjectStore,
    path: &Path,
    range: Range<u64>,
) -> object_store::Result<Bytes> {
    let start = range.start.min(RANGE_END_MAX - 1);
    // HTTP has no empty range, and the request must still notice a missing object.
    let requested = start..range.end.clamp(start + 1, RANGE_END_MAX);
    let options = GetOptions::new().with_range(Some(requested));
    let found = match client.get_opts(path, options).await {
        Ok(_) if range.is_empty() => return Ok(Bytes::new()),
        Ok(found) => found,
        // Providers differ in their error for a range that begins at or after the object's end.
        Err(error) if error.to_string().to_ascii_lowercase().contains("range") => {
            return match client.head(path).await {
                Ok(object) if object.size <= start => Ok(Bytes::new()),
                Ok(_) | Err(_) => Err(error),
            };
        }
        Err(error) => return Err(error),
    };
    let GetResultPayload::Stream(mut pieces) = found.payload else {
        return found.bytes().await;
    };
    let length = (found.range.end - found.range.start) as usize;
    let mut bytes = Vec::with_capacity(length);
    while let Some(piece) = pieces.try_next().await?
        && bytes.len() + piece.len() <= length
    {
        bytes.extend_from_slice(&piece);
    }
    if bytes.len() != length {
        let source = "the store's response has the wrong length".into();
        return Err(object_store::Error::Generic { store: "", source });
    }
    Ok(bytes.into())
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bucket")
    }
}

impl fmt::Debug for BucketConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BucketConfig")
    }
}
