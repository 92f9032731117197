//! The stub's groups of KIP-848 and its share groups, for one topic `t`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::stub::{Fault, World};
use super::stub_log::Partition;
use thalweg_client::text;
use thalweg_wire::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, IncrementalAlterConfigsResponse,
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicName,
    consumer_group_heartbeat_response as consumer, share_group_heartbeat_response as share,
};
use thalweg_wire::shares::{
    AcquiredRecords, FetchedPartition, FetchedTopic, NamedTopic, ShareAcknowledgeResponse,
    ShareFetchRequest, ShareFetchResponse,
};
use thalweg_wire::{ReplyTo, Request, StrBytes, WireError, reply};

pub const TOPIC_ID: Uuid = Uuid::from_u128(7);
/// The most records that one fetch acquires of a partition. It cuts the tests' batches apart.
const ACQUIRED_MAX: usize = 25;

pub type AssignedGroups = HashMap<StrBytes, Group>;

#[derive(Default)]
pub struct Group {
    epoch: i32,
    /// The partitions that each member has been given, and has not given up.
    members: BTreeMap<StrBytes, Vec<i32>>,
    /// Whether `share.auto.offset.reset` is `earliest`. If not, the group gets no record.
    is_from_earliest: bool,
    /// For each partition, the next offset to deliver.
    next: HashMap<i32, i64>,
    /// The partition and offset of each record that a member has acquired and not accepted.
    acquired: BTreeMap<(i32, i64), StrBytes>,
    /// Those that must be delivered again.
    released: Vec<(i32, i64)>,
}

pub fn response(to: ReplyTo, request: Request, world: &Mutex<World>) -> Result<Bytes, WireError> {
    let locked = || world.lock().unwrap();
    match request {
        Request::ConsumerGroupHeartbeat(it) => reply::encode(to, &heartbeat(&it, &mut locked())),
        Request::ShareGroupHeartbeat(it) => reply::encode(to, &share_heartbeat(&it, &mut locked())),
        Request::IncrementalAlterConfigs(it) => {
            let resource = &it.resources[0];
            let is_set = resource.configs[0].value.as_deref() == Some("earliest");
            let mut world = locked();
            world
                .assigned
                .entry(resource.resource_name.clone())
                .or_default()
                .is_from_earliest = is_set;
            reply::encode(to, &IncrementalAlterConfigsResponse::default())
        }
        Request::ShareFetch(it) => {
            thread::sleep(Duration::from_millis(2));
            reply::encode(to, &share_fetch(&it, &mut locked()))
        }
        Request::ShareAcknowledge(it) => {
            let mut world = locked();
            let group = world
                .assigned
                .get_mut(it.group_id.as_ref().unwrap())
                .unwrap();
            group.accept(&it.topics);
            let left = group
                .acquired
                .extract_if(.., |_, member| Some(&*member) == it.member_id.as_ref());
            group.released.extend(left.map(|it| it.0));
            reply::encode(to, &ShareAcknowledgeResponse::default())
        }
        other => panic!("the stub does not know {:?}", other.api()),
    }
}

impl Group {
    /// Lets `member` join or leave, and returns the partitions that it should have.
    fn target(&mut self, member: &StrBytes, epoch: i32, partitions: usize) -> Vec<i32> {
        self.epoch += i32::from(epoch <= 0);
        if epoch < 0 {
            self.members.remove(member);
            return Vec::new();
        }
        self.members.entry(member.clone()).or_default();
        let at = self.members.keys().position(|it| it == member).unwrap();
        (at as i32..partitions as i32)
            .step_by(self.members.len())
            .collect()
    }

    fn accept(&mut self, topics: &[NamedTopic]) {
        for partition in topics.iter().flat_map(|it| &it.partitions) {
            for batch in &partition.acknowledgement_batches {
                for offset in batch.first_offset..=batch.last_offset {
                    self.acquired.remove(&(partition.partition_index, offset));
                }
            }
        }
    }

    /// Returns the next offsets of a partition to deliver, ascending.
    fn acquire(&mut self, index: i32, partition: &Partition, fault: Fault) -> Vec<i64> {
        let released = self.released.extract_if(.., |it| it.0 == index);
        let mut offsets = Vec::from_iter(released.map(|it| it.1));
        let next = self.next.entry(index).or_default();
        offsets.extend((*next..partition.last_stable()).take(ACQUIRED_MAX));
        let end = offsets.last().map_or(0, |it| it + 1).max(*next);
        if fault == Fault::ShareRedelivers && *next == 0 && end > 0 {
            self.released.push((index, 0));
        }
        *next = end;
        // The tests have one producer, so every record of such a range is aborted.
        let is_aborted = |offset| {
            partition
                .aborted
                .iter()
                .any(|it| (it.1..=it.2).contains(&offset))
        };
        offsets.retain(|it| fault != Fault::ShareMisses(*it) && !is_aborted(*it));
        offsets.sort_unstable();
        offsets
    }
}

/// Gives a member only the partitions that others have given up, as KIP-848 does.
fn heartbeat(
    request: &ConsumerGroupHeartbeatRequest,
    world: &mut World,
) -> ConsumerGroupHeartbeatResponse {
    let group = world
        .assigned
        .entry(request.group_id.0.clone())
        .or_default();
    let (member, epoch) = (&request.member_id, request.member_epoch);
    let mut target = group.target(member, epoch, world.partitions.len());
    let others = || group.members.iter().filter(|it| it.0 != member);
    target.retain(|partition| !others().any(|it| it.1.contains(partition)));
    let reported = request.topic_partitions.iter().flatten();
    let reported = Vec::from_iter(reported.flat_map(|it| it.partitions.clone()));
    let is_revoking = reported.iter().any(|it| !target.contains(it));
    if let Some(held) = group.members.get_mut(member) {
        *held = [reported, target.clone()].concat();
    }
    let topic = consumer::TopicPartitions::default()
        .with_topic_id(TOPIC_ID)
        .with_partitions(target);
    ConsumerGroupHeartbeatResponse::default()
        .with_member_epoch(if is_revoking { epoch } else { group.epoch })
        .with_assignment(Some(
            consumer::Assignment::default().with_topic_partitions(vec![topic]),
        ))
}

/// Gives every member all partitions. As in Thalweg, its epoch changes only with its assignment.
fn share_heartbeat(
    request: &ShareGroupHeartbeatRequest,
    world: &mut World,
) -> ShareGroupHeartbeatResponse {
    let group = world
        .assigned
        .entry(request.group_id.0.clone())
        .or_default();
    group.target(&request.member_id, request.member_epoch, 0);
    let all = (0..world.partitions.len() as i32).collect();
    let topic = share::TopicPartitions::default()
        .with_topic_id(TOPIC_ID)
        .with_partitions(all);
    let epoch = if request.member_epoch > 0 {
        request.member_epoch
    } else {
        group.epoch
    };
    ShareGroupHeartbeatResponse::default()
        .with_member_epoch(epoch)
        .with_assignment(Some(
            share::Assignment::default().with_topic_partitions(vec![topic]),
        ))
}

fn share_fetch(request: &ShareFetchRequest, world: &mut World) -> ShareFetchResponse {
    let group = world
        .assigned
        .get_mut(request.group_id.as_ref().unwrap())
        .unwrap();
    group.accept(&request.topics);
    let mut partitions = Vec::new();
    for index in 0..world.partitions.len() as i32 * i32::from(group.is_from_earliest) {
        let partition = &world.partitions[&(TopicName(text("t")), index)];
        let offsets = group.acquire(index, partition, world.fault);
        let (Some(first), Some(last)) = (offsets.first(), offsets.last()) else {
            continue;
        };
        let member = request.member_id.clone().unwrap();
        group
            .acquired
            .extend(offsets.iter().map(|it| ((index, *it), member.clone())));
        let range = |run: &[i64]| AcquiredRecords {
            first_offset: run[0],
            last_offset: run[run.len() - 1],
            ..Default::default()
        };
        partitions.push(FetchedPartition {
            partition_index: index,
            records: Some(partition.from(*first, last + 1, false).into()),
            acquired_records: offsets
                .chunk_by(|one, next| one + 1 == *next)
                .map(range)
                .collect(),
            ..Default::default()
        });
    }
    let topic = FetchedTopic {
        topic_id: TOPIC_ID,
        partitions,
        ..Default::default()
    };
    ShareFetchResponse {
        responses: vec![topic],
        ..Default::default()
    }
}
