use super::*;
use thalweg_base::WallMs;

/// A cluster of one node with three shards.
struct World {
    metadata: Metadata,
    ids: u128,
}

impl World {
    fn new() -> Self {
        let mut metadata = Metadata::default();
        let shards = [0, 1, 2].map(ShardId).to_vec();
        let node = NodeId(1);
        let register = Command::RegisterNode { node, shards };
        metadata.apply(&register).expect("the node is new");
        Self { metadata, ids: 100 }
    }

    fn create(&mut self, name: &str, partitions: u32) -> Result<Arc<Topic>, Refusal> {
        self.create_with(name, partitions, Placement::Spread, &[])
    }

    fn create_with(
        &mut self,
        name: &str,
        partitions: u32,
        placement: Placement,
        configs: &[(&str, &str)],
    ) -> Result<Arc<Topic>, Refusal> {
        self.ids += 1;
        let pair = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        let command = Command::CreateTopic {
            name: name.to_string(),
            id: Uuid::from_u128(self.ids),
            partitions,
            placement,
            configs: configs.iter().map(pair).collect(),
        };
        topic_of(self.metadata.apply(&command)?)
    }

    fn grow(&mut self, id: Uuid, total: u32) -> Result<Arc<Topic>, Refusal> {
        let placement = Placement::Spread;
        topic_of(self.metadata.apply(&Command::CreatePartitions {
            id,
            total,
            placement,
        })?)
    }

    fn delete(&mut self, id: Uuid) -> Result<Arc<Topic>, Refusal> {
        topic_of(self.metadata.apply(&Command::DeleteTopic { id })?)
    }

    fn loads(&self) -> [u32; 3] {
        [0, 1, 2].map(|shard| self.metadata.load(ShardId(shard)))
    }
}

fn topic_of(change: Change) -> Result<Arc<Topic>, Refusal> {
    match change.kind {
        ChangeKind::Topic { topic, .. } => Ok(topic),
        other => panic!("{other:?}"),
    }
}

fn shards(topic: &Topic) -> Vec<u16> {
    topic.partitions().map(|place| place.shard.0).collect()
}

#[test]
fn a_topic_is_found_by_name_and_by_id_until_it_is_deleted() {
    let mut world = World::new();

    let topic = world.create("t", 4).expect("created");

    assert_eq!(world.metadata.topic("t"), Some(&topic));
    assert_eq!(world.metadata.topic_by_id(topic.id), Some(&topic));
    assert_eq!(world.metadata.partition_count(), 4);
    world.delete(topic.id).expect("deleted");
    assert_eq!(world.metadata.topic("t"), None);
    assert_eq!(world.metadata.topic_by_id(topic.id), None);
    assert_eq!(world.metadata.partition_count(), 0);
    assert_eq!(world.delete(topic.id), Err(Refusal::UnknownTopic));
}

#[test]
fn new_partitions_are_assigned_round_robin_from_the_least_loaded_shard() {
    let mut world = World::new();

    let wide = shards(&world.create("a", 130).expect("created"));
    assert_eq!(wide, [0, 1].repeat(65));
    assert_eq!(shards(&world.create("b", 2).expect("created")), [2, 2]);
    assert_eq!(shards(&world.create("c", 1).expect("created")), [2]);
    assert_eq!(world.loads(), [65, 65, 3]);
}

#[test]
fn adding_partitions_keeps_the_existing_ones() {
    let mut world = World::new();
    let topic = world.create("t", 2).expect("created");

    let grown = world.grow(topic.id, 4).expect("grown");

    let kept: Vec<_> = grown.partitions().take(2).collect();
    assert_eq!(kept, topic.partitions().collect::<Vec<_>>());
    assert_eq!(shards(&grown), [0; 4]);
    let (min, max) = (5, PARTITIONS_PER_TOPIC_MAX);
    for found in [4, 1, max + 1] {
        let refused = Err(Refusal::InvalidPartitions { found, min, max });
        assert_eq!(world.grow(topic.id, found), refused);
    }
}

#[test]
fn an_existing_topic_name_is_rejected_for_any_partition_count() {
    let mut world = World::new();
    world.create("t", 1).expect("created");

    let exists = Err(Refusal::TopicExists { name: "t".into() });
    assert_eq!(world.create("t", 1), exists);
    assert_eq!(world.create("t", 99), exists);
}

#[test]
fn topic_names_with_the_same_metric_name_collide_until_one_is_deleted() {
    let mut world = World::new();
    let topic = world.create("a.b_c", 1).expect("created");

    let (name, with) = ("a_b.c".into(), "a.b_c".into());
    assert_eq!(
        world.create("a_b.c", 1),
        Err(Refusal::TopicNameCollides { name, with })
    );
    assert_eq!(world.metadata.collision("a.b_c"), None);
    world.delete(topic.id).expect("deleted");
    assert!(world.create("a_b.c", 1).is_ok());
}

#[test]
fn bad_names_counts_configs_and_ids_are_refused_and_change_nothing() {
    let mut world = World::new();
    let before = world.metadata.clone();

    assert!(matches!(
        world.create("..", 1),
        Err(Refusal::InvalidTopicName { .. })
    ));
    assert!(matches!(
        world.create("t", 0),
        Err(Refusal::InvalidPartitions { found: 0, .. })
    ));
    let config = [("retention.ms", "x")];
    let refused = world.create_with("t", 1, Placement::Spread, &config);
    assert!(matches!(refused, Err(Refusal::InvalidConfig(_))));
    world.ids = 0;
    assert_eq!(world.create("t", 1), Err(Refusal::IdTaken));

    assert_eq!(world.metadata, before);
}

#[test]
fn the_partition_limit_per_node_is_enforced() {
    let mut world = World::new();
    for n in 0..PARTITIONS_PER_NODE_MAX / PARTITIONS_PER_TOPIC_MAX {
        world
            .create(&format!("t{n}"), PARTITIONS_PER_TOPIC_MAX)
            .expect("created");
    }

    let max = PARTITIONS_PER_NODE_MAX;
    assert_eq!(
        world.create("one-more", 1),
        Err(Refusal::TooManyPartitions { max })
    );
}

#[test]
fn topic_creation_fails_without_a_shard() {
    let mut world = World::new();
    world.metadata = Metadata::default();

    assert_eq!(
        world.create("t", 1),
        Err(Refusal::UnknownShard { shard: None })
    );
}

#[test]
fn alter_config_replaces_all_overrides() {
    let mut world = World::new();
    let config = [("retention.ms", "5"), ("max.message.bytes", "100")];
    let topic = world
        .create_with("t", 1, Placement::Spread, &config)
        .expect("created");

    let configs = Overrides::from([("retention.ms".to_string(), "7".to_string())]);
    let alter = Command::AlterConfig {
        ends_pause: None,
        id: topic.id,
        configs,
        minimum: None,
    };
    let altered = topic_of(world.metadata.apply(&alter).expect("altered")).expect("a topic");

    assert_eq!(altered.config.retention_ms, Some(7));
    assert_eq!(
        altered.config.max_message_bytes,
        TopicConfig::default().max_message_bytes
    );
    assert_eq!(altered.runs, topic.runs);
}

#[test]
fn producer_ids_come_in_blocks_that_never_overlap() {
    let mut world = World::new();

    for n in 0..3 {
        let change = world
            .metadata
            .apply(&Command::NextProducerIdBlock)
            .expect("a block");
        let (first, count) = (n * 1_000, 1_000);
        assert_eq!(change.kind, ChangeKind::ProducerIds { first, count });
    }
    let skipped = world.metadata.apply(&Command::SkipProducerIds);
    assert!(skipped.is_ok());
    let change = world.metadata.apply(&Command::NextProducerIdBlock);
    let (first, count) = (3_000 + (1 << 30), 1_000);
    let kind = change.map(|change| change.kind);
    assert_eq!(kind, Ok(ChangeKind::ProducerIds { first, count }));
}

#[test]
fn the_cluster_id_is_set_once_and_registration_is_idempotent() {
    let mut world = World::new();
    let start = |id: &str| Command::FirstStart {
        cluster_id: id.to_string(),
    };
    let register = |shards: &[u16]| Command::RegisterNode {
        node: NodeId(1),
        shards: shards.iter().copied().map(ShardId).collect(),
    };

    assert!(world.metadata.apply(&start("first")).is_ok());
    assert_eq!(
        world.metadata.apply(&start("second")),
        Err(Refusal::AlreadyStarted)
    );
    assert_eq!(world.metadata.cluster_id(), "first");
    assert_eq!(
        world.metadata.apply(&register(&[0, 1, 2])),
        Err(Refusal::Unchanged)
    );
    assert!(world.metadata.apply(&register(&[0, 1, 2, 3])).is_ok());
}

#[test]
fn an_election_starts_an_epoch_above_all_earlier_ones() {
    let mut world = World::new();
    let elect = |world: &mut World, after: i32| {
        let after = LeaderEpoch(after);
        let change = world.metadata.apply(&Command::ElectLeaders { after });
        change.map(|_| world.metadata.leader_epoch().0)
    };

    assert_eq!(elect(&mut world, 0), Err(Refusal::Unchanged));
    world.create("t", 4).expect("created");
    assert_eq!(elect(&mut world, 0), Ok(1));
    assert_eq!(elect(&mut world, 7), Ok(8));
    assert_eq!(elect(&mut world, 0), Ok(9));

    let config_of = |topic: &Topic| topic.config.clone();
    let here = world
        .metadata
        .partitions_of((NodeId(1), ShardId(0)), config_of);
    let epochs: Vec<i32> = here.map(|(_, epoch, _)| epoch.0).collect();
    assert_eq!(epochs, [9; 4]);
}

#[test]
fn copies_that_apply_the_changes_equal_the_original() {
    let mut world = World::new();
    let mut copy = world.metadata.clone();
    let mut ids = Vec::new();
    let mut random = thalweg_base::random::Random::with_seed(5);

    for n in 0..500_u32 {
        let placement = Placement::Spread;
        let id = *ids
            .get(random.below(40) as usize)
            .unwrap_or(&Uuid::from_u128(9));
        let command = match random.below(6) {
            0 => Command::DeleteTopic { id },
            1 => Command::CreatePartitions {
                id,
                total: 1 + n % 9,
                placement,
            },
            2 => Command::NextProducerIdBlock,
            3 => Command::NoteRetentionClock {
                at: WallMs(i64::from(n)),
            },
            _ => {
                ids.insert(0, Uuid::from_u128(1_000 + u128::from(n)));
                let name = format!("t.{}", random.below(60));
                let configs = Overrides::new();
                Command::CreateTopic {
                    name,
                    id: ids[0],
                    partitions: 1 + n % 7,
                    placement,
                    configs,
                }
            }
        };
        if let Ok(change) = world.metadata.apply(&command) {
            copy.apply_change(&change);
        }
    }

    assert_eq!(copy, world.metadata);
    assert!(copy.topic_count() > 10);
    let placed: u32 = world.loads().iter().sum();
    assert_eq!(placed, copy.partition_count());
    let here = |shard| {
        let config_of = |topic: &Topic| topic.config.clone();
        copy.partitions_of((NodeId(1), ShardId(shard)), config_of)
            .count()
    } as u32;
    assert_eq!([0, 1, 2].map(here), world.loads());
}

#[test]
fn old_epochs_are_dated_even_if_the_process_restarts_every_minute() {
    const MINUTE_MS: i64 = 60_000;
    let mut world = World::new();
    world.create("t", 1).expect("a new name");
    for (waits, latest) in [(5, 10), (60, 20)] {
        for minute in 0..100 {
            let now = WallMs(minute * MINUTE_MS);
            let after = LeaderEpoch(0);
            let note = Command::NoteRetentionClock { at: now };
            world.metadata.apply(&note).expect("a note");
            let elected = world.metadata.apply(&Command::ElectLeaders { after });
            let began = i64::from(world.metadata.leader_epoch().0);

            let old = world.metadata.old_epoch(now, waits * MINUTE_MS);

            elected.expect("an election");
            let ago = old.map(|epoch| began - i64::from(epoch.0));
            let is_right = |ago: i64| (waits.min(15)..latest).contains(&ago);
            assert!(ago.map_or(minute < latest, is_right), "{minute}: {ago:?}");
        }
    }
}
