//! Both sides compare what they have of a set, whenever a link or an epoch begins.

use std::collections::BTreeMap;

use super::following::Trouble;
use super::frame::{Frame, HISTORIES_MAX};
use super::leading::Phase;
use super::replicator::{IsrChange, Replicator, Role, ShardStorage};
use crate::base::NodeId;
use crate::base::scale::scaled;
use crate::cluster::{Metadata, SetId};
use crate::journal::{Sequence, StreamId};
use crate::log::{History, LeaderEpoch, Offset, SetNumber};

impl Replicator {
    /// True if another node is to lead the set, and has not shown yet that it knows.
    pub fn awaits_leader(&self, set: SetId) -> bool {
        let Some(Role::Follows {
            leader: Some(leader),
            is_aligned: false,
            ..
        }) = self.roles.get(&set)
        else {
            return false;
        };
        self.links.get(leader).is_some_and(|link| link.is_up)
    }

    /// Forgets the sets that the metadata has deleted. They had no partitions.
    pub(super) fn drop_deleted_sets(&mut self, metadata: &Metadata, seat: &mut ShardStorage<'_>) {
        self.next_set = metadata.next_set();
        for (set, _) in self
            .roles
            .extract_if(.., |set, _| metadata.set(*set).is_none())
        {
            let number = SetNumber(set.0);
            seat.partitions.lead_set(number, false);
            seat.partitions.note_replicas(number, false, false);
            for link in self.links.values_mut() {
                link.sending.sets.remove(&set);
            }
        }
    }

    pub(super) fn asked(
        &mut self,
        from: NodeId,
        (set, epoch, round): (SetId, LeaderEpoch, u64),
        seat: &mut ShardStorage<'_>,
    ) -> Result<(), Trouble> {
        let known = self.epoch_of(set);
        if known.is_none() && set < self.next_set {
            // The set is deleted, and the leader does not know that yet.
            return Ok(());
        }
        if known.is_none_or(|known| known < epoch) {
            // The metadata will tell of it.
            return Err(Trouble::Later);
        }
        let Some(Role::Follows {
            leader,
            is_aligned,
            is_compared,
            ..
        }) = self.roles.get_mut(&set)
        else {
            return Ok(());
        };
        if known != Some(epoch) || *leader != Some(from) {
            return Ok(());
        }
        (*is_aligned, *is_compared) = (false, true);
        let all = seat.partitions.stored_histories(SetNumber(set.0));
        let mut parts: Vec<Vec<History>> = all
            .chunks(scaled(HISTORIES_MAX, 2))
            .map(<[_]>::to_vec)
            .collect();
        let last = parts.pop().unwrap_or_default();
        let parts = parts.into_iter().map(|part| (part, false));
        for (histories, is_last) in parts.chain([(last, true)]) {
            let frame = Frame::Holds {
                set,
                epoch,
                round,
                version: self.frame_version(),
                histories,
                is_last,
            };
            self.out.push((from, frame));
        }
        Ok(())
    }

    /// A follower has told what it has. It may have more by now if it was asked before: `round`
    /// says to which question it is the answer.
    pub(super) fn held(
        &mut self,
        from: NodeId,
        (set, epoch, round): (SetId, LeaderEpoch, u64),
        (histories, is_last): (&[History], bool),
        version: Option<u64>,
        seat: &mut ShardStorage<'_>,
    ) {
        let leads =
            matches!(self.roles.get(&set), Some(Role::Leads(led)) if led.set.epoch == epoch);
        let Some(link) = self.links.get_mut(&from).filter(|_| leads) else {
            return;
        };
        let Some(Phase::Asked(asked, held)) = link.sending.sets.get_mut(&set) else {
            return;
        };
        if *asked != round {
            return;
        }
        held.extend_from_slice(histories);
        if !is_last {
            return;
        }
        if seat.partitions.has_incomplete(SetNumber(set.0)) {
            // The follower may have what this log has lost. It is asked again after the repair.
            link.sending.sets.remove(&set);
            return;
        }
        let held: BTreeMap<_, _> = held.drain(..).map(|one| (one.stream, one)).collect();
        let own = seat.partitions.histories(SetNumber(set.0));
        if version > Some(self.version) && own.iter().any(|it| !held.contains_key(&it.stream)) {
            // The follower knows that a partition was deleted or has left the set. It has lost
            // nothing, so it is asked again.
            link.sending.sets.remove(&set);
            return;
        }
        let forgotten = |stream| seat.partitions.forgotten(seat.journal, stream);
        let differences = compare(&own, &held, self.may_lead(set, from), forgotten);
        self.on_compared(from, (set, epoch), differences, seat);
    }

    /// True if the set is led here, and this follower is in its ISR or eligible.
    fn may_lead(&self, set: SetId, follower: NodeId) -> bool {
        matches!(self.roles.get(&set), Some(Role::Leads(led)) if led.set.may_lead(follower))
    }

    /// Tells the follower what to truncate, and begins to send what it lacks.
    fn on_compared(
        &mut self,
        from: NodeId,
        (set, epoch): (SetId, LeaderEpoch),
        Differences {
            ends,
            behind,
            discarded,
        }: Differences,
        seat: &mut ShardStorage<'_>,
    ) {
        let may_lead = self.may_lead(set, from);
        let Some(link) = self.links.get_mut(&from) else {
            return;
        };
        if !discarded.is_empty() && (may_lead || !may_discard(&discarded, from, seat)) {
            // It is asked again. Until the controller has removed it from the ISR, it would take
            // this node for the one that has lost records.
            link.sending.sets.remove(&set);
            return self.disqualify(set, from);
        }
        let mut lacks = behind.iter();
        let lacks = lacks.any(|(stream, next)| seat.partitions.has_shown(*stream, *next));
        link.sending.may_lack = true;
        match self.resting.contains(from) {
            true => link.sending.sets.remove(&set),
            false => link.sending.sets.insert(set, Phase::Filling(behind)),
        };
        let align = Frame::Align {
            set,
            epoch,
            version: self.version,
            group: seat.journal.newest_staged(),
            ends,
        };
        self.out.push((from, align));
        if lacks && !planted!(self, LossOverlooked | UnfilledInSync) {
            self.disqualify(set, from);
        }
    }

    /// Records that were here at the start may be committed, and are treated as if they were. Where
    /// a test plants a mistake they are not, as this would hide most of them.
    fn counts_found(&self) -> bool {
        #[cfg(test)]
        let is_sound = self.plant.is_none();
        #[cfg(not(test))]
        let is_sound = true;
        is_sound
    }

    /// A replica lacks committed records. If it is in the ISR or eligible, its disk has lost them.
    fn disqualify(&mut self, set: SetId, node: NodeId) {
        if let Some(Role::Leads(led)) = self.roles.get_mut(&set)
            && led.set.may_lead(node)
        {
            led.incomplete.insert(node);
            self.proposals.extend(led.propose_shrink(node));
        }
    }

    /// Whether a truncation would remove records that are committed (true), or may be (false).
    fn leader_lacks(
        &self,
        ends: &[(StreamId, Offset, Offset)],
        seat: &ShardStorage<'_>,
    ) -> Option<bool> {
        // If a test plants `LeaverForgotten`, this check would hide it.
        if planted!(self, ShownCut | LeaverForgotten) {
            return None;
        }
        let kept_until = || {
            ends.iter()
                .map(|(stream, start, end)| (*stream, *start.max(end)))
        };
        let is_committed = kept_until().any(|(stream, end)| seat.partitions.has_shown(stream, end));
        let is_found = kept_until().any(|(stream, end)| seat.partitions.has_found(stream, end));
        (is_committed || is_found && self.counts_found()).then_some(is_committed)
    }

    /// Truncates the partitions of a set to what the leader has, and follows it from then on.
    pub(super) fn align(
        &mut self,
        from: NodeId,
        (set, epoch, version): (SetId, LeaderEpoch, u64),
        group: Sequence,
        ends: &[(StreamId, Offset, Offset)],
        seat: &mut ShardStorage<'_>,
    ) -> Result<(), Trouble> {
        if version > self.version {
            return Err(Trouble::Later);
        }
        let has_all = match self.roles.get(&set) {
            Some(Role::Follows {
                leader,
                epoch: own,
                has_all,
                ..
            }) if *leader == Some(from) && *own == epoch => *has_all,
            _ => return Ok(()),
        };
        let number = SetNumber(set.0);
        if let Err(error) = seat.partitions.truncate_lost_tails(seat.journal, number) {
            self.on_log_error(set, error)?;
            self.refuse(from, (set, epoch));
            return Ok(());
        }
        if has_all && let Some(is_committed) = self.leader_lacks(ends, seat) {
            // The leader compares again until another one leads, or until this node learns that it
            // was no longer in the ISR.
            self.proposals.push(IsrChange::Distrust {
                set,
                epoch,
                is_committed,
            });
            self.refuse(from, (set, epoch));
            return Ok(());
        }
        let cuts = !planted!(self, NothingCut);
        for (stream, start, end) in ends.iter().filter(|_| cuts) {
            if seat.partitions.set_of(*stream) != Some(SetNumber(set.0)) {
                // It was deleted or has left the set, and the leader does not know that yet.
                continue;
            }
            // A partition that is truncated already is not changed by the next attempt.
            if let Err(error) = seat.partitions.align(seat.journal, *stream, (*start, *end)) {
                self.on_log_error(set, error)?;
                self.refuse(from, (set, epoch));
                return Ok(());
            }
        }
        if let Some(Role::Follows { is_aligned, .. }) = self.roles.get_mut(&set) {
            *is_aligned = true;
        }
        let waited = seat
            .partitions
            .begin_set_epoch(SetNumber(set.0), epoch, group);
        assert!(waited.is_empty(), "producers wait for a follower");
        Ok(())
    }
}

/// Between a leader and a follower.
#[derive(Default)]
struct Differences {
    /// What the follower is to cut: partitions, and where they begin and end.
    ends: Vec<(StreamId, Offset, Offset)>,
    /// What it lacks, from where on.
    behind: BTreeMap<StreamId, Offset>,
    /// Partitions in which it may have keys whose tombstones the leader has dropped. It truncates
    /// the whole log of these.
    discarded: Vec<StreamId>,
}

/// A follower may have the only good copy of a record. So before it discards its logs, the leader
/// reads its own from the device, and asks the follower for what is damaged.
fn may_discard(streams: &[StreamId], follower: NodeId, seat: &mut ShardStorage<'_>) -> bool {
    let is_needed = |stream: &StreamId| seat.partitions.may_repair_from(*stream, follower);
    !streams.iter().any(is_needed) && seat.journal.scrub_now(streams)
}

/// `may_lead`: the follower is in the ISR or eligible. `forgotten`: as `Partitions::forgotten`.
fn compare(
    own: &[History],
    held: &BTreeMap<StreamId, History>,
    may_lead: bool,
    forgotten: impl Fn(StreamId) -> Offset,
) -> Differences {
    let mut found = Differences::default();
    let Differences {
        ends,
        behind,
        discarded,
    } = &mut found;
    for own in own {
        let (stream, start) = (own.stream, own.start);
        let Some(theirs) = held.get(&stream) else {
            if own.end > Offset(0) {
                ends.push((stream, start, start));
            }
            if own.end > start {
                behind.insert(stream, start);
            }
            continue;
        };
        // Without a common offset the follower truncates the whole log, and fetches it again.
        let agreed = if may_lead {
            own.agreed_end(theirs)
        } else {
            own.proven_end(theirs)
        };
        let is_old = |agreed: &Offset| theirs.start < *agreed && *agreed < forgotten(stream);
        discarded.extend(agreed.filter(is_old).map(|_| stream));
        let agreed = agreed.filter(|agreed| !is_old(agreed));
        let end = agreed.unwrap_or(theirs.start.min(start));
        assert!(
            end <= own.end,
            "a follower keeps more than {own:?}: {end:?}"
        );
        if theirs.end > end || theirs.start < start {
            ends.push((stream, start, end));
        }
        let next = end.max(start);
        if next < own.end {
            behind.insert(stream, next);
        }
    }
    found
}
