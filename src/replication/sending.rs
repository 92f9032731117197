//! Sends records to followers: each write group as it is sealed, and older records for catch-up.

use bytes::Bytes;

use super::frame::{Entries, Frame};
use super::leader::{CatchUpPriority, Phase, Sending};
use super::links::Outgoing;
use super::replicator::{Link, Replicator, Role, ShardStorage};
use thalweg_base::scale::Limit;
use thalweg_base::{ByteCount, Now, is_planted};
use thalweg_cluster::{NodeShard, SetId};
use thalweg_journal::{
    Entry, EntryHead, JournalError, ReadDone, ReadRequest, ReadToken, StreamId, TailGroup,
};
use thalweg_log::{LeaderEpoch, Offset};

/// The reads in flight for one link, each of another partition.
const CATCH_UP_READS_MAX: usize = 4;

pub(super) fn catch_up_read_bytes() -> usize {
    Limit::CatchUpReads.scaled_in_tests(512 << 10, 300)
}

/// Returns how many bytes may be unacknowledged on a link before the leader stops sending.
pub(super) fn unacknowledged_bytes_max() -> usize {
    Limit::UnacknowledgedBytes.scaled_in_tests(32 << 20, 2_000)
}

impl Replicator {
    /// Sends the newly sealed write groups, and the open group if it has new relaxed entries.
    pub(super) fn push(&mut self, peer: NodeShard, storage: &mut ShardStorage<'_>, now: Now) {
        let Some(sending) = self.sending_to(peer) else {
            return;
        };
        let (sealed, copy) = (storage.journal.sealed(), storage.partitions.last_led_copy());
        let is_live = |phase: &Phase| !matches!(phase, Phase::Asked(..));
        if !sending.sets.values().any(is_live) {
            sending.sent = sealed;
            return sending.copies.on_sent(copy);
        }
        let Some(groups) = storage.journal.sealed_after(sending.sent) else {
            // The missing write groups are no longer in memory, so the follower reconciles and
            // catches up.
            let sets: Vec<SetId> = sending.sets.keys().copied().collect();
            sending.sent = sealed;
            return sets
                .into_iter()
                .for_each(|set| self.start_reconciliation(set, peer));
        };
        for group in groups {
            let Some(sending) = self.sending_to(peer).filter(|it| has_capacity(it)) else {
                return;
            };
            sending.sent = group.sequence();
            let rest = group.skip(sending.rows_sent_of(group.sequence()));
            self.push_rows(peer, rest, storage, now);
        }
        if let Some(sending) = self.sending_to(peer)
            && sending.copies.sent != copy
            && has_capacity(sending)
        {
            let open = storage.journal.staged();
            let skipped = sending.rows_sent_of(open);
            let rows = storage.journal.open_rows(skipped);
            if rows.count > 0 {
                sending.sent_open = (open, skipped + rows.count);
                self.push_rows(peer, rows.group(), storage, now);
            }
            if let Some(sending) = self.sending_to(peer) {
                sending.copies.on_sent(copy);
            }
            self.inputs += 1;
        }
    }

    fn sending_to(&mut self, peer: NodeShard) -> Option<&mut Sending> {
        let link = self.links.get_mut(&peer).filter(|link| link.is_up);
        link.map(|link| &mut link.sending)
    }

    /// Sends a write group's entries for this follower's partitions, in one frame.
    fn push_rows(
        &mut self,
        peer: NodeShard,
        group: TailGroup<'_>,
        storage: &ShardStorage<'_>,
        now: Now,
    ) {
        self.defer_entries(peer, group, storage, now.ticks);
        let Some(Link { sending, .. }) = self.links.get_mut(&peer) else {
            return;
        };
        let mut entries = Entries {
            group: group.sequence(),
            version: self.version,
            ..Entries::default()
        };
        // The set and its epoch, if the follower is sent the partition's new entries.
        let set_of = |stream: StreamId| {
            let set = storage.partitions.set_of(stream)?;
            let is_sent = match sending.sets.get(&set)? {
                Phase::Live(_) => true,
                Phase::Filling(behind) => !behind.contains_key(&stream),
                Phase::Asked(..) => false,
            };
            is_sent.then_some((set, self.roles.get(&set)?.epoch()))
        };
        // On a slow disk a group waits while this node follows, truncates, and leads again.
        let may_be_truncated = storage.journal.may_be_truncated(entries.group)
            && !is_planted("truncated entries sent");
        let is_truncated = |head| may_be_truncated && storage.partitions.was_truncated(&head);
        add_entries(&mut entries, group, |head| {
            set_of(head.stream).filter(|_| !is_truncated(head))
        });
        for (stream, start) in group.trims() {
            if let Some((set, epoch)) = set_of(stream) {
                entries.name_set(set, epoch, 1);
                entries.starts.push((stream, start.into()));
            }
        }
        if entries.rows.is_empty() && entries.starts.is_empty() {
            return;
        }
        count_frame(sending, &entries, now);
        if entries.has_relaxed_set(storage) {
            sending.copies.last_frame = sending.frames_sent();
            if !storage.partitions.awaits_flush_of(entries.group) {
                return self.out.push(peer, Frame::RelaxedEntries(entries));
            }
        }
        self.out.push(peer, Frame::Entries(entries));
    }

    /// Reads and sends catch-up data, the most urgent set first, until `CATCH_UP_READS_MAX` reads
    /// wait for the disk.
    pub(super) fn drive_catch_up(
        &mut self,
        peer: NodeShard,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) {
        loop {
            let is_due = |it: &mut Sending| it.needs_catch_up && has_capacity(it);
            if !self.sending_to(peer).is_some_and(is_due) {
                return;
            }
            let reads = self.reads.values().filter(|it| it.0 == peer);
            let reading = Vec::from_iter(reads.map(|it| it.2));
            if reading.len() >= CATCH_UP_READS_MAX {
                return;
            }
            self.rank_needed_sets(peer, storage.journal, now.ticks);
            let found = self.next_catch_up(peer, &reading, storage, now);
            let Some(Link { sending, .. }) = self.links.get_mut(&peer) else {
                return;
            };
            let Some((set, next)) = found else {
                let is_waiting = sending.catch_up_positions(&[]).next().is_some();
                sending.needs_catch_up = is_waiting;
                return;
            };
            let Some((stream, from)) = next else {
                // The follower has caught up once it acknowledges this frame.
                let mark = sending.sent.max(storage.journal.newest_staged());
                sending.sets.insert(set, Phase::Live(mark));
                let entries = Entries {
                    group: sending.sent,
                    version: self.version,
                    ..Entries::default()
                };
                send(&mut self.out, peer, sending, entries, now);
                continue;
            };
            self.next_read += 1;
            let token = ReadToken(self.next_read);
            match read_for_catch_up(token, stream, from, storage) {
                Some(done) => self.send_catch_up(peer, set, stream, done, storage, now),
                None => _ = self.reads.insert(token, (peer, set, stream)),
            }
        }
    }

    /// Returns a set with nothing left to copy, or else the most urgent set that waits neither for
    /// a repair nor for a limit, with its next partition and offset.
    fn next_catch_up(
        &self,
        peer: NodeShard,
        reading: &[StreamId],
        storage: &ShardStorage<'_>,
        now: Now,
    ) -> Option<(SetId, Option<(StreamId, Offset)>)> {
        let sending = &self.links.get(&peer)?.sending;
        let is_open = sending
            .catch_up
            .is_open(reading.len() * catch_up_read_bytes());
        let considered = match is_planted("catch-up stops at a throttled set") {
            true => 1,
            false => usize::MAX,
        };
        let positions = sending.catch_up_positions(reading).take(considered);
        let ready = positions.filter_map(|(set, next)| {
            let Some((stream, from)) = next else {
                return Some((None, set, None));
            };
            let Role::Leads(state) = self.roles.get(&set)? else {
                return None;
            };
            let priority = state.priority_of(peer.node);
            let is_allowed = priority == CatchUpPriority::Awaited
                || is_open && {
                    let transfer = self.throttle.transfer(&state.set, stream, peer.node);
                    // A read counts against a throttle only once it has ended.
                    (reading.is_empty() || !transfer.is_throttled())
                        && self.throttle.allows(transfer, now.ticks)
                };
            let waits = storage
                .partitions
                .catch_up_waits_at(stream, from, peer.node);
            let lacking = sending.lacking.get(&set).copied();
            (is_allowed && !waits).then_some((Some((priority, lacking)), set, next))
        });
        ready.min().map(|(_, set, next)| (set, next))
    }

    /// Sends the result of a catch-up read, and advances the catch-up position.
    pub(super) fn send_catch_up(
        &mut self,
        peer: NodeShard,
        set: SetId,
        stream: StreamId,
        done: ReadDone,
        storage: &mut ShardStorage<'_>,
        now: Now,
    ) {
        if has_found_damage(stream, &done, storage) {
            return;
        }
        let Some(link) = self.links.get_mut(&peer).filter(|link| link.is_up) else {
            return;
        };
        let sending = &mut link.sending;
        let Some(Phase::Filling(behind)) = sending.sets.get_mut(&set) else {
            return;
        };
        let Ok(slices) = done.result else {
            // The records were deleted meanwhile. The next reconciliation finds the new log start.
            sending.sets.remove(&set);
            return;
        };
        // A short read does not imply the log end: the next batch may not have fit. Entries staged
        // from now on are sent when they are sealed.
        let Some((start, end)) = storage.journal.range(stream) else {
            return;
        };
        let last = slices.last().filter(|_| !is_planted("catch-up reads once"));
        match last.map(|last| last.head.end()) {
            Some(next) if next < end => behind.insert(stream, next.into()),
            _ => behind.remove(&stream),
        };
        if !slices.is_empty() {
            let mut entries = Entries {
                // The read may include entries newer than the last write group sent.
                group: storage.journal.newest_staged(),
                version: self.version,
                sets: Vec::new(),
                starts: vec![(stream, start.into())],
                rows: slices.iter().flat_map(Entry::row_of).collect(),
                payloads: slices.into_iter().map(|slice| slice.payload).collect(),
            };
            if let Some(Role::Leads(state)) = self.roles.get(&set) {
                entries.name_set(set, state.set.epoch, entries.payloads.len() + 1);
                if state.priority_of(peer.node) != CatchUpPriority::Awaited {
                    let bytes = entries.payloads.iter().map(Bytes::len).sum();
                    let frame = sending.frames_sent() + 1;
                    let transfer = self.throttle.transfer(&state.set, stream, peer.node);
                    sending.catch_up.is_for_moves = transfer.is_for_moves();
                    sending.catch_up.on_sent(frame, bytes, now.ticks);
                    self.throttle.record(transfer, bytes, now.ticks);
                }
            }
            send(&mut self.out, peer, sending, entries, now);
        }
    }

    /// Handles a completed catch-up read.
    pub fn read_ended(&mut self, done: ReadDone, storage: &mut ShardStorage<'_>, now: Now) {
        if let Some((peer, set, stream)) = self.reads.remove(&done.token) {
            // An empty disk read is retried, because only the in-memory state knows the log end.
            let is_empty = matches!(&done.result, Ok(slices) if slices.is_empty());
            if !is_empty {
                self.send_catch_up(peer, set, stream, done, storage, now);
            }
            self.drive_catch_up(peer, storage, now);
        }
    }
}

/// Adds the entries of a write group for which `set_of` names a set. Payloads are not copied.
fn add_entries(
    entries: &mut Entries,
    group: TailGroup<'_>,
    set_of: impl Fn(EntryHead) -> Option<(SetId, LeaderEpoch)>,
) {
    let mut piece = 0..0;
    for entry in group.entries() {
        let Some((set, epoch)) = set_of(entry.head) else {
            continue;
        };
        entries.name_set(set, epoch, 1);
        entries.rows.extend_from_slice(&entry.row());
        let range = entry.payload_range();
        if range.start != piece.end {
            entries.payloads.extend(nonempty(group.slice(piece)));
            piece = range.start..range.start;
        }
        piece.end = range.end;
    }
    entries.payloads.extend(nonempty(group.slice(piece)));
}

/// Starts the read of the next batches that a follower lacks. A damaged range that no reachable
/// replica has yields a gap marker.
fn read_for_catch_up(
    token: ReadToken,
    stream: StreamId,
    from: Offset,
    storage: &mut ShardStorage<'_>,
) -> Option<ReadDone> {
    if let Some(marker) = storage.partitions.gap_marker(stream, from) {
        let result = Ok(vec![marker]);
        return Some(ReadDone::new(token, result));
    }
    let range = storage.journal.range(stream);
    let end = range.map_or(from, |(_, end)| end.into());
    let damage = storage.partitions.next_damage(stream, from);
    storage.journal.read(ReadRequest {
        token,
        stream,
        from: from.into(),
        until: damage.unwrap_or(end).into(),
        bytes_max: ByteCount(catch_up_read_bytes() as u64),
        first_whole: true,
        entries_max: Limit::CatchUpReads.scaled_in_tests(4_096, 3),
    })
}

/// Returns true if the read has failed on damage that now awaits repair. Catch-up then continues up
/// to the damage, and waits there.
fn has_found_damage(stream: StreamId, done: &ReadDone, storage: &mut ShardStorage<'_>) -> bool {
    let Err(JournalError::Lost { first, .. }) = done.result else {
        return false;
    };
    storage.partitions.collect_damage(storage.journal);
    storage
        .partitions
        .damaged_at(stream, first.into())
        .is_some()
}

fn nonempty(piece: Bytes) -> Option<Bytes> {
    (!piece.is_empty()).then_some(piece)
}

fn send(out: &mut Outgoing, peer: NodeShard, sending: &mut Sending, entries: Entries, now: Now) {
    count_frame(sending, &entries, now);
    out.push(peer, Frame::Entries(entries));
}

fn count_frame(sending: &mut Sending, entries: &Entries, now: Now) {
    let bytes = entries.payloads.iter().map(Bytes::len).sum::<usize>();
    let group = sending.sent.max(sending.sent_open.0);
    sending.on_sent(group, bytes + entries.rows.len(), now.ticks);
}

fn has_capacity(sending: &Sending) -> bool {
    sending.unacknowledged_bytes <= unacknowledged_bytes_max()
}
