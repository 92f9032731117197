//! Confirms that this node has applied every metadata change that took effect before some time.
//!
//! `isolation` notices a cut only after a timeout, which is too late for a deletion. This proof
//! needs no timeout. As with Raft's ReadIndex, it rests on responses to pings that were sent at or
//! after that time. Either of two conditions suffices:
//!
//! - A majority of the voters have no Raft entry beyond the local metadata. One of them would have
//!   any committed entry.
//! - No member at all has applied more. An entry that full disks cannot store must not keep
//!   retention from freeing the space for it.

use crate::Peers;
use thalweg_base::{NodeId, Ticks};

/// A node's position in the metadata log. Raft indexes are values of `Metadata::version`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RaftPosition {
    applied: u64,
    /// The index of the last entry, committed or not.
    last: u64,
}

/// The position that a node had at or after `since`.
#[derive(Clone, Copy, Debug)]
struct Report {
    position: RaftPosition,
    since: Ticks,
}

impl RaftPosition {
    pub(crate) fn encode(self) -> [u8; 16] {
        (u128::from(self.applied) << 64 | u128::from(self.last)).to_be_bytes()
    }

    /// Decodes the end of a ping response. An older release echoes the ping's zeros, which leaves
    /// only the `version` of its heartbeat.
    pub(crate) fn decode(bytes: &[u8], version: u64) -> Self {
        let both = bytes.try_into().map_or(0, u128::from_be_bytes);
        Self {
            applied: version.max((both >> 64) as u64),
            last: version.max(both as u64),
        }
    }
}

impl Peers {
    /// Records the last applied and the last known Raft index. Shard 0 must call this before it
    /// sends a Raft message or a response that depends on them.
    #[inline]
    pub fn note_raft_position(&mut self, applied: u64, last: u64) {
        self.position = RaftPosition { applied, last };
    }

    /// Returns the latest time at which no metadata newer than `version` can have been in effect.
    pub fn confirmed_at(
        &self,
        version: u64,
        voters: &[NodeId],
        learners: &[NodeId],
    ) -> Option<Ticks> {
        let report_of = |node: &NodeId| {
            let (position, since) = if *node == self.local_node {
                (self.position, self.heartbeat_sent)
            } else {
                let contact = self.contacts.get(node)?;
                (contact.position?, contact.alive_at)
            };
            Some(Report { position, since })
        };
        let reports = Vec::from_iter(voters.iter().chain(learners).map(report_of));
        latest_confirmed(version, &reports, voters.len())
    }
}

/// Applies both conditions to the reports of all members, of which the first `voters` vote.
fn latest_confirmed(version: u64, reports: &[Option<Report>], voters: usize) -> Option<Ticks> {
    let of_voters = reports[..voters].iter().flatten();
    let not_ahead = of_voters.filter(|it| it.position.last <= version);
    let mut times = Vec::from_iter(not_ahead.map(|it| it.since));
    times.sort_unstable();
    let by_majority = times.into_iter().nth_back(voters / 2);
    let not_applied =
        |it: &Option<Report>| Some(it.filter(|it| it.position.applied <= version)?.since);
    let by_all = reports.iter().map(not_applied).min().flatten();
    by_majority.max(by_all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(applied: u64, last: u64, since: u64) -> Option<Report> {
        let (position, since) = (RaftPosition { applied, last }, Ticks(since));
        Some(Report { position, since })
    }

    /// Checks the confirmation of version 7 in a cluster with three voters.
    #[track_caller]
    fn check(reports: &[Option<Report>], expected: Option<u64>) {
        assert_eq!(latest_confirmed(7, reports, 3), expected.map(Ticks));
    }

    #[test]
    fn the_oldest_response_of_a_majority_of_voters_counts() {
        check(
            &[report(7, 7, 30), report(7, 7, 10), report(6, 6, 20)],
            Some(20),
        );
        check(&[report(7, 7, 30), report(7, 7, 10), None], Some(10));
        check(&[report(7, 7, 30), None, None, report(7, 7, 30)], None);
    }

    #[test]
    fn a_voter_with_an_entry_that_may_be_committed_confirms_nothing() {
        check(&[report(7, 7, 30), report(7, 8, 30), None], None);
    }

    #[test]
    fn a_change_is_held_up_everywhere_only_if_no_node_can_be_ahead() {
        let held_up = report(7, 8, 30);

        check(&[held_up, held_up, report(7, 8, 20)], Some(20));
        check(&[held_up, held_up, None], None);
        check(&[held_up, held_up, held_up, report(8, 8, 30)], None);
    }

    #[test]
    fn the_version_stands_for_the_position_of_an_older_release() {
        for ((applied, last), expected) in [((8, 9), (8, 9)), ((0, 0), (7, 7))] {
            let found = RaftPosition::decode(&RaftPosition { applied, last }.encode(), 7);

            assert_eq!((found.applied, found.last), expected);
        }
    }
}
