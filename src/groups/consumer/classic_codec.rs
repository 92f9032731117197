//! The embedded consumer protocol: subscriptions and assignments of classic members.
//!
//! Source: Kafka's `ConsumerProtocolSubscription` and `ConsumerProtocolAssignment`.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use crate::codec::{Reader, put_text, read_list};
use crate::subscription;

/// Partition indexes by topic name.
pub type Named = Vec<(Arc<str>, Vec<i32>)>;

/// The first subscription version with owned partitions.
const OWNED_SINCE: i16 = 1;
const RACK_SINCE: i16 = 3;
/// The highest known version. Later versions only append fields.
const VERSION_MAX: i16 = 3;

/// A decoded `ConsumerProtocolSubscription`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub version: i16,
    pub topics: BTreeSet<Arc<str>>,
    /// The partitions kept during a cooperative rebalance. Empty with the eager protocol.
    pub owned: Named,
    pub rack: Option<Arc<str>>,
}

impl Subscription {
    /// Parses a subscription, or returns `None` if malformed. Fields after the topics are optional.
    pub fn read(metadata: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(metadata);
        let mut topics = BTreeSet::new();
        let version =
            subscription::read(&mut reader, &mut topics).filter(|version| *version >= 0)?;
        let more = read_optional_fields(&mut reader, version);
        let (owned, rack) = more.unwrap_or_default();
        Some(Self {
            version,
            topics,
            owned,
            rack,
        })
    }
}

fn read_optional_fields(
    reader: &mut Reader<'_>,
    version: i16,
) -> Option<(Named, Option<Arc<str>>)> {
    skip_user_data(reader)?;
    if version < OWNED_SINCE {
        return None;
    }
    let owned = read_named(reader)?;
    if version < RACK_SINCE {
        return Some((owned, None));
    }
    // Skip the generation id.
    reader.i32()?;
    let rack = reader.text()?.map(Arc::from);
    Some((owned, rack))
}

/// Skips the assignor's user data. Returns true if it is non-empty.
fn skip_user_data(reader: &mut Reader<'_>) -> Option<bool> {
    let length = reader.i32()?;
    match usize::try_from(length) {
        Ok(length) => reader.take(length).map(|data| !data.is_empty()),
        // A null.
        Err(_) => Some(false),
    }
}

fn read_named(reader: &mut Reader<'_>) -> Option<Named> {
    read_list(reader, |reader| {
        Some((reader.text()??.into(), read_list(reader, Reader::i32)?))
    })
}

/// Parses an assignment. Returns `None` if it is malformed or has a custom assignor's user data.
pub fn read_assignment(assignment: &[u8]) -> Option<Named> {
    if assignment.is_empty() {
        return Some(Named::new());
    }
    let mut reader = Reader::new(assignment);
    reader.i16()?;
    let named = read_named(&mut reader)?;
    (!skip_user_data(&mut reader)?).then_some(named)
}

/// Encodes an assignment for a member whose subscription has this version.
pub fn write_assignment(version: i16, named: &Named) -> Bytes {
    let mut out = Vec::new();
    out.put_i16(version.min(VERSION_MAX));
    out.put_i32(named.len() as i32);
    for (topic, numbers) in named {
        put_text(&mut out, topic);
        out.put_i32(numbers.len() as i32);
        for number in numbers {
            out.put_i32(*number);
        }
    }
    // Null user data.
    out.put_i32(-1);
    out.into()
}
