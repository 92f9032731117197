use super::*;
use crate::Replicas;
use crate::roles::Role;
use crate::test_world::World;
use thalweg_base::random::Random;

/// The level from which registrations list their remembered defaults, and that of release 0.3.0.
const CURRENT: u16 = MetadataVersion::FaultModel.level();
const OLDER: u16 = CURRENT - 1;

fn defaults(values: [&str; 3]) -> CleanupDefaults {
    let pairs = KEYS.iter().zip(values);
    CleanupDefaults::parse(&pairs.map(|(a, b)| (a.to_string(), b.to_owned())).collect())
}

#[test]
fn a_value_that_is_not_understood_deletes_nothing() {
    assert_eq!(defaults(["shred", "5", "9"]), CleanupDefaults::KEEP_ALL);
}

fn restart(world: &mut World, node: u16, version: u16, retention: Option<&str>) {
    world.fence(&[NodeId(node)]);
    start(world, node, version, retention);
}

fn start(world: &mut World, node: u16, version: u16, retention: Option<&str>) {
    let value = retention.map(|it| ("retention.ms".to_owned(), it.to_owned()));
    world.start_with(NodeId(node), |it| {
        it.level = version;
        it.cleanup_defaults = Some(Overrides::from_iter(value));
        it.remembered_defaults = Some(BTreeSet::new());
    });
}

/// Restarts the nodes 1 to 3 twice, so that each registers while all run `version`.
fn restart_all(world: &mut World, version: u16, retentions: [&str; 3]) {
    for (node, retention) in (1..=3).zip(retentions).cycle().take(6) {
        restart(world, node, version, Some(retention));
    }
}

#[test]
fn a_disagreement_from_before_the_upgrade_keeps_its_rules_until_it_ends_or_changes() {
    let differing = ["5", "5", "-1"];
    for (between, has_ended) in [
        (differing, false),
        (["5"; 3], true),
        (["6", "6", "7"], true),
    ] {
        let mut world = World::new(3, 1);
        restart_all(&mut world, OLDER, differing);

        for retentions in [differing, between, differing] {
            restart_all(&mut world, CURRENT, retentions);
        }
        world.fence(&[NodeId(3)]);

        let metadata = &world.metadata;
        assert_eq!(metadata.joins_limits(), has_ended);
        assert_eq!(
            metadata.check_others_keep_as_much(NodeId(3)).is_ok(),
            has_ended
        );
        assert_eq!(
            metadata.brokers_deciding_cleanup().contains(&NodeId(3)),
            !has_ended
        );
    }
}

#[test]
fn the_only_broker_with_a_remembered_default_stays_a_broker() {
    for version in [OLDER, CURRENT] {
        let mut world = World::new(3, 1);
        restart_all(&mut world, OLDER, ["-1"; 3]);
        for (node, retention) in [
            (1, None),
            (2, None),
            (3, None),
            (1, Some("5")),
            (2, Some("5")),
        ] {
            restart(&mut world, node, version, retention);
        }

        let refusal = world.metadata.check_removal(NodeId(3));

        assert!(format!("{refusal:?}").contains("config set --all-brokers"));
        assert!(world.set_role(3, Role::Controller).is_err());
        assert!(world.metadata.check_removal(NodeId(2)).is_ok());
    }
}

#[test]
fn a_fenced_broker_counts_only_in_an_outage_or_with_a_default_from_before_the_upgrade() {
    for (former, expected) in [(OLDER, 3), (CURRENT, 2)] {
        let mut world = World::new(3, 1);
        restart(&mut world, 3, former, Some("-1"));
        for node in [3, 3, 2, 1] {
            restart(&mut world, node, CURRENT, None);
        }

        world.fence(&[NodeId(3)]);
        assert_eq!(world.metadata.brokers_deciding_cleanup().len(), expected);
        world.fence(&[NodeId(2)]);
        assert_eq!(world.metadata.brokers_deciding_cleanup().len(), 3);
    }
}

#[test]
fn the_only_broker_with_a_key_that_keeps_a_topic_stays_until_the_others_have_a_value() {
    let version = CURRENT;
    let mut world = World::new(3, 1);
    restart_all(&mut world, version, ["-1"; 3]);
    (1..=2).for_each(|node| restart(&mut world, node, version, None));
    let may_leave = |world: &World| world.metadata.check_others_keep_as_much(NodeId(3)).is_ok();
    assert!(may_leave(&world), "there is no topic");

    world.create("t", 1, Replicas::Factor(1), 1);
    assert!(!may_leave(&world));

    restart(&mut world, 1, version, Some("5"));
    assert!(may_leave(&world));
}

#[test]
fn limits_by_time_and_by_size_make_a_joint_one() {
    for (one, other, expected) in [
        (["-1", "9"], ["7", "-1"], Some((7, 9))),
        (["50", "9"], ["7", "20"], Some((7, 9))),
        (["-1", "9"], ["-1", "-1"], None),
        (["5", "9"], ["7", "9"], None),
    ] {
        let all = [one, other, one].map(|[bytes, ms]| defaults(["delete", bytes, ms]));

        let limit = CleanupDefaults::joint_limit(&all);

        assert_eq!(limit.map(|it| (it.bytes, it.ms)), expected);
    }
}

#[test]
fn two_brokers_together_delete_only_what_each_of_them_would() {
    for (one, other, expected) in [
        (
            ["delete", "5", "9"],
            ["delete", "7", "3"],
            ["delete", "7", "9"],
        ),
        (
            ["delete", "-1", "9"],
            ["delete", "7", "-1"],
            ["delete", "-1", "-1"],
        ),
        (
            ["compact,delete", "5", "9"],
            ["delete", "5", "9"],
            ["delete", "5", "9"],
        ),
        (["compact", "5", "9"], ["delete", "5", "9"], ["", "5", "9"]),
    ] {
        assert_eq!(
            defaults(one).keeping_most(defaults(other)),
            defaults(expected)
        );
    }
}

/// Returns whether retention deletes a record of this age that has `bytes` of newer ones after it.
fn deletes(defaults: &CleanupDefaults, age_ms: i64, bytes: u64) -> bool {
    let is_old = defaults.retention_ms.is_some_and(|limit| age_ms >= limit);
    let is_large = defaults.retention_bytes.is_some_and(|limit| bytes >= limit);
    defaults.policy.delete && (is_old || is_large)
}

#[test]
fn random_defaults_delete_only_what_every_broker_would_and_all_of_it_with_two_times() {
    for seed in 0..1_000 {
        let mut random = Random::with_seed(seed);
        let brokers = 1 + random.below(5);
        let mut pick = |values: [&'static str; 4]| values[random.below(4) as usize];
        let policies = ["delete", "delete", "compact,delete", "compact"];
        let limits = ["-1", "1", "2", "3"];
        let draw = |_| defaults([pick(policies), pick(limits), pick(limits)]);
        let all = Vec::from_iter((0..brokers).map(draw));
        let times = BTreeSet::from_iter(all.iter().map(|it| it.retention_ms));

        let agreed = all
            .iter()
            .copied()
            .fold(all[0], CleanupDefaults::keeping_most);
        let joint = CleanupDefaults::joint_limit(&all).filter(|_| agreed.policy.delete);

        assert_eq!(
            agreed.compacts(),
            all.iter().all(|it| it.compacts()),
            "seed {seed}"
        );
        for age_ms in 0..4 {
            for bytes in 0..4 {
                let is_deleted = deletes(&agreed, age_ms, bytes)
                    || joint.is_some_and(|it| age_ms >= it.ms && bytes >= it.bytes);
                let would_all = all.iter().all(|it| deletes(it, age_ms, bytes));
                if is_deleted || times.len() <= 2 {
                    assert_eq!(
                        is_deleted, would_all,
                        "seed {seed}: {age_ms} ms, {bytes} bytes"
                    );
                }
            }
        }
    }
}

#[test]
fn after_random_restarts_a_fenced_broker_counts_only_in_an_outage_or_against_absent_keys() {
    for seed in 0..20 {
        let mut random = Random::with_seed(seed);
        let mut world = World::new(3, 1);
        restart_all(&mut world, CURRENT, ["5"; 3]);
        let mut given = [Some("5"); 4];
        for _ in 0..30 {
            let node = NodeId(1 + random.below(3) as u16);
            if !world.metadata.is_live(node) {
                let retention = [None, Some("-1"), Some("5")][random.below(3) as usize];
                start(&mut world, node.0, CURRENT, retention);
                given[usize::from(node.0)] = retention;
                let expected = defaults(["delete", "-1", retention.unwrap_or("604800000")]);
                assert_eq!(
                    CleanupDefaults::of(&world.metadata, node),
                    Some(expected),
                    "seed {seed}"
                );
            } else {
                world.fence(&[node]);
            }

            let metadata = &world.metadata;
            let live = Vec::from_iter(metadata.brokers().filter(|it| metadata.is_live(*it)));
            let value = |node: &NodeId| given[usize::from(node.0)];
            let is_absent = live.iter().all(|it| value(it).is_none());
            let expected = Vec::from_iter(metadata.brokers().filter(|it| {
                live.contains(it) || live.len() < 2 || is_absent && value(it) == Some("-1")
            }));
            assert_eq!(metadata.brokers_deciding_cleanup(), expected, "seed {seed}");
            assert!(
                metadata.check_others_keep_as_much(node).is_ok(),
                "seed {seed}"
            );
        }
    }
}
