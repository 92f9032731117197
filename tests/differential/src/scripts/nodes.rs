//! Cluster scripts: replica placement, the metadata of each node, and the responses of non-leaders.

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::*;
use thalweg_wire::ApiKey;

use super::broker::coordinator;
use super::cluster::{elect, partitions_of, quorum_of, reassign};
use super::configs::describe;
use super::helpers::*;
use super::offsets::{delete_request, epoch_request};
use super::shares::{altered_to, offsets_of};
use super::topics::{assigned, creatable, create, grow_on};
use super::{Case, consumer_groups, groups};
use crate::run::{Outcome, Run, Stop, Topic};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::Metadata, "nodes", metadata),
    Case::new(ApiKey::DescribeCluster, "nodes", cluster),
    Case::new(ApiKey::DescribeTopicPartitions, "nodes", partitions),
    Case::new(ApiKey::DescribeQuorum, "nodes", quorum),
    Case::new(ApiKey::CreateTopics, "replicas", replicas),
    Case::new(ApiKey::CreateTopics, "trial", trial).since(5),
    Case::new(ApiKey::CreateTopics, "places", assignments),
    Case::new(ApiKey::CreatePartitions, "places", added_partitions),
    Case::new(ApiKey::ElectLeaders, "nodes", elections),
    Case::new(ApiKey::AlterPartitionReassignments, "nodes", moves),
    Case::new(ApiKey::ListPartitionReassignments, "nodes", no_moves),
    Case::new(ApiKey::DescribeConfigs, "nodes", configs),
    Case::new(ApiKey::Produce, "nodes", produced),
    Case::new(ApiKey::Produce, "too-few-in-sync", too_few),
    Case::new(ApiKey::Fetch, "nodes", fetched),
    Case::new(ApiKey::Fetch, "elsewhere", fetched_elsewhere),
    Case::new(ApiKey::ListOffsets, "nodes", offsets),
    Case::new(ApiKey::OffsetForLeaderEpoch, "nodes", epochs),
    Case::new(ApiKey::DeleteRecords, "nodes", deleted),
    Case::new(ApiKey::DescribeProducers, "nodes", producers),
    Case::new(ApiKey::JoinGroup, "no-migration", no_migration).since(9),
    Case::new(ApiKey::FindCoordinator, "nodes", coordinators),
    Case::new(ApiKey::Heartbeat, "nodes", wrong_coordinator),
    Case::new(ApiKey::DescribeShareGroupOffsets, "nodes", share_lag),
];

/// The broker ids, in the order of the node addresses.
const IDS: [i32; 3] = [1000, 2000, 3000];

/// A partition index and its replicas.
type Placed = (i32, &'static [i32]);

/// An assignment in which each node leads one partition and follows the others.
const SPREAD: &[Placed] = &[
    (0, &[1000, 2000, 3000]),
    (1, &[2000, 3000, 1000]),
    (2, &[3000, 1000, 2000]),
];

fn spread(run: &mut Run) -> Result<Topic, Stop> {
    placed(run, "topic", SPREAD)
}

/// Creates a topic with the given replica assignment and waits for it with `await_placed`.
fn placed(run: &mut Run, suffix: &str, parts: &[(i32, &[i32])]) -> Result<Topic, Stop> {
    let name = TopicName(run.name(suffix));
    let topic = creatable(name.0.clone(), -1, -1).with_assignments(assigned(parts));
    let reply = run.unrecorded(&create(vec![topic]), 7)?;
    let code = reply.topics.first().map_or(-1, |topic| topic.error_code);
    if code != 0 {
        return Err(Stop::Failed(format!("creating {name:?}: error {code}")));
    }
    let ids = parts.iter().map(|(_, ids)| *ids);
    let id = await_placed(run, &name, &ids.collect::<Vec<_>>())?;
    run.alias(id, suffix);
    Ok(Topic { name, id })
}

fn metadata_of(name: &TopicName) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(name.clone()));
    MetadataRequest::default().with_topics(Some(vec![topic]))
}

/// Waits until all nodes report the given replicas, a full ISR and the first replica as leader, and
/// each leader serves requests. Returns the topic id.
fn await_placed(run: &Run, name: &TopicName, assignments: &[&[i32]]) -> Result<uuid::Uuid, Stop> {
    let request = metadata_of(name).with_allow_auto_topic_creation(false);
    let mut id = uuid::Uuid::nil();
    for node in 0..IDS.len() {
        id = run.wait(&format!("{name:?} placed"), |run| {
            let reply = run.unrecorded_on(node, &request, 12)?;
            let topic = reply.topics.first().filter(|topic| topic.error_code == 0);
            let is_there = |index: usize, ids: &[i32]| {
                let mut parts = topic.iter().flat_map(|topic| &topic.partitions);
                parts.any(|part| {
                    part.partition_index == index as i32
                        && part.leader_id.0 == ids[0]
                        && part
                            .replica_nodes
                            .iter()
                            .map(|id| id.0)
                            .eq(ids.iter().copied())
                        && part.isr_nodes.len() == ids.len()
                })
            };
            let mut all = assignments.iter().enumerate();
            let are_there = all.all(|(index, ids)| is_there(index, ids));
            Ok(topic.filter(|_| are_there).map(|topic| topic.topic_id))
        })?;
    }
    let topic = Topic {
        name: name.clone(),
        id,
    };
    for (index, ids) in assignments.iter().enumerate() {
        let request = list_offsets(7, &topic, &[(index as i32, -1)]);
        let leader = IDS.iter().position(|id| *id == ids[0]).unwrap_or_default();
        run.wait(&format!("{name:?} answered for"), |run| {
            let reply = run.unrecorded_on(leader, &request, 7)?;
            let mut parts = reply.topics.iter().flat_map(|topic| &topic.partitions);
            Ok(parts.all(|part| part.error_code == 0).then_some(()))
        })?;
    }
    Ok(id)
}

/// Sends the same request to every node.
fn call_all<R>(run: &mut Run, label: &str, request: &R, version: i16) -> Outcome
where
    R: kafka_protocol::protocol::Request<Response: std::fmt::Debug>,
{
    for (at, id) in IDS.iter().enumerate() {
        run.call_on(at, &format!("{label}, by {id}"), request, version)?;
    }
    Ok(())
}

fn metadata(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    call_all(run, "known", &metadata_of(&topic.name), version)?;
    if version >= 4 {
        let nowhere = metadata_of(&unknown_topic(run).name).with_allow_auto_topic_creation(false);
        call_all(run, "unknown", &nowhere, version)?;
    }
    Ok(())
}

fn cluster(run: &mut Run, version: i16) -> Outcome {
    call_all(run, "all", &DescribeClusterRequest::default(), version)?;
    if version >= 1 {
        let controllers = DescribeClusterRequest::default().with_endpoint_type(2);
        call_all(run, "controllers", &controllers, version)?;
    }
    Ok(())
}

fn partitions(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    call_all(run, "known", &partitions_of(&[topic.name], 2000), version)
}

/// Checks that every node reports three active voters. The leader and log length vary between runs,
/// and are not compared.
fn quorum(run: &mut Run, version: i16) -> Outcome {
    let request = quorum_of("__cluster_metadata", &[0]);
    for (at, id) in IDS.iter().enumerate() {
        let summary = run.wait("a quorum whose voters are known", |run| {
            let reply = run.unrecorded_on(at, &request, version)?;
            let part = &reply.topics[0].partitions[0];
            let mut voters: Vec<(i32, bool, bool)> = part
                .current_voters
                .iter()
                .map(|voter| {
                    let has_times = voter.last_fetch_timestamp > 0;
                    (voter.replica_id.0, voter.log_end_offset > 0, has_times)
                })
                .collect();
            voters.sort_unstable();
            let leader = voters.iter().any(|(id, _, _)| *id == part.leader_id.0);
            let is_whole = voters.len() == 3 && voters.iter().all(|voter| voter.1);
            let summary = (part.error_code, leader, voters, part.observers.len());
            Ok(is_whole.then_some(summary))
        })?;
        run.record_part(&format!("by {id}"), &format!("{summary:?}"));
    }
    Ok(())
}

fn replicas(run: &mut Run, version: i16) -> Outcome {
    for (at, count) in [1, 2, 3, 4, 0].into_iter().enumerate() {
        let topic = creatable(run.name(&format!("of-{count}")), 2, count);
        let label = format!("{count} replicas");
        run.call_on(at, &label, &create(vec![topic]), version)?;
    }
    let defaults = creatable(run.name("own"), -1, -1);
    run.call("its own counts", &create(vec![defaults]), version)?;
    Ok(())
}

/// Validates a topic whose replica sets do not exist: no other script has its minimum ISR.
fn trial(run: &mut Run, version: i16) -> Outcome {
    let config = create_topics_request::CreatableTopicConfig::default()
        .with_name("min.insync.replicas".into())
        .with_value(Some("1".into()));
    let topic = creatable(run.name("topic"), 4, 2).with_configs(vec![config]);
    let reply = run.unrecorded(&create(vec![topic]).with_validate_only(true), version)?;
    for topic in reply.topics {
        run.record_part("error", &topic.error_code);
        run.record_part("partitions", &topic.num_partitions);
        run.record_part("replicas", &topic.replication_factor);
    }
    Ok(())
}

fn assignments(run: &mut Run, version: i16) -> Outcome {
    let cases: &[(&str, &[Placed])] = &[
        ("three of three", SPREAD),
        ("two of three", &[(0, &[3000, 1000]), (1, &[2000, 3000])]),
        ("one each", &[(0, &[3000]), (1, &[2000])]),
        ("two and one", &[(0, &[1000, 2000]), (1, &[3000])]),
        ("an unknown broker", &[(0, &[1000, 7])]),
        ("a broker twice", &[(0, &[2000, 2000])]),
        ("no broker", &[(0, &[1000]), (1, &[])]),
        ("a gap", &[(0, &[1000, 2000]), (2, &[1000, 2000])]),
    ];
    for (at, (label, parts)) in cases.iter().enumerate() {
        let name = run.name(&label.replace(' ', "-"));
        let topic = creatable(name.clone(), -1, -1).with_assignments(assigned(parts));
        let reply = run.call_on(at, label, &create(vec![topic]), version)?;
        if reply.topics.iter().all(|topic| topic.error_code == 0) {
            let ids = parts.iter().map(|(_, ids)| *ids);
            await_placed(run, &TopicName(name), &ids.collect::<Vec<_>>())?;
        }
    }
    Ok(())
}

fn added_partitions(run: &mut Run, version: i16) -> Outcome {
    let topic = placed(run, "topic", &[(0, &[1000, 2000])])?;
    let cases: &[(&str, i32, &[&[i32]])] = &[
        ("an unknown broker", 2, &[&[1000, 7]]),
        ("a broker twice", 2, &[&[3000, 3000]]),
        ("one replica", 2, &[&[3000]]),
        ("three replicas", 2, &[&[3000, 1000, 2000]]),
        ("one and two", 3, &[&[3000, 1000], &[2000]]),
        ("too few", 3, &[&[3000, 1000]]),
        ("good", 3, &[&[3000, 1000], &[2000, 3000]]),
    ];
    for (at, (label, count, parts)) in cases.iter().enumerate() {
        run.call_on(at, label, &grow_on(&topic, *count, parts), version)?;
    }
    await_placed(
        run,
        &topic.name,
        &[&[1000, 2000], &[3000, 1000], &[2000, 3000]],
    )?;
    run.call("told", &metadata_of(&topic.name), 12)?;
    Ok(())
}

fn elections(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    for kind in [0, 1] {
        let request = elect(version, &topic.name, &[0, 1, 2], kind);
        run.call_on(1, &format!("{kind}, not needed"), &request, version)?;
    }
    let unknown = elect(version, &topic.name, &[1, 7], 0);
    run.call_on(2, "unknown partition", &unknown, version)?;
    Ok(())
}

fn moves(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    let name = &topic.name;
    let cases: &[(&str, i32, Option<&[i32]>)] = &[
        ("where it is", 0, Some(&[1000, 2000, 3000])),
        ("none in progress", 0, None),
        ("an unknown broker", 0, Some(&[1000, 7])),
        ("a broker twice", 0, Some(&[1000, 1000])),
        ("no broker", 0, Some(&[])),
        ("fewer", 1, Some(&[2000, 1000])),
    ];
    for (at, (label, index, ids)) in cases.iter().enumerate() {
        run.call_on(at, label, &reassign(name, *index, *ids), version)?;
    }
    Ok(())
}

fn no_moves(run: &mut Run, version: i16) -> Outcome {
    let all = ListPartitionReassignmentsRequest::default()
        .with_timeout_ms(30_000)
        .with_topics(Some(Vec::new()));
    call_all(run, "none", &all, version)
}

fn configs(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    let keys = Some(&["min.insync.replicas", "unclean.leader.election.enable"][..]);
    call_all(run, "topic", &describe(2, &topic.name, keys), version)?;
    let keys = Some(&["min.insync.replicas", "default.replication.factor"][..]);
    call_all(run, "broker 2000", &describe(4, "2000", keys), version)?;
    call_all(run, "all brokers", &describe(4, "", keys), version)
}

/// Produces to every node. Non-leaders must return the leader and its endpoint (KIP-951).
fn produced(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    let records = batch(run, 3);
    let one = produce(version, &topic, vec![(1, Some(records.clone()))]);
    call_all(run, "one", &one, version)?;
    let parts = (0..3).map(|index| (index, Some(records.clone())));
    let three = produce(version, &topic, parts.collect());
    call_all(run, "all", &three, version)?;
    let leader_only = one.with_acks(1);
    call_all(run, "acknowledged by the leader", &leader_only, version)
}

fn too_few(run: &mut Run, version: i16) -> Outcome {
    let topic = placed(run, "alone", &[(0, &[3000])])?;
    let request = produce(version, &topic, vec![(0, Some(batch(run, 3)))]);
    run.call_on(2, "acknowledged by all", &request, version)?;
    run.call_on(2, "by the leader", &request.with_acks(1), version)?;
    Ok(())
}

fn fetched(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    let records = batch(run, 3);
    let fill = produce(9, &topic, vec![(1, Some(records))]);
    run.unrecorded_on(1, &fill, 9)?;
    // Followers learn the high watermark slightly later.
    for node in 0..IDS.len() {
        run.wait("records that all have", |run| {
            let reply = run.unrecorded_on(node, &fetch(12, &topic, &[(1, 0)]), 12)?;
            let parts = reply.responses.iter().flat_map(|topic| &topic.partitions);
            let mut marks = parts.map(|part| (part.error_code, part.high_watermark));
            Ok(marks.all(|mark| mark.0 != 0 || mark.1 == 3).then_some(()))
        })?;
    }
    call_all(run, "one", &fetch(version, &topic, &[(1, 0)]), version)?;
    let all = fetch(version, &topic, &[(0, 0), (1, 0), (2, 0)]);
    call_all(run, "all", &all, version)?;
    if version >= 11 {
        let near = fetch(version, &topic, &[(1, 0)]).with_rack_id("here".into());
        call_all(run, "from a rack", &near, version)?;
    }
    Ok(())
}

/// Fetches from a node without a replica, which names the leader only from version 16 on.
fn fetched_elsewhere(run: &mut Run, version: i16) -> Outcome {
    let topic = placed(run, "elsewhere", &[(0, &[3000])])?;
    run.call_on(0, "no replica", &fetch(version, &topic, &[(0, 0)]), version)?;
    Ok(())
}

fn offsets(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    let times: &[i64] = if version < 1 { &[-1] } else { &[-1, -2, 0] };
    for time in times {
        let request = list_offsets(version, &topic, &[(0, *time), (1, *time)]);
        call_all(run, &format!("{time}"), &request, version)?;
    }
    Ok(())
}

/// Sends OffsetForLeaderEpoch relative to the current epoch, because Thalweg's epochs start at a
/// different number than Kafka's.
fn epochs(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    let reply = run.unrecorded(&metadata_of(&topic.name), 12)?;
    let mut parts = reply.topics.iter().flat_map(|topic| &topic.partitions);
    let led = parts.find(|part| part.partition_index == 1);
    let epoch = led.map_or(-1, |part| part.leader_epoch);
    let cases = [
        ("this epoch", -1, epoch),
        ("this epoch, as it is", epoch, epoch),
        ("this epoch, as if the next had begun", epoch + 1, epoch),
        ("a later epoch", -1, epoch + 5),
    ];
    for (label, current, requested) in cases {
        let request = epoch_request(&topic, &[(1, current, requested)]);
        let request = match version {
            ..3 => request,
            _ => request.with_replica_id(BrokerId(-1)),
        };
        call_all(run, label, &request, version)?;
    }
    Ok(())
}

fn deleted(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    call_all(
        run,
        "up to the end",
        &delete_request(&topic, &[(1, -1)]),
        version,
    )
}

/// Describes the producers on a leader, a follower and a node without a replica.
fn producers(run: &mut Run, version: i16) -> Outcome {
    let topic = placed(run, "topic", &[(0, &[1000, 2000])])?;
    let (id, epoch) = producer(run)?;
    fill(
        run,
        &topic,
        0,
        records(run, 3).producer(id, epoch, 0).build(),
    )?;
    let of_topic = describe_producers_request::TopicRequest::default()
        .with_name(topic.name)
        .with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![of_topic]);
    call_all(run, "one", &request, version)
}

/// Joins a member of each protocol to a group of the other, while migration is disabled.
fn no_migration(run: &mut Run, version: i16) -> Outcome {
    for (suffix, is_classic) in [("consumer", false), ("classic", true)] {
        let group = GroupId(run.name(suffix));
        let node = coordinator_index(run, &group)?;
        let new = consumer_groups::join(&group, "new");
        let old = groups::join(version, &group, "").with_group_instance_id(Some("old".into()));
        run.wait("a first member", |run| {
            let code = match is_classic {
                true => run.unrecorded_on(node, &old, version)?.error_code,
                false => run.unrecorded_on(node, &new, 1)?.error_code,
            };
            Ok((code == 0).then_some(()))
        })?;
        match is_classic {
            true => drop(run.call_on(node, "to a classic group", &new, 1)?),
            false => drop(run.call_on(node, "to a consumer group", &old, version)?),
        }
    }
    Ok(())
}

/// Checks that all nodes name the same coordinator.
fn coordinators(run: &mut Run, version: i16) -> Outcome {
    let request = coordinator(version, 0, &["a group"]);
    let mut named = Vec::new();
    for node in 0..IDS.len() {
        named.push(coordinator_by(run, node, &request, version)?);
    }
    named.dedup();
    let is_node = IDS.contains(&named[0]);
    let summary = format!("{} named, a node: {is_node}", named.len());
    run.record_part("by all", &summary);
    Ok(())
}

fn coordinator_by(
    run: &Run,
    node: usize,
    request: &FindCoordinatorRequest,
    version: i16,
) -> Result<i32, Stop> {
    run.wait("a coordinator", |run| {
        let reply = run.unrecorded_on(node, request, version)?;
        Ok(match reply.coordinators.first() {
            Some(row) => (row.error_code == 0).then_some(row.node_id.0),
            None => (reply.error_code == 0).then_some(reply.node_id.0),
        })
    })
}

/// Returns the node index of a group's coordinator.
fn coordinator_index(run: &Run, group: &GroupId) -> Result<usize, Stop> {
    let request = coordinator(4, 0, &[]).with_coordinator_keys(vec![group.0.clone()]);
    let node = coordinator_by(run, 0, &request, 4)?;
    Ok(IDS.iter().position(|id| *id == node).unwrap_or_default())
}

/// Describes the offsets of a share group whose partitions have three different leaders.
fn share_lag(run: &mut Run, version: i16) -> Outcome {
    let topic = spread(run)?;
    let group = GroupId(run.name("group"));
    let node = coordinator_index(run, &group)?;
    for index in 0..3 {
        let records = batch(run, 3 + index as i64);
        let fill = produce(9, &topic, vec![(index as i32, Some(records))]);
        run.unrecorded_on(index, &fill, 9)?;
        let begin = altered_to(&group, &topic, (index as i32, 1));
        run.wait("a share group that begins there", |run| {
            let reply = run.unrecorded_on(node, &begin, 0)?;
            let mut parts = reply.responses.iter().flat_map(|topic| &topic.partitions);
            let is_done = reply.error_code == 0 && parts.all(|part| part.error_code == 0);
            Ok(is_done.then_some(()))
        })?;
    }
    let all = offsets_of(&group, Some((&topic, &[0, 1, 2])));
    run.call_on(node, "three leaders", &all, version)?;
    Ok(())
}

/// Sends a heartbeat to the group's coordinator and to the other two nodes.
fn wrong_coordinator(run: &mut Run, version: i16) -> Outcome {
    let group = GroupId("a group".into());
    let node = coordinator_index(run, &group)?;
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(group)
        .with_generation_id(1)
        .with_member_id("nobody".into());
    run.wait("a loaded group", |run| {
        let reply = run.unrecorded_on(node, &heartbeat, version)?;
        Ok((reply.error_code != 14).then_some(()))
    })?;
    run.call_on(node, "at its coordinator", &heartbeat, version)?;
    run.call_on(node + 1, "at the next", &heartbeat, version)?;
    run.call_on(node + 2, "at the one after", &heartbeat, version)?;
    Ok(())
}
