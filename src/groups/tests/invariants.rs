//! Invariants of every group, checked after every step of the tests here.

use super::super::context::TimerKind;
use super::super::group::Group;
use super::super::state::State;
use super::*;

pub fn check(groups: &Groups) {
    for group in groups.groups.values() {
        check_members(group);
        check_state(group, groups);
    }
    let bytes: usize = groups.groups.values().map(Group::bytes).sum();
    let bytes = bytes + groups.claims.bytes();
    assert_eq!(groups.usage.bytes, bytes, "wrong memory accounting");
}

fn check_members(group: &Group) {
    for (id, member) in &group.members {
        assert_eq!(*id, member.id, "a member under another's id: {group:#?}");
        assert!(
            !group.pending_members.contains_key(id),
            "both joined and pending: {group:#?}"
        );
        if let Some(instance) = &member.instance {
            assert_eq!(
                group.instances.get(instance),
                Some(id),
                "a lost instance: {group:#?}"
            );
        }
    }
    for (instance, id) in &group.instances {
        let member = group.members.get(id);
        let actual = member.and_then(|member| member.instance.as_ref());
        assert_eq!(
            actual,
            Some(instance),
            "an instance without its member: {group:#?}"
        );
    }
    let leader = group.leader.as_ref();
    let is_led = leader.is_some_and(|leader| group.members.contains_key(leader));
    assert_eq!(
        is_led,
        !group.members.is_empty(),
        "led by no member: {group:#?}"
    );
    assert_eq!(leader.is_some(), is_led, "unknown leader: {group:#?}");
}

fn check_state(group: &Group, groups: &Groups) {
    let is_set = |at, what| groups.timers.is_set(at, &group.id, what);
    let joining = group.joining_count();
    let members = group.members.values();
    let syncing = members.filter(|member| member.syncing.is_some()).count();
    match &group.state {
        State::Empty | State::Dead => {
            assert!(
                group.members.is_empty(),
                "members of an empty group: {group:#?}"
            );
        }
        State::PreparingRebalance { ends_at, .. } => {
            assert!(
                is_set(*ends_at, TimerKind::Join),
                "no join timer: {group:#?}"
            );
            assert_eq!(
                syncing, 0,
                "awaits an assignment that will not come: {group:#?}"
            );
        }
        State::CompletingRebalance { unsynced } | State::Stable { unsynced } => {
            assert!(
                !group.members.is_empty(),
                "a generation of no members: {group:#?}"
            );
            assert_eq!(joining, 0, "awaits a join phase that is over: {group:#?}");
            let mut late = unsynced.members.iter();
            assert!(
                late.all(|id| group.members.contains_key(id)),
                "unknown unsynced member: {group:#?}"
            );
            let is_awaited = !unsynced.members.is_empty();
            assert!(
                !is_awaited || is_set(unsynced.ends_at, TimerKind::Sync),
                "no sync timer: {group:#?}"
            );
        }
    }
    let is_stable = matches!(group.state, State::Stable { .. });
    assert!(
        !is_stable || syncing == 0,
        "has its assignment and waits for it: {group:#?}"
    );
}
