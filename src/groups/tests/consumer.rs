//! Tests of consumer group heartbeats, commits and migration (KIP-848).

use std::collections::BTreeSet;

use uuid::Uuid;

use super::super::consumer::classic_codec::{read_assignment, write_assignment};
use super::super::topics::Partitions;
use super::*;

pub const TOPIC: Uuid = Uuid::from_u128(77);

pub fn topic(world: &mut World, partitions: u32) {
    world.groups.topics.put(&"t".into(), TOPIC, partitions);
}

pub fn partitions_of(numbers: &[i32]) -> Partitions {
    match numbers {
        [] => Partitions::new(),
        numbers => [(TOPIC, numbers.iter().copied().collect())].into(),
    }
}

/// Builds a full heartbeat, as sent by a joining member.
pub fn heartbeat(member: &str, epoch: i32, owned: &[i32]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: "g".into(),
        member: member.into(),
        epoch,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: REBALANCE_MS,
        topics: Some(["t".into()].into()),
        owned: Some(partitions_of(owned)),
        names_itself: true,
        ..ConsumerHeartbeat::default()
    }
}

pub fn away(member: &str, instance: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        epoch: -2,
        instance: Some(instance.into()),
        ..heartbeat(member, 0, &[])
    }
}

impl World {
    pub fn send_heartbeat(
        &mut self,
        request: ConsumerHeartbeat,
    ) -> Result<HeartbeatResult, GroupError> {
        match self.call(GroupRequest::Beat(Box::new(request))) {
            GroupResponse::Beaten(result) => result,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a full heartbeat and returns the member's epoch and assigned partitions.
    pub fn reconcile(&mut self, member: &str, epoch: i32, owned: &[i32]) -> (i32, Vec<i32>) {
        let result = self
            .send_heartbeat(heartbeat(member, epoch, owned))
            .expect("a member");
        let assigned = result.assigned.expect("a full answer to a full request");
        let numbers = assigned.into_values().flatten().collect();
        (result.epoch, numbers)
    }

    pub fn consumers(&mut self) -> DescribedConsumers {
        let request = GroupRequest::DescribeConsumers { group: "g".into() };
        match self.call(request) {
            GroupResponse::DescribedConsumers(Ok(described)) => described,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_partition_is_reassigned_only_after_its_previous_owner_revoked_it() {
    let mut world = World::new();
    topic(&mut world, 2);
    assert_eq!(world.reconcile("a", 0, &[]), (1, vec![0, 1]));

    assert_eq!(world.reconcile("b", 0, &[]), (2, vec![]));
    assert_eq!(world.reconcile("a", 1, &[0, 1]), (1, vec![0]));
    assert_eq!(world.reconcile("b", 2, &[]), (2, vec![]));
    assert_eq!(world.consumers().state, "Reconciling");
    assert_eq!(world.reconcile("a", 1, &[0]), (2, vec![0]));
    assert_eq!(world.reconcile("b", 2, &[]), (2, vec![1]));

    assert_eq!(world.consumers().state, "Stable");
    let lines = &world.rebalanced;
    assert_eq!(lines.len(), 2, "{lines:?}");
    let expected = "group 'g' has rebalanced in 0 ms: member 'b' (client 'client' at 127.0.0.1) \
                    joined; it has 2 members in generation 2";
    assert_eq!(lines[1], expected);
}

#[test]
fn a_report_from_before_the_revocation_releases_no_partition() {
    let mut world = World::new();
    topic(&mut world, 2);
    let omitted = |epoch| ConsumerHeartbeat {
        owned: None,
        ..heartbeat("a", epoch, &[])
    };
    assert_eq!(world.reconcile("a", 0, &[]), (1, vec![0, 1]));
    assert_eq!(world.reconcile("b", 0, &[]), (2, vec![]));

    // Java's consumer reports nothing while it resolves the topic id, and then takes both.
    assert_eq!(world.reconcile("a", 1, &[]), (1, vec![0]));
    assert_eq!(world.send_heartbeat(omitted(1)).map(|it| it.epoch), Ok(1));
    assert_eq!(world.reconcile("a", 1, &[0, 1]), (1, vec![0]));
    assert_eq!(world.reconcile("b", 2, &[]), (2, vec![]));

    assert_eq!(world.reconcile("a", 1, &[0]), (2, vec![0]));
    assert_eq!(world.reconcile("b", 2, &[]), (2, vec![1]));
}

#[test]
fn a_revocation_is_repeated_to_a_member_that_still_reports_the_partition() {
    let mut world = World::new();
    topic(&mut world, 2);
    assert_eq!(world.reconcile("a", 0, &[]), (1, vec![0, 1]));
    assert_eq!(world.reconcile("b", 0, &[]), (2, vec![]));
    assert_eq!(world.reconcile("a", 1, &[]), (1, vec![0]));

    let brief = ConsumerHeartbeat {
        rebalance_timeout_ms: -1,
        ..heartbeat("a", 1, &[0, 1])
    };
    let result = world.send_heartbeat(brief).expect("a member");

    assert_eq!(result.assigned, Some(partitions_of(&[0])));
}

#[test]
fn new_partitions_and_regex_matches_are_assigned_on_the_next_heartbeat() {
    let mut world = World::new();
    topic(&mut world, 1);
    let by_pattern = ConsumerHeartbeat {
        topics: None,
        pattern: Some(r"\Qt\E|new-[\w-.]{1,249}".into()),
        ..heartbeat("a", 0, &[])
    };
    assert_eq!(world.send_heartbeat(by_pattern).expect("a member").epoch, 1);
    let short = ConsumerHeartbeat {
        epoch: 1,
        rebalance_timeout_ms: -1,
        topics: None,
        owned: None,
        ..heartbeat("a", 0, &[])
    };
    let confirmation = ConsumerHeartbeat {
        owned: Some(partitions_of(&[0])),
        ..short.clone()
    };
    world.send_heartbeat(confirmation).expect("a member");
    let unchanged = world.send_heartbeat(short.clone()).expect("a member");
    assert_eq!((unchanged.epoch, unchanged.assigned), (1, None));

    topic(&mut world, 2);
    let new = Uuid::from_u128(78);
    world.groups.topics.put(&"new-topic".into(), new, 1);
    world
        .groups
        .topics
        .put(&"another-new-topic".into(), Uuid::from_u128(79), 1);

    let grown = world.send_heartbeat(short).expect("a member");
    let mut expected = partitions_of(&[0, 1]);
    expected.insert(new, [0].into());
    assert_eq!((grown.epoch, grown.assigned), (2, Some(expected)));
    let broken = ConsumerHeartbeat {
        pattern: Some("(".into()),
        ..heartbeat("b", 0, &[])
    };
    assert_eq!(
        world.send_heartbeat(broken),
        Err(GroupError::InvalidPattern)
    );
    assert_eq!(world.consumers().members.len(), 1);
}

#[test]
fn a_static_member_that_rejoins_in_time_keeps_its_assignment_without_a_rebalance() {
    let mut world = World::new();
    topic(&mut world, 2);
    let named = |member| ConsumerHeartbeat {
        instance: Some("one".into()),
        ..heartbeat(member, 0, &[])
    };
    assert_eq!(world.send_heartbeat(named("a")).expect("a member").epoch, 1);

    assert_eq!(
        world.send_heartbeat(named("b")),
        Err(GroupError::UnreleasedInstance)
    );
    assert_eq!(
        world.send_heartbeat(away("a", "one")).expect("away").epoch,
        -2
    );
    world.advance_ms(44_000);
    let back = world.send_heartbeat(named("b")).expect("it is back");
    assert_eq!(
        (back.epoch, back.assigned),
        (1, Some(partitions_of(&[0, 1])))
    );
    let old = ConsumerHeartbeat {
        epoch: 1,
        ..named("a")
    };
    assert_eq!(world.send_heartbeat(old), Err(GroupError::FencedInstance));

    assert_eq!(
        world.send_heartbeat(away("b", "one")).expect("away").epoch,
        -2
    );
    world.advance_ms(46_000);
    assert_eq!(world.consumers().state, "Empty");
}

#[test]
fn a_member_with_a_wrong_epoch_is_fenced_and_can_rejoin() {
    let mut world = World::new();
    topic(&mut world, 2);
    world.reconcile("a", 0, &[]);
    world.reconcile("b", 0, &[]);
    world.reconcile("a", 1, &[0, 1]);
    assert_eq!(world.reconcile("a", 1, &[0]).0, 2);

    // The response with epoch 2 was lost.
    assert_eq!(world.reconcile("a", 1, &[0]).0, 2);
    let fenced = Err(GroupError::FencedMemberEpoch);
    assert_eq!(world.send_heartbeat(heartbeat("a", 1, &[0, 1])), fenced);
    assert_eq!(world.send_heartbeat(heartbeat("a", 3, &[0])), fenced);
    assert_eq!(
        world.send_heartbeat(heartbeat("c", 2, &[])),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(world.reconcile("a", 0, &[]), (2, vec![0]));
}

#[test]
fn a_member_is_removed_on_session_or_revocation_timeout() {
    let mut world = World::new();
    topic(&mut world, 2);
    world.reconcile("a", 0, &[]);
    world.reconcile("b", 0, &[]);
    assert_eq!(world.reconcile("a", 1, &[0, 1]), (1, vec![0]));
    for _ in 0..3 {
        world.advance_ms(21_000);
        world.reconcile("b", 2, &[]);
        let _ = world.send_heartbeat(heartbeat("a", 1, &[0, 1]));
    }

    let unknown = Err(GroupError::UnknownMember);
    assert_eq!(world.send_heartbeat(heartbeat("a", 1, &[0, 1])), unknown);
    assert_eq!(world.reconcile("b", 2, &[]), (3, vec![0, 1]));
    world.advance_ms(45_001);
    assert_eq!(world.send_heartbeat(heartbeat("b", 3, &[0, 1])), unknown);
}

#[test]
fn a_new_coordinator_restores_the_group() {
    let mut world = World::new();
    topic(&mut world, 3);
    world.reconcile("a", 0, &[]);
    world.reconcile("b", 0, &[]);
    world.reconcile("a", 1, &[0, 1, 2]);
    let before = world.consumers();

    let mut world = world.restart();

    assert_eq!(world.consumers(), before);
    assert_eq!(world.reconcile("a", 1, &[0, 1]), (2, vec![0, 1]));
    assert_eq!(world.reconcile("b", 2, &[]), (2, vec![2]));
    let leaving = ConsumerHeartbeat {
        epoch: -1,
        ..heartbeat("a", 0, &[])
    };
    assert_eq!(
        world
            .send_heartbeat(leaving.clone())
            .expect("it leaves")
            .epoch,
        -1
    );
    let leaving = ConsumerHeartbeat {
        member: "b".into(),
        ..leaving
    };
    assert_eq!(world.send_heartbeat(leaving).expect("it leaves").epoch, -1);
    assert_eq!(
        world.call(GroupRequest::Delete { group: "g".into() }),
        GroupResponse::Deleted(Ok(()))
    );
    assert!(world.groups.groups.is_empty() && world.restart().groups.groups.is_empty());
}

#[test]
fn offset_requests_need_the_current_member_epoch() {
    let mut world = World::new();
    topic(&mut world, 1);
    world.reconcile("a", 0, &[]);

    assert_eq!(world.commit("a", 1, 5), Ok(()));
    assert_eq!(world.commit("a", 0, 6), Err(GroupError::StaleMemberEpoch));
    assert_eq!(world.commit("b", 1, 6), Err(GroupError::UnknownMember));
    assert_eq!(world.commit("", -1, 6), Err(GroupError::UnknownMember));
    assert_eq!(world.fetched(), [(("t".into(), 0), 5)]);
    let fetch = GroupRequest::Fetch {
        group: "g".into(),
        member: Some(("a".into(), 2)),
        places: None,
    };
    let stale = GroupResponse::Fetched(Err(GroupError::StaleMemberEpoch));
    assert_eq!(world.call(fetch), stale);
    assert_eq!(world.described(), Err(GroupError::OtherKind));
}

/// Commits these partitions with and without a transaction, asserting equal results.
fn commit_of(
    world: &mut World,
    member: &str,
    epoch: i32,
    partitions: &[i32],
) -> Result<(), GroupError> {
    let GroupRequest::Commit(mut request) = commit(member, epoch, "t", 5) else {
        unreachable!()
    };
    let of_partition = |partition: &i32| NewOffset {
        place: ("t".into(), *partition),
        ..request.offsets[0].clone()
    };
    request.offsets = partitions.iter().map(of_partition).collect();
    let plain = world.call(GroupRequest::Commit(request.clone()));
    request.held_by = Some(TxnProducer {
        producer: 9,
        epoch: 0,
        id: "tx".into(),
        joins: false,
    });
    assert_eq!(world.call(GroupRequest::Commit(request)), plain);
    match plain {
        GroupResponse::Committed(results) => results.into_iter().collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_older_epoch_commits_the_partitions_that_the_member_has_owned_since() {
    let stale = Err(GroupError::StaleMemberEpoch);
    let mut world = World::new();
    topic(&mut world, 2);
    world.reconcile("a", 0, &[]);
    world.reconcile("b", 0, &[]);
    world.reconcile("a", 1, &[0, 1]);
    assert_eq!(world.reconcile("a", 1, &[0]), (2, vec![0]));

    assert_eq!(commit_of(&mut world, "a", 1, &[0]), Ok(()));
    assert_eq!(commit_of(&mut world, "a", 1, &[0, 1]), stale, "revoked");
    assert_eq!(commit_of(&mut world, "a", 3, &[0]), stale, "a future epoch");

    world
        .send_heartbeat(heartbeat("b", -1, &[]))
        .expect("it leaves");
    assert_eq!(world.reconcile("a", 2, &[0]), (3, vec![0, 1]));
    world.compact();
    let mut world = world.restart();
    assert_eq!(commit_of(&mut world, "a", 1, &[0]), Ok(()));
    assert_eq!(commit_of(&mut world, "a", 2, &[1]), stale, "assigned again");
}

/// KIP-1251 relaxes the epoch check of commits only.
#[test]
fn offset_fetch_with_the_former_member_epoch_is_stale() {
    let mut world = World::new();
    topic(&mut world, 2);
    world.reconcile("a", 0, &[]);
    world.reconcile("b", 0, &[]);
    world.reconcile("a", 1, &[0, 1]);
    assert_eq!(world.reconcile("a", 1, &[0]), (2, vec![0]));

    let errors = [Some(2), Some(1), None].map(|epoch| {
        let fetch = GroupRequest::Fetch {
            group: "g".into(),
            member: epoch.map(|epoch| ("a".into(), epoch)),
            places: None,
        };
        match world.call(fetch) {
            GroupResponse::Fetched(result) => result.err(),
            other => panic!("{other:?}"),
        }
    });

    assert_eq!(errors, [None, Some(GroupError::StaleMemberEpoch), None]);
}

/// Producers from before KIP-447 send neither member id nor epoch.
#[test]
fn a_transactional_commit_needs_no_member_id_in_a_group_with_members() {
    let mut world = World::new();
    topic(&mut world, 1);
    world.reconcile("a", 0, &[]);

    for (member, epoch, expected) in [("", -1, Ok(())), ("b", 1, Err(GroupError::UnknownMember))] {
        let GroupRequest::Commit(mut request) = commit(member, epoch, "t", 5) else {
            unreachable!()
        };
        request.held_by = Some(TxnProducer {
            producer: 9,
            epoch: 0,
            id: "tx".into(),
            joins: false,
        });

        let response = world.call(GroupRequest::Commit(request));

        assert_eq!(
            response,
            GroupResponse::Committed(vec![expected]),
            "{member:?}"
        );
    }
}

#[test]
fn an_older_epoch_commits_a_partition_that_is_pending_revocation() {
    let mut world = World::new();
    topic(&mut world, 2);
    world.reconcile("a", 0, &[]);
    topic(&mut world, 3);
    assert_eq!(world.reconcile("a", 1, &[0, 1]), (2, vec![0, 1, 2]));
    world.reconcile("b", 0, &[]);
    world.reconcile("c", 0, &[]);

    assert_eq!(world.reconcile("a", 2, &[0, 1, 2]), (2, vec![0]));

    assert_eq!(commit_of(&mut world, "a", 1, &[0, 1]), Ok(()));
    let stale = Err(GroupError::StaleMemberEpoch);
    assert_eq!(commit_of(&mut world, "a", 1, &[2]), stale);
}

/// Sends SyncGroup for a classic member and returns its partitions.
fn synced(world: &mut World, member: &str, generation: i32) -> Vec<i32> {
    match world.call(sync(member, generation, Vec::new())) {
        GroupResponse::Synced(Synced {
            error: None,
            assignment,
            ..
        }) => {
            let named = read_assignment(&assignment).expect("an assignment");
            named.into_iter().flat_map(|(_, numbers)| numbers).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_classic_group_is_upgraded_and_downgraded_online() {
    let mut world = World::new();
    topic(&mut world, 2);
    let (old, token) = world.join_new(&["range"]);
    world.advance_ms(4_000);
    let generation = world.joined(token).generation;
    let all = write_assignment(1, &vec![("t".into(), vec![0, 1])]);
    world.call(sync(&old, generation, vec![(old.clone(), all)]));

    // The first KIP-848 member gets nothing until the classic member rejoins.
    assert_eq!(world.reconcile("new", 0, &[]), (2, vec![]));
    assert_eq!(
        world.heartbeat(&old, 1),
        Err(GroupError::RebalanceInProgress)
    );
    let again = world.rejoin(&old);
    world.flush();
    assert_eq!(world.joined(again).generation, 2);
    assert_eq!(synced(&mut world, &old, 2), [0]);
    assert_eq!(world.heartbeat(&old, 2), Ok(()));
    assert_eq!(world.reconcile("new", 2, &[]), (2, vec![1]));
    assert_eq!(world.consumers().members.len(), 2);
    let mut world = world.restart();
    assert_eq!(world.consumers().state, "Stable");

    let leaves = ConsumerHeartbeat {
        epoch: -1,
        ..heartbeat("new", 0, &[])
    };
    assert!(world.send_heartbeat(leaves).is_ok());
    assert_eq!(world.state(), "PreparingRebalance");
    let again = world.rejoin(&old);
    world.flush();
    let joined = world.joined(again);
    assert_eq!((joined.generation, &joined.leader), (4, &old));
    let kinds: BTreeSet<_> = world
        .restart()
        .groups
        .groups
        .values()
        .map(|group| group.consumer.is_some())
        .collect();
    assert_eq!(kinds, [false].into());
}

#[test]
fn an_invalid_heartbeat_is_rejected_regardless_of_group_state() {
    let mut world = World::new();
    let with = |change: fn(&mut ConsumerHeartbeat)| {
        let mut request = heartbeat("a", 0, &[]);
        change(&mut request);
        request
    };
    let refused = [
        (with(|it| it.member = "".into()), "MemberId"),
        (with(|it| it.group = "".into()), "GroupId"),
        (with(|it| it.instance = Some("".into())), "InstanceId"),
        (
            with(|it| it.rebalance_timeout_ms = -1),
            "RebalanceTimeoutMs",
        ),
        (heartbeat("a", 0, &[1]), "TopicPartitions"),
        (with(|it| it.topics = None), "Either"),
        (heartbeat("a", -2, &[]), "InstanceId"),
        (heartbeat("a", -3, &[]), "MemberEpoch"),
    ];
    for (request, word) in refused {
        let Err(GroupError::InvalidRequest(reason)) = world.send_heartbeat(request.clone()) else {
            panic!("accepted: {request:?}");
        };
        assert!(reason.starts_with(word), "{reason}: {request:?}");
    }
    let sticky = ConsumerHeartbeat {
        assignor: Some("sticky".into()),
        ..heartbeat("a", 0, &[])
    };
    assert_eq!(
        world.send_heartbeat(sticky),
        Err(GroupError::UnsupportedAssignor)
    );
    assert_eq!(
        world.send_heartbeat(heartbeat("a", 1, &[])),
        Err(GroupError::GroupNotFound)
    );
    assert!(world.groups.groups.is_empty());
}

#[test]
fn a_member_that_joins_again_gets_its_assignment_only_after_a_committed_write() {
    let mut world = World::new();
    topic(&mut world, 2);
    let request = || GroupRequest::Beat(Box::new(heartbeat("a", 0, &[])));
    world.call(request());

    let token = world.send(request());
    world.complete_writes(Err(GroupError::NotAvailable));

    let refused = world.take(token);
    assert!(matches!(
        refused,
        Some(GroupResponse::Beaten(Err(GroupError::NotAvailable)))
    ));
    assert!(matches!(
        world.call(request()),
        GroupResponse::Beaten(Ok(_))
    ));
}
