//! What followers get: each write group as it is sealed, and before that what they lack.

use bytes::Bytes;

use super::frame::{Entries, Frame};
use super::leading::{Need, Phase, Sending};
use super::replicator::{Link, Replicator, Role, ShardStorage};
use crate::base::scale::scaled_in_tests;
use crate::base::{ByteCount, NodeId, Now};
use crate::cluster::SetId;
use crate::journal::{
    Entry, EntryHead, JournalError, ReadDone, ReadRequest, ReadToken, StreamId, TailGroup,
};
use crate::log::{LeaderEpoch, Offset};

/// Returns how many bytes may be unacknowledged on a link before the leader stops sending.
pub(super) fn unacknowledged_bytes_max() -> usize {
    scaled_in_tests(32 << 20, 2_000)
}

impl Replicator {
    /// Sends what was sealed since the last time, and the open group if it has new relaxed entries.
    pub(super) fn push(&mut self, node: NodeId, seat: &mut ShardStorage<'_>, now: Now) {
        let Some(sending) = self.sending_to(node) else {
            return;
        };
        let (sealed, copy) = (seat.journal.sealed(), seat.partitions.last_led_copy());
        let is_live = |phase: &Phase| !matches!(phase, Phase::Asked(..));
        if !sending.sets.values().any(is_live) {
            sending.sent = sealed;
            return sending.copies.on_sent(copy);
        }
        let Some(groups) = seat.journal.sealed_after(sending.sent) else {
            // What it lacks is not in memory any more: it is compared and filled.
            let sets: Vec<SetId> = sending.sets.keys().copied().collect();
            sending.sent = sealed;
            return sets.into_iter().for_each(|set| self.begin(set, node));
        };
        for group in groups {
            let Some(sending) = self.sending_to(node).filter(|it| has_capacity(it)) else {
                return;
            };
            sending.sent = group.sequence();
            let rest = group.skip(sending.rows_sent_of(group.sequence()));
            self.push_rows(node, rest, seat, now);
        }
        if let Some(sending) = self.sending_to(node)
            && sending.copies.sent != copy
            && has_capacity(sending)
        {
            let open = seat.journal.staged();
            let skipped = sending.rows_sent_of(open);
            let rows = seat.journal.open_rows(skipped);
            if rows.count > 0 {
                sending.sent_open = (open, skipped + rows.count);
                self.push_rows(node, rows.group(), seat, now);
            }
            if let Some(sending) = self.sending_to(node) {
                sending.copies.on_sent(copy);
            }
            self.inputs += 1;
        }
    }

    fn sending_to(&mut self, node: NodeId) -> Option<&mut Sending> {
        let link = self.links.get_mut(&node).filter(|link| link.is_up);
        link.map(|link| &mut link.sending)
    }

    /// Sends those of these rows that are for this follower, in one frame.
    fn push_rows(&mut self, node: NodeId, group: TailGroup<'_>, seat: &ShardStorage<'_>, now: Now) {
        let sends_cut = planted!(self, CutSent);
        let Some(Link { sending, .. }) = self.links.get_mut(&node) else {
            return;
        };
        let mut entries = Entries {
            group: group.sequence(),
            version: self.version,
            ..Entries::default()
        };
        // The set and its epoch, if the follower is sent the partition's new entries.
        let set_of = |stream: StreamId| {
            let set = SetId(seat.partitions.set_of(stream)?.0);
            let is_sent = match sending.sets.get(&set)? {
                Phase::Live(_) => true,
                Phase::Filling(behind) => !behind.contains_key(&stream),
                Phase::Asked(..) => false,
            };
            is_sent.then_some((set, self.roles.get(&set)?.epoch()))
        };
        // On a slow disk a group waits while this node follows, truncates, and leads again.
        let may_be_cut = seat.journal.may_be_cut(entries.group) && !sends_cut;
        let is_cut = |head| may_be_cut && seat.partitions.has_cut(&head);
        add_entries(&mut entries, group, |head| {
            set_of(head.stream).filter(|_| !is_cut(head))
        });
        for (stream, start) in group.trims() {
            if let Some((set, epoch)) = set_of(stream) {
                entries.name_set(set, epoch, 1);
                entries.starts.push((stream, start.into()));
            }
        }
        if !self.has_new_frames {
            entries.sets.clear();
        }
        if entries.rows.is_empty() && entries.starts.is_empty() {
            return;
        }
        count_frame(sending, &entries, now);
        if entries.has_relaxed_set(seat) {
            sending.copies.last_frame = sending.frames_sent();
            if !seat.partitions.awaits_flush_of(entries.group) {
                return self.out.push((node, Frame::RelaxedEntries(entries)));
            }
        }
        self.out.push((node, Frame::Entries(entries)));
    }

    /// Reads what a follower lacks, the most urgent set first, until a read has to wait for the
    /// disk.
    pub(super) fn fill_all(&mut self, node: NodeId, seat: &mut ShardStorage<'_>, now: Now) {
        let by_number = planted!(self, FilledByNumber);
        loop {
            let is_reading = self.reads.values().any(|(reader, _, _)| *reader == node);
            let Some(link) = self
                .links
                .get_mut(&node)
                .filter(|it| it.is_up && it.sending.may_lack && !is_reading)
            else {
                return;
            };
            let sending = &mut link.sending;
            if !has_capacity(sending) {
                return;
            }
            let need = |set| match self.roles.get(&set) {
                Some(Role::Leads(led)) if !by_number => led.need_of(node),
                _ => Need::Other,
            };
            let waits = |(stream, from)| seat.partitions.catch_up_waits_at(stream, from, node);
            let ready = sending
                .lacking()
                .filter(|(_, next)| !next.is_some_and(waits));
            let Some((set, next)) = ready.min_by_key(|(set, _)| need(*set)) else {
                let waits_for_repair = sending.lacking().next().is_some();
                sending.may_lack = waits_for_repair;
                return;
            };
            let Some((stream, from)) = next else {
                // It has all, or will once this is confirmed.
                let mark = sending.sent.max(seat.journal.newest_staged());
                sending.sets.insert(set, Phase::Live(mark));
                let entries = Entries {
                    group: sending.sent,
                    version: self.version,
                    ..Entries::default()
                };
                send(&mut self.out, node, sending, entries, now);
                continue;
            };
            let may_send = sending.catch_up.is_open() && self.throttle.allows(node, now.ticks);
            if !may_send && (by_number || need(set) != Need::Awaited) {
                return;
            }
            self.next_read += 1;
            let token = ReadToken(self.next_read);
            match read_for_catch_up(token, stream, from, seat) {
                Some(done) => self.fill(node, set, (stream, done), seat, now),
                None => {
                    self.reads.insert(token, (node, set, stream));
                    return;
                }
            }
        }
    }

    /// Sends what was read.
    pub(super) fn fill(
        &mut self,
        node: NodeId,
        set: SetId,
        (stream, done): (StreamId, ReadDone),
        seat: &mut ShardStorage<'_>,
        now: Now,
    ) {
        if has_found_damage(stream, &done, seat) {
            return;
        }
        let one_is_all = planted!(self, OneReadIsAll);
        let Some(link) = self.links.get_mut(&node).filter(|link| link.is_up) else {
            return;
        };
        let sending = &mut link.sending;
        let Some(Phase::Filling(behind)) = sending.sets.get_mut(&set) else {
            return;
        };
        let Ok(slices) = done.result else {
            // The records were deleted meanwhile: the next comparison tells.
            sending.sets.remove(&set);
            return;
        };
        // How much came says nothing: a batch more may not have fitted. What is staged from now on
        // is sent as it is sealed.
        let Some((start, end)) = seat.journal.range(stream) else {
            return;
        };
        match slices.last().map(|last| last.head.end()) {
            Some(next) if next < end && !one_is_all => behind.insert(stream, next.into()),
            _ => behind.remove(&stream),
        };
        if !slices.is_empty() {
            let mut entries = Entries {
                // What was read may be newer than what was sent.
                group: seat.journal.newest_staged(),
                version: self.version,
                sets: Vec::new(),
                starts: vec![(stream, start.into())],
                rows: slices.iter().flat_map(Entry::row_of).collect(),
                payloads: slices.into_iter().map(|slice| slice.payload).collect(),
            };
            if let Some(Role::Leads(led)) = self.roles.get(&set) {
                if self.has_new_frames {
                    entries.name_set(set, led.set.epoch, entries.payloads.len() + 1);
                }
                if led.need_of(node) != Need::Awaited {
                    let bytes = entries.payloads.iter().map(Bytes::len).sum();
                    let frame = sending.frames_sent() + 1;
                    sending.catch_up.on_sent(frame, bytes, now.ticks);
                    self.throttle.record(node, bytes, now.ticks);
                }
            }
            send(&mut self.out, node, sending, entries, now);
        }
    }

    /// A read that this room asked for has ended.
    pub fn read_ended(&mut self, done: ReadDone, seat: &mut ShardStorage<'_>, now: Now) {
        if let Some((node, set, stream)) = self.reads.remove(&done.token) {
            // What found nothing is tried again: only memory knows that there is no more.
            let is_empty = matches!(&done.result, Ok(slices) if slices.is_empty());
            if !is_empty {
                self.fill(node, set, (stream, done), seat, now);
            }
            self.fill_all(node, seat, now);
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
        let place = entry.place();
        if place.start != piece.end {
            entries.payloads.extend(nonempty(group.slice(piece)));
            piece = place.start..place.start;
        }
        piece.end = place.end;
    }
    entries.payloads.extend(nonempty(group.slice(piece)));
}

/// Starts the read of the next batches that a follower lacks. A damaged range that no reachable
/// replica has yields a gap marker.
fn read_for_catch_up(
    token: ReadToken,
    stream: StreamId,
    from: Offset,
    seat: &mut ShardStorage<'_>,
) -> Option<ReadDone> {
    if let Some(marker) = seat.partitions.gap_marker(stream, from) {
        let result = Ok(vec![marker]);
        return Some(ReadDone { token, result });
    }
    let range = seat.journal.range(stream);
    let end = range.map_or(from, |(_, end)| end.into());
    let damage = seat.partitions.next_damage(stream, from);
    seat.journal.read(ReadRequest {
        token,
        stream,
        from: from.into(),
        until: damage.unwrap_or(end).into(),
        bytes_max: ByteCount(scaled_in_tests(512 << 10, 300)),
        first_whole: true,
        entries_max: scaled_in_tests(4_096, 3),
    })
}

/// True if the read has failed on damage that is now waiting for a repair. Catch-up then goes on up
/// to the damage, and waits there.
fn has_found_damage(stream: StreamId, done: &ReadDone, seat: &mut ShardStorage<'_>) -> bool {
    let Err(JournalError::Lost { first, .. }) = done.result else {
        return false;
    };
    seat.partitions.collect_damage(seat.journal);
    seat.partitions.damaged_at(stream, first.into()).is_some()
}

fn nonempty(piece: Bytes) -> Option<Bytes> {
    (!piece.is_empty()).then_some(piece)
}

fn send(
    out: &mut Vec<(NodeId, Frame)>,
    node: NodeId,
    sending: &mut Sending,
    entries: Entries,
    now: Now,
) {
    count_frame(sending, &entries, now);
    out.push((node, Frame::Entries(entries)));
}

fn count_frame(sending: &mut Sending, entries: &Entries, now: Now) {
    let bytes = entries.payloads.iter().map(Bytes::len).sum::<usize>();
    let group = sending.sent.max(sending.sent_open.0);
    sending.on_sent(group, bytes + entries.rows.len(), now.ticks);
}

fn has_capacity(sending: &Sending) -> bool {
    sending.unacknowledged_bytes <= unacknowledged_bytes_max()
}
