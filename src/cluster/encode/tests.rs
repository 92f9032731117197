use super::*;
use crate::{
    Command, ConfigEdit, Edit, Findings, ListenerAddress, MetadataVersion, NodeState, Placement,
    Registration, Replicas, SetKind,
};
use thalweg_base::random::Random;

/// Returns sample metadata, and all changes that produced it.
pub fn world(topics: u32, partitions: u32) -> (Metadata, Vec<Change>) {
    let mut metadata = Metadata::default();
    let mut changes = Vec::new();
    let mut apply = |command: Command| changes.push(metadata.apply(&command).expect("valid"));
    let cluster_id = "cluster".to_string();
    apply(Command::FirstStart { cluster_id });
    apply(Command::RegisterNode {
        node: NodeId(1),
        shards: vec![ShardId(0), ShardId(1)],
    });
    for n in 0..topics {
        let id = Uuid::from_u128(1_000 + u128::from(n));
        let config = ("retention.ms".to_string(), n.to_string());
        apply(Command::CreateTopic {
            name: format!("topic.{n}"),
            id,
            partitions,
            placement: Placement::Spread,
            configs: Overrides::from([config]),
        });
        match n % 4 {
            0 => apply(Command::DeleteTopic { id }),
            1 => apply(Command::CreatePartitions {
                id,
                total: partitions + 3,
                placement: Placement::Spread,
            }),
            2 => apply(Command::AlterConfig {
                ends_pause: Some(WallMs(60)),
                id,
                configs: Overrides::new(),
                minimum: None,
            }),
            _ => apply(Command::NextProducerIdBlock),
        }
        if n == 2 {
            apply(Command::NoteRetentionClock { at: WallMs(70) });
            apply(election());
        }
    }
    for (scope, value) in [
        (BrokerScope::Cluster, "1"),
        (BrokerScope::Node(NodeId(1)), "2"),
        (BrokerScope::Node(NodeId(2)), "3"),
    ] {
        let configs = Overrides::from([("message.max.bytes".to_string(), value.to_string())]);
        apply(Command::AlterBrokerConfig { scope, configs });
    }
    let gone = ConfigEdit {
        name: "message.max.bytes".to_string(),
        what: Edit::Delete,
    };
    apply(Command::EditBrokerConfig {
        scope: BrokerScope::Node(NodeId(2)),
        edits: vec![gone],
    });
    group_commands().into_iter().for_each(&mut apply);
    apply(Command::NoteRetentionClock { at: WallMs(77) });
    (metadata, changes)
}

/// Returns commands that configure one group twice, and set and delete another group's config.
fn group_commands() -> Vec<Command> {
    let name = || "share.session.timeout.ms".to_string();
    let values = [("one", "50000"), ("other", "60000"), ("one", "55000")];
    let set = values.map(|(group, value)| Command::AlterGroupConfig {
        group: group.to_string(),
        configs: Overrides::from([(name(), value.to_string())]),
    });
    let gone = ConfigEdit {
        name: name(),
        what: Edit::Delete,
    };
    let unset = Command::EditGroupConfig {
        group: "other".to_string(),
        edits: vec![gone],
    };
    set.into_iter().chain([unset]).collect()
}

/// Extends `world` to a cluster of three nodes with a replicated topic.
pub(crate) fn replicated_world() -> (Metadata, Vec<Change>) {
    let (mut metadata, mut changes) = world(6, 2);
    let mut apply = |command: Command| changes.push(metadata.apply(&command).expect("valid"));
    for node in [1, 2, 3].map(NodeId) {
        if node != NodeId(1) {
            let shards = vec![ShardId(0), ShardId(1)];
            apply(Command::RegisterNode { node, shards });
        }
        let listener = ListenerAddress {
            name: "PLAINTEXT".to_string(),
            host: format!("node-{}", node.0),
            port: 9092,
        };
        let facts = Arc::new(Registration {
            process: u64::MAX,
            state: NodeState::Live,
            listeners: vec![listener],
            peer: format!("node-{}:9192", node.0),
            journals: vec![5, 6],
            troubled: Vec::from_iter((node == NodeId(2)).then_some(ShardId(1))),
            room: (node == NodeId(2)).then_some(3),
            level: MetadataVersion::LATEST.level(),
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
    let (replicas, kind) = (Replicas::Factor(3), SetKind::default());
    apply(Command::PrepareSets { replicas, kind });
    let (replicas, kind) = (Replicas::Factor(3), SetKind::default());
    apply(Command::CreateTopic {
        name: "replicated".to_string(),
        id: Uuid::from_u128(77),
        partitions: 9,
        placement: Placement::Replicated { replicas, kind },
        configs: Overrides::new(),
    });
    apply(Command::ReplicateTopic {
        id: Uuid::from_u128(1_001),
        factor: 3,
        kind: SetKind::default(),
    });
    apply(Command::AddReplicas {
        id: Uuid::from_u128(1_002),
        first: 1,
        replicas: vec![vec![NodeId(2), NodeId(1)]],
        kind: SetKind::default(),
    });
    apply(Command::FenceNode {
        node: NodeId(3),
        process: u64::MAX,
        at: WallMs(1_700_000_000_000),
        also: Vec::new(),
    });
    (metadata, changes)
}

fn election() -> Command {
    let after = LeaderEpoch(6);
    Command::ElectLeaders { after }
}

fn decoded(change: &Change, before: &Metadata) -> Result<Change, Unreadable> {
    match decode(&encode_change(change))? {
        Logged::Change(record) => change_of(record, before),
        Logged::Part(_) => Err("a part"),
    }
}

#[test]
fn every_change_round_trips() {
    for (metadata, changes) in [world(40, 6), replicated_world()] {
        let mut copy = Metadata::default();

        for change in &changes {
            let read = decoded(change, &copy).expect("readable");
            assert_eq!(read, *change);
            copy.apply_change(&read);
        }

        assert_eq!(copy, metadata);
    }
}

#[test]
fn a_hundred_thousand_partitions_encode_in_under_400_bytes() {
    let (_, changes) = world(2, 99_000);

    assert!(
        changes
            .iter()
            .all(|change| encode_change(change).len() < 400)
    );
}

#[test]
fn an_entry_in_a_newer_format_is_rejected() {
    assert!(decode(&[KIND_CHANGE, FORMAT + 1, b'{', b'}']).is_err());
    assert!(decode(&[KIND_SNAPSHOT + 1, FORMAT]).is_err());
    assert!(decode(&[]).is_err());
}

#[test]
fn an_unknown_kind_of_change_is_distinguished_from_corruption() {
    let why = |json: &[u8]| {
        let mut entry = vec![KIND_CHANGE, FORMAT];
        entry.extend_from_slice(json);
        decode(&entry).err()
    };

    assert_eq!(
        why(br#"{"version":7,"change":{"topic_moved":{}}}"#),
        Some(NEWER)
    );
    assert_eq!(
        why(br#"{"version":7,"change":{"topic_mov"#),
        Some("the change is malformed")
    );
}

/// Each release reads the registration fields that it knows, and defaults the missing ones.
#[test]
fn a_registration_from_the_first_release_decodes_with_defaults() {
    let json = r#"{"process":1,"state":"live","listeners":[],"peer":"a:1","journals":[5]}"#;

    let facts: Registration = serde_json::from_str(json).expect("the old format decodes");

    assert_eq!((facts.level, &facts.troubled[..]), (0, &[][..]));
}

#[test]
fn an_unknown_topic_config_is_rejected_and_not_defaulted() {
    let (_, changes) = world(1, 1);
    let text = String::from_utf8(encode_change(&changes[2])).expect("text");
    let newer = text.replace("retention.ms", "retention.ks");

    let Ok(Logged::Change(record)) = decode(newer.as_bytes()) else {
        panic!("the entry must decode")
    };

    assert!(change_of(record, &Metadata::default()).is_err());
}

#[test]
fn a_topic_record_in_the_old_format_decodes() {
    let (_, changes) = world(1, 1);
    let text = String::from_utf8(encode_change(&changes[2])).expect("text");
    let older = text.replace("\"shards\":[0]", "\"shards\":[0],\"epoch\":0");
    assert_ne!(older, text);

    let Ok(Logged::Change(record)) = decode(older.as_bytes()) else {
        panic!("the old format must decode")
    };

    let read = change_of(record, &Metadata::default());
    assert_eq!(read.as_ref(), Ok(&changes[2]));
}

#[test]
fn decoding_corrupt_bytes_never_panics() {
    let (metadata, changes) = world(20, 6);
    let mut random = Random::with_seed(3);

    for _ in 0..3_000 {
        let change = &changes[random.below(changes.len() as u64) as usize];
        let mut bytes = encode_change(change);
        let place = random.below(bytes.len() as u64) as usize;
        bytes[place] ^= 1 << random.below(8);
        if let Ok(Logged::Change(record)) = decode(&bytes) {
            let _ = change_of(record, &metadata);
        }
    }
}
