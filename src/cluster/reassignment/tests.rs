use super::*;
use crate::test_world::{World, kind};
use crate::{Command, Findings, MIN_ISR_KEY, Placement, Registration, Replicas};
use thalweg_base::ShardId;
use thalweg_log::Overrides;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const KIND: SetKind = SetKind {
    min_in_sync: 2,
    is_internal: false,
};

/// Builds three nodes of two shards each. The first has an unreplicated topic of seven partitions.
fn metadata(level: u16) -> Metadata {
    let mut known = Metadata::default();
    let mut apply = |command: Command| drop(known.apply(&command).expect("it is possible"));
    for node in [A, B, C] {
        let shards = vec![ShardId(0), ShardId(1)];
        apply(Command::RegisterNode { node, shards });
        let facts = Arc::new(Registration {
            process: u64::from(node.0),
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: String::new(),
            journals: vec![7, 8],
            troubled: Vec::new(),
            room: None,
            level,
            rack: None,
            directories: Vec::new(),
            relaxes_by_default: false,
            cleanup_defaults: None,
            remembered_defaults: None,
            cleanup_resumes_at: None,
        });
        let found = Findings::default();
        apply(Command::EnrollNode { node, facts, found });
    }
    create(&mut known, "t", 7);
    known
}

fn create(known: &mut Metadata, name: &str, partitions: u32) -> Uuid {
    let id = Uuid::from_u128(100 + u128::from(known.version()));
    let created = known.apply(&Command::CreateTopic {
        name: name.to_owned(),
        id,
        partitions,
        placement: Placement::Spread,
        configs: Overrides::new(),
    });
    created.expect("it is new");
    id
}

fn add(known: &mut Metadata, name: &str, first: u32, lists: &[&[NodeId]]) -> Result<(), Refusal> {
    let id = known.topic(name).expect("it is there").id;
    let command = Command::AddReplicas {
        id,
        first,
        replicas: lists.iter().map(|nodes| nodes.to_vec()).collect(),
        kind: KIND,
    };
    known.apply(&command).map(drop)
}

fn set_of(known: &Metadata, name: &str, partition: u32) -> Option<ReplicaSet> {
    let place = known.partition(name, partition).expect("it is there");
    known.set(place.set?).map(|set| ReplicaSet::clone(set))
}

fn enter(known: &mut Metadata, set: &ReplicaSet, node: NodeId) {
    let version = known.set(set.id).expect("it is there").version;
    let command = Command::EnterInSync {
        set: set.id,
        version,
        node,
        process: u64::from(node.0),
    };
    known.apply(&command).expect("it has everything");
}

#[test]
fn the_old_min_isr_applies_until_all_added_replicas_are_in_the_isr() {
    let mut known = metadata(MetadataVersion::LATEST.level());

    add(&mut known, "t", 0, &[&[B, A, C]]).expect("they are there");
    let first = set_of(&known, "t", 0).expect("it has one");
    enter(&mut known, &first, C);
    let second = set_of(&known, "t", 0).expect("it has one");
    enter(&mut known, &first, B);
    let last = set_of(&known, "t", 0).expect("it has one");

    assert_eq!((first.leader, &first.in_sync[..]), (Some(A), &[A][..]));
    assert!(first.epoch > known.leader_epoch());
    assert!(first.has_min_isr() && second.has_min_isr());
    assert_eq!(
        [first.min_isr(), second.min_isr(), last.min_isr()],
        [1, 1, 2]
    );
    assert_eq!(last.joining, None);
}

#[test]
fn only_the_partitions_that_were_named_move_and_all_keep_their_streams_and_shards() {
    let mut known = metadata(MetadataVersion::LATEST.level());
    let places = |known: &Metadata| {
        let topic = known.topic("t").expect("it is there");
        let all = topic
            .partitions()
            .map(|it| (it.partition, it.stream, it.shard));
        all.collect::<Vec<_>>()
    };
    let before = places(&known);

    add(&mut known, "t", 2, &[&[A, B], &[A], &[B, A, C]]).expect("they are there");

    assert_eq!(places(&known), before);
    let nodes = (0..7).map(|at| set_of(&known, "t", at).map_or(0, |set| set.nodes.len()));
    assert_eq!(nodes.collect::<Vec<_>>(), [0, 0, 2, 0, 3, 0, 0]);
    let sets: u32 = known.sets().map(|set| known.set_load(set.id)).sum();
    assert_eq!(sets, 2);
}

#[test]
fn partitions_in_the_same_state_share_their_sets() {
    crate::test_world::widen_topics();
    let mut known = metadata(MetadataVersion::LATEST.level());
    create(&mut known, "u", 7);

    for name in ["t", "u"] {
        add(&mut known, name, 0, &[&[A, B, C][..]; 7]).expect("they are there");
    }
    let first = set_of(&known, "t", 0).expect("it has one");
    enter(&mut known, &first, B);
    create(&mut known, "v", 1);
    add(&mut known, "v", 0, &[&[A, B, C]]).expect("they are there");

    assert_eq!(set_of(&known, "u", 3).expect("it has one").id, first.id);
    let later = set_of(&known, "v", 0).expect("it has one");
    assert!(later.id != first.id && later.in_sync == [A]);
    assert_eq!(known.sets().count(), 3);
}

/// Models a third node joining a cluster of two.
#[test]
fn adding_replicas_preserves_the_isr_and_min_isr() {
    let mut known = metadata(MetadataVersion::LATEST.level());
    add(&mut known, "t", 0, &[&[A, B]]).expect("they are there");
    let pair = set_of(&known, "t", 0).expect("it has one");
    enter(&mut known, &pair, B);

    add(&mut known, "t", 0, &[&[A, B, C]]).expect("they are there");

    let set = set_of(&known, "t", 0).expect("it has one");
    assert_eq!((&set.in_sync[..], set.min_isr()), (&[A, B][..], 2));
    assert_eq!(set.joining.expect("one is new").nodes, [C]);
    assert!(set.epoch > pair.epoch);
}

#[test]
fn a_repeated_reassignment_and_one_of_an_unknown_partition_are_refused() {
    let mut known = metadata(MetadataVersion::LATEST.level());
    add(&mut known, "t", 0, &[&[A, B]]).expect("they are there");

    assert_eq!(add(&mut known, "t", 0, &[&[A, B]]), Err(Refusal::Unchanged));
    assert_eq!(
        add(&mut known, "t", 7, &[&[A, B]]),
        Err(Refusal::UnknownTopic)
    );
}

/// A paused node proposes a request that it received before the topic's min ISR changed.
#[test]
fn a_stale_command_does_not_restore_the_old_min_isr() {
    let mut known = metadata(MetadataVersion::LATEST.level());
    let id = known.topic("t").expect("it is there").id;
    let (replicas, kind) = (Replicas::Factor(3), KIND);
    let prepare = Command::PrepareSets {
        replicas: replicas.clone(),
        kind: kind.clone(),
    };
    let alter = Command::AlterConfig {
        ends_pause: None,
        id,
        configs: Overrides::from([(MIN_ISR_KEY.to_owned(), "3".to_owned())]),
        minimum: None,
    };
    for command in [prepare, alter] {
        known.apply(&command).expect("it is possible");
    }

    let grown = known.apply(&Command::CreatePartitions {
        id,
        total: 8,
        placement: Placement::Replicated { replicas, kind },
    });
    add(&mut known, "t", 0, &[&[A, B, C]]).expect("it is possible");

    assert_eq!(grown.map(drop), Err(Refusal::Outdated));
    assert_eq!(
        set_of(&known, "t", 0).map(|it| it.kind.min_in_sync),
        Some(3)
    );
}

#[test]
fn a_min_isr_that_is_raised_while_replicas_are_added_applies_at_once() {
    for (raised_to, expected) in [("2", 2), ("3", 2)] {
        let mut world = World::new(4, 1);
        world.create("t", 1, Replicas::Listed(vec![vec![A, B]]), 1);
        let id = world.id("t");
        let replicas = vec![Some(vec![A, B, C, NodeId(4)])];
        world.apply(&Command::Reassign {
            id,
            first: 0,
            replicas,
            kind: kind(1),
        });

        world.apply(&Command::AlterConfig {
            ends_pause: None,
            id,
            configs: Overrides::from([(MIN_ISR_KEY.to_owned(), raised_to.to_owned())]),
            minimum: None,
        });

        let set = world.set("t", 0);
        assert!(set.joining.is_some());
        assert_eq!(set.min_isr(), expected, "as without the move");
    }
}

/// Reassigns every second partition in steps, and returns the bytes of the largest change.
fn reassign_every_second(known: &mut Metadata, id: Uuid, replicas: Option<Vec<NodeId>>) -> usize {
    let count = known.topic_by_id(id).expect("it exists").partition_count();
    let all = Vec::from_iter((0..count).step_by(2));
    let changes = all.chunks(REASSIGNED_AT_ONCE_MAX).map(|partitions| {
        let (replicas, partitions) = (replicas.clone(), partitions.to_vec());
        let groups = vec![ReassignedPartitions {
            replicas,
            partitions,
        }];
        let change = known.apply(&Command::ReassignListed {
            id,
            groups,
            kind: KIND,
        });
        crate::encode::encode_change(&change.expect("it is possible")).len()
    });
    changes.max().unwrap_or(0)
}

#[test]
fn scattered_moves_of_a_huge_topic_and_their_cancellation_take_small_changes_and_small_sets() {
    let mut world = World::new(3, 1);
    world.create("t", 140_000, Replicas::Listed(vec![vec![A, B]]), 2);
    let id = world.id("t");

    for (replicas, nodes) in [(Some(vec![A, C]), &[A, C, B][..]), (None, &[A, B])] {
        let bytes = reassign_every_second(&mut world.metadata, id, replicas);

        assert!(bytes < 32 << 10, "{bytes}");
        for partition in (0..140_000).step_by(2) {
            let set = world.set("t", partition);
            assert_eq!(set.nodes, nodes);
            assert!(world.metadata.set_load(set.id) as usize <= 2 * REASSIGNED_AT_ONCE_MAX);
        }
        let mut loads = BTreeMap::new();
        for partition in 0..140_000 {
            *loads.entry(world.set("t", partition).id).or_insert(0) += 1;
        }
        for (set, load) in loads {
            assert_eq!(world.metadata.set_load(set), load);
        }
    }
}

#[test]
fn scattered_moves_of_an_unreplicated_topic_leave_it_few_runs() {
    let mut known = metadata(MetadataVersion::LATEST.level());
    let id = create(&mut known, "large", 20_000);

    let bytes = reassign_every_second(&mut known, id, Some(vec![A, B]));

    assert!(bytes < 32 << 10, "{bytes}");
    let sets = [0, 1].map(|it| set_of(&known, "large", 19_998 + it).expect("it has one"));
    assert_eq!(
        sets.map(|set| (set.leader, set.nodes)),
        [(Some(A), vec![A, B]), (Some(A), vec![A])]
    );
}

#[test]
fn the_rest_of_a_topic_is_not_replicated_while_a_reassigned_partition_has_no_leader() {
    let mut world = World::new(3, 1);
    let id = create(&mut world.metadata, "t", 2);
    reassign_every_second(&mut world.metadata, id, Some(vec![A, B]));
    world.fence(&[A]);
    world.start(A);
    let replicas = Replicas::Factor(3);
    world.apply(&Command::PrepareSets {
        replicas,
        kind: KIND,
    });
    let replicate = Command::ReplicateTopic {
        id,
        factor: 3,
        kind: KIND,
    };
    let set = world.set("t", 0);
    assert_eq!((set.leader, &set.eligible[..]), (None, &[A][..]));

    assert_eq!(world.metadata.apply(&replicate), Err(Refusal::Outdated));

    world.report(A, &set, (0, 1));
    world.apply(&replicate);
    assert_eq!(world.set("t", 0).leader, Some(A));
}
