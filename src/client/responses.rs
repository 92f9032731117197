//! Readers of the responses that several callers receive. Each caller words the errors itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_wire::codes::REMOTE_BYTES;
use thalweg_wire::messages::offset_fetch_response::OffsetFetchResponseGroup;
use thalweg_wire::messages::*;
use thalweg_wire::shares::{DescribeShareGroupOffsetsResponse, GroupOffsets};
use thalweg_wire::streams::{self, StreamsGroupDescribeResponse};

/// The result of a request for one topic, group or other resource.
#[derive(Clone, Copy, Debug)]
pub struct Outcome<'a> {
    /// The resource's name, or an empty string if results are matched by their position.
    pub name: &'a str,
    pub code: i16,
    pub message: Option<&'a str>,
}

/// A response that has one entry for each resource of its request.
pub trait Entries {
    type Entry: Clone;

    fn entries(&self) -> &[Self::Entry];

    fn outcome(entry: &Self::Entry) -> Outcome<'_>;

    fn outcomes(&self) -> impl Iterator<Item = Outcome<'_>> {
        self.entries().iter().map(Self::outcome)
    }

    fn first_error(&self) -> i16 {
        first_error(self.outcomes().map(|it| it.code))
    }
}

/// Implements `Entries`, given each response's list, the type of an entry, and its name field.
macro_rules! entries {
    ($($response:ident.$list:ident: $entry:ty $(, $name:ident)?;)*) => {$(
        impl Entries for $response {
            type Entry = $entry;

            fn entries(&self) -> &[$entry] {
                &self.$list
            }

            fn outcome(entry: &$entry) -> Outcome<'_> {
                Outcome {
                    name: [$(entry.$name.as_str(),)? ""][0],
                    code: entry.error_code,
                    message: entry.error_message.as_deref(),
                }
            }
        }
    )*};
}

entries! {
    CreateTopicsResponse.topics: create_topics_response::CreatableTopicResult, name;
    CreatePartitionsResponse.results: create_partitions_response::CreatePartitionsTopicResult, name;
    DeleteTopicsResponse.responses: delete_topics_response::DeletableTopicResult;
    DescribeConfigsResponse.results:
        describe_configs_response::DescribeConfigsResult, resource_name;
    IncrementalAlterConfigsResponse.responses:
        incremental_alter_configs_response::AlterConfigsResourceResponse, resource_name;
    CreateAclsResponse.results: create_acls_response::AclCreationResult;
    AlterClientQuotasResponse.entries: alter_client_quotas_response::EntryData;
    DescribeGroupsResponse.groups: describe_groups_response::DescribedGroup;
    ConsumerGroupDescribeResponse.groups: consumer_group_describe_response::DescribedGroup;
    ShareGroupDescribeResponse.groups: share_group_describe_response::DescribedGroup;
    StreamsGroupDescribeResponse.groups: streams::DescribedGroup;
    DescribeShareGroupOffsetsResponse.groups: GroupOffsets;
}

/// Returns the first of `codes` that is an error, or 0.
pub fn first_error(mut codes: impl Iterator<Item = i16>) -> i16 {
    codes.find(|code| *code != 0).unwrap_or(0)
}

/// The result of a request for one partition.
pub struct Row<'a, T> {
    pub topic: &'a str,
    pub index: i32,
    pub code: i16,
    pub value: T,
}

/// Returns a `Row` for each partition of `$topics`, which have their names in the field `$name`.
macro_rules! rows {
    ($topics:expr, $name:ident, |$partition:ident| $value:expr) => {
        $topics.iter().flat_map(|topic| {
            let partitions = topic.partitions.iter();
            partitions.map(move |$partition| $crate::responses::Row {
                topic: topic.$name.as_str(),
                index: $partition.partition_index,
                code: $partition.error_code,
                value: $value,
            })
        })
    };
}
pub(crate) use rows;

/// Returns the offsets that ListOffsets has found. One is -1 if no record has the timestamp.
pub fn offsets(response: &ListOffsetsResponse) -> impl Iterator<Item = Row<'_, i64>> {
    rows!(response.topics, name, |it| it.offset)
}

/// What a partition has in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Remote {
    /// The topic is not tiered, or the broker is not Thalweg or not the leader.
    NotReported,
    /// The leader has not listed the partition's objects yet, or cannot.
    Unknown,
    Bytes(i64),
}

impl Remote {
    pub fn bytes(self) -> Option<i64> {
        match self {
            Self::Bytes(bytes) => Some(bytes),
            Self::NotReported | Self::Unknown => None,
        }
    }

    fn of(partition: &describe_log_dirs_response::DescribeLogDirsPartition) -> Self {
        let Some(tag) = partition.unknown_tagged_fields.get(&REMOTE_BYTES) else {
            return Self::NotReported;
        };
        match tag.first_chunk().map(|it| i64::from_be_bytes(*it)) {
            Some(bytes @ 0..) => Self::Bytes(bytes),
            _ => Self::Unknown,
        }
    }
}

/// The bytes of a replica on its broker's disk, and those of its partition in the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Size {
    pub local: i64,
    pub remote: Remote,
}

/// Returns the topic, the index and the size of each replica in the readable log directories.
pub(crate) fn sizes(response: &DescribeLogDirsResponse) -> impl Iterator<Item = (&str, i32, Size)> {
    let directories = response.results.iter().filter(|it| it.error_code == 0);
    directories.flat_map(|it| &it.topics).flat_map(|topic| {
        // A future replica is the incomplete copy of a move between directories (KIP-113).
        let current = topic.partitions.iter().filter(|it| !it.is_future_key);
        current.map(|it| {
            let (local, remote) = (it.partition_size, Remote::of(it));
            (
                topic.name.as_str(),
                it.partition_index,
                Size { local, remote },
            )
        })
    })
}

/// Returns the first error of a commit, or 0.
pub(crate) fn commit_error(response: &OffsetCommitResponse) -> i16 {
    first_error(rows!(response.topics, name, |it| ()).map(|it| it.code))
}

/// A group's committed offset in one partition, or the start offset of a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
}

/// A group's offsets, by topic and partition.
pub type Offsets = BTreeMap<(Arc<str>, i32), Committed>;

/// A group's offsets, or the first error code with its topic, unless it is that of the whole group.
pub(crate) type FetchedOffsets<'a> = Result<Offsets, (i16, Option<&'a str>)>;

/// Reads the result of OffsetFetch for one group, whose type differs between the versions.
macro_rules! read_committed {
    ($group:expr) => {{
        let rows = rows!($group.topics, name, |it| Committed {
            offset: it.committed_offset,
            leader_epoch: it.committed_leader_epoch,
            metadata: it.metadata.as_deref().unwrap_or_default().to_owned(),
        });
        collect($group.error_code, rows)
    }};
}

/// Reads OffsetFetch up to version 7.
pub(crate) fn committed(response: &OffsetFetchResponse) -> FetchedOffsets<'_> {
    read_committed!(response)
}

/// Reads one group of OffsetFetch from version 8 on (KIP-709).
pub(crate) fn committed_of(group: &OffsetFetchResponseGroup) -> FetchedOffsets<'_> {
    read_committed!(group)
}

pub(crate) fn start_offsets(group: &GroupOffsets) -> FetchedOffsets<'_> {
    let rows = rows!(group.topics, topic_name, |it| Committed {
        offset: it.start_offset,
        leader_epoch: -1,
        metadata: String::new(),
    });
    collect(group.error_code, rows)
}

/// Collects the offsets of a group with this error code, without the partitions that have none.
fn collect<'a>(code: i16, rows: impl Iterator<Item = Row<'a, Committed>>) -> FetchedOffsets<'a> {
    if code != 0 {
        return Err((code, None));
    }
    let mut offsets = Offsets::new();
    for row in rows {
        if row.code != 0 {
            return Err((row.code, Some(row.topic)));
        }
        if row.value.offset >= 0 {
            offsets.insert((row.topic.into(), row.index), row.value);
        }
    }
    Ok(offsets)
}
