//! The records of `__consumer_offsets`, in Kafka's format so that each side can read the other's.
//!
//! A key starts with the record type: 0 and 1 for a committed offset, 2 for a classic group, 11 for
//! a share group id (`claims`). The other types belong to consumer and streams groups (see their
//! `record_codec`). A classic group is written as version 3. An offset is written as version 4 with
//! a topic id, version 3 without, and version 1 if it has an explicit expiration time. All versions
//! can be read (4 and later are flexible). Source: Kafka's `OffsetCommitKey`, `OffsetCommitValue`,
//! `GroupMetadataKey`, `GroupMetadataValue`.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use uuid::Uuid;

use super::codec::{
    Reader, key_of, put_bytes, put_compact, put_nullable, put_only_tag, put_text, read_list,
};
use super::consumer::ConsumerRecord;
use super::request::{GroupId, MemberId, TopicPartition};
use super::streams;
use thalweg_base::WallMs;

/// The record type of Kafka's `ShareGroupMetadataKey`.
const CLAIM: i16 = 11;

/// The tag of the topic id field in `OffsetCommitValue`.
const TOPIC_ID_TAG: u32 = 0;

/// Estimated size of a record, excluding names and values.
const RECORD_BYTES: usize = 64;

/// An encoded record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Bytes,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// A decoded `__consumer_offsets` record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Encoded classic group metadata, or `None` if the group was deleted or changed type.
    Group {
        group: GroupId,
        value: Option<Bytes>,
    },
    /// One of the records of a consumer group.
    Part {
        group: GroupId,
        part: ConsumerRecord,
    },
    /// Reserves a group id for a share group, or releases it if `is_there` is false.
    Claim { group: GroupId, is_there: bool },
    /// One of the records of a streams group.
    Streams {
        group: GroupId,
        part: streams::StreamsRecord,
    },
    /// A committed offset, or its tombstone if `value` is `None`.
    Offset {
        group: GroupId,
        place: TopicPartition,
        value: Option<Committed>,
    },
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    /// The leader epoch, or -1 if the client did not know it.
    pub leader_epoch: i32,
    /// The client's commit metadata, or `None` if empty.
    pub metadata: Option<Arc<str>>,
    pub at: WallMs,
    /// The explicit expiration time set by clients before Kafka 2.1 (`retention_time_ms`).
    pub expires: Option<WallMs>,
}

/// The persisted state of a classic group (Kafka's `GroupMetadataValue`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupRecord {
    pub protocol_type: Option<Arc<str>>,
    pub generation: i32,
    pub protocol: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    pub since: Option<WallMs>,
    pub members: Vec<MemberRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberRecord {
    pub member: MemberId,
    pub instance: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

impl Change {
    /// Returns the id of the group that the record belongs to.
    pub fn group(&self) -> &GroupId {
        match self {
            Self::Group { group, .. }
            | Self::Part { group, .. }
            | Self::Claim { group, .. }
            | Self::Streams { group, .. }
            | Self::Offset { group, .. } => group,
        }
    }

    /// Returns true for a group metadata tombstone, which must be rewritten after a failed write.
    /// Offsets and share group claims are excluded because their clients retry.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Self::Group { value, .. } => value.is_none(),
            Self::Part { part, .. } => part.is_tombstone(),
            Self::Streams { part, .. } => part.is_tombstone(),
            Self::Claim { .. } | Self::Offset { .. } => false,
        }
    }

    /// Returns the approximate encoded size.
    pub fn size(&self) -> usize {
        let payload = match self {
            Self::Group { value, .. } => value.as_ref().map_or(0, Bytes::len),
            Self::Part { part, .. } => part.size(),
            Self::Claim { .. } => 0,
            Self::Streams { part, .. } => part.size(),
            Self::Offset { place, value, .. } => {
                let metadata = value.as_ref().and_then(|value| value.metadata.as_ref());
                place.0.len() + metadata.map_or(0, |text| text.len())
            }
        };
        RECORD_BYTES + self.group().len() + payload
    }

    /// Returns the topic name if this record commits an offset.
    pub(super) fn committed_topic(&self) -> Option<&str> {
        match self {
            Self::Offset { place, value, .. } if value.is_some() => Some(&place.0),
            _ => None,
        }
    }

    pub fn encode(&self) -> Record {
        self.encode_with(None)
    }

    /// Encodes the record. `topic_id` is stored with a committed offset.
    pub(super) fn encode_with(&self, topic_id: Option<Uuid>) -> Record {
        match self {
            Self::Group { group, value } => Record {
                key: key_of(2, group, None).into(),
                value: value.clone(),
            },
            Self::Part { group, part } => part.encode(group),
            Self::Claim { group, is_there } => Record {
                key: key_of(CLAIM, group, None).into(),
                value: is_there.then(claim),
            },
            Self::Streams { group, part } => part.encode(group),
            Self::Offset {
                group,
                place,
                value,
            } => {
                let mut key = key_of(1, group, Some(&place.0));
                key.put_i32(place.1);
                Record {
                    key: key.into(),
                    value: value.as_ref().map(|value| value.encode(topic_id)),
                }
            }
        }
    }

    /// Decodes a record. Returns `None` if it is malformed or of an unknown type.
    pub fn decode(key: &[u8], value: Option<Bytes>) -> Option<Self> {
        let mut at = Reader::new(key);
        match at.i16()? {
            0 | 1 => {
                let group = at.text()??.into();
                let topic: Arc<str> = at.text()??.into();
                let place = (topic, at.i32()?);
                let value = match value {
                    Some(value) => Some(Committed::decode(&mut Reader::new(&value))?),
                    None => None,
                };
                Some(Self::Offset {
                    group,
                    place,
                    value,
                })
            }
            2 => {
                let group = at.text()??.into();
                Some(Self::Group { group, value })
            }
            CLAIM => {
                let (group, is_there) = (at.text()??.into(), value.is_some());
                Some(Self::Claim { group, is_there })
            }
            kind if streams::StreamsRecord::is_of(kind) => {
                let (group, part) =
                    streams::StreamsRecord::decode(kind, &mut at, value.as_deref())?;
                Some(Self::Streams { group, part })
            }
            kind => {
                let (group, part) = ConsumerRecord::decode(kind, &mut at, value.as_deref())?;
                Some(Self::Part { group, part })
            }
        }
    }
}

/// Encodes the `ShareGroupMetadataValue` of a new share group.
fn claim() -> Bytes {
    let mut out = Vec::with_capacity(15);
    out.put_i16(0);
    // The group's epoch, a hash of its topics, and no tagged fields.
    out.put_i32(0);
    out.put_i64(0);
    out.put_u8(0);
    out.into()
}

/// Returns the topic id in an encoded `OffsetCommitValue`, if it has one.
pub(super) fn topic_id_in(value: &[u8]) -> Option<Uuid> {
    let mut at = Reader::new(value);
    Committed::decode(&mut at)?;
    let id = at.flexible.then(|| at.tag(TOPIC_ID_TAG))???;
    Uuid::from_slice(id).ok().filter(|id| !id.is_nil())
}

impl Committed {
    fn encode(&self, topic_id: Option<Uuid>) -> Bytes {
        let metadata = self.metadata.as_deref().unwrap_or("");
        let mut out = Vec::with_capacity(48 + metadata.len());
        match (self.expires, topic_id) {
            (Some(expires), _) => {
                out.put_i16(1);
                out.put_i64(self.offset);
                put_text(&mut out, metadata);
                out.put_i64(self.at.0);
                out.put_i64(expires.0);
            }
            (None, None) => {
                out.put_i16(3);
                out.put_i64(self.offset);
                out.put_i32(self.leader_epoch);
                put_text(&mut out, metadata);
                out.put_i64(self.at.0);
            }
            (None, Some(id)) => {
                out.put_i16(4);
                out.put_i64(self.offset);
                out.put_i32(self.leader_epoch);
                put_compact(&mut out, metadata.as_bytes());
                out.put_i64(self.at.0);
                put_only_tag(&mut out, TOPIC_ID_TAG, id.as_bytes());
            }
        }
        out.into()
    }

    fn decode(at: &mut Reader<'_>) -> Option<Self> {
        let version = at.i16()?;
        at.flexible = version >= 4;
        let offset = at.i64()?;
        let leader_epoch = if version >= 3 { at.i32()? } else { -1 };
        let metadata = at.text()??;
        let metadata = (!metadata.is_empty()).then(|| metadata.into());
        let committed = WallMs(at.i64()?);
        let expires = if version == 1 { at.i64()? } else { -1 };
        Some(Self {
            offset,
            leader_epoch,
            metadata,
            at: committed,
            expires: (expires >= 0).then_some(WallMs(expires)),
        })
    }
}

impl GroupRecord {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_i16(3);
        put_text(&mut out, self.protocol_type.as_deref().unwrap_or(""));
        out.put_i32(self.generation);
        put_nullable(&mut out, self.protocol.as_deref());
        put_nullable(&mut out, self.leader.as_deref());
        out.put_i64(self.since.map_or(-1, |since| since.0));
        out.put_i32(self.members.len() as i32);
        for member in &self.members {
            put_text(&mut out, &member.member);
            put_nullable(&mut out, member.instance.as_deref());
            put_text(&mut out, &member.client_id);
            put_text(&mut out, &member.client_host);
            out.put_i32(member.rebalance_timeout_ms);
            out.put_i32(member.session_timeout_ms);
            put_bytes(&mut out, &member.subscription);
            put_bytes(&mut out, &member.assignment);
        }
        out.into()
    }

    pub fn decode(value: &[u8]) -> Option<Self> {
        let mut at = Reader::new(value);
        let version = at.i16()?;
        at.flexible = version >= 4;
        let protocol_type = at.text()??;
        let generation = at.i32()?;
        let protocol = at.text()?.map(Arc::from);
        let leader = at.text()?.map(Arc::from);
        let since = if version >= 2 { at.i64()? } else { -1 };
        let members = read_list(&mut at, |at| read_member(at, version))?;
        Some(Self {
            protocol_type: (!protocol_type.is_empty()).then(|| protocol_type.into()),
            generation,
            protocol,
            leader,
            since: (since >= 0).then_some(WallMs(since)),
            members,
        })
    }
}

fn read_member(at: &mut Reader<'_>, version: i16) -> Option<MemberRecord> {
    let member = at.text()??.into();
    let instance = if version >= 3 { at.text()? } else { None };
    let client_id = at.text()??.into();
    let client_host = at.text()??.into();
    let rebalance = if version >= 1 { Some(at.i32()?) } else { None };
    let session_timeout_ms = at.i32()?;
    let record = MemberRecord {
        member,
        instance: instance.map(Arc::from),
        client_id,
        client_host,
        rebalance_timeout_ms: rebalance.unwrap_or(session_timeout_ms),
        session_timeout_ms,
        subscription: at.bytes()?,
        assignment: at.bytes()?,
    };
    at.skip_tags()?;
    Some(record)
}

#[cfg(test)]
mod tests;
