//! Tests of joins and removals in the metadata.

use super::*;
use crate::encode::{Logged, change_of, decode, encode_change};
use crate::{Findings, MetadataVersion, Placement, Registration, Replicas, Uuid, snapshot};
use thalweg_base::{ShardId, WallMs};
use thalweg_log::Overrides;

const KIND: SetKind = SetKind {
    min_in_sync: 1,
    is_internal: false,
};

fn register(known: &mut Metadata, node: u16, level: u16) -> Result<(), Refusal> {
    let facts = Arc::new(Registration {
        process: 7,
        state: NodeState::Live,
        listeners: Vec::new(),
        peer: format!("node-{node}:1"),
        journals: vec![1],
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
    let (node, shards, found) = (NodeId(node), vec![ShardId::ZERO], Findings::default());
    let registered = known.apply(&Command::RegisterNode { node, shards });
    let enrolled = known.apply(&Command::EnrollNode { node, facts, found });
    assert_eq!(registered.is_ok(), enrolled.is_ok());
    enrolled.map(drop)
}

fn cluster(nodes: u16) -> Metadata {
    let mut known = Metadata::default();
    for node in 1..=nodes {
        register(&mut known, node, MetadataVersion::Elastic.level()).expect("it is new");
    }
    known
}

fn create(known: &mut Metadata, name: &str, partitions: u32, nodes: &[u16]) {
    let list: Vec<NodeId> = nodes.iter().copied().map(NodeId).collect();
    let replicas = Replicas::Listed(vec![list; partitions as usize]);
    let prepare = Command::PrepareSets {
        replicas: replicas.clone(),
        kind: KIND,
    };
    known.apply(&prepare).expect("the sets are new");
    let created = known.apply(&Command::CreateTopic {
        name: name.to_owned(),
        id: Uuid::from_u128(100 + u128::from(known.version())),
        partitions,
        placement: Placement::Replicated {
            replicas,
            kind: KIND,
        },
        configs: Overrides::new(),
    });
    created.expect("the topic is new");
}

fn fence(known: &mut Metadata, node: u16) {
    let fenced = known.apply(&Command::FenceNode {
        node: NodeId(node),
        process: 7,
        at: WallMs(1),
        also: Vec::new(),
    });
    fenced.expect("it is live");
}

/// Applies a command, and checks that its change and the resulting state survive their encoding.
fn apply(known: &mut Metadata, node: u16, command: RosterCommand) -> Result<(), String> {
    let change = match known.decide(&Command::Roster(NodeId(node), command)) {
        Ok(change) => change,
        Err(refusal) => return Err(format!("{refusal:?}")),
    };
    let bytes = encode_change(&change);
    let Ok(Logged::Change(record)) = decode(&bytes) else {
        panic!("not a change");
    };
    assert_eq!(change_of(record, known).as_ref(), Ok(&change));
    known.apply_change(&change);
    let restored = snapshot::from_bytes(&snapshot::to_bytes(known));
    assert_eq!(restored.as_ref(), Ok(&*known));
    Ok(())
}

fn remove(known: &mut Metadata, node: u16) -> Result<(), String> {
    apply(known, node, RosterCommand::Unregister)?;
    apply(known, node, RosterCommand::FinishRemoval)
}

fn reserve(known: &mut Metadata, node: u16, address: &str) -> Result<(), String> {
    let address = address.to_owned();
    apply(known, node, RosterCommand::Reserve { address })
}

fn admission(known: &Metadata, address: &str, node: Option<u16>, is_chosen: bool) -> Admission {
    let request = JoinRequest {
        address: address.to_owned(),
        node: node.map(NodeId),
        is_chosen,
        role: Role::Combined,
    };
    known.admission(&request, &[])
}

#[test]
fn of_two_nodes_that_are_offered_one_id_only_the_first_gets_it() {
    let mut known = cluster(3);
    let offered = |known: &Metadata, address| admission(known, address, None, false);
    assert_eq!(offered(&known, "a:1"), Admission::Offered(NodeId(4)));
    assert_eq!(offered(&known, "b:1"), Admission::Offered(NodeId(4)));

    assert_eq!(reserve(&mut known, 4, "a:1"), Ok(()));
    assert!(reserve(&mut known, 4, "b:1").is_err());

    assert_eq!(
        admission(&known, "a:1", Some(4), false),
        Admission::Admitted
    );
    let second = admission(&known, "b:1", Some(4), false);
    assert!(matches!(second, Admission::Taken(_)), "{second:?}");
    assert_eq!(offered(&known, "a:1"), Admission::Offered(NodeId(4)));
    assert_eq!(offered(&known, "b:1"), Admission::Offered(NodeId(5)));
}

#[test]
fn an_empty_node_gets_a_members_id_only_by_choice_and_while_that_member_is_down() {
    let mut known = cluster(3);
    let running = admission(&known, "a:1", Some(2), true);
    fence(&mut known, 2);

    assert!(matches!(running, Admission::Deferred(_)), "{running:?}");
    assert_eq!(admission(&known, "a:1", Some(2), true), Admission::Admitted);
    let by_chance = admission(&known, "a:1", Some(2), false);
    assert!(matches!(by_chance, Admission::Taken(_)), "{by_chance:?}");
    let by_address = admission(&known, "node-2:1", None, false);
    assert!(
        matches!(by_address, Admission::Refused(_)),
        "{by_address:?}"
    );
}

#[test]
fn a_removed_node_leaves_no_set_behind_and_its_id_is_not_offered_again() {
    let mut known = cluster(3);
    create(&mut known, "t", 1, &[1, 3]);
    let id = known.topic("t").expect("it exists").id;
    known
        .apply(&Command::DeleteTopic { id })
        .expect("it exists");

    assert_eq!(remove(&mut known, 3), Ok(()));

    assert_eq!((known.nodes().len(), known.sets().count()), (2, 0));
    assert!(register(&mut known, 3, MetadataVersion::Elastic.level()).is_err());
    let offered = admission(&known, "node-3:1", None, false);
    assert_eq!(offered, Admission::Offered(NodeId(4)));
}

#[test]
fn a_node_with_replicas_is_not_removed_and_the_refusal_names_them() {
    let mut known = cluster(3);
    create(&mut known, "t", 12, &[1, 3]);

    let refusal = remove(&mut known, 3).expect_err("it has replicas");

    assert!(refusal.contains("t-0, t-1, "), "{refusal}");
    assert!(refusal.contains("t-9 and 2 more"), "{refusal}");
    assert!(known.roster().is_empty());
}

#[test]
fn a_removal_is_cancelled_if_the_node_gets_a_replica_meanwhile() {
    let mut known = cluster(3);
    assert_eq!(apply(&mut known, 3, RosterCommand::Unregister), Ok(()));
    create(&mut known, "t", 1, &[3]);

    assert_eq!(apply(&mut known, 3, RosterCommand::FinishRemoval), Ok(()));

    assert!(known.is_live(NodeId(3)) && known.roster().is_empty());
}

#[test]
fn the_founder_is_removed_only_without_unreplicated_partitions_and_the_last_node_never() {
    let mut known = cluster(2);
    let id = Uuid::from_u128(9);
    let created = known.apply(&Command::CreateTopic {
        name: "old".to_owned(),
        id,
        partitions: 1,
        placement: Placement::Spread,
        configs: Overrides::new(),
    });
    created.expect("it is new");
    assert!(remove(&mut known, 1).is_err_and(|why| why.contains("old-0")));
    known
        .apply(&Command::DeleteTopic { id })
        .expect("it exists");

    assert_eq!(remove(&mut known, 1), Ok(()));

    assert_eq!(known.founder(), Some(NodeId(2)));
    assert!(remove(&mut known, 2).is_err());
    assert!(apply(&mut known, 2, RosterCommand::RemoveVoter).is_err());
}

#[test]
fn a_node_that_never_returns_from_an_older_release_blocks_no_change_and_can_be_removed() {
    let mut known = cluster(3);
    register(&mut known, 4, MetadataVersion::Elastic.level() - 1).expect("it is new");
    fence(&mut known, 4);

    assert_eq!(reserve(&mut known, 5, "a:1"), Ok(()));
    assert_eq!(apply(&mut known, 3, RosterCommand::RemoveVoter), Ok(()));
    assert_eq!(remove(&mut known, 4), Ok(()));

    assert_eq!(known.metadata_version(), MetadataVersion::Elastic.level());
}

#[test]
fn a_join_widens_the_internal_topics_once() {
    let mut known = cluster(2);
    create(&mut known, INTERNAL_TOPICS[0], 2, &[1, 2]);
    assert_eq!(reserve(&mut known, 3, "node-3:1"), Ok(()));
    assert_eq!(known.join_completions(3, &KIND), []);
    register(&mut known, 3, MetadataVersion::Elastic.level()).expect("it is new");

    for _ in 0..2 {
        for command in known.join_completions(3, &KIND) {
            known.apply(&command).expect("it is valid");
        }
    }

    assert!(known.sets_with_partitions().all(|it| it.nodes.len() == 3));
    assert!(known.roster().is_empty());
}

#[test]
fn a_removed_id_is_taken_again_only_by_a_join_that_names_it() {
    let mut known = Metadata::default();
    for node in 1..=3 {
        register(&mut known, node, MetadataVersion::LATEST.level()).expect("it is new");
    }
    for generation in 1..=2 {
        assert_eq!(remove(&mut known, 3), Ok(()));
        assert!(register(&mut known, 3, MetadataVersion::LATEST.level()).is_err());
        let offered = admission(&known, "a:1", None, false);
        assert_eq!(offered, Admission::Offered(NodeId(4)));
        let chosen = |known: &Metadata| admission(known, "a:1", Some(3), true);
        assert_eq!(chosen(&known), Admission::Reserving);

        assert!(reserve(&mut known, 3, "a:1").is_ok());

        assert_eq!(chosen(&known), Admission::Admitted);
        assert_eq!(
            register(&mut known, 3, MetadataVersion::LATEST.level()),
            Ok(())
        );
        assert_eq!(known.roster().generations[&NodeId(3)], generation);
        let stored = snapshot::to_bytes(&known);
        assert_eq!(snapshot::from_bytes(&stored).as_ref(), Ok(&known));
    }
}
