//! Times the stages of Produce and Fetch requests. While metrics have no reader, each
//! call costs one comparison.

use crate::clients::Clients;
use crate::connection::slots::Slot;
use crate::connection::timings::Timing;
use crate::message::RequestContext;
use thalweg_base::Ticks;
use thalweg_base::stages::Stage;
use thalweg_runtime::ConnectionId;

impl Clients {
    /// Starts to time a request that was just decoded.
    #[inline]
    pub fn begin_timing(&mut self, context: &RequestContext, client_id: Option<&str>) {
        if let Some((stats, timings)) = self.connections.timed(context.connection)
            && let Some(slot) = context.slot
        {
            stats.clients.note(context.connection, &mut timings.client);
            stats.on_decoded(timings, slot, context.to.api, client_id.unwrap_or_default());
        }
    }

    /// Returns the timing of the request in `slot`, if it is timed.
    #[inline]
    pub fn timing(&mut self, id: ConnectionId, slot: Option<Slot>) -> Option<&mut Timing> {
        let (_, timings) = self.connections.timed(id)?;
        timings.get_mut(slot?)
    }

    /// Moves a request that has a response slot to `stage`.
    #[inline]
    pub fn enter_stage(&mut self, context: &RequestContext, stage: Stage, now: Ticks) {
        if let Some(timing) = self.timing(context.connection, context.slot) {
            timing.enter(stage, now);
        }
    }
}
