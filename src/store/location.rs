//! Parses `remote.log.storage.url`. No error repeats the URL, which may be a misplaced secret.

use std::path::PathBuf;

use object_store::path::Path;

const FORMS: &str =
    "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    S3,
    Gcs,
    Azure,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Directory(PathBuf),
    Remote {
        provider: Provider,
        bucket: String,
        /// The start of every key. It may be empty.
        prefix: Path,
    },
}

impl Location {
    pub(crate) fn parse(url: &str) -> Result<Self, String> {
        let malformed = || format!("the URL must have the form {FORMS}");
        let (scheme, rest) = url.split_once("://").ok_or_else(malformed)?;
        let provider = match scheme {
            "s3" => Provider::S3,
            "gs" => Provider::Gcs,
            "az" => Provider::Azure,
            "file" if rest.starts_with('/') => return Ok(Self::Directory(rest.into())),
            "file" => return Err("the URL needs an absolute path: file:///DIRECTORY".to_owned()),
            "http" | "https" => return Err(malformed() + "; " + ENDPOINT_HINT),
            _ => return Err(malformed()),
        };
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-._".contains(it);
        let starts_well = bucket.starts_with(|it: char| it.is_ascii_alphanumeric());
        if !starts_well || !bucket.chars().all(is_allowed) {
            return Err(format!(
                "the URL must name a bucket of letters, digits, dots, hyphens and underscores; \
                 {ENDPOINT_HINT}"
            ));
        }
        let why = "the URL's prefix must not have //, a part . or .., or a control character";
        let parsed = Path::parse(prefix).ok().filter(|_| !rest.contains("//"));
        Ok(Self::Remote {
            provider,
            bucket: bucket.to_owned(),
            prefix: parsed.ok_or(why)?,
        })
    }
}

const ENDPOINT_HINT: &str = "a server's address belongs in remote.log.storage.option.endpoint";
