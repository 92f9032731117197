use super::*;
use crate::{Command, Placement, SetKind, Topic, Uuid};
use thalweg_base::random::Random;
use thalweg_log::Overrides;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const FENCED_AT: WallMs = WallMs(1_700_000_000_000);

const KIND: SetKind = SetKind {
    min_in_sync: 2,
    is_internal: false,
};

/// Three nodes of two shards each.
struct World {
    metadata: Metadata,
    processes: u64,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            metadata: Metadata::default(),
            processes: 0,
        };
        for node in [A, B, C] {
            let shards = vec![ShardId(0), ShardId(1)];
            world.apply(Command::RegisterNode { node, shards });
            world.start(node, &Findings::default()).expect("it is new");
        }
        world
    }

    fn apply(&mut self, command: Command) {
        self.metadata.apply(&command).expect("it is possible");
    }

    /// Makes the requests with which leaders complete their planned changes.
    fn transfer_leaderships(&mut self) {
        for set in Vec::from_iter(self.metadata.sets().cloned()) {
            if self.metadata.is_transfer_due(&set) {
                let (set, version) = (set.id, set.version);
                self.apply(Command::TransferLeadership { set, version });
            }
        }
    }

    /// Registers a new incarnation of the node, with the same disks.
    fn start(&mut self, node: NodeId, found: &Findings) -> Result<u64, Refusal> {
        self.processes += 1;
        let facts = Arc::new(Registration {
            process: self.processes,
            state: NodeState::Live,
            listeners: Vec::new(),
            peer: format!("node-{}:9192", node.0),
            journals: vec![7, 8],
            troubled: Vec::new(),
            room: None,
            level: 1,
            rack: None,
            directories: Vec::new(),
            relaxes_by_default: false,
            cleanup_defaults: None,
            remembered_defaults: None,
            cleanup_resumes_at: None,
        });
        let found = found.clone();
        self.metadata
            .apply(&Command::EnrollNode { node, facts, found })?;
        Ok(self.processes)
    }

    fn fence(&mut self, node: NodeId) {
        let process = self.process(node);
        self.apply(Command::FenceNode {
            node,
            process,
            at: FENCED_AT,
            also: Vec::new(),
        });
    }

    fn process(&self, node: NodeId) -> u64 {
        self.metadata.member(node).expect("it is known").process
    }

    fn create(&mut self, name: &str, partitions: u32, replicas: &Replicas) -> Arc<Topic> {
        self.create_as(name, partitions, replicas, &KIND)
    }

    fn create_as(
        &mut self,
        name: &str,
        partitions: u32,
        replicas: &Replicas,
        kind: &SetKind,
    ) -> Arc<Topic> {
        let prepare = Command::PrepareSets {
            replicas: replicas.clone(),
            kind: kind.clone(),
        };
        let prepared = self.metadata.apply(&prepare);
        assert!(
            matches!(prepared, Ok(_) | Err(Refusal::Unchanged)),
            "{prepared:?}"
        );
        let placement = Placement::Replicated {
            replicas: replicas.clone(),
            kind: kind.clone(),
        };
        self.create_at(name, partitions, placement)
    }

    fn create_at(&mut self, name: &str, partitions: u32, placement: Placement) -> Arc<Topic> {
        self.apply(Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(100 + name.len() as u128),
            partitions,
            placement,
            configs: Overrides::new(),
        });
        self.metadata.topic(name).expect("it was created").clone()
    }

    fn leaders(&self, topic: &Topic) -> Vec<Option<(u16, u16)>> {
        let leader = |place| Some((self.metadata.leader_of(place)?.0.0, place.shard.0));
        topic.partitions().map(leader).collect()
    }
}

#[test]
fn replicas_are_spread_so_that_each_shard_leads_as_much_as_the_others() {
    crate::test_world::widen_topics();
    let mut world = World::new();

    let topic = world.create("t", 12, &Replicas::Factor(3));

    let mut leaders = world.leaders(&topic);
    leaders.sort_unstable();
    let each_twice = [1, 2, 3]
        .iter()
        .flat_map(|node| [(*node, 0), (*node, 0), (*node, 1), (*node, 1)]);
    assert_eq!(leaders, each_twice.map(Some).collect::<Vec<_>>());
    assert_eq!(world.metadata.sets().count(), 6);
    let next = world.create("next", 6, &Replicas::Factor(3));
    assert_eq!(
        world.metadata.sets().count(),
        6,
        "sets are shared by topics"
    );
    assert!(
        next.partitions()
            .all(|place| world.metadata.holds(B, place))
    );
}

#[test]
fn the_fencing_time_is_kept_until_the_node_registers_again() {
    let mut world = World::new();
    assert_eq!(world.metadata.fenced_since(C), None);

    world.fence(C);
    assert_eq!(world.metadata.fenced_since(C), Some(FENCED_AT));

    let started = world.start(C, &Findings::default());
    started.expect("the former process is gone");
    assert_eq!(world.metadata.fenced_since(C), None);
}

#[test]
fn a_manual_replica_assignment_is_honored() {
    let mut world = World::new();
    let lists = vec![vec![C, A], vec![B]];

    let topic = world.create("t", 2, &Replicas::Listed(lists));

    let nodes = |place: crate::PartitionLocation| {
        let set = world
            .metadata
            .set(place.set.expect("replicated"))
            .expect("known");
        set.nodes.clone()
    };
    let found: Vec<_> = topic.partitions().map(nodes).collect();
    assert_eq!(found, [vec![C, A], vec![B]]);
}

#[test]
fn fencing_a_node_moves_all_its_leaderships_in_one_change() {
    let mut world = World::new();
    let topic = world.create("t", 12, &Replicas::Factor(3));
    let (version, epoch) = (world.metadata.version(), world.metadata.highest_epoch);

    world.fence(A);

    assert_eq!(world.metadata.version(), version + 1);
    assert!(
        world
            .leaders(&topic)
            .iter()
            .all(|it| it.is_some_and(|(node, _)| node != 1))
    );
    assert!(world.metadata.highest_epoch > epoch);
    assert!(
        world
            .metadata
            .sets()
            .all(|set| !set.is_in_sync(A) && set.has_min_isr())
    );
}

#[test]
fn a_restarted_leader_continues_only_in_a_new_epoch() {
    let mut world = World::new();
    world.create("t", 12, &Replicas::Factor(3));
    let before: Vec<Arc<ReplicaSet>> = world.metadata.sets().cloned().collect();
    let ended = Some(world.process(A));

    let refused = world.start(A, &Findings::default());
    assert_eq!(
        refused,
        Err(Refusal::NodeLives { node: A }),
        "a copy of its directory?"
    );
    let found = Findings {
        ended,
        ..Default::default()
    };
    world.start(A, &found).expect("the old process has ended");

    for set in before {
        let after = world.metadata.set(set.id).expect("known");
        assert!(after.is_in_sync(A), "what it acknowledged is on its disk");
        let was_leader = set.leader == Some(A);
        assert_eq!(after.epoch > set.epoch, was_leader, "{after:?}");
    }
}

#[test]
fn a_wiped_or_damaged_disk_is_a_new_replica() {
    crate::test_world::widen_topics();
    let mut world = World::new();
    world.create("t", 12, &Replicas::Factor(3));
    let found = Findings {
        ended: Some(world.process(B)),
        damaged: vec![ShardId(1)],
    };

    world.start(B, &found).expect("the old process has ended");

    for set in world.metadata.sets() {
        assert_eq!(set.is_in_sync(B), set.shard == ShardId(0), "{set:?}");
        assert!(set.may_lead(A) && set.leader.is_some());
    }
}

#[test]
fn isr_expansion_requires_the_current_set_version_and_incarnation() {
    let mut world = World::new();
    world.create("t", 1, &Replicas::Factor(3));
    world.fence(B);
    let process = world.start(B, &Findings::default()).expect("it was gone");
    let set = world.metadata.sets().next().expect("there is one").clone();
    let enter = |process, version| Command::EnterInSync {
        set: set.id,
        version,
        node: B,
        process,
    };

    let old = world.metadata.apply(&enter(process, set.version - 1));
    let other = world.metadata.apply(&enter(process - 1, set.version));
    assert_eq!(old, Err(Refusal::Outdated));
    assert_eq!(other, Err(Refusal::NotAReplica { node: B }));

    world.apply(enter(process, set.version));
    assert!(world.metadata.set(set.id).expect("known").is_in_sync(B));
}

#[test]
fn a_draining_node_stays_in_the_isr_if_min_isr_needs_it() {
    let mut world = World::new();
    world.create("t", 6, &Replicas::Factor(3));
    world.fence(C);
    let process = world.process(A);

    world.apply(Command::DrainNode { node: A, process });
    world.transfer_leaderships();

    let is_led_by_b = |set: &Arc<ReplicaSet>| set.leader == Some(B) && set.in_sync.len() == 2;
    assert!(world.metadata.sets().all(is_led_by_b));
}

#[test]
fn a_drained_node_regains_leadership_by_a_preferred_election() {
    let mut world = World::new();
    world.create("t", 6, &Replicas::Factor(3));
    let process = world.process(A);

    world.apply(Command::DrainNode { node: A, process });
    world.transfer_leaderships();
    assert!(
        world
            .metadata
            .sets()
            .all(|set| set.leader.is_some() && !set.is_in_sync(A) && set.has_min_isr())
    );

    world.fence(A);
    world.start(A, &Findings::default()).expect("it was gone");
    let sets: Vec<Arc<ReplicaSet>> = world.metadata.sets().cloned().collect();
    for set in sets {
        let process = world.process(A);
        world.apply(Command::EnterInSync {
            set: set.id,
            version: set.version,
            node: A,
            process,
        });
    }
    world.transfer_leaderships();
    // The controller itself moves the sets without partitions, if there are any.
    let _ = world.metadata.apply(&Command::PreferLeaders { of: None });
    let preferred = |set: &Arc<ReplicaSet>| set.leader == Some(set.nodes[0]);
    assert!(world.metadata.sets().all(preferred));
    assert_eq!(
        world.metadata.apply(&Command::PreferLeaders { of: None }),
        Err(Refusal::Unchanged)
    );
}

#[test]
fn more_replicas_than_nodes_are_refused() {
    let mut world = World::new();
    world.fence(C);

    let refused = world.metadata.apply(&Command::PrepareSets {
        replicas: Replicas::Factor(4),
        kind: KIND,
    });

    assert_eq!(refused, Err(Refusal::TooFewNodes { found: 4, live: 3 }));
}

/// Nodes start, stop and lose disks at random.
#[test]
fn the_leader_is_always_in_the_isr_and_no_epoch_has_two_leaders() {
    for seed in 0..100 {
        let mut random = Random::with_seed(seed);
        let mut world = World::new();
        world.create("t", 6, &Replicas::Factor(3));
        let mut epoch_leaders = BTreeMap::<(SetId, LeaderEpoch), NodeId>::new();
        for _ in 0..80 {
            let node = [A, B, C][random.below(3) as usize];
            let process = world.process(node);
            let command = match random.below(5) {
                0 => Command::FenceNode {
                    node,
                    process,
                    at: FENCED_AT,
                    also: Vec::new(),
                },
                1 => Command::DrainNode { node, process },
                2 => Command::PreferLeaders { of: None },
                3 => {
                    let found = Findings {
                        ended: Some(process),
                        damaged: [ShardId(0)][..random.below(2) as usize].to_vec(),
                    };
                    drop(world.start(node, &found));
                    continue;
                }
                _ => {
                    let sets: Vec<_> = world.metadata.sets().cloned().collect();
                    let set = &sets[random.below(sets.len() as u64) as usize];
                    let (set, version, is_led) = (set.id, set.version, set.leader.is_some());
                    if is_led && random.one_in(2) {
                        Command::EnterInSync {
                            set,
                            version,
                            node,
                            process,
                        }
                    } else {
                        Command::LeaveInSync {
                            set,
                            version,
                            node,
                            has_lost: random.one_in(4),
                        }
                    }
                }
            };
            drop(world.metadata.apply(&command));

            for set in world.metadata.sets() {
                let Some(leader) = set.leader else { continue };
                assert!(set.is_in_sync(leader), "seed {seed}: {set:?}");
                let first = *epoch_leaders.entry((set.id, set.epoch)).or_insert(leader);
                assert_eq!(first, leader, "seed {seed}: two leaders: {set:?}");
            }
        }
    }
}

#[test]
fn an_empty_disk_loses_nothing_of_a_set_without_partitions() {
    let mut world = World::new();
    world.create("t", 1, &Replicas::Factor(1));
    let known = &world.metadata;
    let used = known.sets().find(|set| known.set_load(set.id) > 0);
    let owner = used.expect("it has a set").nodes[0];

    world.fence(owner);
    world.processes += 1;
    let facts = Arc::new(Registration {
        process: world.processes,
        journals: vec![9, 10],
        state: NodeState::Live,
        ..Registration::clone(world.metadata.member(owner).expect("it is known"))
    });
    let found = Findings::default();
    let node = owner;
    world.apply(Command::EnrollNode { node, facts, found });

    for set in world.metadata.sets() {
        let is_lost = world.metadata.set_load(set.id) > 0;
        assert_eq!(set.leader.is_none(), is_lost, "{set:?}");
    }
}

#[test]
fn an_in_sync_replica_can_depose_a_leader_that_has_lost_records() {
    let mut world = World::new();
    world.create("t", 1, &Replicas::Factor(3));
    let set = world.metadata.sets().next().expect("there is one").clone();
    let leader = set.leader.expect("all are there");
    let other = set.nodes[2];
    let distrust = |epoch, by| Command::DistrustLeader {
        set: set.id,
        epoch,
        by,
    };

    let earlier = LeaderEpoch(set.epoch.0 - 1);
    let late = world.metadata.apply(&distrust(earlier, other));
    let by_leader = world.metadata.apply(&distrust(set.epoch, leader));
    assert_eq!(late, Err(Refusal::Outdated));
    assert_eq!(by_leader, Err(Refusal::NotAReplica { node: leader }));

    world.apply(distrust(set.epoch, other));
    let after = world.metadata.set(set.id).expect("it is known");
    assert_eq!(after.leader, Some(other));
    assert!(after.epoch > set.epoch && !after.may_lead(leader));
}

/// One of the node's two shards has offline storage.
#[test]
fn a_shard_with_a_full_disk_stays_out_of_the_isr_until_it_recovers() {
    crate::test_world::widen_topics();
    let mut world = World::new();
    let topic = world.create("t", 6, &Replicas::Factor(3));
    let led_count = |world: &World, shard| {
        let leads = world.leaders(&topic).into_iter().flatten();
        leads.filter(|leader| *leader == (A.0, shard)).count()
    };
    let report_offline = |world: &mut World, offline: Vec<ShardId>| {
        let known = world.metadata.member(A).expect("it is known");
        let facts = Arc::new(Registration {
            troubled: offline,
            ..Registration::clone(known)
        });
        let found = Findings::default();
        let node = A;
        world.apply(Command::EnrollNode { node, facts, found });
    };
    assert_eq!([led_count(&world, 0), led_count(&world, 1)], [1, 1]);

    report_offline(&mut world, vec![ShardId(1)]);

    assert_eq!([led_count(&world, 0), led_count(&world, 1)], [1, 0]);
    let set = world.metadata.sets().find(|set| set.shard == ShardId(1));
    let set = set.expect("there is one").clone();
    assert!(!set.is_in_sync(A) && set.has_min_isr());
    let process = world.process(A);
    let enter = Command::EnterInSync {
        set: set.id,
        version: set.version,
        node: A,
        process,
    };
    let refused = world.metadata.apply(&enter);
    assert_eq!(refused, Err(Refusal::NotAReplica { node: A }));
    report_offline(&mut world, Vec::new());
    world.apply(enter);
}

/// Removed replicas may keep records that the new ones never got. Logs are reconciled by epoch and
/// offset, so later records at those offsets need a higher epoch.
#[test]
fn a_partition_that_changes_its_set_gets_a_higher_leader_epoch() {
    for restarts in [0, 5] {
        let mut world = World::new();
        world.create("t", 6, &Replicas::Factor(3));
        let topic = world.create_at("alone", 2, Placement::Spread);
        for _ in 0..restarts {
            let after = LeaderEpoch(0);
            world.apply(Command::ElectLeaders { after });
        }
        let epochs = |world: &World| {
            let topic = world.metadata.topic("alone").expect("it is there");
            let leaders = topic.partitions().map(|it| world.metadata.leader_of(it));
            leaders
                .map(|it| it.expect("there is one").1)
                .collect::<Vec<_>>()
        };
        let before = epochs(&world);

        world.apply(Command::ReplicateTopic {
            id: topic.id,
            factor: 3,
            kind: KIND,
        });

        let after = epochs(&world);
        let mut pairs = before.iter().zip(&after);
        assert!(
            pairs.all(|(before, after)| before < after),
            "{before:?} {after:?}"
        );
    }
}

/// The last replica can commit alone with a min ISR of 1, but not of 2. So another replica may lead
/// only the second topic.
#[test]
fn elr_membership_depends_on_min_isr() {
    let mut world = World::new();
    let one = SetKind {
        min_in_sync: 1,
        is_internal: false,
    };
    let replicas = Replicas::Listed(vec![vec![A, B, C]]);
    let topics = [("low", one), ("higher", KIND)]
        .map(|(name, kind)| world.create_as(name, 1, &replicas, &kind));

    [C, B, A].into_iter().for_each(|node| world.fence(node));

    let eligible = topics.map(|topic| {
        let id = topic.partition(0).and_then(|it| it.set);
        let set = id
            .and_then(|id| world.metadata.set(id))
            .expect("it is replicated");
        [A, B, C].map(|node| set.eligible.contains(&node))
    });
    assert_eq!(eligible, [[true, false, false], [true, true, false]]);
}
