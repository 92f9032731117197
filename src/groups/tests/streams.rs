//! Tests of streams group heartbeats, commits and recovery (KIP-1071).

use uuid::Uuid;

use super::super::streams::member::TaskSet;
use super::super::streams::request::{
    DescribedStreams, Status, StreamsHeartbeat, StreamsHeartbeatResult,
};
use super::super::streams::topology::{InternalTopic, Subtopology, Tasks, Topology};
use super::*;

fn internal(name: &str) -> InternalTopic {
    InternalTopic {
        name: name.into(),
        ..InternalTopic::default()
    }
}

/// Returns a topology that counts the records of topic `t`.
fn topology() -> Arc<Topology> {
    let counts = Subtopology {
        sources: vec!["t".into()],
        changelogs: vec![internal("counts")],
        ..Subtopology::default()
    };
    Arc::new(Topology {
        epoch: 0,
        subtopologies: [("0".into(), counts)].into(),
    })
}

fn tasks(numbers: &[i32]) -> Tasks {
    let numbers = numbers.iter();
    numbers.map(|number| ("0".into(), *number)).collect()
}

fn task_set(active: &[i32], standby: &[i32]) -> TaskSet {
    TaskSet {
        active: tasks(active),
        standby: tasks(standby),
    }
}

/// Builds the first heartbeat of a member that runs in its own process.
pub fn joining(member: &str) -> StreamsHeartbeat {
    StreamsHeartbeat {
        group: "g".into(),
        member: member.into(),
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: REBALANCE_MS,
        topology: Some(topology()),
        owned: Some(TaskSet::default()),
        process: Some(member.into()),
        ..StreamsHeartbeat::default()
    }
}

pub fn heartbeat(member: &str, epoch: i32, owned: &TaskSet) -> StreamsHeartbeat {
    StreamsHeartbeat {
        epoch,
        owned: Some(owned.clone()),
        topology: None,
        rebalance_timeout_ms: -1,
        process: None,
        ..joining(member)
    }
}

/// Creates a coordinator with all the application's topics and no assignment delays.
pub fn ready(standbys: i32) -> World {
    let mut world = World::with(|config| {
        config.streams.initial_delay_ms = 0;
        config.streams.assignment_interval_ms = 0;
        config.streams.standby_replicas = standbys;
    });
    for (index, name) in ["t", "counts"].into_iter().enumerate() {
        let id = Uuid::from_u128(index as u128 + 1);
        world.groups.topics.put(&name.into(), id, 2);
    }
    world
}

impl World {
    fn streams_heartbeat(
        &mut self,
        request: StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        match self.call(GroupRequest::StreamsBeat(Box::new(request))) {
            GroupResponse::StreamsBeaten(result) => result.map(|result| *result),
            other => panic!("{other:?}"),
        }
    }

    /// Sends a heartbeat and returns the member's epoch and tasks.
    fn reconcile_tasks(&mut self, member: &str, epoch: i32, owned: &TaskSet) -> (i32, TaskSet) {
        let request = match epoch {
            0 => joining(member),
            epoch => heartbeat(member, epoch, owned),
        };
        let result = self.streams_heartbeat(request).expect("a member");
        (result.epoch, result.assigned.unwrap_or(owned.clone()))
    }

    fn streams(&mut self) -> DescribedStreams {
        match self.call(GroupRequest::DescribeStreams { group: "g".into() }) {
            GroupResponse::DescribedStreams(Ok(described)) => described,
            other => panic!("{other:?}"),
        }
    }
}

fn statuses(result: &StreamsHeartbeatResult) -> Vec<Status> {
    result.status.iter().map(|(status, _)| *status).collect()
}

#[test]
fn members_divide_the_tasks_and_take_over_those_of_a_leaving_member() {
    let mut world = ready(0);
    let (all, none) = (task_set(&[0, 1], &[]), TaskSet::default());
    assert_eq!(world.reconcile_tasks("a", 0, &none), (2, all.clone()));

    assert_eq!(world.reconcile_tasks("b", 0, &none), (3, none.clone()));
    let (epoch, kept) = world.reconcile_tasks("a", 2, &all);
    assert_eq!((epoch, kept.len()), (2, 1));
    assert_eq!(world.streams().state, "Reconciling");
    assert_eq!(world.reconcile_tasks("a", 2, &kept), (3, kept.clone()));
    let (_, given) = world.reconcile_tasks("b", 3, &none);
    assert_eq!(world.streams().state, "Stable");
    assert!(given.active.is_disjoint(&kept.active) && given.len() == 1);

    let leaving = heartbeat("b", -1, &none);
    assert_eq!(
        world.streams_heartbeat(leaving).expect("it leaves").epoch,
        -1
    );
    assert_eq!(world.reconcile_tasks("a", 3, &kept), (4, all.clone()));
    world.advance_ms(45_000);
    assert_eq!(world.streams().state, "Empty");
    let lines = &world.rebalanced;
    let member = "member 'b' (client 'client' at 127.0.0.1)";
    assert!(lines[1].contains(&format!("{member} joined")), "{lines:?}");
    assert!(lines[2].contains(&format!("{member} left")), "{lines:?}");
}

#[test]
fn internal_topics_are_requested_and_tasks_are_assigned_once_they_exist() {
    let mut world = ready(0);
    world.groups.topics.remove("counts");

    let first = world.streams_heartbeat(joining("a")).expect("a member");
    let counts = InternalTopic {
        partitions: 2,
        ..internal("counts")
    };
    assert_eq!(first.missing, [counts]);
    assert_eq!(statuses(&first), [Status::MissingInternalTopics]);
    assert_eq!(first.assigned, Some(TaskSet::default()));
    assert_eq!(world.streams().state, "NotReady");

    let id = Uuid::from_u128(9);
    world.groups.topics.put(&"counts".into(), id, 2);
    let response = world.reconcile_tasks("a", first.epoch, &TaskSet::default());
    assert_eq!(response, (3, task_set(&[0, 1], &[])));
    assert_eq!(world.streams().state, "Stable");
}

#[test]
fn the_initial_rebalance_delay_postpones_assignment_and_is_reported() {
    let mut world = ready(0);
    world.groups.streams.plain.initial_delay_ms = 3_000;
    let first = world.streams_heartbeat(joining("a")).expect("a member");
    assert_eq!(
        (first.epoch, statuses(&first)),
        (1, vec![Status::AssignmentDelayed])
    );
    world.advance_ms(2_999);
    let second = world.streams_heartbeat(joining("b")).expect("a member");
    assert_eq!(
        (second.epoch, statuses(&second)),
        (1, vec![Status::AssignmentDelayed])
    );

    world.advance_ms(1);
    let (epoch, given) = world.reconcile_tasks("a", 1, &TaskSet::default());

    assert_eq!((epoch, given.len()), (3, 1));
    assert_eq!(
        world.reconcile_tasks("b", 1, &TaskSet::default()).1.len(),
        1
    );
}

#[test]
fn tasks_are_reassigned_at_most_once_per_assignment_interval() {
    let mut world = ready(0);
    world.groups.streams.plain.assignment_interval_ms = 1_000;
    world.reconcile_tasks("a", 0, &TaskSet::default());

    let early = world.streams_heartbeat(joining("b")).expect("a member");
    assert_eq!(
        (early.epoch, statuses(&early)),
        (2, vec![Status::AssignmentDelayed])
    );
    world.advance_ms(1_000);
    assert_eq!(world.reconcile_tasks("b", 2, &TaskSet::default()).0, 3);
}

#[test]
fn standby_tasks_are_in_other_processes_and_take_over() {
    let mut world = ready(1);
    let none = TaskSet::default();
    let (_, all) = world.reconcile_tasks("a", 0, &none);
    assert_eq!(all, task_set(&[0, 1], &[]));
    world.reconcile_tasks("b", 0, &none);
    let (_, kept) = world.reconcile_tasks("a", 2, &all);
    let (_, first) = world.reconcile_tasks("a", 2, &kept);
    let (_, second) = world.reconcile_tasks("b", 3, &none);
    assert_eq!((first.active.len(), second.active.len()), (1, 1));
    assert_eq!(
        (&first.active, &first.standby),
        (&second.standby, &second.active)
    );

    let removed = heartbeat("a", -1, &none);
    world.streams_heartbeat(removed).expect("it leaves");
    assert_eq!(
        world.reconcile_tasks("b", 3, &second),
        (4, task_set(&[0, 1], &[]))
    );
}

#[test]
fn the_group_is_the_same_after_a_restart_and_gone_after_its_deletion() {
    let mut world = ready(1);
    let (_, all) = world.reconcile_tasks("a", 0, &TaskSet::default());
    let mut world = world.restart();
    world.groups.streams.plain.standby_replicas = 1;

    let described = world.streams();
    assert_eq!((described.state, described.epoch), ("Stable", 2));
    assert_eq!(described.members[0].active, all.active);
    assert_eq!(world.reconcile_tasks("a", 2, &all), (2, all));
    let delete = || GroupRequest::Delete { group: "g".into() };
    let in_use = GroupResponse::Deleted(Err(GroupError::NonEmptyGroup));
    assert_eq!(world.call(delete()), in_use);

    world.advance_ms(45_000);
    assert_eq!(world.call(delete()), GroupResponse::Deleted(Ok(())));
    let mut world = world.restart();
    let removed = GroupResponse::DescribedStreams(Err(GroupError::GroupNotFound));
    assert_eq!(
        world.call(GroupRequest::DescribeStreams { group: "g".into() }),
        removed
    );
    assert_eq!(world.groups.memory_bytes(), 0);
}

#[test]
fn a_static_member_that_rejoins_in_time_keeps_its_tasks() {
    let mut world = ready(0);
    let named = |member: &str, epoch| StreamsHeartbeat {
        instance: Some("one".into()),
        process: Some("p".into()),
        epoch,
        ..joining(member)
    };
    let first = world.streams_heartbeat(named("a", 0)).expect("a member");
    assert_eq!(
        world.streams_heartbeat(named("b", 0)),
        Err(GroupError::UnreleasedInstance)
    );
    let away = StreamsHeartbeat {
        topology: None,
        ..named("a", -2)
    };
    assert_eq!(world.streams_heartbeat(away).expect("it is away").epoch, -2);

    let second = world.streams_heartbeat(named("b", 0)).expect("it is back");

    assert_eq!((second.epoch, &second.assigned), (2, &first.assigned));
    let fenced = StreamsHeartbeat {
        topology: None,
        ..named("a", 2)
    };
    assert_eq!(
        world.streams_heartbeat(fenced),
        Err(GroupError::FencedInstance)
    );
}

#[test]
fn an_older_epoch_commits_only_tasks_that_the_member_has_owned_since() {
    let mut world = ready(0);
    let none = TaskSet::default();
    let (_, all) = world.reconcile_tasks("a", 0, &none);
    world.reconcile_tasks("b", 0, &none);
    let (_, kept) = world.reconcile_tasks("a", 2, &all);
    world.reconcile_tasks("a", 2, &kept);
    let (_, given) = world.reconcile_tasks("b", 3, &none);
    let (of_a, of_b) = if kept.active.contains(&("0".into(), 0)) {
        ("a", "b")
    } else {
        ("b", "a")
    };
    assert_eq!(given.len(), 1);

    assert_eq!(world.commit(of_a, 3, 5), Ok(()));
    // Epoch 2 is still valid if `a` has owned partition 0 since then.
    let older = world.commit("a", 2, 6);
    let expected = if of_a == "a" {
        Ok(())
    } else {
        Err(GroupError::StaleMemberEpoch)
    };
    assert_eq!(older, expected);
    assert_eq!(world.commit(of_b, 2, 7), Err(GroupError::StaleMemberEpoch));
    assert_eq!(world.commit("a", 9, 8), Err(GroupError::StaleMemberEpoch));
    assert_eq!(world.commit("c", 3, 9), Err(GroupError::UnknownMember));
}

#[test]
fn a_non_empty_group_cannot_change_to_or_from_streams() {
    let mut world = ready(0);
    world.reconcile_tasks("a", 0, &TaskSet::default());
    let refused = joined(world.call(join("", None, &["range"])));
    assert_eq!(refused.error, Some(GroupError::InconsistentProtocol));
    let consumer = ConsumerHeartbeat {
        topics: Some(["t".into()].into()),
        ..super::consumer::heartbeat("c", 0, &[])
    };
    let other = GroupResponse::Beaten(Err(GroupError::OtherKind));
    assert_eq!(world.call(GroupRequest::Beat(Box::new(consumer))), other);
    assert_eq!(world.commit("", -1, 1), Err(GroupError::UnknownMember));

    world.advance_ms(45_000);
    assert_eq!(world.commit("", -1, 1), Ok(()));
    world.stable(1);
    assert_eq!(
        world.streams_heartbeat(joining("a")),
        Err(GroupError::OtherKind)
    );
    let mut world = world.restart();
    assert_eq!(world.state(), "Stable");
    assert_eq!(world.fetched(), [(("t".into(), 0), 1)]);
}

#[test]
fn an_older_topology_is_reported_stale_and_a_changed_one_is_rejected() {
    let mut world = ready(0);
    let newer = Topology {
        epoch: 1,
        ..(*topology()).clone()
    };
    let first = StreamsHeartbeat {
        topology: Some(Arc::new(newer)),
        ..joining("a")
    };
    world.streams_heartbeat(first).expect("a member");

    let older = world.streams_heartbeat(joining("b")).expect("it may stay");
    assert_eq!(statuses(&older), [Status::StaleTopology]);
    let other = Topology {
        epoch: 1,
        subtopologies: [("1".into(), topology().subtopologies["0"].clone())].into(),
    };
    let other = StreamsHeartbeat {
        topology: Some(Arc::new(other)),
        ..joining("c")
    };
    let refused = world.streams_heartbeat(other);
    assert!(
        matches!(refused, Err(GroupError::InvalidRequest(_))),
        "{refused:?}"
    );
    let unknown_task = heartbeat("a", 2, &task_set(&[7], &[]));
    let refused = world.streams_heartbeat(unknown_task);
    assert!(
        matches!(refused, Err(GroupError::InvalidRequest(_))),
        "{refused:?}"
    );
}

#[test]
fn all_members_receive_endpoints_and_shutdown_requests() {
    let mut world = ready(0);
    let reachable = StreamsHeartbeat {
        endpoint: Some(("here".into(), 7)),
        ..joining("a")
    };
    let first = world.streams_heartbeat(reachable).expect("a member");
    let second = world.streams_heartbeat(joining("b")).expect("a member");
    let endpoints = second.endpoints.expect("it knows none");
    assert_eq!(endpoints[0].endpoint, ("here".into(), 7));
    assert_eq!(endpoints[0].active["t"], [0, 1]);
    let knows = StreamsHeartbeat {
        endpoints_epoch: first.endpoints_epoch,
        ..heartbeat("b", 3, &TaskSet::default())
    };
    assert_eq!(
        world.streams_heartbeat(knows).expect("a member").endpoints,
        None
    );

    let fails = StreamsHeartbeat {
        shuts_down: true,
        ..heartbeat("b", -1, &TaskSet::default())
    };
    world.streams_heartbeat(fails).expect("it leaves");
    let response = world
        .streams_heartbeat(heartbeat("a", 2, &task_set(&[0, 1], &[])))
        .expect("a member");
    assert_eq!(statuses(&response), [Status::ShutdownApplication]);
}

#[test]
fn a_member_that_joins_again_gets_its_assignment_only_after_a_committed_write() {
    let mut world = ready(0);
    let request = || GroupRequest::StreamsBeat(Box::new(joining("a")));
    world.call(request());

    let token = world.send(request());
    world.complete_writes(Err(GroupError::NotAvailable));

    let refused = world.take(token);
    assert!(matches!(
        refused,
        Some(GroupResponse::StreamsBeaten(Err(GroupError::NotAvailable)))
    ));
    assert!(matches!(
        world.call(request()),
        GroupResponse::StreamsBeaten(Ok(_))
    ));
}
