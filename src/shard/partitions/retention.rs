//! The retention clock of a shard. Shard 0 persists it in the metadata on behalf of all shards.

use crate::turn::Turn;
use thalweg_base::ShardId;
use thalweg_cluster::Command;
use thalweg_log::{ClockEvent, ClockEvidence, RetentionClock, RetentionTime, TimestampSampler};

/// The number of ticks (one minute) between saves of the retention clock, and between kernel
/// queries about a suspect wall clock.
const CLOCK_SAVE_TICKS: u64 = 12;

/// The clock that retention uses, and the evidence on whether a jump of the wall clock is right.
#[derive(Default)]
pub struct Retention {
    /// The clock, or `None` until the metadata is loaded.
    pub clock: Option<RetentionClock>,
    /// A check of a suspect wall clock against the timestamps of newly produced batches.
    pub sampler: Option<TimestampSampler>,
    /// Whether to ask the kernel at the end of this turn if the wall clock is synchronized.
    pub must_query_kernel: bool,
    /// Whether the kernel has reported the clock as synchronized since the last tick.
    pub is_kernel_synced: bool,
    ticks: u64,
}

/// The result of a tick.
pub struct ClockReading {
    pub time: RetentionTime,
    /// A jump of the wall clock that was noticed or confirmed.
    pub event: Option<ClockEvent>,
    /// The commands that persist the clock.
    pub saves: Vec<Command>,
}

impl Retention {
    /// Validates the wall clock against the evidence since the last tick, and reads the clock.
    pub fn tick(&mut self, turn: &Turn) -> Option<ClockReading> {
        self.ticks += 1;
        let clock = self.clock.as_mut()?;
        let evidence = ClockEvidence {
            kernel: std::mem::take(&mut self.is_kernel_synced),
            producers: self.sampler.map(|it| it.heard).unwrap_or_default(),
            peers: false,
        };
        let event = clock.check(turn.now, &evidence);
        let time = clock.read(turn.now);
        self.sampler = clock.sampler();
        let mut saves = Vec::new();
        if let Some(ClockEvent::Believed { .. }) = event {
            // The other shards get the new time through the metadata.
            saves.push(Command::NoteRetentionClock { at: turn.now.wall });
        }
        if self.ticks.is_multiple_of(CLOCK_SAVE_TICKS) {
            saves.extend(self.save(turn));
            self.must_query_kernel = self.sampler.is_some() && turn.shard_id == ShardId::ZERO;
        }
        Some(ClockReading { time, event, saves })
    }

    /// Returns the command that persists the clock, or `None` except on shard 0.
    pub fn save(&self, turn: &Turn) -> Option<Command> {
        let clock = self.clock.filter(|_| turn.shard_id == ShardId::ZERO)?;
        let at = clock.reached(turn.now.ticks);
        Some(Command::NoteRetentionClock { at })
    }
}
