use super::*;
use thalweg_wire::messages::describe_quorum_response::ReplicaState;

pub(super) fn brokers(missing: i32) -> Vec<DescribeClusterBroker> {
    let broker = |id: i32| {
        DescribeClusterBroker::default()
            .with_broker_id(id.into())
            .with_is_fenced(id == missing)
    };
    [1, 2, 3].map(broker).to_vec()
}

pub(super) fn partition(
    leader: i32,
    replicas: &[i32],
    in_sync: &[i32],
) -> MetadataResponsePartition {
    let ids = |ids: &[i32]| ids.iter().map(|id| (*id).into()).collect();
    MetadataResponsePartition::default()
        .with_leader_id(leader.into())
        .with_replica_nodes(ids(replicas))
        .with_isr_nodes(ids(in_sync))
}

#[test]
fn any_node_may_stop_while_all_is_in_sync_and_none_after_one_is_gone() {
    let whole = [partition(1, &[1, 2, 3], &[1, 2, 3])];
    let status = Status::of(&brokers(0), whole.iter().map(|one| (2, one)));
    assert_eq!(status.may_stop(), [1, 2, 3]);

    let lacking = [partition(1, &[1, 2, 3], &[1, 2])];
    let status = Status::of(&brokers(3), lacking.iter().map(|one| (2, one)));
    assert_eq!((status.under_replicated, status.under_min_isr), (1, 0));
    assert!(status.may_stop().is_empty());

    // The leader was just killed, and no new leader has been elected yet.
    let leaderless = [partition(-1, &[1, 2, 3], &[1, 2, 3])];
    let status = Status::of(&brokers(0), leaderless.iter().map(|one| (2, one)));
    assert!(status.may_stop().is_empty());

    // Node 3 is not a voter yet.
    let mut status = Status::of(&brokers(0), whole.iter().map(|one| (2, one)));
    status.voters = vec![1, 2];
    assert_eq!(status.may_stop(), [3]);

    let min_isr_one = Status::of(&brokers(0), lacking.iter().map(|one| (1, one)));
    assert_eq!(min_isr_one.may_stop(), [1, 2, 3]);
}

#[test]
fn the_controller_and_the_time_a_node_went_missing_are_shown_if_known() {
    let mut status = Status::of(&brokers(3), [].into_iter());
    assert!(!status.to_string().contains("since"), "{status}");
    let voter = |id: i32, at: i64| {
        ReplicaState::default()
            .with_replica_id(id.into())
            .with_last_fetch_timestamp(at)
    };
    let voters = vec![voter(1, 1_797_940_260_000), voter(3, 1_797_940_260_999)];
    let quorum = Quorum::default()
        .with_leader_id(2.into())
        .with_current_voters(voters);

    status.apply_quorum(&quorum);

    let text = status.to_string();
    assert!(
        text.contains("missing since 2026-12-22T11:51:00Z"),
        "{text}"
    );
    assert!(text.contains("Node 2 is the controller."), "{text}");
    assert_eq!(status.nodes[&1].missing_since, None);
    status.apply_quorum(&Quorum::default().with_leader_id((-1).into()));
    assert!(
        status.to_string().contains("There is no controller"),
        "{status}"
    );
    assert!(status.may_stop().is_empty());
}

#[test]
fn a_node_without_a_majority_reports_that_and_the_nodes_it_reaches() {
    let states = [1, 2, 3].map(|id: i32| ReplicaState::default().with_replica_id(id.into()));
    let quorum = Quorum::default()
        .with_leader_id((-1).into())
        .with_current_voters(states.to_vec());
    let status_text = |missing: &[i32]| {
        let mut brokers = brokers(0);
        for broker in &mut brokers {
            broker.is_fenced = missing.contains(&broker.broker_id.0);
        }
        let mut status = Status::of(&brokers, [].into_iter());
        status.reported_by = 1;
        status.apply_quorum(&quorum);
        status.to_string()
    };

    let alone = status_text(&[2, 3]);
    let elects = status_text(&[3]);

    assert!(
        alone.contains("Node 1, which reports this, has lost the majority"),
        "{alone}"
    );
    assert!(alone.contains("reaches no other node"), "{alone}");
    assert!(!elects.contains("lost the majority"), "{elects}");
    assert!(elects.contains("reaches only 2: the other"), "{elects}");
}

#[test]
fn a_node_with_offline_storage_is_shown_as_up_with_a_disk_problem() {
    let mut brokers = brokers(0);
    let tags = &mut brokers[1].unknown_tagged_fields;
    tags.insert(DISK_IN_TROUBLE, bytes::Bytes::new());

    let status = Status::of(&brokers, [].into_iter()).to_string();

    assert_eq!(
        status.matches("its storage is offline").count(),
        1,
        "{status}"
    );
}

#[test]
fn the_only_voter_is_named_and_must_not_stop() {
    let mut brokers = brokers(0);
    for broker in &mut brokers[1..] {
        let tags = &mut broker.unknown_tagged_fields;
        tags.insert(WITHOUT_VOTE, bytes::Bytes::new());
    }
    let mut status = Status::of(&brokers, [].into_iter());
    status.voters = vec![1];

    let text = status.to_string();

    assert_eq!(text.matches("up, without a vote").count(), 2, "{text}");
    assert!(text.contains("Only node 1 votes"), "{text}");
    assert_eq!(status.may_stop(), [2, 3]);
}

#[test]
fn a_node_with_the_only_replica_of_a_partition_must_stay() {
    let mixed = [
        partition(1, &[1, 2, 3], &[1, 2, 3]),
        partition(2, &[2], &[2]),
        partition(-1, &[3], &[]),
    ];

    let status = Status::of(&brokers(0), mixed.iter().map(|one| (2, one)));

    assert_eq!(status.may_stop(), [1, 3]);
    assert_eq!((status.under_replicated, status.under_min_isr), (1, 1));
    assert!(
        status.to_string().contains("may stop now: 1, 3"),
        "{status}"
    );
}

#[test]
fn a_cluster_is_healthy_only_with_a_controller_all_nodes_and_all_replicas_in_sync() {
    let problems = |missing, leader, in_sync: &[i32]| {
        let only = partition(leader, &[1, 2, 3], in_sync);
        Status::of(&brokers(missing), [(2, &only)].into_iter()).problems()
    };
    let lacking = "partitions that lack a replica in sync: 1";
    let below = "partitions that cannot be written with acks=all: 1";

    assert!(problems(0, 1, &[1, 2, 3]).is_empty());
    assert_eq!(problems(0, 1, &[1, 2]), [lacking]);
    assert_eq!(problems(0, -1, &[1, 2, 3]), [below]);
    assert_eq!(problems(3, 1, &[1]), ["node 3 is missing", below, lacking]);
    let mut no_controller = Status::of(&brokers(0), [].into_iter());
    no_controller.apply_quorum(&Quorum::default().with_leader_id((-1).into()));
    assert_eq!(no_controller.problems(), ["there is no controller"]);
}

#[test]
fn an_observer_is_a_problem_unless_the_node_count_is_even() {
    for (count, voters, expected) in [(3, 3, 0), (3, 2, 1), (3, 1, 2), (2, 1, 0), (4, 3, 0)] {
        let node = |id| Node {
            id,
            is_up: true,
            is_observer: id > voters,
            ..Node::default()
        };
        let status = Status {
            nodes: (1..=count).map(|id| (id, node(id))).collect(),
            voters: (1..=voters).collect(),
            ..Status::default()
        };

        assert_eq!(status.problems().len(), expected, "{voters} of {count}");
    }
}

#[test]
fn a_voter_with_offline_storage_does_not_count_for_the_majority() {
    let mut brokers = brokers(0);
    (brokers[2].unknown_tagged_fields).insert(DISK_IN_TROUBLE, bytes::Bytes::new());
    let mut status = Status::of(&brokers, [].into_iter());
    status.voters = vec![1, 2, 3];

    assert_eq!(status.may_stop(), [3]);
    assert_eq!(status.problems().len(), 1);
}

#[test]
fn a_cluster_that_cannot_commit_metadata_is_not_healthy() {
    let mut status = Status::of(&brokers(0), [].into_iter());

    status.is_stalled = true;

    let problem = "the controller cannot commit metadata changes";
    assert_eq!(status.problems(), [problem]);
    assert!(status.may_stop().is_empty());
}

#[test]
fn two_voters_are_named_with_what_to_do() {
    let mut status = Status::of(&brokers(0), [].into_iter());

    status.voters = vec![2, 1];

    let text = status.to_string();
    assert!(text.contains("Only nodes 1 and 2 vote"), "{text}");
}

#[test]
fn a_move_is_no_fault_while_the_former_replicas_are_in_sync_and_its_target_is_up() {
    let status_with = |isr: &[i32], missing| {
        let one = partition(1, &[1, 3, 2], isr);
        let mut status = Status::of(&brokers(missing), [(1, &one)].into_iter());
        let assignment = Assignment {
            topic: "t".to_owned(),
            partition: 0,
            leader: Some(1),
            replicas: vec![1, 3, 2],
            isr: isr.to_vec(),
            adding: vec![3],
            removing: vec![2],
        };
        status.moves = Moves::of(vec![assignment], status.numbers, |id| id != missing);
        status.classify("t", 1, &one);
        status
    };

    let routine = status_with(&[1, 2], 0);

    assert!(routine.findings().is_empty());
    assert_eq!(routine.problems(), ["partitions that are moving: 1"]);
    assert!(!routine.to_string().contains("lack"), "{routine}");
    assert_eq!(status_with(&[1], 0).degraded(), 1);
    assert_eq!(status_with(&[1, 2], 3).degraded(), 1);
}
