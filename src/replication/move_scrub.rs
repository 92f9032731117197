//! The scrub of a leader's log before a move removes replicas, which may have the only good copy of
//! a record.
//!
//! A *pass* reads a set's partitions up to the log end offsets at its start. Each partition keeps
//! its position, so a further pass reads only what is new. A move completes after a pass so short
//! that little was appended during it. The passes of all sets share the node's scrub rate.
//!
//! The leader scrubs if it is the only replica of the target, if the move adds no replica, or if it
//! has records from before its own start, because a restart forgets where damage was found. Damage
//! that arises after the scrub counts only once a read has found it. A replica that has moved away
//! does not repair the others.

use std::collections::{BTreeSet, VecDeque};

use super::leader::LeaderState;
use super::replicator::{Replicator, Role, ShardStorage};
use super::throttle::Quota;
use thalweg_base::{ByteCount, Ticks};
use thalweg_cluster::{Metadata, ReplicaSet, SetId};
use thalweg_journal::{Sequence, StreamId};
use thalweg_log::Offset;

/// The node's rate in bytes a second, until `Replicator::set_scrub_rate` is called.
const INITIAL_RATE: u64 = 32 << 20;
/// A portion has this share of a second's bytes. That is a little more than the time between two
/// calls of `complete_moves` allows, so the rate is reached without long bursts.
const PORTIONS_PER_SECOND: u64 = 16;
const PORTION_PARTITIONS_MAX: usize = 1_024;

/// One pass over the partitions of a set.
#[derive(Debug)]
pub struct Pass {
    /// The partitions that are left, each with the offset up to which it is read.
    ends: VecDeque<(StreamId, Offset)>,
    /// The write group that must be flushed too. It may hold a repaired copy of a record.
    group: Sequence,
    read: ByteCount,
    /// What the previous pass has read.
    read_before: Option<ByteCount>,
    /// The factor by which the pass exceeds the rate. It doubles while the passes fail to catch up
    /// with new records, or the move would never end.
    speed: u64,
}

/// The rate of a shard's passes, and the read in progress.
#[derive(Debug)]
pub struct MoveScrub {
    bytes_per_second: u64,
    quota: Quota,
    /// The set for which the journal scrubs a portion.
    reading: Option<SetId>,
    /// The `Metadata::version` at which the positions of ended moves were last dropped.
    version: u64,
}

impl Default for MoveScrub {
    fn default() -> Self {
        Self {
            bytes_per_second: INITIAL_RATE,
            quota: Quota::default(),
            reading: None,
            version: 0,
        }
    }
}

impl Pass {
    fn new(set: &ReplicaSet, storage: &ShardStorage<'_>) -> Self {
        let partitions = &*storage.partitions;
        // Copying a log to an added replica reads all of it, and both sides note its damage. Unless
        // the leader has restarted since, another replica then has what its own disk has lost.
        let is_single = set.target().len() == 1;
        let has_second_copy = !set.adding().is_empty() && !is_single;
        let is_needed = |stream| !has_second_copy || partitions.may_have_forgotten_damage(stream);
        let ends = partitions.unscrubbed_ends(set.id);
        let ends = VecDeque::from_iter(ends.filter(|(stream, _)| is_needed(*stream)));
        let group = (!ends.is_empty()).then(|| storage.journal.newest_staged());
        Self {
            ends,
            group: group.unwrap_or_default(),
            read: ByteCount(0),
            read_before: None,
            speed: 1,
        }
    }
}

impl MoveScrub {
    /// Starts the set's next pass if none is running. Returns true if the last one has ended.
    pub fn poll(&self, state: &mut LeaderState, storage: &ShardStorage<'_>) -> bool {
        let partitions = &*storage.partitions;
        let new = || Pass::new(&state.set, storage);
        let mut pass = state.scrub.take().unwrap_or_else(new);
        let is_read = |it: &mut (_, _)| partitions.unscrubbed_below(it.0, it.1).is_none();
        while pass.ends.pop_front_if(is_read).is_some() {}
        if pass.ends.is_empty() && pass.group <= storage.journal.flushed() {
            let second = self.bytes_per_second.saturating_mul(pass.speed);
            if pass.read.0 <= second {
                return true;
            }
            let is_slow = pass.read_before.is_some_and(|it| pass.read.0 > it.0 / 2);
            pass = Pass {
                read_before: Some(pass.read),
                speed: pass.speed << u32::from(is_slow),
                ..new()
            };
        }
        state.scrub = Some(pass);
        false
    }
}

impl Replicator {
    /// Sets the bytes a second that this node reads to scrub the partitions of moves.
    pub fn set_scrub_rate(&mut self, bytes_per_second: u64) {
        self.move_scrub.bytes_per_second = bytes_per_second.max(1);
    }

    /// Takes the result of the last portion, and drops the positions of moves that have ended.
    pub(super) fn collect_scrubbed(&mut self, storage: &mut ShardStorage<'_>, now: Ticks) {
        let scrub = &mut self.move_scrub;
        if let Some(set) = scrub.reading
            && let Some(done) = storage.journal.take_scrubbed()
        {
            scrub.reading = None;
            scrub.quota.record(done.bytes.as_usize(), now);
            if let Some(Role::Leads(state)) = self.roles.get_mut(&set)
                && state.set.moving.is_some()
            {
                state
                    .scrub
                    .iter_mut()
                    .for_each(|it| it.read.0 += done.bytes.0);
                for range in done.ranges {
                    storage.partitions.note_scrubbed(range);
                }
            }
        }
        if std::mem::replace(&mut scrub.version, self.version) != self.version {
            storage.partitions.keep_scrubbed_in(|set| {
                matches!(self.roles.get(&set), Some(Role::Leads(it)) if it.set.moving.is_some())
            });
        }
    }

    /// Starts the next portion if the rate allows. Of the `ready` sets it serves the one whose pass
    /// has read least, so that a small move does not wait for a large one.
    pub(super) fn continue_scrub(
        &mut self,
        ready: &[SetId],
        metadata: &Metadata,
        storage: &mut ShardStorage<'_>,
        now: Ticks,
    ) {
        let passes = ready.iter().filter_map(|set| match self.roles.get(set)? {
            Role::Leads(state) => Some((*set, state.scrub.as_ref()?)),
            Role::Follows { .. } => None,
        });
        let scrub = &mut self.move_scrub;
        let next = passes.min_by_key(|(_, pass)| pass.read);
        let Some((set, pass)) = next.filter(|_| scrub.reading.is_none()) else {
            return;
        };
        let led = metadata
            .sets_with_partitions()
            .filter(|it| it.leader == Some(self.local_node));
        let waiting = led.filter(|it| it.is_target_ready());
        let shards = BTreeSet::from_iter(waiting.map(|it| it.shard_on(self.local_node)));
        let rate = scrub.bytes_per_second.saturating_mul(pass.speed);
        let rate = rate.div_ceil(shards.len().max(1) as u64);
        scrub.quota.set_rate(Some(rate));
        if scrub.quota.allows(now) {
            let left = pass.ends.iter().take(PORTION_PARTITIONS_MAX);
            let ranges = left.filter_map(|it| storage.partitions.unscrubbed_below(it.0, it.1));
            let bytes_max = ByteCount(rate.div_ceil(PORTIONS_PER_SECOND));
            storage.journal.scrub_portion(ranges.collect(), bytes_max);
            scrub.reading = Some(set);
        }
    }
}
