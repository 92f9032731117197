//! The records of consumer groups, in the layouts of Kafka 4.1: keys 3, 5, 6, 7, 8 and 16 with
//! values of version 0, all flexible.
//!
//! Source: `ConsumerGroupMetadataValue`, `ConsumerGroupMemberMetadataValue`,
//! `ConsumerGroupTargetAssignmentMetadataValue`, `ConsumerGroupTargetAssignmentMemberValue`,
//! `ConsumerGroupCurrentMemberAssignmentValue`, `ConsumerGroupRegularExpressionValue`.

use std::collections::BTreeSet;
use std::iter::repeat;
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use uuid::Uuid;

use super::assignment_epochs::{AssignmentEpochs, default_epoch};
use super::member::{Classic, Current, Profile};
use super::record::{ConsumerRecord, GroupEpoch};
use crate::codec::{
    Reader, key_of, nested, peek_unconfirmed, put_compact, put_compact_or_null, put_count,
    put_names, put_no_tags, put_numbers, put_only_tag, put_tagged_epoch, put_unconfirmed, read,
    read_list, read_names, read_plain, read_tagged_epoch, read_tagged_numbers, value_reader,
};
use crate::modern::assignment::MemberState;
use crate::records::Record;
use crate::request::GroupId;
use crate::topics::Partitions;

/// Record types, stored in the first two bytes of a key.
const GROUP: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const PATTERN: i16 = 16;

/// The only supported version of the record values.
const VERSION: i16 = 0;
/// The tag used for classic member metadata and assignment epochs (Kafka 4.3).
const TAG: u32 = 0;

impl ConsumerRecord {
    pub fn encode(&self, group: &GroupId) -> Record {
        let (kind, more) = match self {
            Self::Group(_) => (GROUP, None),
            Self::Member(member, _) => (MEMBER, Some(member)),
            Self::TargetEpoch(_) => (TARGET_EPOCH, None),
            Self::Target(member, _) => (TARGET, Some(member)),
            Self::Current(member, _) => (CURRENT, Some(member)),
            Self::Pattern(pattern, _) => (PATTERN, Some(pattern)),
        };
        Record {
            key: key_of(kind, group, more.map(|it| &**it)).into(),
            value: self.encode_value(),
        }
    }

    fn encode_value(&self) -> Option<Bytes> {
        let mut out = Vec::new();
        out.put_i16(VERSION);
        match self {
            Self::Group(value) => {
                value.map(|it| put_tagged_epoch(&mut out, it.epoch, it.topics))?
            }
            Self::Member(_, value) => put_profile(&mut out, value.as_ref()?),
            Self::TargetEpoch(value) => put_tagged_epoch(&mut out, (*value)?, 0),
            Self::Target(_, value) => {
                put_partitions(&mut out, value.as_ref()?, |out, _, _| put_no_tags(out));
                put_no_tags(&mut out);
            }
            Self::Current(_, value) => {
                let (current, epochs) = value.as_ref()?;
                put_current(&mut out, current, epochs);
            }
            Self::Pattern(_, value) => {
                put_names(&mut out, value.as_ref()?);
                // The metadata version and timestamp of the resolution, which only Kafka uses.
                out.put_i64(0);
                out.put_i64(0);
                put_no_tags(&mut out);
            }
        }
        Some(out.into())
    }

    /// Decodes a record whose type `kind` was already read from `key`. Returns `None` if it is
    /// malformed or of an unknown type.
    pub(crate) fn decode(
        kind: i16,
        key: &mut Reader<'_>,
        value: Option<&[u8]>,
    ) -> Option<(GroupId, Self)> {
        let group: GroupId = key.text()??.into();
        let mut value = value_reader(value, VERSION)?;
        let value = value.as_mut();
        let part = match kind {
            GROUP => Self::Group(read(value, read_epoch)?),
            TARGET_EPOCH => Self::TargetEpoch(read_plain(value, Reader::i32)?),
            MEMBER => Self::Member(
                key.text()??.into(),
                read(value, read_profile)?.map(Arc::new),
            ),
            TARGET => Self::Target(key.text()??.into(), read_plain(value, read_target)?),
            CURRENT => Self::Current(key.text()??.into(), read_plain(value, read_current)?),
            PATTERN => Self::Pattern(key.text()??.into(), read_plain(value, read_pattern)?),
            _ => return None,
        };
        Some((group, part))
    }
}

fn read_epoch(at: &mut Reader<'_>) -> Option<GroupEpoch> {
    read_tagged_epoch(at).map(|(epoch, topics)| GroupEpoch { epoch, topics })
}

fn put_profile(out: &mut Vec<u8>, profile: &Profile) {
    put_compact_or_null(out, profile.instance.as_deref());
    put_compact_or_null(out, profile.rack.as_deref());
    put_compact(out, profile.client_id.as_bytes());
    put_compact(out, profile.client_host.as_bytes());
    put_names(out, &profile.topics);
    put_compact_or_null(out, Some(profile.pattern.as_deref().unwrap_or_default()));
    out.put_i32(profile.rebalance_timeout_ms);
    put_compact_or_null(out, profile.assignor.as_deref());
    let Some(classic) = &profile.classic else {
        return put_no_tags(out);
    };
    let mut inner = Vec::new();
    // Present, not null.
    inner.put_i8(1);
    inner.put_i32(classic.session_timeout_ms);
    put_count(&mut inner, classic.protocols.len());
    for (name, metadata) in &classic.protocols {
        put_compact(&mut inner, name.as_bytes());
        put_compact(&mut inner, metadata);
        put_no_tags(&mut inner);
    }
    put_no_tags(&mut inner);
    put_only_tag(out, TAG, &inner);
}

fn read_profile(at: &mut Reader<'_>) -> Option<Profile> {
    let shared = |text: Option<&str>| text.map(Arc::from);
    Some(Profile {
        instance: shared(at.text()?),
        rack: shared(at.text()?),
        client_id: at.text()??.into(),
        client_host: at.text()??.into(),
        topics: read_names(at)?,
        pattern: shared(at.text()?.filter(|pattern| !pattern.is_empty())),
        rebalance_timeout_ms: at.i32()?,
        assignor: shared(at.text()?),
        classic: match at.tag(TAG)? {
            Some(bytes) => read_classic(bytes)?,
            None => None,
        },
    })
}

fn read_classic(bytes: &[u8]) -> Option<Option<Classic>> {
    let mut at = nested(bytes);
    if at.i8()? != 1 {
        return Some(None);
    }
    let session_timeout_ms = at.i32()?;
    let protocols = read_list(&mut at, |at| {
        let protocol = (at.text()??.into(), at.bytes()?);
        at.skip_tags()?;
        Some(protocol)
    })?;
    Some(Some(Classic {
        session_timeout_ms,
        protocols,
    }))
}

fn put_current(out: &mut Vec<u8>, current: &Current, epochs: &AssignmentEpochs) {
    out.put_i32(current.epoch);
    out.put_i32(current.previous_epoch);
    out.put_i8(match current.progress {
        MemberState::Stable => 0,
        MemberState::Unrevoked => 1,
        MemberState::Unreleased => 2,
    });
    let default = default_epoch(current.epoch);
    let put_epochs = |out: &mut Vec<u8>, topic: Uuid, numbers: &BTreeSet<i32>| {
        let epoch_of = |number: &i32| epochs.get(&(topic, *number)).copied().unwrap_or(default);
        if numbers.iter().all(|number| epoch_of(number) == default) {
            return put_no_tags(out);
        }
        let mut list = Vec::new();
        put_numbers(&mut list, numbers.iter().map(epoch_of));
        put_only_tag(out, TAG, &list);
    };
    put_partitions(out, &current.assigned, put_epochs);
    put_partitions(out, &current.revoking, put_epochs);
    put_unconfirmed(out, current.is_unconfirmed);
}

fn read_current(at: &mut Reader<'_>) -> Option<(Current, AssignmentEpochs)> {
    let epoch = at.i32()?;
    let mut epochs = AssignmentEpochs::new();
    let mut read_epochs = |at: &mut Reader<'_>, topic: Uuid, numbers: &[i32]| {
        let stated = read_tagged_numbers(at, TAG)?;
        let all = stated.into_iter().chain(repeat(default_epoch(epoch)));
        epochs.extend(numbers.iter().map(|number| (topic, *number)).zip(all));
        Some(())
    };
    let current = Current {
        epoch,
        previous_epoch: at.i32()?,
        progress: match at.i8()? {
            0 => MemberState::Stable,
            1 => MemberState::Unrevoked,
            2 => MemberState::Unreleased,
            _ => return None,
        },
        assigned: read_partitions(at, &mut read_epochs)?,
        revoking: read_partitions(at, &mut read_epochs)?,
        is_unconfirmed: peek_unconfirmed(at)?,
    };
    Some((current, epochs))
}

/// Encodes partitions by topic. `put_tags` writes each topic's tagged fields.
fn put_partitions(
    out: &mut Vec<u8>,
    partitions: &Partitions,
    put_tags: impl Fn(&mut Vec<u8>, Uuid, &BTreeSet<i32>),
) {
    put_count(out, partitions.len());
    for (topic, numbers) in partitions {
        out.put_slice(topic.as_bytes());
        put_numbers(out, numbers.iter().copied());
        put_tags(out, *topic, numbers);
    }
}

fn read_target(at: &mut Reader<'_>) -> Option<Partitions> {
    read_partitions(at, |at, _, _| at.skip_tags())
}

/// Decodes partitions by topic. `read_tags` reads each topic's tagged fields.
fn read_partitions(
    at: &mut Reader<'_>,
    mut read_tags: impl FnMut(&mut Reader<'_>, Uuid, &[i32]) -> Option<()>,
) -> Option<Partitions> {
    let mut partitions = Partitions::new();
    for _ in 0..at.count()? {
        let topic = Uuid::from_bytes(at.fixed()?);
        let numbers: Vec<i32> = read_list(at, Reader::i32)?;
        read_tags(at, topic, &numbers)?;
        if !numbers.is_empty() {
            partitions.insert(topic, numbers.into_iter().collect());
        }
    }
    Some(partitions)
}

/// Reads the topics of a resolved regex, skipping its version and timestamp.
fn read_pattern(at: &mut Reader<'_>) -> Option<BTreeSet<Arc<str>>> {
    let names = read_names(at)?;
    at.i64()?;
    at.i64()?;
    Some(names)
}

#[cfg(test)]
mod tests;
