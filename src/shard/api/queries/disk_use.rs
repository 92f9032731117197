//! The request with which `thalweg cluster status` learns what fills a node's disks, and what makes
//! its reads or writes fail: see `thalweg_wire::disk_use`.

use std::collections::BTreeMap;

use crate::machine::Shard;
use crate::message::{DamagedPartition, FaultQuery, PartitionQuery, QueryResult, RequestContext};
use thalweg_cluster::Metadata;
use thalweg_journal::StreamId;
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::DISK_USE;
use thalweg_wire::disk_use::{DiskReport, Fault};
use thalweg_wire::messages::{DescribeLogDirsResponse, TopicName};
use thalweg_wire::set_aside::encode_tag;

use super::{QueryCall, QueryKind, query_of};

/// The most damaged partitions that a fault names.
const NAMED_MAX: usize = 10;

const LOST_REMEDY: &str = "Consumers get CORRUPT_MESSAGE there, and no replica has a copy. Let \
    them seek past these offsets. To give them up, delete the records up to them \
    (kafka-delete-records.sh).";
const REPAIR_REMEDY: &str = "Consumers wait there until another replica has repaired them. Start \
    the nodes that are missing.";

impl Shard {
    /// Queries every shard of this node.
    pub(super) fn describe_disk_use(&mut self, context: RequestContext) {
        let mut call = QueryCall::new(context, QueryKind::DiskUse);
        call.topic(TopicName::default());
        let query = PartitionQuery::DiskUse(FaultQuery {
            is_standalone: self.cluster.is_none(),
            has_tiered_topics: (self.metadata.image()).is_some_and(Metadata::has_tiered_topics),
        });
        for shard in &self.config.shards {
            call.part(0, Ok((*shard, query_of(StreamId::METADATA, query))));
        }
        self.query(call);
    }
}

/// Adds up the shards' answers. If one is missing, the sum is unknown.
pub(super) fn response(metadata: Option<&Metadata>, call: QueryCall) -> DescribeLogDirsResponse {
    let (mut report, mut damaged) = (DiskReport::default(), BTreeMap::new());
    for part in call.parts {
        let Ok(QueryResult::DiskUse {
            used,
            is_full,
            faults,
            follower_lags,
        }) = part.into_outcome()
        else {
            let code = ErrorCode::KafkaStorageError.code();
            return DescribeLogDirsResponse::default().with_error_code(code);
        };
        report.used = report.used.plus(used);
        report.is_full |= is_full;
        (report.follower_lags.get_or_insert_default()).merge(&follower_lags);
        report.faults.extend(faults.faults);
        damaged.extend(faults.damaged.into_iter().map(|it| (it.stream, it)));
    }
    report.faults.sort_by(|a, b| a.reason.cmp(&b.reason));
    report.faults.dedup_by(|a, b| a.reason == b.reason);
    if let Some(metadata) = metadata.filter(|_| !damaged.is_empty()) {
        let faults = [true, false].map(|is_lost| damage_fault(metadata, &damaged, is_lost));
        report.faults.extend(faults.into_iter().flatten());
    }
    DescribeLogDirsResponse::default().with_unknown_tagged_field(DISK_USE, encode_tag(&report))
}

/// Names the partitions whose damage is final, or else those whose damage awaits a repair.
fn damage_fault(
    metadata: &Metadata,
    damaged: &BTreeMap<StreamId, DamagedPartition>,
    is_lost: bool,
) -> Option<Fault> {
    // Coordinators skip lost records, and an operator could not delete them.
    let topics = metadata
        .topics()
        .filter(|it| !(is_lost && it.is_internal()));
    let mut names = topics.flat_map(|topic| {
        let ranges = topic.stream_ranges().scan(0, |next, streams| {
            let first = *next;
            *next += streams.end.0 - streams.start.0;
            Some((first, streams))
        });
        ranges.flat_map(move |(first, streams)| {
            let found = damaged.range(streams.clone()).map(|(_, it)| it);
            found
                .filter(move |it| it.is_lost == is_lost)
                .map(move |it| {
                    let name = format!("{}-{}", topic.name, first + it.stream.0 - streams.start.0);
                    match &it.offsets {
                        Some(range) => {
                            format!("{name} at {} to {}", range.start.0, range.end.0 - 1)
                        }
                        None => name,
                    }
                })
        })
    });
    let named = Vec::from_iter(names.by_ref().take(NAMED_MAX)).join(", ");
    let more = names.next().map_or("", |_| " and others");
    let (reason, remedy) = match is_lost {
        true => ("lost_records", LOST_REMEDY),
        false => ("damaged_records", REPAIR_REMEDY),
    };
    let message = format!("has damaged records in {named}{more}");
    (!named.is_empty()).then(|| Fault::new(reason, message, remedy))
}
