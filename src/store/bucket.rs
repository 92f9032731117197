//! A configured store, and its operations as futures.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::AzureConfigKey;
use object_store::gcp::GoogleConfigKey;
use object_store::list::PaginatedListOptions;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    GetOptions, GetResult, GetResultPayload, ObjectStore, ObjectStoreExt, PutPayload,
};

use crate::causes::{Secrets, is_missing_object};
use crate::deadline::Deadlines;
use crate::location::{Location, Provider};
use crate::providers::{self, Remote};
use thalweg_runtime::store::{StoreError, StoreOp, StoreOutput, StoreResult};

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
    deadlines: Arc<Deadlines>,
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
        let (remote, secrets, deadlines) = match provider {
            Provider::S3 => providers::open::<AmazonS3ConfigKey>(&bucket, config),
            Provider::Gcs => providers::open::<GoogleConfigKey>(&bucket, config),
            Provider::Azure => providers::open::<AzureConfigKey>(&bucket, config),
        }?;
        Ok(Self {
            backend: Backend::Remote(remote),
            prefix,
            secrets,
            deadlines: Arc::new(deadlines),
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
            deadlines: Arc::new(Deadlines::new(false)),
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
        let client = &*self.client().await?;
        match op {
            StoreOp::Put { key, body } => {
                let (path, payload) = (self.path(&key)?, PutPayload::from_iter(body.into_pieces()));
                let (bytes, put) = (payload.content_length(), client.put(&path, payload));
                (self.deadlines.upload(bytes, put).await?).map_err(|it| self.failure(&it))?;
                Ok(StoreOutput::Done)
            }
            StoreOp::Get { key, range } => {
                let bytes = self.read(client, &self.path(&key)?, range).await?;
                Ok(StoreOutput::Bytes(bytes))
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
            StoreOp::Delete { key } => {
                match self
                    .deadlines
                    .in_time(client.delete(&self.path(&key)?))
                    .await?
                {
                    Err(error) if !is_missing_object(&error) => Err(self.failure(&error)),
                    Ok(()) | Err(_) => Ok(StoreOutput::Done),
                }
            }
            _ => Err(StoreError::Failed("the operation is unknown".to_owned())),
        }
    }

    /// Returns the names that follow `prefix` in keys, and are followed by a further slash.
    pub(crate) async fn folders(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let (client, path) = (self.client().await?, self.path(prefix)?);
        let listed = self.finish(client.list_with_delimiter(Some(&path))).await?;
        let names = listed.common_prefixes.iter().filter_map(Path::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Returns whether a listing of `prefix`, which has two objects, continues after a page of one.
    /// The library takes a page without a continuation token for the last.
    pub(crate) async fn continues_listings(&self, prefix: &str) -> Result<bool, StoreError> {
        let Backend::Remote(Ok(client)) = &self.backend else {
            return Ok(true);
        };
        let options = PaginatedListOptions {
            max_keys: Some(1),
            ..PaginatedListOptions::default()
        };
        let prefix = format!("{}/", self.path(prefix)?);
        let page = self
            .finish(client.list_paginated(Some(&prefix), options))
            .await?;
        Ok(page.page_token.is_some() || page.result.objects.len() > 1)
    }

    async fn client(&self) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let path = match &self.backend {
            Backend::Remote(Ok(client)) => return Ok(client.clone()),
            Backend::Remote(Err(why)) => return Err(StoreError::Failed(why.clone())),
            Backend::Directory(path) => path.clone(),
        };
        // Each request looks for the directory. Otherwise a missing one would seem empty.
        let opened = tokio::task::spawn_blocking(move || LocalFileSystem::new_with_prefix(path));
        let opened = self.deadlines.in_time(opened).await?;
        let opened = opened.map_err(object_store::Error::from).flatten();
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
        (self.deadlines.in_time(request).await?).map_err(|it| self.failure(&it))
    }

    fn failure(&self, error: &object_store::Error) -> StoreError {
        StoreError::Failed(self.secrets.describe(error))
    }

    /// Reads the part of `range` that the object has, into one allocation of that size. Each piece
    /// has its own deadline, so that a slow link makes progress.
    async fn read(
        &self,
        client: &dyn ObjectStore,
        path: &Path,
        range: Range<u64>,
    ) -> Result<Bytes, StoreError> {
        let found = match self.deadlines.in_time(open(client, path, range)).await? {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Bytes::new()),
            Err(error) if is_missing_object(&error) => return Err(StoreError::NotFound),
            Err(error) => return Err(self.failure(&error)),
        };
        let GetResultPayload::Stream(mut pieces) = found.payload else {
            return self.finish(found.bytes()).await;
        };
        let length = (found.range.end - found.range.start) as usize;
        let mut bytes = Vec::with_capacity(length);
        while let Some(piece) = self.finish(pieces.try_next()).await?
            && bytes.len() + piece.len() <= length
        {
            bytes.extend_from_slice(&piece);
        }
        if bytes.len() != length {
            let message = "the store's response has the wrong length";
            return Err(StoreError::Failed(message.to_owned()));
        }
        Ok(bytes.into())
    }
}

/// Requests a range of an object. Returns `None` if the object has none of its bytes.
async fn open(
    client: &dyn ObjectStore,
    path: &Path,
    range: Range<u64>,
) -> object_store::Result<Option<GetResult>> {
    let start = range.start.min(RANGE_END_MAX - 1);
    // HTTP has no empty range, and the request must still notice a missing object.
    let requested = start..range.end.clamp(start + 1, RANGE_END_MAX);
    let options = GetOptions::new().with_range(Some(requested));
    match client.get_opts(path, options).await {
        Ok(found) => Ok((!range.is_empty()).then_some(found)),
        // Providers differ in their error for a range that begins at or after the object's end.
        Err(error) if error.to_string().to_ascii_lowercase().contains("range") => {
            match client.head(path).await {
                Ok(object) if object.size <= start => Ok(None),
                Ok(_) | Err(_) => Err(error),
            }
        }
        Err(error) => Err(error),
    }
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
