//! Tests of classic groups and their offsets through the wire API.

use super::*;
pub use simulator::broker::groups::*;
use thalweg_groups::{OFFSETS_TOPIC, partition_of};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::describe_groups_response::DescribedGroup;
use thalweg_wire::messages::leave_group_request::MemberIdentity;
use thalweg_wire::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use thalweg_wire::messages::offset_fetch_request::*;
use thalweg_wire::messages::sync_group_request::SyncGroupRequestAssignment;

/// Starts a broker that has `__consumer_offsets`.
fn start(shards: u16) -> Broker {
    let mut broker = Broker::start_with(shards, |config| {
        config.groups.initial_rebalance_delay_ms = 0;
    });
    find_coordinator(&mut broker);
    broker
}

pub fn find_coordinator(broker: &mut Broker) {
    let socket = broker.connect();
    let request = FindCoordinatorRequest::default().with_key(text("g"));
    let found = broker.call(socket, &request, 1);
    assert_eq!((found.error_code, found.node_id.0), (0, 1000));
}

pub fn commit(broker: &mut Broker, socket: SocketId, group_id: &str, topic: &str, offset: i64) {
    let response = broker.call(socket, &commit_of(group_id, topic, &[(0, offset)]), 8);
    assert_eq!(
        response.topics[0].partitions[0].error_code, 0,
        "{response:?}"
    );
}

/// Returns the group's committed offset in partition 0, retrying while the coordinator loads.
fn fetch(broker: &mut Broker, socket: SocketId, group_id: &str, topic: &str) -> i64 {
    let requested = OffsetFetchRequestTopics::default()
        .with_name(name(topic))
        .with_partition_indexes(vec![0]);
    let requested = OffsetFetchRequestGroup::default()
        .with_group_id(group(group_id))
        .with_topics(Some(vec![requested]));
    let request = OffsetFetchRequest::default().with_groups(vec![requested]);
    let response = call_when_loaded(broker, socket, &request, 8, |it| it.groups[0].error_code);
    let found = &response.groups[0];
    assert_eq!(found.error_code, 0, "{response:?}");
    found.topics[0].partitions[0].committed_offset
}

/// Joins a group as its only member, and returns the member id and generation.
fn join(broker: &mut Broker, socket: SocketId, group_id: &str, version: i16) -> (StrBytes, i32) {
    let mut joined = broker.call(
        socket,
        &join_of(group_id, &StrBytes::default(), version),
        version,
    );
    if version >= 4 {
        assert_eq!(joined.error_code, ErrorCode::MemberIdRequired.code());
        let again = join_of(group_id, &joined.member_id, version);
        joined = broker.call(socket, &again, version);
    }
    assert_eq!(joined.error_code, 0, "{joined:?}");
    assert_eq!(joined.leader, joined.member_id);
    assert_eq!(joined.protocol_name.as_deref(), Some("range"));
    assert_eq!(joined.members.len(), 1);
    (joined.member_id, joined.generation_id)
}

fn sync_of(group_id: &str, member: &StrBytes, generation: i32, version: i16) -> SyncGroupRequest {
    let given = SyncGroupRequestAssignment::default()
        .with_member_id(member.clone())
        .with_assignment(Bytes::from_static(b"all of it"));
    let mut request = SyncGroupRequest::default()
        .with_group_id(group(group_id))
        .with_member_id(member.clone())
        .with_generation_id(generation)
        .with_assignments(vec![given]);
    if version >= 5 {
        request.protocol_type = Some(text("consumer"));
        request.protocol_name = Some(text("range"));
    }
    request
}

fn describe(broker: &mut Broker, socket: SocketId, group_id: &str, version: i16) -> DescribedGroup {
    let request = DescribeGroupsRequest::default().with_groups(vec![group(group_id)]);
    broker.call(socket, &request, version).groups.remove(0)
}

#[test]
fn a_member_joins_syncs_heartbeats_commits_and_leaves_in_every_version() {
    let mut broker = start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    for version in 0..=9_i16 {
        let group_id = format!("group {version}");
        let (member, generation) = join(&mut broker, socket, &group_id, version);

        let sync = version.min(5);
        let synced = broker.call(socket, &sync_of(&group_id, &member, generation, sync), sync);
        assert_eq!(
            (synced.error_code, &synced.assignment[..]),
            (0, &b"all of it"[..])
        );
        let heartbeat = HeartbeatRequest::default()
            .with_group_id(group(&group_id))
            .with_member_id(member.clone())
            .with_generation_id(generation);
        assert_eq!(
            broker.call(socket, &heartbeat, version.min(4)).error_code,
            0
        );
        let mut offsets = commit_of(&group_id, "t", &[(0, 7)]);
        offsets.generation_id_or_member_epoch = generation;
        offsets.member_id = member.clone();
        let committed = broker.call(socket, &offsets, version.max(2));
        assert_eq!(committed.topics[0].partitions[0].error_code, 0);
        let described = describe(&mut broker, socket, &group_id, version.min(6));
        assert_eq!(
            (described.error_code, described.group_state.as_str()),
            (0, "Stable")
        );
        assert_eq!(described.members[0].client_id.as_str(), "test");
        assert!(described.members[0].client_host.starts_with('/'));

        leave(&mut broker, socket, &group_id, &member, version.min(5));
        let described = describe(&mut broker, socket, &group_id, version.min(6));
        assert_eq!(described.group_state.as_str(), "Empty");
    }
    let request = ListGroupsRequest::default();
    for version in 0..=5 {
        assert_eq!(broker.call(socket, &request, version).groups.len(), 10);
    }
}

fn leave(broker: &mut Broker, socket: SocketId, group_id: &str, member: &StrBytes, version: i16) {
    let mut request = LeaveGroupRequest::default().with_group_id(group(group_id));
    if version >= 3 {
        let leaver = MemberIdentity::default().with_member_id(member.clone());
        request.members = vec![leaver];
    } else {
        request.member_id = member.clone();
    }
    let response = broker.call(socket, &request, version);
    assert_eq!(response.error_code, 0);
    assert!(response.members.iter().all(|member| member.error_code == 0));
}

#[test]
fn offsets_are_fetched_in_every_version_by_partition_and_all_together() {
    let mut broker = start(2);
    broker.create_topic("t", 3);
    let socket = broker.connect();
    broker.call(socket, &commit_of("g", "t", &[(0, 5), (2, 6)]), 8);

    for version in 1..=9 {
        let old = OffsetFetchRequestTopic::default()
            .with_name(name("t"))
            .with_partition_indexes(vec![2, 1]);
        let new = OffsetFetchRequestTopics::default()
            .with_name(name("t"))
            .with_partition_indexes(vec![2, 1]);
        let request = match version {
            1..=7 => OffsetFetchRequest::default()
                .with_group_id(group("g"))
                .with_topics(Some(vec![old])),
            _ => OffsetFetchRequest::default().with_groups(vec![
                OffsetFetchRequestGroup::default()
                    .with_group_id(group("g"))
                    .with_topics(Some(vec![new])),
                OffsetFetchRequestGroup::default()
                    .with_group_id(group("g"))
                    .with_topics(None),
            ]),
        };
        let response = broker.call(socket, &request, version);
        assert_eq!(response.error_code, 0);
        if version < 8 {
            let parts = response.topics[0].partitions.iter();
            let found: Vec<_> = parts
                .map(|part| (part.committed_offset, part.error_code))
                .collect();
            assert_eq!(found, [(6, 0), (-1, 0)]);
            assert_eq!(
                response.topics[0].partitions[0].metadata.as_deref(),
                Some("note")
            );
        } else {
            let counts = response
                .groups
                .iter()
                .map(|result| result.topics[0].partitions.len());
            assert_eq!(counts.collect::<Vec<_>>(), [2, 2]);
            let all = response.groups[1].topics[0].partitions.iter();
            assert_eq!(
                all.map(|part| part.committed_offset).collect::<Vec<_>>(),
                [5, 6]
            );
        }
    }
}

#[test]
fn the_offsets_topic_is_created_on_first_use_and_clients_cannot_change_it() {
    let mut broker = start(2);
    let socket = broker.connect();

    let all = broker.call(socket, &MetadataRequest::default().with_topics(None), 12);

    let topic = &all.topics[0];
    assert_eq!(
        topic.name.as_ref().map(|name| name.as_str()),
        Some(OFFSETS_TOPIC)
    );
    assert!(topic.is_internal && topic.partitions.len() == 50);
    let produced = broker.produce(socket, OFFSETS_TOPIC, 0, b"forged");
    assert_eq!(produced.error_code, ErrorCode::InvalidTopicException.code());
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name(OFFSETS_TOPIC)]);
    let response = broker.call(socket, &request, 5);
    assert_eq!(
        response.responses[0].error_code,
        ErrorCode::InvalidRequest.code()
    );
}

#[test]
fn a_commit_without_the_offsets_topic_creates_it() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();

    let committed = broker.call(socket, &commit_of("g", "t", &[(0, 1)]), 8);
    let listed = broker.call(socket, &ListGroupsRequest::default(), 4);

    let code = committed.topics[0].partitions[0].error_code;
    assert_eq!(code, 0);
    assert_eq!((listed.error_code, listed.groups.len()), (0, 1));
}

#[test]
fn a_power_cut_loses_no_committed_offset_on_any_number_of_cores() {
    let mut broker = start(3);
    broker.create_topic("t", 1);
    let groups: Vec<String> = (0..12).map(|number| format!("group {number}")).collect();
    let mut offset = 0;
    for cores in [1, 3, 2] {
        let socket = broker.connect();
        for _ in 0..5 {
            offset += 1;
            for group_id in &groups {
                commit(&mut broker, socket, group_id, "t", offset);
            }
        }
        broker.send(socket, &commit_of(&groups[0], "t", &[(0, offset + 1)]), 8);

        broker.world.crash(true);
        broker.boot(cores);

        let socket = broker.connect();
        let first = fetch(&mut broker, socket, &groups[0], "t");
        assert!(
            first == offset || first == offset + 1,
            "{first} after {offset}"
        );
        for group_id in &groups[1..] {
            assert_eq!(
                fetch(&mut broker, socket, group_id, "t"),
                offset,
                "{group_id}"
            );
        }
        offset += 1;
    }
}

#[test]
fn describe_groups_has_an_error_message_from_version_6() {
    let mut broker = Broker::start(2);
    let socket = broker.connect();
    for version in 0..=6 {
        let described = describe(&mut broker, socket, "g", version);

        let is_error = described.error_code == ErrorCode::GroupIdNotFound.code();
        assert_eq!(is_error, version >= 6, "{described:?}");
        let message = described.error_message.unwrap_or_default();
        assert_eq!(message.contains("not found"), version >= 6, "{message}");
    }
}

#[test]
fn a_commit_is_not_answered_before_its_flush() {
    let mut broker = start(1);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    commit(&mut broker, socket, "g", "t", 1);

    broker.assert_responds_after_flush(socket, &commit_of("g", "t", &[(0, 2)]), 8);
}

#[test]
fn a_shutdown_fails_pending_joins_with_not_coordinator() {
    let mut broker = start(2);
    let socket = broker.connect();
    let (member, _) = join(&mut broker, socket, "g", 9);
    let other = broker.connect();
    let first_join = broker.call(other, &join_of("g", &StrBytes::default(), 9), 9);
    broker.send(other, &join_of("g", &first_join.member_id, 9), 9);
    assert!(
        broker.frame_within(other, Span::seconds(2)).is_none(),
        "{member} has not rejoined"
    );

    broker.world.stop();

    let (_, refused) = broker.reply::<JoinGroupRequest>(other, 9);
    assert_eq!(refused.error_code, ErrorCode::NotCoordinator.code());
    let began = broker.world.now();
    while broker.stopped.is_none() {
        assert!(broker.world.now().since(began) < Span::seconds(5));
        broker.advance(Span::millis(10));
    }
    assert_eq!(broker.stopped, Some(0));
}

#[test]
fn unknown_topics_and_deleted_ones_have_no_offsets() {
    let mut broker = start(2);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let response = broker.call(socket, &commit_of("g", "t", &[(0, 1), (9, 1)]), 8);
    let codes = response.topics[0].partitions.iter();
    let codes: Vec<_> = codes
        .map(|part| (part.partition_index, part.error_code))
        .collect();
    assert_eq!(codes, [(9, 3), (0, 0)]);
    let response = broker.call(socket, &commit_of("g", "none", &[(0, 1)]), 8);
    assert_eq!(response.topics[0].partitions[0].error_code, 3);

    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]);
    broker.call(socket, &request, 5);
    broker.advance(Span::seconds(1));

    assert_eq!(fetch(&mut broker, socket, "g", "t"), -1);
    let described = describe(&mut broker, socket, "g", 6);
    assert_eq!(described.group_state.as_str(), "Empty");
    let described = describe(&mut broker, socket, "h", 6);
    assert_eq!(described.error_code, ErrorCode::GroupIdNotFound.code());
    assert_eq!(
        described.error_message.as_deref(),
        Some("Group 'h' not found.")
    );
}

#[test]
fn an_empty_group_and_its_offsets_can_be_deleted() {
    let mut broker = start(2);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    broker.call(socket, &commit_of("g", "t", &[(0, 1), (1, 1)]), 8);
    let partition = OffsetDeleteRequestPartition::default().with_partition_index(0);
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let one = OffsetDeleteRequest::default()
        .with_group_id(group("g"))
        .with_topics(vec![topic]);

    let gone = broker.call(socket, &one, 0);

    assert_eq!(gone.topics[0].partitions[0].error_code, 0);
    assert_eq!(fetch(&mut broker, socket, "g", "t"), -1);
    for version in 0..=2 {
        broker.call(socket, &commit_of("g", "t", &[(0, 1)]), 8);
        let all = DeleteGroupsRequest::default().with_groups_names(vec![group("g"), group("no")]);
        let results = broker.call(socket, &all, version).results;
        let codes: Vec<_> = results.iter().map(|one| one.error_code).collect();
        assert_eq!(codes, [0, ErrorCode::GroupIdNotFound.code()]);
    }
    assert_eq!(fetch(&mut broker, socket, "g", "t"), -1);
    let mut of_no_topic = one.clone();
    of_no_topic.topics[0].name = name("none");
    for request in [one, of_no_topic] {
        let gone = broker.call(socket, &request, 0);
        assert_eq!(gone.error_code, ErrorCode::GroupIdNotFound.code());
    }
}

/// The partition count of the topic "wide".
const WIDE: i32 = 2_000;

/// Commits offsets 1 to 6 in turn for all partitions of "wide" in group `g`.
fn commit_wide(broker: &mut Broker, socket: SocketId) {
    for round in 1..=6 {
        let offsets: Vec<(i32, i64)> = (0..WIDE).map(|index| (index, round)).collect();
        let response = broker.call(socket, &commit_of("g", "wide", &offsets), 8);
        let parts = &response.topics[0].partitions;
        assert!(parts.iter().all(|part| part.error_code == 0));
    }
}

/// Configures `__consumer_offsets` to be compacted within a minute, however small it is.
fn compact_soon(broker: &mut Broker) {
    let soon = [("max.compaction.lag.ms", configs::SET, Some("1000"))];
    let edited = broker.edit(configs::TOPIC, OFFSETS_TOPIC, &soon);
    assert_eq!(edited.0, 0, "{edited:?}");
}

#[test]
fn commits_are_compacted_and_the_newest_are_there_after_a_crash() {
    let mut broker = start(2);
    broker.create_topic("wide", WIDE);
    compact_soon(&mut broker);
    let socket = broker.connect();
    commit_wide(&mut broker, socket);

    broker.advance(Span::seconds(40));

    let request = fetch_of(&[(OFFSETS_TOPIC, partition_of("g", 50) as i32, 0)], 0, 0);
    let response = broker.call(socket, &request, 11);
    let left = values_in(response.responses[0].partitions[0].records.as_ref());
    assert_eq!(left.len(), WIDE as usize);
    broker.world.crash(true);
    broker.boot(1);
    let socket = broker.connect();
    assert_eq!(fetch(&mut broker, socket, "g", "wide"), 6);
    let all = OffsetFetchRequestGroup::default()
        .with_group_id(group("g"))
        .with_topics(None);
    let request = OffsetFetchRequest::default().with_groups(vec![all]);
    let response = broker.call(socket, &request, 8);
    let parts = &response.groups[0].topics[0].partitions;
    assert_eq!(parts.len(), WIDE as usize);
    assert!(parts.iter().all(|part| part.committed_offset == 6));
}

/// A read may fail at one start and succeed at the next.
#[test]
fn a_record_that_could_not_be_read_is_not_compacted_away() {
    let mut broker = start(1);
    broker.create_topic("wide", WIDE);
    let socket = broker.connect();
    let mut names = (0..).map(|number| format!("rests for long {number}"));
    let idle_group = names.find(|it| partition_of(it, 50) == partition_of("g", 50));
    let idle_group = idle_group.expect("one of them is beside g");
    compact_soon(&mut broker);
    commit(&mut broker, socket, &idle_group, "wide", 5);
    broker.advance(Span::seconds(1));
    commit_wide(&mut broker, socket);
    // The flipped bit is in the batch that follows the write group's header.
    let flip_a_bit = |broker: &mut Broker| {
        broker.world.crash(false);
        let disk = broker.world.disk(ShardId(0));
        assert!(disk.rot_page_of(idle_group.as_bytes(), 64 + 63));
        broker.boot(1);
        broker.connect()
    };

    let socket = flip_a_bit(&mut broker);
    assert_eq!(fetch(&mut broker, socket, &idle_group, "wide"), -1);
    broker.advance(Span::seconds(40));
    let socket = flip_a_bit(&mut broker);

    assert_eq!(fetch(&mut broker, socket, &idle_group, "wide"), 5);
    assert_eq!(fetch(&mut broker, socket, "g", "wide"), 6);
}

#[test]
fn groups_keep_working_after_damage_that_may_have_hit_the_offsets_topic() {
    let mut broker = start(1);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    commit(&mut broker, socket, "before", "t", 5);
    for (partition, value) in [(0, &b"gets lost"[..]), (1, b"behind")] {
        assert_eq!(broker.produce(socket, "t", partition, value).error_code, 0);
        broker.advance(Span::seconds(1));
    }
    broker.world.crash(false);
    assert!(broker.world.disk(ShardId(0)).rot_page_of(b"gets lost", 20));
    broker.boot(1);
    let socket = broker.connect();

    assert_eq!(fetch(&mut broker, socket, "before", "t"), 5);
    assert_eq!(fetch(&mut broker, socket, "new", "t"), -1);
    commit(&mut broker, socket, "new", "t", 7);
    assert_eq!(fetch(&mut broker, socket, "new", "t"), 7);
}
