//! Executes the actions of a shard's turn. It makes no decisions of its own.

use super::core::Core;
use super::error::RunError;
use super::mesh::Envelope;
use crate::event::{Actions, Bind, Event};
use crate::machine::Machine;
use crate::system;
use thalweg_base::ShardId;

impl<M: Machine> Core<M> {
    /// Executes and clears `self.actions`.
    pub(super) fn perform(&mut self, local: usize) -> Result<(), RunError> {
        let mut actions = std::mem::take(&mut self.actions);
        let opened = actions.open.drain(..);
        opened.for_each(|it| self.acceptor.open(&mut self.ring, local, it));
        for listener in actions.shut.drain(..) {
            self.acceptor.shut(local, listener);
        }
        self.bind(local, std::mem::take(&mut actions.bind));
        for dial in actions.dial.drain(..) {
            self.dial(local, dial);
        }
        for op in actions.disk.drain(..) {
            self.disks.start(&mut self.ring, local, op);
        }
        for (to, message) in actions.mesh.drain(..) {
            self.post(local, to, message);
        }
        let shard = self.shards[local].id;
        self.background.submit(shard, &mut actions);
        for send in actions.send.drain(..) {
            self.net.send(local, send);
        }
        for receive in actions.receive.drain(..) {
            self.net.receive(&mut self.ring, local, receive);
        }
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
        let hosted = &mut self.shards[local];
        hosted.wake_at = actions.wake_at.or(hosted.wake_at);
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
            let mailboxes = self.mesh.mailboxes.iter();
            mailboxes.for_each(|mailbox| mailbox.put(Envelope::Stop));
        }
        let hosted = &mut self.shards[local];
        hosted.stopped = stopped.or(hosted.stopped);
    }

    fn post(&mut self, local: usize, to: ShardId, message: M::Message) {
        let from = self.shards[local].id;
        match self.mesh.location_of(to) {
            Some(location) if location.core == self.number => self.deliver(from, to, message),
            Some(location) => {
                self.mesh.mailboxes[location.core].put(Envelope::Message { from, to, message });
            }
            None => thalweg_base::error!(%from, %to, "a message to a shard that is not here"),
        }
    }
}
