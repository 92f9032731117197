//! Invariants of classic groups, asserted whenever a group has entered a phase of a rebalance or
//! begins to be deleted. Those steps visit every member anyway; a heartbeat checks nothing.
//!
//! `consumer::invariants` and `streams::invariants` check each new assignment, and `offset_store`
//! each offset that it changes. All follow from the coordinator's own decisions, whatever clients
//! send. Stored state is never asserted: a group whose stored leader or static members are
//! inconsistent must still be served, and is exempt until a rebalance has repaired it.

use super::context::{TimerKind, Timers};
use super::group::Group;
use super::member::Member;
use super::state::State;

/// Returns the description of the first invariant that does not hold.
pub fn first_violation(invariants: &[(bool, &'static str)]) -> Option<&'static str> {
    let broken = invariants.iter().find(|(holds, _)| !holds);
    broken.map(|(_, violation)| *violation)
}

impl Group {
    pub fn assert_invariants(&mut self, timers: &Timers) {
        assert_eq!(
            self.violation(timers),
            None,
            "group {:?} in {:?}",
            self.id,
            self.state
        );
        if self.has_inherited_violation {
            self.exempt_inherited_violation();
        }
    }

    /// Exempts members that come from stored records, if they are inconsistent.
    pub fn exempt_inherited_violation(&mut self) {
        self.has_inherited_violation = self.member_violation().is_some();
    }

    /// Returns the first invariant that the group breaks.
    pub fn violation(&self, timers: &Timers) -> Option<&'static str> {
        let of_members = self.member_violation();
        let of_members = of_members.filter(|_| !self.has_inherited_violation);
        of_members.or_else(|| self.state_violation(timers))
    }

    fn member_violation(&self) -> Option<&'static str> {
        let statics = self.members.values().filter(|it| it.instance.is_some());
        let is_indexed = |member: &Member| {
            let instance = member.instance.as_ref();
            instance.and_then(|it| self.instances.get(it)) == Some(&member.id)
        };
        let has_own_ids = self.members.iter().all(|(id, member)| *id == member.id);
        let is_led = match &self.leader {
            Some(leader) => self.members.contains_key(leader),
            None => self.members.is_empty(),
        };
        first_violation(&[
            (has_own_ids, "a member is stored under another id"),
            (is_led, "the leader is not a member"),
            (statics.clone().all(is_indexed), "an instance id is lost"),
            (
                statics.count() == self.instances.len(),
                "an instance id has no member",
            ),
        ])
    }

    fn state_violation(&self, timers: &Timers) -> Option<&'static str> {
        let is_set = |at, kind| timers.is_set(at, &self.id, kind);
        let is_syncing = self.members.values().any(|it| it.syncing.is_some());
        match &self.state {
            State::Empty | State::Dead => {
                (!self.members.is_empty()).then_some("an empty group has members")
            }
            _ if self.consumer.is_some() || self.streams.is_some() => Some("it has two types"),
            State::PreparingRebalance { .. } | State::Stable { .. } if is_syncing => {
                Some("a SyncGroup waits for an assignment that will not come")
            }
            State::PreparingRebalance { ends_at, .. } => {
                (!is_set(*ends_at, TimerKind::Join)).then_some("the join phase has no timer")
            }
            State::CompletingRebalance { unsynced } | State::Stable { unsynced } => {
                let awaited = &unsynced.members;
                let are_members = awaited.iter().all(|id| self.members.contains_key(id));
                let has_timer = awaited.is_empty() || is_set(unsynced.ends_at, TimerKind::Sync);
                first_violation(&[
                    (!self.members.is_empty(), "a generation has no members"),
                    (self.joining_count() == 0, "a JoinGroup outlives its phase"),
                    (are_members, "a SyncGroup is awaited from a non-member"),
                    (has_timer, "the sync phase has no timer"),
                ])
            }
        }
    }
}
