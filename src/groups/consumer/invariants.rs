//! Invariants of consumer groups, asserted on each new assignment before it is applied. They hold
//! whatever state was loaded, and a check visits only the partitions of that assignment.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::group::ConsumerGroup;
use super::member::Current;
use crate::invariants::first_violation;
use crate::modern::assignment::MemberState;
use crate::request::MemberId;
use crate::topics::{Partitions, contains, each_partition, includes};
use thalweg_base::is_planted;

impl ConsumerGroup {
    /// Asserts that a member that reports the partitions `owned` may move to assignment `next`.
    pub(super) fn assert_step(&self, id: &MemberId, next: &Current, owned: Option<&Partitions>) {
        let member = &self.members[id];
        member.current.assert_step(next, self.target_epoch);
        let (before, target) = (&member.current.assigned, &member.target);
        let has = |all: &Partitions, (topic, number)| contains(all, topic, number);
        // The planted bug must reach the clients, whose checkers it proves.
        let is_exclusive = is_planted("partition given away before it is free")
            || next
                .owned()
                .all(|it| has(before, it) || self.is_free_for(id, it));
        let is_revoked = each_partition(before)
            .filter(|it| !has(&next.assigned, *it) && !has(&next.revoking, *it))
            .all(|it| owned.is_some_and(|owned| !has(owned, it)));
        let is_complete = next.progress != MemberState::Stable || includes(&next.assigned, target);
        let violation = first_violation(&[
            (is_exclusive, "a partition gets a second owner"),
            (is_revoked, "a partition is released before it is revoked"),
            (includes(target, &next.assigned), "it exceeds its target"),
            (is_complete, "it is stable without its whole target"),
        ]);
        assert_eq!(violation, None, "{id:?}: {member:?} -> {next:?}");
    }
}

/// Asserts that the target assignments have each partition of the subscribed topics once.
pub(super) fn assert_targets(targets: &[Partitions], counts: &BTreeMap<Uuid, u32>) {
    let mut assigned = Vec::from_iter(targets.iter().flat_map(each_partition));
    assigned.sort_unstable();
    let topics = counts.iter();
    let all = topics.flat_map(|(topic, count)| (0..*count as i32).map(|number| (*topic, number)));
    assert!(all.eq(assigned), "not assigned once: {targets:?}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::ConsumerRecord;
    use crate::modern::ModernGroup;

    fn partitions(numbers: &[i32]) -> Partitions {
        [(Uuid::nil(), numbers.iter().copied().collect())].into()
    }

    fn stable(numbers: &[i32]) -> Current {
        Current {
            assigned: partitions(numbers),
            ..Current::default()
        }
    }

    /// Moves member `a`, which owns partition 0, to `next`. Member `b` owns partition 1.
    fn step(target: &[i32], next: Current) {
        let mut group = ConsumerGroup::default();
        for (id, number) in [("a", 0), ("b", 1)] {
            group.record(ConsumerRecord::Target(id.into(), Some(partitions(target))));
            group.record_current(&id.into(), stable(&[number]));
        }
        group.assert_step(&"a".into(), &next, Some(&partitions(&[0])));
    }

    #[test]
    #[should_panic(expected = "second owner")]
    fn a_partition_cannot_have_two_owners() {
        step(&[0, 1], stable(&[0, 1]));
    }

    #[test]
    #[should_panic(expected = "before it is revoked")]
    fn a_partition_in_use_cannot_be_released() {
        step(&[2], stable(&[2]));
    }

    #[test]
    #[should_panic(expected = "exceeds its target")]
    fn a_member_gets_nothing_outside_its_target() {
        step(&[0], stable(&[0, 2]));
    }

    #[test]
    #[should_panic(expected = "whole target")]
    fn a_stable_member_has_its_whole_target() {
        step(&[0, 2], stable(&[0]));
    }

    #[test]
    #[should_panic(expected = "epoch out of range")]
    fn a_member_epoch_cannot_pass_the_target_epoch() {
        step(
            &[0],
            Current {
                epoch: 1,
                ..stable(&[0])
            },
        );
    }

    #[test]
    #[should_panic(expected = "not assigned once")]
    fn a_partition_cannot_be_in_two_targets() {
        assert_targets(
            &[partitions(&[0]), partitions(&[0])],
            &[(Uuid::nil(), 2)].into(),
        );
    }
}
