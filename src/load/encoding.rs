//! The two supported encodings of Produce and Fetch, and the choice between them.

use super::LoadError;
use thalweg_wire::messages::api_versions_response::ApiVersion;
use thalweg_wire::{ApiKey, WireError};

/// The wire encoding of Produce and Fetch requests and responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Produce 9 and Fetch 12: the first with compact lengths and tagged fields (KIP-482).
    Flexible,
    /// Produce 7 and Fetch 11, for brokers without the flexible versions.
    Plain,
}

/// The API versions that a broker supports, from its ApiVersions response.
pub struct SupportedVersions(pub Vec<ApiVersion>);

impl Encoding {
    /// Returns the newest encoding that the broker supports.
    pub fn of(versions: &SupportedVersions) -> Result<Self, LoadError> {
        let check = |encoding: Self| -> Result<Self, LoadError> {
            versions.check(ApiKey::Produce as i16, encoding.produce())?;
            versions.check(ApiKey::Fetch as i16, encoding.fetch())?;
            Ok(encoding)
        };
        check(Self::Flexible).or_else(|_| check(Self::Plain))
    }

    /// Returns the Produce version.
    pub fn produce(self) -> i16 {
        match self {
            Self::Flexible => 9,
            Self::Plain => 7,
        }
    }

    /// Returns the Fetch version. Both versions identify topics by name, not by id.
    pub fn fetch(self) -> i16 {
        match self {
            Self::Flexible => 12,
            Self::Plain => 11,
        }
    }

    /// Appends an array length or a byte length.
    pub fn push_count(self, out: &mut Vec<u8>, count: u32) {
        match self {
            Self::Flexible => push_uvarint(out, count + 1),
            Self::Plain => out.extend_from_slice(&count.to_be_bytes()),
        }
    }

    pub fn push_text(self, out: &mut Vec<u8>, text: &str) {
        match self {
            Self::Flexible => push_uvarint(out, text.len() as u32 + 1),
            Self::Plain => out.extend_from_slice(&(text.len() as u16).to_be_bytes()),
        }
        out.extend_from_slice(text.as_bytes());
    }

    pub fn push_null_text(self, out: &mut Vec<u8>) {
        match self {
            Self::Flexible => out.push(0),
            Self::Plain => out.extend_from_slice(&(-1_i16).to_be_bytes()),
        }
    }

    /// Appends an empty tagged-field section, in the flexible encoding only.
    pub fn push_no_tags(self, out: &mut Vec<u8>) {
        if self == Self::Flexible {
            out.push(0);
        }
    }
}

impl SupportedVersions {
    /// Fails if the broker does not support version `needed`. An empty version list allows all.
    pub fn check(&self, key: i16, needed: i16) -> Result<(), LoadError> {
        let entry = self.0.iter().find(|it| it.api_key == key);
        let has = entry.map(|it| (it.min_version, it.max_version));
        let is_supported = has.is_some_and(|(min, max)| (min..=max).contains(&needed));
        if is_supported || self.0.is_empty() {
            return Ok(());
        }
        let api = ApiKey::try_from(key).map_err(|()| WireError::UnknownApi { key })?;
        Err(LoadError::Version { api, has, needed })
    }
}

fn push_uvarint(out: &mut Vec<u8>, value: u32) {
    let mut rest = value;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}
