//! Executes the actions of a shard's turn. It makes no decisions of its own.

use super::core::Core;
use super::error::RunError;
use super::mesh::{Envelope, ShardMessage};
use crate::event::{Actions, Bind, Event};
use crate::machine::Machine;
use crate::system;

impl<M: Machine> Core<M> {
    /// Executes and clears `self.actions`.
    pub(super) fn perform(&mut self, local: usize) -> Result<(), RunError> {
        if self.actions.has_rare() {
            return self.perform_all(local);
        }
        self.perform_frequent(local);
        Ok(())
    }

    /// Sends the messages that this core's shards have for other cores.
    #[inline]
    pub(super) fn send_bundles(&mut self) {
        if self.bundles.is_empty() {
            return;
        }
        let count = self.bundles.send(&self.mesh.mailboxes);
        if let Some(stats) = self.stats.of(self.shards[0].id) {
            stats.note_bundles(count);
        }
    }

    /// Executes the actions that `Actions::has_rare` leaves out.
    fn perform_frequent(&mut self, local: usize) {
        let actions = &mut self.actions;
        let hosted = &mut self.shards[local];
        hosted.wake_at = actions.wake_at.take().or(hosted.wake_at);
        let from = hosted.id;
        drain(&mut actions.disk, |op| {
            self.disks.start(&mut self.ring, local, op)
        });
        drain(&mut actions.mesh, |(to, message)| {
            match self.mesh.location_of(to) {
                Some(at) if at.core == self.number => {
                    self.inboxes.put(at.local, Event::Mesh { from, message })
                }
                Some(at) => self
                    .bundles
                    .push(at.core, ShardMessage { from, to, message }),
                None => thalweg_base::error!(%from, %to, "a message to an unknown shard"),
            }
        });
        drain(&mut actions.send, |send| self.net.send(local, send));
        drain(&mut actions.receive, |receive| {
            self.net.receive(&mut self.ring, local, receive)
        });
    }

    #[cold]
    fn perform_all(&mut self, local: usize) -> Result<(), RunError> {
        for listener in self.actions.open.drain(..) {
            self.acceptor.open(&mut self.ring, local, listener);
        }
        for listener in self.actions.shut.drain(..) {
            self.acceptor.shut(local, listener);
        }
        self.perform_frequent(local);
        let mut actions = std::mem::take(&mut self.actions);
        self.bind(local, std::mem::take(&mut actions.bind));
        for dial in actions.dial.drain(..) {
            self.dial(local, dial);
        }
        let shard = self.shards[local].id;
        self.background.submit(shard, &mut actions);
        let ring = &mut self.ring;
        for secure in actions.secure.drain(..) {
            self.net.secure(ring, &mut self.inboxes, local, secure);
        }
        for id in actions.detach.drain(..) {
            self.net.detach(ring, &mut self.inboxes, local, id);
        }
        for socket in actions.attach.drain(..) {
            self.net.attach(&mut self.inboxes, local, socket);
        }
        self.end_connections(local, &mut actions);
        if actions.listen {
            self.acceptor.listen(&mut self.ring, local)?;
            self.stats.note_listening();
        }
        if actions.stop_listening {
            self.acceptor.stop(local);
        }
        self.stats
            .update_phase(shard, actions.serves, actions.stop_listening);
        self.query_clock(local, actions.ask_clock);
        self.note_end(local, actions.stopped);
        self.actions = actions.emptied();
        Ok(())
    }

    fn end_connections(&mut self, local: usize, actions: &mut Actions<M::Message>) {
        for id in actions.finish.drain(..) {
            self.net.finish(local, id);
        }
        if !actions.close.is_empty() {
            self.net.send_ready(&mut self.ring, &mut self.inboxes);
        }
        for close in actions.close.drain(..) {
            self.net.close(&mut self.inboxes, local, close);
        }
        for id in actions.reset.drain(..) {
            self.net.reset(&mut self.inboxes, local, id);
        }
    }

    fn bind(&mut self, local: usize, wanted: Vec<Bind>) {
        if !wanted.is_empty() {
            let mailbox = &self.mesh.mailboxes[self.number];
            self.acceptor.binder.bind(local, wanted, mailbox);
        }
    }

    /// Reports whether the wall clock is synchronised, if the shard requested that.
    fn query_clock(&mut self, local: usize, is_requested: bool) {
        if is_requested {
            let is_synchronised = system::is_clock_synchronised();
            self.inboxes.put(local, Event::Clock { is_synchronised });
        }
    }

    /// Records a shard's exit code. A failure stops all shards, since the broker would be
    /// incomplete.
    fn note_end(&mut self, local: usize, stopped: Option<u8>) {
        if stopped.is_some_and(|code| code != 0) {
            // The last messages of the shard arrive before the request to stop.
            self.send_bundles();
            let mailboxes = self.mesh.mailboxes.iter();
            mailboxes.for_each(|mailbox| mailbox.put(Envelope::Stop));
        }
        let hosted = &mut self.shards[local];
        hosted.stopped = stopped.or(hosted.stopped);
    }
}

/// Passes all of `list` to `each`. The check saves the cost of draining an empty list.
#[inline]
fn drain<T>(list: &mut Vec<T>, each: impl FnMut(T)) {
    if !list.is_empty() {
        list.drain(..).for_each(each);
    }
}
