//! The stages of one connection's Produce and Fetch requests, from the times of the shard's turns.
//!
//! Each change of stage charges the time since the last change to one stage, so the stages add up
//! to the total. Nothing here affects how a request is handled.

use std::collections::VecDeque;

use thalweg_base::stages::{ByStage, Stage, TimedApi};
use thalweg_base::{Span, Ticks};
use thalweg_cluster::Uuid;

use super::client_row::ClientRow;
use super::slots::Slot;

/// Requests are not timed while this many responses of their connection wait for the socket.
const SENDING_MAX: usize = 1_024;

/// The stages of one request so far. Instances are reused, so that a request allocates nothing.
#[derive(Debug, Default)]
pub struct Timing {
    pub(crate) api: TimedApi,
    /// The topic of the last result from an owning shard: its name, or else its id.
    pub(crate) topic: (String, Uuid),
    pub(crate) spans: ByStage<Span>,
    start: Ticks,
    stage: Stage,
    /// The time up to which `spans` account.
    pub(crate) until: Ticks,
}

impl Timing {
    /// Ends the current stage and begins `next`.
    #[inline]
    pub fn enter(&mut self, next: Stage, now: Ticks) {
        self.spans[self.stage].0 += now.since(self.until).0;
        (self.stage, self.until) = (next, now);
    }

    /// Charges time that an owning shard has measured to `stage` instead of the current one. It is
    /// cut to the time that is not accounted for, because the parts of a request overlap.
    #[inline]
    pub fn charge(&mut self, stage: Stage, span: Span, now: Ticks) {
        let span = span.min(now.since(self.until));
        self.spans[stage].0 += span.0;
        self.until = self.until + span;
    }

    pub fn stage(&self) -> Stage {
        self.stage
    }

    pub fn set_topic(&mut self, name: &str, id: Uuid) {
        self.topic.0.clear();
        self.topic.0.push_str(name);
        self.topic.1 = id;
    }

    pub(crate) fn total(&self) -> Span {
        self.until.since(self.start)
    }

    /// Returns the total without the wait that the client asked for.
    pub(crate) fn delay(&self) -> Span {
        Span(self.total().0.saturating_sub(self.spans[Stage::Wait].0))
    }
}

/// The timed requests of a connection. It exists only if metrics have a reader.
#[derive(Debug, Default)]
pub struct Timings {
    /// The connection's totals. They are here so that a request needs one check for both.
    pub client: ClientRow,
    /// The start of the requests in the receive buffer, and their time in `Stage::Throttle`.
    buffered: (Ticks, Span),
    /// The time from which the current pause for a quota is not accounted for.
    paused_since: Option<Ticks>,
    /// A pause during which no request was buffered. The next request has waited for it in the
    /// socket or in the client, where the broker cannot see it.
    pause_before_next: Span,
    /// The requests whose responses have not been handed to the driver, by slot.
    in_flight: VecDeque<(Slot, Box<Timing>)>,
    /// The responses being sent, each with the value of `sends_completed` that ends it.
    sending: VecDeque<(u64, Box<Timing>)>,
    sends_completed: u64,
}

impl Timings {
    /// Records the arrival of bytes. A receive starts only when no whole request is buffered, so
    /// this is the time of the last byte of all requests that are decoded before the next one.
    pub fn on_received(&mut self, now: Ticks, is_paused: bool) {
        let pause = self.pause_before_next;
        self.buffered = (Ticks(now.0.saturating_sub(pause.0)), pause);
        self.paused_since = is_paused.then_some(now);
    }

    pub fn on_paused(&mut self, now: Ticks) {
        self.paused_since = Some(now);
        self.client.set_paused(true, now);
    }

    /// Records the end of a pause for a quota. `has_request` means that a whole one is buffered.
    pub fn on_resumed(&mut self, now: Ticks, has_request: bool) {
        self.client.set_paused(false, now);
        let pause = now.since(self.paused_since.take().unwrap_or(now));
        if has_request {
            self.buffered.1.0 += pause.0;
        } else {
            self.pause_before_next.0 += pause.0;
        }
    }

    /// Records that a request of any API was decoded. Returns whether it can be timed.
    pub(crate) fn on_decoded(&mut self) -> bool {
        self.pause_before_next = Span(0);
        self.sending.len() < SENDING_MAX
    }

    /// Starts to time the request that was just decoded, in `Stage::Queue`.
    pub(crate) fn begin(&mut self, slot: Slot, api: TimedApi, mut timing: Box<Timing>) {
        let (start, throttled) = self.buffered;
        (timing.api, timing.stage) = (api, Stage::Queue);
        (timing.start, timing.until) = (start, start + throttled);
        timing.spans = ByStage::default();
        timing.spans[Stage::Throttle] = throttled;
        timing.set_topic("", Uuid::nil());
        self.in_flight.push_back((slot, timing));
    }

    pub fn get_mut(&mut self, slot: Slot) -> Option<&mut Timing> {
        let index = self.index_of(slot)?;
        Some(&mut self.in_flight[index].1)
    }

    /// Removes a request that gets no response (acks=0).
    pub(crate) fn remove(&mut self, slot: Slot) -> Option<Box<Timing>> {
        let index = self.index_of(slot)?;
        self.in_flight.remove(index).map(|(_, timing)| timing)
    }

    #[inline(always)]
    fn index_of(&self, slot: Slot) -> Option<usize> {
        // The slots are consecutive, unless requests of other APIs lie between them.
        let index = slot.distance_from(self.in_flight.front()?.0);
        if self.in_flight.get(index).is_some_and(|it| it.0 == slot) {
            return Some(index);
        }
        self.in_flight.binary_search_by_key(&slot, |it| it.0).ok()
    }

    /// Records that the responses before `next` were handed to the driver, which now has `sends`
    /// sends of this connection.
    pub fn on_sending(&mut self, next: Slot, sends: usize, now: Ticks) {
        let mut index = 0;
        while let Some((_, timing)) = self.in_flight.get(index).filter(|it| it.0 < next) {
            if timing.stage != Stage::EarlierResponses {
                // A request with acks=0 gives up its slot before it is complete.
                index += 1;
            } else if let Some((_, mut timing)) = self.in_flight.remove(index) {
                timing.enter(Stage::Socket, now);
                let last_send = self.sends_completed + sends as u64;
                self.sending.push_back((last_send, timing));
            }
        }
    }

    pub(crate) fn on_send_completed(&mut self) {
        self.sends_completed += 1;
    }

    /// Removes the oldest request whose response is sent.
    pub(crate) fn pop_sent(&mut self) -> Option<Box<Timing>> {
        let completed = self.sends_completed;
        let sent = self.sending.pop_front_if(|it| it.0 <= completed);
        sent.map(|(_, timing)| timing)
    }

    /// Removes a request of a closed connection whose response was ready. The others are not
    /// counted, because only their owning shards know what they were waiting for.
    pub(crate) fn pop_unsent(&mut self) -> Option<Box<Timing>> {
        if let Some((_, timing)) = self.sending.pop_front() {
            return Some(timing);
        }
        let mut rest = std::iter::from_fn(|| self.in_flight.pop_front()).map(|it| it.1);
        rest.find(|timing| timing.stage == Stage::EarlierResponses)
    }
}
