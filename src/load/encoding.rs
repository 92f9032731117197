//! The two supported encodings of Produce and Fetch, and the choice between them.

use super::LoadError;
use thalweg_base::varint;
use thalweg_client::Connection;
use thalweg_wire::ApiKey;

/// The wire encoding of Produce and Fetch requests and responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Produce 9 and Fetch 12: the first with compact lengths and tagged fields (KIP-482).
    Flexible,
    /// Produce 7 and Fetch 11, for brokers without the flexible versions.
    Plain,
}

impl Encoding {
    /// Returns the newest encoding that the broker supports.
    pub fn of(connection: &Connection) -> Result<Self, LoadError> {
        let check = |encoding: Self| -> Result<Self, LoadError> {
            connection.require(ApiKey::Produce as i16, encoding.produce())?;
            connection.require(ApiKey::Fetch as i16, encoding.fetch())?;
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
            Self::Flexible => varint::put(out, count + 1),
            Self::Plain => out.extend_from_slice(&count.to_be_bytes()),
        }
    }

    pub fn push_text(self, out: &mut Vec<u8>, text: &str) {
        match self {
            Self::Flexible => varint::put(out, text.len() as u32 + 1),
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
