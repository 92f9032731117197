//! Hands the replies and the closes of a turn to the driver.

use crate::connection::Lingering;
use crate::message::Message;
use crate::timers::{Timer, Timers};
use thalweg_base::Ticks;
use thalweg_base::limits::LINGER_WAIT;
use thalweg_runtime::{Actions, ConnectionId};

use super::Connections;

impl Connections {
    /// Returns whether `end_turn` has anything to do.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.touched.is_empty() || self.request_memory.is_short() || self.has_socket_changes()
    }

    fn has_socket_changes(&self) -> bool {
        let has_ended = !self.closes.is_empty() || !self.resets.is_empty();
        has_ended || !self.secures.is_empty() || !self.to_attach.is_empty()
    }

    /// Hands the turn's sends and closes to the driver. Returns the connections that may need a
    /// receive, in a list that `reuse` takes back.
    #[inline]
    pub fn end_turn(
        &mut self,
        now: Ticks,
        timers: &mut Timers,
        actions: &mut Actions<Message>,
    ) -> Vec<ConnectionId> {
        while let Some(id) = self.request_memory.take_resumed() {
            self.touch(id);
        }
        let touched = std::mem::take(&mut self.touched);
        for &id in &touched {
            self.send_ready(id, now, timers, actions);
        }
        if !self.has_socket_changes() {
            return touched;
        }
        actions.secure.append(&mut self.secures);
        actions.close.append(&mut self.closes);
        actions.reset.append(&mut self.resets);
        actions.attach.append(&mut self.to_attach);
        touched
    }

    /// Takes back the list from `end_turn` to reuse its allocation.
    pub fn reuse(&mut self, mut touched: Vec<ConnectionId>) {
        touched.clear();
        // Keep the connections that were touched in the meantime.
        if !self.touched.is_empty() {
            touched.append(&mut self.touched);
        }
        self.touched = touched;
    }

    fn send_ready(
        &mut self,
        id: ConnectionId,
        now: Ticks,
        timers: &mut Timers,
        actions: &mut Actions<Message>,
    ) {
        let Some(connection) = self.get_mut(id) else {
            return;
        };
        connection.touched = false;
        if connection.closing {
            return;
        }
        // There is usually at most one reply, whose vector is reused for the send.
        let mut pieces = connection.slots.take_ready().unwrap_or_default();
        while let Some(reply) = connection.slots.take_ready() {
            pieces.extend(reply);
        }
        if !pieces.is_empty() {
            connection.outbound.send(id, pieces, now, &mut actions.send);
            if let Some(timings) = &mut connection.timings {
                let sends = connection.outbound.in_flight();
                timings.on_sending(connection.slots.oldest(), sends, now);
            }
        }
        let over = connection.draining || connection.eof && !connection.inbound.has_whole_frame();
        if !over || connection.in_flight() > 0 || connection.lingering.is_some() {
            return;
        }
        if connection.rejected && !connection.eof && !connection.access.is_securing() {
            // While replies are queued the timeout of a stalled send applies, not this shorter one.
            if !connection.outbound.is_empty() {
                return;
            }
            let bytes = 0;
            connection.inbound.clear();
            connection.lingering = Some(Lingering { since: now, bytes });
            actions.finish.push(id);
            timers.set(now + LINGER_WAIT, Timer::Connection(id));
        } else {
            self.close(id, now);
        }
    }
}
