//! The owner's side of tailing fetches on other shards: sends new batches with `Changed`.
//!
//! The consumer's shard then needs no `Fetch` and no `Fetched`: see `api::fetch::tails`.

use crate::message::{FetchPart, FetchedPart, Message, Outbox, PartIndex};
use thalweg_base::limits::{FETCH_BATCHES_MIN, FETCH_PARTITIONS_PER_TURN_MAX};
use thalweg_base::{ByteCount, IdMap};
use thalweg_journal::StreamId;
use thalweg_log::{FetchParams, WatchToken};

use super::ReadState;
use crate::partitions::{ReplicaManager, watcher_of};

/// The most bytes of batches in one `Changed`. For more, two further messages cost little.
const ATTACHED_BYTES_MAX: ByteCount = ByteCount::kib(64);

/// The read that continues the last one, for each watch that has asked for batches.
#[derive(Debug, Default)]
pub struct NextReads(IdMap<WatchToken, IdMap<StreamId, FetchParams>>);

impl NextReads {
    /// Notes that `read` has reached the end of its partition.
    pub(super) fn insert(&mut self, watch: WatchToken, ask: FetchParams, read: &FetchedPart) {
        let next = FetchParams {
            from: read.plan.until.max(read.plan.from),
            ..ask
        };
        (self.0.entry(watch).or_default()).insert(read.plan.stream, next);
    }

    #[inline]
    pub(super) fn remove(&mut self, watch: WatchToken, stream: StreamId) -> Option<FetchParams> {
        self.0.get_mut(&watch)?.remove(&stream)
    }

    pub(super) fn remove_all(&mut self, watch: WatchToken) {
        self.0.remove(&watch);
    }
}

impl ReplicaManager {
    /// Notifies fetch sessions of the watched streams that have changed.
    pub(in crate::partitions) fn notify_sessions(&mut self, out: &mut Outbox) {
        let mut fired = std::mem::take(&mut self.settled.changed);
        fired.sort_by_key(|(watch, _)| *watch);
        // One append may fire the watches of thousands of consumers.
        let mut reads_left = FETCH_PARTITIONS_PER_TURN_MAX;
        for changed in fired.chunk_by(|one, next| one.0 == next.0) {
            let (mut reads, mut bytes_left) = (Vec::new(), ATTACHED_BYTES_MAX);
            for &(watch, stream) in changed {
                let next = self.next_reads.remove(watch, stream);
                let Some(ask) = next.filter(|_| reads_left > 0) else {
                    continue;
                };
                reads_left -= 1;
                if let Some(read) = self.read_to_end(stream, ask, bytes_left) {
                    bytes_left.0 -= read.bytes() as u64;
                    self.partitions.watch(watch, stream);
                    self.next_reads.insert(watch, ask, &read);
                    reads.push(read);
                }
            }
            let (requester, session) = watcher_of(changed[0].0);
            let streams = changed.iter().map(|(_, stream)| *stream).collect();
            let message = Message::Changed {
                session,
                streams,
                reads,
            };
            out.push_back((requester, message));
        }
        self.settled.changed = fired;
    }

    /// Returns all that follows `ask.from`, if that is in memory and small. Errors and aborted
    /// transactions are left to a `Fetch`.
    fn read_to_end(
        &mut self,
        stream: StreamId,
        mut ask: FetchParams,
        bytes_max: ByteCount,
    ) -> Option<FetchedPart> {
        (ask.bytes_max, ask.first_whole) = (bytes_max, false);
        let place = PartIndex(0);
        let plan = self.plan_read(&FetchPart { place, stream, ask }, true);
        // No fetch has this id, so the result of a read from the disk is dropped.
        let id = self.reads.next_fetch_id();
        match self.start_read(id, 0, plan.ok()?, FETCH_BATCHES_MIN, false) {
            ReadState::Done(Ok(read)) if !read.has_more() && read.aborted.is_empty() => Some(read),
            _ => None,
        }
    }
}
