//! Collects the events since the last turn into the shards' inboxes.
//!
//! The simulator orders events differently, so only performance may depend on the order chosen
//! here.

use super::core::{Core, HostedShard};
use super::mesh::{Envelope, ShardMessage};
use super::ring::{Completion, Tag};
use crate::event::Event;
use crate::machine::Machine;
use crate::system;

/// Maximum envelopes received per turn.
const ENVELOPES_MAX: usize = 256;

impl<M: Machine> Core<M> {
    /// Arms the poll on the eventfd by which other threads wake this core.
    pub(super) fn arm_doorbell(&mut self) {
        self.ring
            .poll(self.bell.descriptor(), libc::POLLIN, Tag::Doorbell);
    }

    /// Collects new events, up to the inboxes' capacity.
    pub(super) fn gather(&mut self) {
        let now = system::ticks();
        self.note_turn(now);
        self.turn_began = Some(now);
        self.take_envelopes();
        if self.inboxes.has_capacity() {
            self.ring.reap(&mut self.completions);
            while let Some(completion) = self.completions.pop_front() {
                self.complete(completion);
            }
        }
        while let Some((local, done)) = self.disks.next_immediate() {
            self.inboxes.put(local, Event::Disk(done));
        }
        if self.acceptor.is_ready() || self.acceptor.wake_at().is_some_and(|at| at <= now) {
            let (ring, net) = (&mut self.ring, &mut self.net);
            self.acceptor.accept(now, ring, net, &mut self.inboxes);
        }
        // Small requests get their own turn before bulk I/O and timer-driven work, but at most
        // every other turn.
        let is_due = |shard: &HostedShard<M>| shard.wake_at.is_some_and(|at| at <= now);
        let others_wait = self.net.has_bulk() || self.shards.iter().any(is_due);
        let any_small = self.net.receive_small(&mut self.ring, &mut self.inboxes);
        self.is_small_turn = any_small && others_wait && !self.is_small_turn;
        if self.is_small_turn {
            return;
        }
        // Bulk I/O and timer-driven work alternate, so a small request waits for only one of them.
        // This cut the p99.9 of `benches/stalls.rs` from 3.1 to 2.6 ms (medians of six runs, 2-core
        // VM at 2.0 GHz).
        let both = self.net.has_bulk() && self.shards.iter().any(is_due);
        self.is_bulk_turn = !both || !self.is_bulk_turn;
        if self.is_bulk_turn {
            self.net.send_ready(&mut self.ring, &mut self.inboxes);
            self.net.receive_ready(&mut self.ring, &mut self.inboxes);
            if both {
                return;
            }
        }
        for (local, shard) in self.shards.iter_mut().enumerate() {
            if is_due(shard) {
                shard.wake_at = None;
                self.inboxes.put(local, Event::Wake);
            }
        }
    }

    pub(super) fn complete(&mut self, completion: Completion) {
        match completion.tag {
            Tag::Readable(number) => {
                self.net
                    .on_readable(&mut self.ring, &mut self.inboxes, number);
            }
            Tag::Writable(number) => self.net.on_writable(number),
            Tag::Released(id) => self.net.on_released(id, completion.was_copied()),
            Tag::Acceptable(number) => self.acceptor.on_acceptable(number),
            Tag::Timer(number) => self.timer.fired(number),
            Tag::Doorbell => {
                self.bell.take_count();
                self.arm_doorbell();
            }
            Tag::Disk(slot) => {
                let done = self.disks.completed(&mut self.ring, slot, completion);
                if let Some((local, done)) = done {
                    self.inboxes.put(local, Event::Disk(done));
                }
            }
        }
    }

    /// Receives messages from other threads. Returns true if there were any.
    pub(super) fn take_envelopes(&mut self) -> bool {
        let mut any = false;
        // Of the limits that have queued up during a long turn, only the last is current.
        let mut socket_limit = None;
        for _ in 0..ENVELOPES_MAX {
            if !self.inboxes.has_capacity() {
                break;
            }
            let Ok(envelope) = self.envelopes.try_recv() else {
                break;
            };
            any = true;
            match envelope {
                Envelope::Message(message) => self.deliver(message),
                Envelope::Bundle(messages) => messages.into_iter().for_each(|it| self.deliver(it)),
                Envelope::Disk {
                    local,
                    removed,
                    done,
                } => {
                    self.disks.on_removed(local, removed);
                    self.inboxes.put(local, Event::Disk(done));
                }
                Envelope::Opened { local, file, open } => {
                    self.disks.on_opened(&mut self.ring, local, file, open);
                }
                Envelope::Bound { local, outcome } => {
                    self.inboxes.put(local, Event::Bound(outcome));
                }
                Envelope::Dialled {
                    local,
                    ticket,
                    outcome,
                } => self.dialled(local, ticket, outcome),
                Envelope::Step(step) => self.net.on_step(&mut self.ring, &mut self.inboxes, step),
                Envelope::Summary => self.pass_summary(),
                Envelope::SocketMemory(limit) => socket_limit = Some(limit),
                Envelope::Stop => {
                    for local in 0..self.shards.len() {
                        self.inboxes.put(local, Event::Stop);
                    }
                }
            }
        }
        if let Some(limit) = socket_limit {
            self.net.limit_socket_memory(&mut self.inboxes, limit);
        }
        any
    }

    /// Passes the newest summary to the first shard, and schedules a turn in which to send it.
    fn pass_summary(&mut self) {
        if let Some(summary) = self.stats.take_summary() {
            self.shards[0].machine.share_summary(summary);
            self.inboxes.put(0, Event::Wake);
        }
    }

    fn deliver(&mut self, ShardMessage { from, to, message }: ShardMessage<M::Message>) {
        if let Some(location) = self.mesh.location_of(to) {
            self.inboxes
                .put(location.local, Event::Mesh { from, message });
        }
    }
}
