//! What a run reports to its caller while it runs.

use std::time::Duration;

use super::latencies::Latencies;
use super::measure::RecordTimes;
use super::replay::Replay;

/// The progress of a run, for its observer.
#[derive(Debug)]
pub struct Tick {
    pub since_begun: Duration,
    pub measuring: bool,
    pub produced_records: u64,
    pub produced_bytes: u64,
    pub consumed_records: u64,
    pub consumed_bytes: u64,
    /// Latencies since the last tick.
    pub recent: Option<Latencies>,
}

/// Callbacks for a run's progress, used for example to sample the broker around the measurement.
pub trait Observer {
    fn stage(&mut self, _what: &str) {}
    /// Returns whether the warm-up may end. It is asked every second, from the plan's time on.
    fn is_warm(&mut self) -> bool {
        true
    }
    /// Returns whether the run must end early. It is asked every 10 ms while the run waits for its
    /// load, its start or its readers. The run then still verifies and cleans up.
    fn is_interrupted(&mut self) -> bool {
        false
    }
    fn measuring_begins(&mut self) {}
    fn tick(&mut self, _tick: &Tick) {}
    /// Receives the producers' and the consumers' latencies of about one second, and its end since
    /// the measurement began. Either may be empty; a second in which both are is skipped.
    fn second_measured(&mut self, _at: Duration, _acknowledged: &Latencies, _received: &Latencies) {
    }
    /// Receives the times of the records that were sampled since the last call, with
    /// `Plan::samples_records`.
    fn records_sampled(&mut self, _records: &[RecordTimes]) {}
    fn measuring_ends(&mut self) {}
    /// Empties the broker's caches before each read of `Plan::replays`. The broker may be
    /// restarted at its address.
    ///
    /// # Errors
    /// Any error ends the run.
    fn before_replay(&mut self) -> std::io::Result<()> {
        Ok(())
    }
    /// Receives the result of such a read.
    fn replayed(&mut self, _replay: &Replay) {}
}
