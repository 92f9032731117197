//! A core's event loop: collect events, run each shard, execute its actions, and sleep.
//!
//! Only `Machine::handle` makes decisions; `gather`, `perform` and `idle` do the I/O.
//! `tests/tidy` keeps this loop short, because the simulator does not cover logic placed here.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::core::Core;
use super::error::RunError;
use super::ring::Until;
use super::watchdog::Watchdog;
use crate::event::Event;
use crate::machine::Machine;
use crate::system;
use thalweg_base::Span;

/// A turn ends after this many events, or once it has taken this long.
const TURN_EVENTS_MAX: u64 = 256;
const TURN_SPAN_MAX: Span = Span::micros(300);

/// Number of events between clock reads within a turn.
const EVENTS_PER_CLOCK_READ: u64 = 8;

impl<M: Machine> Core<M> {
    /// Runs the shards until all have stopped, and returns their largest exit code.
    pub(super) fn run(self) -> Result<u8, RunError> {
        let executor = self.ring.executor();
        let task = pin!(self.run_loop());
        if let Some(executor) = executor {
            return executor.block_on(task);
        }
        match task.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(ended) => ended,
            Poll::Pending => unreachable!("only an external executor suspends the loop"),
        }
    }

    async fn run_loop(mut self) -> Result<u8, RunError> {
        let timeouts = self
            .shards
            .iter()
            .filter_map(|it| it.machine.stall_timeout());
        let watchdog = Watchdog::start(self.number, timeouts.min(), self.bell.clone())?;
        self.arm_doorbell();
        for local in 0..self.shards.len() {
            self.inboxes.put(local, Event::Started);
        }
        while self.shards.iter().any(|shard| shard.stopped.is_none()) {
            watchdog.note_progress();
            self.gather();
            self.take_turns()?;
            let metrics_at = self.publish_metrics();
            self.set_timer(metrics_at);
            if self.is_busy() {
                self.ring.enter(Until::Submitted).await?;
            } else {
                self.sleep().await?;
            }
        }
        drop(watchdog);
        self.shut_down().await
    }

    fn take_turns(&mut self) -> Result<(), RunError> {
        for local in 0..self.shards.len() {
            if self.shards[local].stopped.is_some() {
                self.inboxes.clear(local);
            } else if !self.inboxes.is_empty_for(local) {
                self.take_turn(local)?;
            }
        }
        self.send_bundles();
        Ok(())
    }

    /// Runs one turn of a shard: handles its events and executes its actions.
    fn take_turn(&mut self, local: usize) -> Result<(), RunError> {
        let now = system::now();
        let mut events = 0;
        let shard = &mut self.shards[local];
        while let Some(event) = self.inboxes.next(local) {
            shard.machine.handle(now, event, &mut self.actions);
            events += 1;
            let check = events % EVENTS_PER_CLOCK_READ == 0;
            let late = check && system::ticks().since(now.ticks) > TURN_SPAN_MAX;
            if late || events == TURN_EVENTS_MAX {
                break;
            }
        }
        shard.machine.end_turn(now, &mut self.actions);
        self.perform(local)?;
        if let Some(stats) = self.stats.of(self.shards[local].id) {
            stats.note_events(events);
            self.shards[local].metrics_stale = self.stats.is_read();
        }
        Ok(())
    }
}
