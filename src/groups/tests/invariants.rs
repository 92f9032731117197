//! Invariants of every group, checked after every step of the tests here.

use super::super::context::Timers;
use super::super::group::Group;
use super::super::state::State;
use super::*;

pub fn check(groups: &Groups) {
    for group in groups.groups.values() {
        assert_eq!(group.violation(&groups.timers), None, "{group:#?}");
        assert!(!group.has_inherited_violation, "{group:#?}");
        let is_pending = |id| group.pending_members.contains_key(id);
        assert!(
            !group.members.keys().any(is_pending),
            "both joined and pending: {group:#?}"
        );
    }
    let bytes: usize = groups.groups.values().map(Group::bytes).sum();
    let bytes = bytes + groups.claims.bytes();
    assert_eq!(groups.usage.bytes, bytes, "wrong memory accounting");
}

#[test]
fn each_kind_of_broken_state_is_a_violation() {
    const CALLER: Option<Caller> = Some(Caller {
        shard: thalweg_base::ShardId(0),
        token: 0,
        part: 0,
    });
    fn first(group: &mut Group) -> &mut crate::member::Member {
        group.members.values_mut().next().expect("a member")
    }
    fn await_sync(group: &mut Group, id: Option<MemberId>) {
        group.state.unsynced().expect("stable").members.extend(id);
    }
    let check = |expected: &str, corrupt: fn(&mut Group)| {
        let mut world = World::new();
        world.stable(2);
        let group = world.groups.groups.get_mut("g").expect("a group");
        corrupt(group);
        let violation = group.violation(&Timers::default()).expect(expected);
        assert!(violation.contains(expected), "{violation}");
    };

    check("another id", |it| first(it).id = "x".into());
    check("leader", |it| it.leader = None);
    check("is lost", |it| first(it).instance = Some("i".into()));
    check("has no member", |it| {
        it.instances = [("i".into(), "x".into())].into()
    });
    check("empty group", |it| it.state = State::Empty);
    check("two types", |it| it.streams = Some(Box::default()));
    check("will not come", |it| first(it).syncing = CALLER);
    check("outlives", |it| first(it).joining = CALLER);
    check("non-member", |it| await_sync(it, Some("x".into())));
    check("sync phase", |it| await_sync(it, it.leader.clone()));
    check("join phase", |it| {
        it.state = State::PreparingRebalance {
            ends_at: Ticks(9),
            first: None,
        }
    });
    check("no members", |it| {
        (it.members, it.leader) = Default::default()
    });
}

#[test]
#[should_panic(expected = "group \"g\" in PreparingRebalance")]
fn a_rebalance_of_a_broken_group_panics() {
    let mut world = World::new();
    let members = world.stable(2);
    world.groups.groups.get_mut("g").expect("a group").leader = Some("x".into());

    world.send(leave(&members[0], None));
}

#[test]
fn a_deletion_may_fail_after_its_partition_was_loaded_again() {
    let mut world = World::new();
    world.commit("", -1, 5).expect("a standalone consumer");
    world.send(GroupRequest::Delete { group: "g".into() });
    let record = world.log[0].clone();
    world.act(|groups, now, out| {
        groups.close(PARTITION, now, out);
        groups.open(PARTITION);
        groups.replay(PARTITION, &record.key, record.value, None, now);
        groups.loaded(PARTITION, &|_| true, now, out);
    });

    world.complete_writes(Err(GroupError::NotCoordinator));

    assert_eq!(world.fetched(), [(("t".into(), 0), 5)]);
}

#[test]
fn a_new_member_never_gets_the_id_of_another() {
    let mut world = World::new();
    world.groups.random = Random::with_seed(1);
    world.send(join("", Some("client"), &["range"]));
    world.groups.random = Random::with_seed(1);

    world.join_new(&["range"]);

    assert_eq!(world.groups.groups["g"].members.len(), 2);
}
