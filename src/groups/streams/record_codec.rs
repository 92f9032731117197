//! The records of streams groups, in the layouts of Kafka 4.4: keys 17 and 19 to 23 with values of
//! version 0, all flexible.
//!
//! Source: `StreamsGroupMetadataValue`, `StreamsGroupMemberMetadataValue`,
//! `StreamsGroupTargetAssignmentMetadataValue`, `StreamsGroupTargetAssignmentMemberValue`,
//! `StreamsGroupCurrentMemberAssignmentValue`, `StreamsGroupTopologyValue`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes};

use super::member::{Current, OwnedTasks, Profile, TaskSet};
use super::record::{GroupEpoch, StreamsRecord, TargetEpoch};
use super::topology::{Copartitioned, InternalTopic, Subtopology, Task, Tasks, Topology};
use crate::codec::{
    Reader, key_of, nested, peek_unconfirmed, put_compact, put_compact_or_null, put_count,
    put_names, put_no_tags, put_numbers, put_only_tag, put_tag, put_tagged_epoch, put_unconfirmed,
    read, read_list, read_names, read_plain, read_tagged_epoch, read_tagged_numbers, value_reader,
};
use crate::modern::assignment::MemberState;
use crate::records::Record;
use crate::request::GroupId;
use thalweg_base::varint;

/// Record types, stored in the first two bytes of a key.
const GROUP: i16 = 17;
const MEMBER: i16 = 19;
const TARGET_EPOCH: i16 = 20;
const TARGET: i16 = 21;
const CURRENT: i16 = 22;
const TOPOLOGY: i16 = 23;

/// The only supported version of the record values.
const VERSION: i16 = 0;
/// Tagged fields of the group's record.
const VALIDATED: u32 = 0;
const CONFIGS: u32 = 1;
/// The tag of the assignment epochs.
const EPOCHS: u32 = 0;

/// The only persisted assignment config. Changing it triggers a rebalance.
const STANDBYS: &str = "num.standby.replicas";

impl StreamsRecord {
    /// Returns true if the record type belongs to streams groups.
    pub fn is_of(kind: i16) -> bool {
        matches!(kind, GROUP | MEMBER..=TOPOLOGY)
    }

    pub fn encode(&self, group: &GroupId) -> Record {
        let (kind, member) = match self {
            Self::Group(_) => (GROUP, None),
            Self::Topology(_) => (TOPOLOGY, None),
            Self::Member(member, _) => (MEMBER, Some(member)),
            Self::TargetEpoch(_) => (TARGET_EPOCH, None),
            Self::Target(member, _) => (TARGET, Some(member)),
            Self::Current(member, _) => (CURRENT, Some(member)),
        };
        Record {
            key: key_of(kind, group, member.map(|it| &**it)).into(),
            value: self.encode_value(),
        }
    }

    fn encode_value(&self) -> Option<Bytes> {
        let mut out = Vec::new();
        out.put_i16(VERSION);
        match self {
            Self::Group(value) => put_epoch(&mut out, (*value)?),
            Self::Topology(value) => put_topology(&mut out, value.as_ref()?),
            Self::Member(_, value) => put_profile(&mut out, value.as_ref()?),
            Self::TargetEpoch(value) => {
                value.map(|it| put_tagged_epoch(&mut out, it.epoch, it.at))?
            }
            Self::Target(_, value) => {
                let tasks = value.as_ref()?;
                put_tasks(&mut out, &tasks.active);
                put_tasks(&mut out, &tasks.standby);
                put_tasks(&mut out, &Tasks::new());
                put_no_tags(&mut out);
            }
            Self::Current(_, value) => put_current(&mut out, value.as_ref()?),
        }
        Some(out.into())
    }

    /// Decodes a record whose type `kind` was already read from `key`. Returns `None` if malformed.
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
            TOPOLOGY => Self::Topology(read_plain(value, read_topology)?.map(Arc::new)),
            MEMBER => {
                let profile = read_plain(value, read_profile)?;
                Self::Member(key.text()??.into(), profile.map(Arc::new))
            }
            TARGET_EPOCH => Self::TargetEpoch(read(value, read_target_epoch)?),
            TARGET => Self::Target(key.text()??.into(), read_plain(value, read_task_set)?),
            CURRENT => Self::Current(key.text()??.into(), read_plain(value, read_current)?),
            _ => return None,
        };
        Some((group, part))
    }
}

fn put_epoch(out: &mut Vec<u8>, value: GroupEpoch) {
    out.put_i32(value.epoch);
    out.put_i64(value.topics);
    let is_validated = value.validated != -1;
    let has_settings = value.standbys != -1;
    varint::put(out, u32::from(is_validated) + u32::from(has_settings));
    if is_validated {
        put_tag(out, VALIDATED, &value.validated.to_be_bytes());
    }
    if has_settings {
        let mut configs = Vec::new();
        put_count(&mut configs, 1);
        put_compact(&mut configs, STANDBYS.as_bytes());
        put_compact(&mut configs, value.standbys.to_string().as_bytes());
        put_no_tags(&mut configs);
        put_tag(out, CONFIGS, &configs);
    }
}

fn read_epoch(at: &mut Reader<'_>) -> Option<GroupEpoch> {
    let (epoch, topics) = (at.i32()?, at.i64()?);
    let validated = at.clone().tag(VALIDATED)?;
    let validated = validated.and_then(|bytes| Reader::new(bytes).i32());
    let configs = match at.tag(CONFIGS)? {
        Some(bytes) => read_pairs(&mut nested(bytes))?,
        None => Vec::new(),
    };
    let mut standbys = configs.iter().filter(|(key, _)| &**key == STANDBYS);
    let standbys = standbys.next().and_then(|(_, value)| value.parse().ok());
    Some(GroupEpoch {
        epoch,
        topics,
        validated: validated.unwrap_or(-1),
        standbys: standbys.unwrap_or(-1),
    })
}

fn read_target_epoch(reader: &mut Reader<'_>) -> Option<TargetEpoch> {
    read_tagged_epoch(reader).map(|(epoch, at)| TargetEpoch { epoch, at })
}

fn put_profile(out: &mut Vec<u8>, profile: &Profile) {
    put_compact_or_null(out, profile.instance.as_deref());
    put_compact_or_null(out, profile.rack.as_deref());
    put_compact(out, profile.client_id.as_bytes());
    put_compact(out, profile.client_host.as_bytes());
    out.put_i32(profile.rebalance_timeout_ms);
    out.put_i32(profile.topology_epoch);
    put_compact(out, profile.process.as_bytes());
    match &profile.endpoint {
        Some((host, port)) => {
            out.put_i8(1);
            put_compact(out, host.as_bytes());
            out.put_u16(*port);
            put_no_tags(out);
        }
        None => out.put_i8(-1),
    }
    put_pairs(out, profile.tags.iter());
    put_no_tags(out);
}

fn read_profile(at: &mut Reader<'_>) -> Option<Profile> {
    let shared = |text: Option<&str>| text.map(Arc::from);
    Some(Profile {
        instance: shared(at.text()?),
        rack: shared(at.text()?),
        client_id: at.text()??.into(),
        client_host: at.text()??.into(),
        rebalance_timeout_ms: at.i32()?,
        topology_epoch: at.i32()?,
        process: at.text()??.into(),
        endpoint: match at.i8()? {
            1 => {
                let endpoint = (at.text()??.into(), at.i16()? as u16);
                at.skip_tags()?;
                Some(endpoint)
            }
            _ => None,
        },
        tags: read_pairs(at)?.into_iter().collect(),
    })
}

fn put_pairs<'a>(
    out: &mut Vec<u8>,
    pairs: impl ExactSizeIterator<Item = (&'a Arc<str>, &'a Arc<str>)>,
) {
    put_count(out, pairs.len());
    for (key, value) in pairs {
        put_compact(out, key.as_bytes());
        put_compact(out, value.as_bytes());
        put_no_tags(out);
    }
}

fn read_pairs(at: &mut Reader<'_>) -> Option<Vec<(Arc<str>, Arc<str>)>> {
    read_list(at, |at| {
        let pair = (at.text()??.into(), at.text()??.into());
        at.skip_tags()?;
        Some(pair)
    })
}

fn put_current(out: &mut Vec<u8>, current: &Current) {
    out.put_i32(current.epoch);
    out.put_i32(current.previous_epoch);
    out.put_i8(match current.progress {
        MemberState::Stable => 1,
        MemberState::Unrevoked => 2,
        MemberState::Unreleased => 3,
    });
    for held in [&current.assigned, &current.revoking] {
        put_active(out, &held.active);
        put_tasks(out, &held.standby);
        put_tasks(out, &Tasks::new());
    }
    put_unconfirmed(out, current.is_unconfirmed);
}

fn read_current(at: &mut Reader<'_>) -> Option<Current> {
    let (epoch, previous_epoch) = (at.i32()?, at.i32()?);
    let progress = match at.i8()? {
        1 => MemberState::Stable,
        2 => MemberState::Unrevoked,
        3 => MemberState::Unreleased,
        _ => return None,
    };
    Some(Current {
        epoch,
        previous_epoch,
        progress,
        assigned: read_held(at, epoch)?,
        revoking: read_held(at, epoch)?,
        is_unconfirmed: peek_unconfirmed(at)?,
    })
}

fn read_held(at: &mut Reader<'_>, epoch: i32) -> Option<OwnedTasks> {
    let active = read_epochs(at)?.into_iter();
    let active = active.map(|(task, since)| (task, since.unwrap_or(epoch)));
    let standby = read_tasks(at)?;
    // Skip warm-up tasks, which are never assigned.
    read_tasks(at)?;
    Some(OwnedTasks {
        active: active.collect(),
        standby,
    })
}

fn read_task_set(at: &mut Reader<'_>) -> Option<TaskSet> {
    let (active, standby) = (read_tasks(at)?, read_tasks(at)?);
    read_tasks(at)?;
    Some(TaskSet { active, standby })
}

/// Groups tasks by subtopology, as the records store them.
fn grouped<'a, T>(tasks: impl Iterator<Item = (&'a Task, T)>) -> BTreeMap<&'a str, Vec<(i32, T)>> {
    let mut grouped = BTreeMap::<_, Vec<_>>::new();
    for ((subtopology, number), with) in tasks {
        let partitions = grouped.entry(&**subtopology).or_default();
        partitions.push((*number, with));
    }
    grouped
}

fn put_tasks(out: &mut Vec<u8>, tasks: &Tasks) {
    let grouped = grouped(tasks.iter().map(|task| (task, ())));
    put_count(out, grouped.len());
    for (subtopology, numbers) in grouped {
        put_compact(out, subtopology.as_bytes());
        put_numbers(out, numbers.iter().map(|(number, ())| *number));
        put_no_tags(out);
    }
}

fn put_active(out: &mut Vec<u8>, tasks: &BTreeMap<Task, i32>) {
    let grouped = grouped(tasks.iter());
    put_count(out, grouped.len());
    for (subtopology, numbers) in grouped {
        put_compact(out, subtopology.as_bytes());
        put_numbers(out, numbers.iter().map(|(number, _)| *number));
        let mut epochs = Vec::new();
        put_numbers(&mut epochs, numbers.iter().map(|(_, epoch)| **epoch));
        put_only_tag(out, EPOCHS, &epochs);
    }
}

fn read_tasks(at: &mut Reader<'_>) -> Option<Tasks> {
    let tasks = read_epochs(at)?.into_iter();
    Some(tasks.map(|(task, _)| task).collect())
}

/// Reads tasks with their optional assignment epochs.
fn read_epochs(at: &mut Reader<'_>) -> Option<Vec<(Task, Option<i32>)>> {
    let mut tasks = Vec::new();
    for _ in 0..at.count()? {
        let subtopology: Arc<str> = at.text()??.into();
        let numbers: Vec<i32> = read_list(at, Reader::i32)?;
        let epochs = read_tagged_numbers(at, EPOCHS)?;
        for (index, number) in numbers.into_iter().enumerate() {
            tasks.push(((subtopology.clone(), number), epochs.get(index).copied()));
        }
    }
    Some(tasks)
}

fn put_topology(out: &mut Vec<u8>, topology: &Topology) {
    out.put_i32(topology.epoch);
    put_count(out, topology.subtopologies.len());
    for (id, sub) in &topology.subtopologies {
        put_compact(out, id.as_bytes());
        put_names(out, &sub.sources);
        // Source topic regexes are not supported.
        put_count(out, 0);
        put_internal(out, &sub.changelogs);
        put_names(out, &sub.sinks);
        put_internal(out, &sub.repartitions);
        put_count(out, sub.copartitioned.len());
        for group in &sub.copartitioned {
            put_indexes(out, &group.sources);
            put_count(out, 0);
            put_indexes(out, &group.repartitions);
            put_no_tags(out);
        }
        put_no_tags(out);
    }
    put_no_tags(out);
}

fn put_indexes(out: &mut Vec<u8>, indexes: &[i16]) {
    put_count(out, indexes.len());
    indexes.iter().for_each(|index| out.put_i16(*index));
}

fn put_internal(out: &mut Vec<u8>, topics: &[InternalTopic]) {
    put_count(out, topics.len());
    for topic in topics {
        put_compact(out, topic.name.as_bytes());
        out.put_i32(topic.partitions);
        out.put_i16(topic.replicas);
        put_pairs(out, topic.configs.iter().map(|(key, value)| (key, value)));
        put_no_tags(out);
    }
}

fn read_topology(at: &mut Reader<'_>) -> Option<Topology> {
    let epoch = at.i32()?;
    let subtopologies = read_list(at, |at| {
        let id = at.text()??.into();
        let sources = read_names(at)?;
        let _patterns: Vec<Arc<str>> = read_names(at)?;
        let sub = Subtopology {
            sources,
            changelogs: read_list(at, read_internal)?,
            sinks: read_names(at)?,
            repartitions: read_list(at, read_internal)?,
            copartitioned: read_list(at, read_copartitioned)?,
        };
        at.skip_tags()?;
        Some((id, sub))
    })?;
    Some(Topology {
        epoch,
        subtopologies,
    })
}

fn read_copartitioned(at: &mut Reader<'_>) -> Option<Copartitioned> {
    let sources = read_list(at, Reader::i16)?;
    let _patterns: Vec<i16> = read_list(at, Reader::i16)?;
    let repartitions = read_list(at, Reader::i16)?;
    at.skip_tags()?;
    Some(Copartitioned {
        sources,
        repartitions,
    })
}

fn read_internal(at: &mut Reader<'_>) -> Option<InternalTopic> {
    let topic = InternalTopic {
        name: at.text()??.into(),
        partitions: at.i32()?,
        replicas: at.i16()?,
        configs: read_pairs(at)?,
    };
    at.skip_tags()?;
    Some(topic)
}

#[cfg(test)]
mod tests;
