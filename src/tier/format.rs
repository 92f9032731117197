//! The content of an object: unchanged batches, as in a Kafka segment file, and then a footer.
//!
//! Numbers are big-endian, and texts and lists begin with their length as a u32. A start marker is
//! an object without batches.
//!
//! ```text
//! topic, key          texts
//! chunks              each: bytes u32, first i64, end i64, time_max i64, CRC-32C u32
//! gaps                each: first i64, end i64
//! aborted             each: producer i64, first i64, last i64
//! length              u32, of the fields above
//! version             u32
//! checksum            u32, CRC-32C of the footer up to here
//! magic               "THWT"
//! ```
//!
//! Every later version keeps the last four fields.

use std::fmt;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};

use thalweg_base::crc::crc32c;
use thalweg_log::{Aborted, Offset};

/// The version of the objects that this release writes.
pub const FORMAT_VERSION: u32 = 1;

/// The last bytes of an object that a reader should fetch first. They hold the whole footer, unless
/// the object has hundreds of aborted transactions.
pub const FOOTER_GUESS_BYTES: u32 = 16 << 10;

const MAGIC: [u8; 4] = *b"THWT";
const TRAILER_BYTES: usize = 16;
const CHUNK_ENTRY_BYTES: usize = 32;

/// Adjacent whole batches of an object: the unit that is verified and served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Chunk {
    pub position: u32,
    pub bytes: u32,
    /// The base offset of the first batch.
    pub first: Offset,
    /// The offset after the last batch.
    pub end: Offset,
    pub time_max: i64,
    pub crc: u32,
}

/// The description at the end of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Footer {
    /// The name that the topic had, for `thalweg tier list`.
    pub topic: String,
    /// The object's own key, by which a reader notices one that was stored under another.
    pub key: String,
    pub chunks: Vec<Chunk>,
    /// The offsets that were damaged on every replica. No chunk spans one of them.
    pub gaps: Vec<Range<Offset>>,
    /// The aborted transactions that overlap the object, sorted by first offset.
    pub aborted: Vec<Aborted>,
}

/// The reason why the end of an object yields no footer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FooterError {
    /// The footer takes this many of the object's last bytes, and fewer were given.
    Longer(u32),
    Damaged,
    /// The footer is intact, and has this unknown version.
    Version(u32),
}

impl Chunk {
    /// Returns the place of the chunk in its object.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.bytes)
    }

    pub fn is_intact(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.bytes as usize && crc32c(bytes) == self.crc
    }
}

impl Footer {
    /// Returns the size of the object's batches, which is where the footer begins.
    pub fn batches_bytes(&self) -> u32 {
        self.chunks.last().map_or(0, |it| it.position + it.bytes)
    }

    /// Returns the length of `encode`.
    pub(super) fn encoded_bytes(&self) -> usize {
        let texts = 4 + self.topic.len() + 4 + self.key.len();
        let lists = self.chunks.len() * CHUNK_ENTRY_BYTES + self.gaps.len() * 16;
        texts + 3 * 4 + lists + self.aborted.len() * 24 + TRAILER_BYTES
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_bytes());
        for text in [&self.topic, &self.key] {
            out.put_u32(text.len() as u32);
            out.put_slice(text.as_bytes());
        }
        out.put_u32(self.chunks.len() as u32);
        for chunk in &self.chunks {
            out.put_u32(chunk.bytes);
            out.put_i64(chunk.first.0);
            out.put_i64(chunk.end.0);
            out.put_i64(chunk.time_max);
            out.put_u32(chunk.crc);
        }
        out.put_u32(self.gaps.len() as u32);
        for gap in &self.gaps {
            out.put_i64(gap.start.0);
            out.put_i64(gap.end.0);
        }
        out.put_u32(self.aborted.len() as u32);
        for aborted in &self.aborted {
            out.put_i64(aborted.producer);
            out.put_i64(aborted.first.0);
            out.put_i64(aborted.last.0);
        }
        out.put_u32(out.len() as u32);
        out.put_u32(FORMAT_VERSION);
        out.put_u32(crc32c(&out));
        out.put_slice(&MAGIC);
        assert_eq!(out.len(), self.encoded_bytes(), "the key has another size");
        out.into()
    }

    /// Parses `tail`, the last bytes of the object that is listed with `key` and `object_bytes`.
    ///
    /// # Errors
    /// See `FooterError`.
    pub fn parse(tail: &[u8], key: &str, object_bytes: u64) -> Result<Self, FooterError> {
        let split = tail.split_last_chunk::<TRAILER_BYTES>();
        let trailer = split.filter(|it| it.1.ends_with(&MAGIC));
        let mut trailer = &trailer.ok_or(FooterError::Damaged)?.1[..];
        let (length, version, crc) = (trailer.get_u32(), trailer.get_u32(), trailer.get_u32());
        let bytes = length.saturating_add(TRAILER_BYTES as u32);
        if u64::from(bytes) > object_bytes {
            return Err(FooterError::Damaged);
        }
        let start = tail.len().checked_sub(bytes as usize);
        let footer = &tail[start.ok_or(FooterError::Longer(bytes))?..];
        if crc32c(&footer[..footer.len() - 8]) != crc {
            return Err(FooterError::Damaged);
        }
        if version != FORMAT_VERSION {
            return Err(FooterError::Version(version));
        }
        let is_this_object = |it: &Self| {
            it.key == key && u64::from(it.batches_bytes()) + u64::from(bytes) == object_bytes
        };
        let footer = Self::decode(&footer[..length as usize]).filter(is_this_object);
        footer.ok_or(FooterError::Damaged)
    }

    fn decode(mut fields: &[u8]) -> Option<Self> {
        let fields = &mut fields;
        let (topic, key) = (read_text(fields)?, read_text(fields)?);
        let (mut position, mut end) = (0_u32, Offset(0));
        let chunks = read_list(fields, |fields| {
            let chunk = Chunk {
                position,
                bytes: fields.try_get_u32().ok()?,
                first: read_offset(fields)?,
                end: read_offset(fields)?,
                time_max: fields.try_get_i64().ok()?,
                crc: fields.try_get_u32().ok()?,
            };
            let is_in_order = end <= chunk.first && chunk.first < chunk.end;
            (position, end) = (position.checked_add(chunk.bytes)?, chunk.end);
            is_in_order.then_some(chunk)
        })?;
        let gaps = read_list(fields, |it| Some(read_offset(it)?..read_offset(it)?))?;
        let aborted = read_list(fields, |fields| {
            Some(Aborted {
                producer: fields.try_get_i64().ok()?,
                first: read_offset(fields)?,
                last: read_offset(fields)?,
            })
        })?;
        fields.is_empty().then_some(Self {
            topic,
            key,
            chunks,
            gaps,
            aborted,
        })
    }
}

fn read_offset(fields: &mut &[u8]) -> Option<Offset> {
    fields.try_get_i64().ok().map(Offset)
}

fn read_text(fields: &mut &[u8]) -> Option<String> {
    let length = fields.try_get_u32().ok()? as usize;
    String::from_utf8(fields.split_off(..length)?.to_vec()).ok()
}

fn read_list<T>(
    fields: &mut &[u8],
    mut read: impl FnMut(&mut &[u8]) -> Option<T>,
) -> Option<Vec<T>> {
    let count = fields.try_get_u32().ok()?;
    (0..count).map(|_| read(fields)).collect()
}

impl fmt::Display for FooterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Longer(bytes) => write!(f, "its footer has {bytes} bytes, and fewer were read"),
            Self::Damaged => f.write_str("it is damaged, or was written under another key"),
            Self::Version(version) => write!(
                f,
                "it has format version {version}, which needs a newer version of Thalweg"
            ),
        }
    }
}

impl std::error::Error for FooterError {}
