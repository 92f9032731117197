//! Consumer groups (KIP-848): what single members are told.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::super::consumer::embedded::{read_assignment, write_assignment};
use super::super::topics::Partitions;
use super::*;

pub const TOPIC: Uuid = Uuid::from_u128(77);

pub fn topic(world: &mut World, partitions: u32) {
    world.groups.topics.put(&"t".into(), TOPIC, partitions);
}

pub fn share(numbers: &[i32]) -> Partitions {
    match numbers {
        [] => Partitions::new(),
        numbers => [(TOPIC, numbers.iter().copied().collect())].into(),
    }
}

/// A full heartbeat, as members send them when they join.
pub fn beat(member: &str, epoch: i32, owned: &[i32]) -> BeatAsk {
    BeatAsk {
        group: "g".into(),
        member: member.into(),
        epoch,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: REBALANCE_MS,
        topics: Some(["t".into()].into()),
        owned: Some(share(owned)),
        names_itself: true,
        ..BeatAsk::default()
    }
}

fn away(member: &str, instance: &str) -> BeatAsk {
    BeatAsk {
        epoch: -2,
        instance: Some(instance.into()),
        ..beat(member, 0, &[])
    }
}

impl World {
    fn beat(&mut self, ask: BeatAsk) -> Result<Beaten, GroupError> {
        match self.ask(Ask::Beat(Box::new(ask))) {
            Answer::Beaten(beaten) => beaten,
            other => panic!("{other:?}"),
        }
    }

    /// The epoch and the partitions that a member is told; empty if they are as before.
    fn told(&mut self, member: &str, epoch: i32, owned: &[i32]) -> (i32, Vec<i32>) {
        let beaten = self.beat(beat(member, epoch, owned)).expect("a member");
        let assigned = beaten.assigned.expect("a full answer to a full request");
        let numbers = assigned.into_values().flatten().collect();
        (beaten.epoch, numbers)
    }

    fn consumers(&mut self) -> DescribedConsumers {
        let ask = Ask::DescribeConsumers { group: "g".into() };
        match self.ask(ask) {
            Answer::DescribedConsumers(Ok(described)) => described,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_partition_is_given_to_its_new_owner_when_the_former_one_has_let_go() {
    let mut world = World::new();
    topic(&mut world, 2);
    assert_eq!(world.told("a", 0, &[]), (1, vec![0, 1]));

    assert_eq!(world.told("b", 0, &[]), (2, vec![]));
    assert_eq!(world.told("a", 1, &[0, 1]), (1, vec![0]));
    assert_eq!(world.told("b", 2, &[]), (2, vec![]));
    assert_eq!(world.consumers().state, "Reconciling");
    assert_eq!(world.told("a", 1, &[0]), (2, vec![0]));
    assert_eq!(world.told("b", 2, &[]), (2, vec![1]));

    assert_eq!(world.consumers().state, "Stable");
    let lines = &world.rebalanced;
    assert_eq!(lines.len(), 2, "{lines:?}");
    let expected = "group 'g' has rebalanced in 0 ms: member 'b' (client 'client' at 127.0.0.1) \
                    joined; it has 2 members in generation 2";
    assert_eq!(lines[1], expected);
}

#[test]
fn members_get_new_partitions_and_topics_that_fit_their_expression_with_the_next_heartbeat() {
    let mut world = World::new();
    topic(&mut world, 1);
    let by_pattern = BeatAsk {
        topics: None,
        pattern: Some(r"\Qt\E|new-[\w-.]{1,249}".into()),
        ..beat("a", 0, &[])
    };
    assert_eq!(world.beat(by_pattern).expect("a member").epoch, 1);
    let short = BeatAsk {
        epoch: 1,
        rebalance_timeout_ms: -1,
        topics: None,
        owned: None,
        ..beat("a", 0, &[])
    };
    let unchanged = world.beat(short.clone()).expect("a member");
    assert_eq!((unchanged.epoch, unchanged.assigned), (1, None));

    topic(&mut world, 2);
    let new = Uuid::from_u128(78);
    world.groups.topics.put(&"new-topic".into(), new, 1);
    world
        .groups
        .topics
        .put(&"another-new-topic".into(), Uuid::from_u128(79), 1);

    let grown = world.beat(short).expect("a member");
    let mut expected = share(&[0, 1]);
    expected.insert(new, [0].into());
    assert_eq!((grown.epoch, grown.assigned), (2, Some(expected)));
    let broken = BeatAsk {
        pattern: Some("(".into()),
        ..beat("b", 0, &[])
    };
    assert_eq!(world.beat(broken), Err(GroupError::InvalidPattern));
    assert_eq!(world.consumers().members.len(), 1);
}

#[test]
fn a_static_member_that_is_back_in_time_gets_what_it_had_and_nobody_else_notices() {
    let mut world = World::new();
    topic(&mut world, 2);
    let named = |member| BeatAsk {
        instance: Some("one".into()),
        ..beat(member, 0, &[])
    };
    assert_eq!(world.beat(named("a")).expect("a member").epoch, 1);

    assert_eq!(world.beat(named("b")), Err(GroupError::UnreleasedInstance));
    assert_eq!(world.beat(away("a", "one")).expect("away").epoch, -2);
    world.pass_ms(44_000);
    let back = world.beat(named("b")).expect("it is back");
    assert_eq!((back.epoch, back.assigned), (1, Some(share(&[0, 1]))));
    let old = BeatAsk {
        epoch: 1,
        ..named("a")
    };
    assert_eq!(world.beat(old), Err(GroupError::FencedInstance));

    assert_eq!(world.beat(away("b", "one")).expect("away").epoch, -2);
    world.pass_ms(46_000);
    assert_eq!(world.consumers().state, "Empty");
}

#[test]
fn who_has_another_epoch_than_the_coordinator_lets_go_and_joins_again() {
    let mut world = World::new();
    topic(&mut world, 2);
    world.told("a", 0, &[]);
    world.told("b", 0, &[]);
    world.told("a", 1, &[0, 1]);
    assert_eq!(world.told("a", 1, &[0]).0, 2);

    // The answer with epoch 2 was lost.
    assert_eq!(world.told("a", 1, &[0]).0, 2);
    let fenced = Err(GroupError::FencedMemberEpoch);
    assert_eq!(world.beat(beat("a", 1, &[0, 1])), fenced);
    assert_eq!(world.beat(beat("a", 3, &[0])), fenced);
    assert_eq!(
        world.beat(beat("c", 2, &[])),
        Err(GroupError::UnknownMember)
    );
    assert_eq!(world.told("a", 0, &[]), (2, vec![0]));
}

#[test]
fn who_is_silent_or_does_not_let_go_in_time_is_no_member_any_more() {
    let mut world = World::new();
    topic(&mut world, 2);
    world.told("a", 0, &[]);
    world.told("b", 0, &[]);
    assert_eq!(world.told("a", 1, &[0, 1]), (1, vec![0]));
    for _ in 0..3 {
        world.pass_ms(21_000);
        world.told("b", 2, &[]);
        let _ = world.beat(beat("a", 1, &[0, 1]));
    }

    let unknown = Err(GroupError::UnknownMember);
    assert_eq!(world.beat(beat("a", 1, &[0, 1])), unknown);
    assert_eq!(world.told("b", 2, &[]), (3, vec![0, 1]));
    world.pass_ms(45_001);
    assert_eq!(world.beat(beat("b", 3, &[0, 1])), unknown);
}

#[test]
fn a_new_coordinator_goes_on_with_the_same_group() {
    let mut world = World::new();
    topic(&mut world, 3);
    world.told("a", 0, &[]);
    world.told("b", 0, &[]);
    world.told("a", 1, &[0, 1, 2]);
    let before = world.consumers();

    let mut world = world.restart();

    assert_eq!(world.consumers(), before);
    assert_eq!(world.told("a", 1, &[0, 1]), (2, vec![0, 1]));
    assert_eq!(world.told("b", 2, &[]), (2, vec![2]));
    let gone = BeatAsk {
        epoch: -1,
        ..beat("a", 0, &[])
    };
    assert_eq!(world.beat(gone.clone()).expect("it leaves").epoch, -1);
    let gone = BeatAsk {
        member: "b".into(),
        ..gone
    };
    assert_eq!(world.beat(gone).expect("it leaves").epoch, -1);
    assert_eq!(
        world.ask(Ask::Delete { group: "g".into() }),
        Answer::Deleted(Ok(()))
    );
    assert!(world.groups.groups.is_empty() && world.restart().groups.groups.is_empty());
}

#[test]
fn offsets_are_for_members_of_the_current_epoch() {
    let mut world = World::new();
    topic(&mut world, 1);
    world.told("a", 0, &[]);

    assert_eq!(world.commit("a", 1, 5), Ok(()));
    assert_eq!(world.commit("a", 0, 6), Err(GroupError::StaleMemberEpoch));
    assert_eq!(world.commit("b", 1, 6), Err(GroupError::UnknownMember));
    assert_eq!(world.commit("", -1, 6), Err(GroupError::UnknownMember));
    assert_eq!(world.fetched(), [(("t".into(), 0), 5)]);
    let fetch = Ask::Fetch {
        group: "g".into(),
        member: Some(("a".into(), 2)),
        places: None,
    };
    let stale = Answer::Fetched(Err(GroupError::StaleMemberEpoch));
    assert_eq!(world.ask(fetch), stale);
    assert_eq!(world.described(), Err(GroupError::OtherKind));
}

/// Commits offsets of these partitions, plainly and in a transaction. Both have the same result.
fn commit_of(
    world: &mut World,
    member: &str,
    epoch: i32,
    partitions: &[i32],
) -> Result<(), GroupError> {
    let Ask::Commit(mut ask) = commit(member, epoch, "t", 5) else {
        unreachable!()
    };
    let of_partition = |partition: &i32| NewOffset {
        place: ("t".into(), *partition),
        ..ask.offsets[0].clone()
    };
    ask.offsets = partitions.iter().map(of_partition).collect();
    let plain = world.ask(Ask::Commit(ask.clone()));
    ask.held_by = Some(Holder {
        producer: 9,
        epoch: 0,
        id: "tx".into(),
        joins: false,
    });
    assert_eq!(world.ask(Ask::Commit(ask)), plain);
    match plain {
        Answer::Committed(results) => results.into_iter().collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_older_epoch_commits_the_partitions_that_the_member_has_owned_since() {
    let stale = Err(GroupError::StaleMemberEpoch);
    let mut world = World::new();
    topic(&mut world, 2);
    world.told("a", 0, &[]);
    world.told("b", 0, &[]);
    world.told("a", 1, &[0, 1]);
    assert_eq!(world.told("a", 1, &[0]), (2, vec![0]));

    assert_eq!(commit_of(&mut world, "a", 1, &[0]), Ok(()));
    assert_eq!(commit_of(&mut world, "a", 1, &[0, 1]), stale, "revoked");
    assert_eq!(commit_of(&mut world, "a", 3, &[0]), stale, "a future epoch");

    world.beat(beat("b", -1, &[])).expect("it leaves");
    assert_eq!(world.told("a", 2, &[0]), (3, vec![0, 1]));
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
    world.told("a", 0, &[]);
    world.told("b", 0, &[]);
    world.told("a", 1, &[0, 1]);
    assert_eq!(world.told("a", 1, &[0]), (2, vec![0]));

    let errors = [Some(2), Some(1), None].map(|epoch| {
        let fetch = Ask::Fetch {
            group: "g".into(),
            member: epoch.map(|epoch| ("a".into(), epoch)),
            places: None,
        };
        match world.ask(fetch) {
            Answer::Fetched(result) => result.err(),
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
    world.told("a", 0, &[]);

    for (member, epoch, expected) in [("", -1, Ok(())), ("b", 1, Err(GroupError::UnknownMember))] {
        let Ask::Commit(mut ask) = commit(member, epoch, "t", 5) else {
            unreachable!()
        };
        ask.held_by = Some(Holder {
            producer: 9,
            epoch: 0,
            id: "tx".into(),
            joins: false,
        });

        let answer = world.ask(Ask::Commit(ask));

        assert_eq!(answer, Answer::Committed(vec![expected]), "{member:?}");
    }
}

#[test]
fn an_older_epoch_commits_a_partition_that_is_pending_revocation() {
    let mut world = World::new();
    topic(&mut world, 2);
    world.told("a", 0, &[]);
    topic(&mut world, 3);
    assert_eq!(world.told("a", 1, &[0, 1]), (2, vec![0, 1, 2]));
    world.told("b", 0, &[]);
    world.told("c", 0, &[]);

    assert_eq!(world.told("a", 2, &[0, 1, 2]), (2, vec![0]));

    assert_eq!(commit_of(&mut world, "a", 1, &[0, 1]), Ok(()));
    let stale = Err(GroupError::StaleMemberEpoch);
    assert_eq!(commit_of(&mut world, "a", 1, &[2]), stale);
}

/// What a classic member is given in a consumer group.
fn synced(world: &mut World, member: &str, generation: i32) -> Vec<i32> {
    match world.ask(sync(member, generation, Vec::new())) {
        Answer::Synced(Synced {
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
fn a_classic_group_becomes_a_consumer_group_and_back_while_it_works() {
    let mut world = World::new();
    topic(&mut world, 2);
    let (old, name) = world.join_new(&["range"]);
    world.pass_ms(4_000);
    let generation = world.joined(name).generation;
    let all = write_assignment(1, &vec![("t".into(), vec![0, 1])]);
    world.ask(sync(&old, generation, vec![(old.clone(), all)]));

    // The first member of the newer protocol: nothing is taken from the classic one before it joins
    // again.
    assert_eq!(world.told("new", 0, &[]), (2, vec![]));
    assert_eq!(
        world.heartbeat(&old, 1),
        Err(GroupError::RebalanceInProgress)
    );
    let again = world.rejoin(&old);
    world.flush();
    assert_eq!(world.joined(again).generation, 2);
    assert_eq!(synced(&mut world, &old, 2), [0]);
    assert_eq!(world.heartbeat(&old, 2), Ok(()));
    assert_eq!(world.told("new", 2, &[]), (2, vec![1]));
    assert_eq!(world.consumers().members.len(), 2);
    let mut world = world.restart();
    assert_eq!(world.consumers().state, "Stable");

    let leaves = BeatAsk {
        epoch: -1,
        ..beat("new", 0, &[])
    };
    assert!(world.beat(leaves).is_ok());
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
        .map(|own| own.consumer.is_some())
        .collect();
    assert_eq!(kinds, [false].into());
}

#[test]
fn a_request_that_contradicts_itself_is_refused_whatever_the_group() {
    let mut world = World::new();
    let refused = [
        (
            BeatAsk {
                member: "".into(),
                ..beat("a", 0, &[])
            },
            "MemberId",
        ),
        (
            BeatAsk {
                group: "".into(),
                ..beat("a", 0, &[])
            },
            "GroupId",
        ),
        (
            BeatAsk {
                instance: Some("".into()),
                ..beat("a", 0, &[])
            },
            "InstanceId",
        ),
        (
            BeatAsk {
                rebalance_timeout_ms: -1,
                ..beat("a", 0, &[])
            },
            "RebalanceTimeoutMs",
        ),
        (beat("a", 0, &[1]), "TopicPartitions"),
        (
            BeatAsk {
                topics: None,
                ..beat("a", 0, &[])
            },
            "Either",
        ),
        (beat("a", -2, &[]), "InstanceId"),
        (beat("a", -3, &[]), "MemberEpoch"),
    ];
    for (ask, word) in refused {
        let Err(GroupError::InvalidRequest(why)) = world.beat(ask.clone()) else {
            panic!("accepted: {ask:?}");
        };
        assert!(why.starts_with(word), "{why}: {ask:?}");
    }
    let sticky = BeatAsk {
        assignor: Some("sticky".into()),
        ..beat("a", 0, &[])
    };
    assert_eq!(world.beat(sticky), Err(GroupError::UnsupportedAssignor));
    assert_eq!(
        world.beat(beat("a", 1, &[])),
        Err(GroupError::GroupNotFound)
    );
    assert!(world.groups.groups.is_empty());
}
