//! The rule for a group's status. Like Burrow's, it assesses recent commits and needs no threshold
//! for the lag.

use std::ops::RangeInclusive;

use thalweg_base::activity::GroupStatus;
use thalweg_base::{Span, Ticks};
use thalweg_log::Offset;

/// How long an offset may stand still while records wait, and how long a rewind is shown. Twice the
/// default commit interval of Kafka Streams.
const STATUS_WAIT: Span = Span::seconds(60);

/// The period over which the lowest and highest lag are taken. Lag rises between two commits, so
/// single samples show no trend.
const TREND_PERIOD: Span = Span::seconds(30);

/// What a round has found in any of a group's partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Findings {
    is_rewound: bool,
    is_stuck: bool,
}

/// A group's recent commits in one partition.
#[derive(Debug, Default)]
pub struct PartitionHistory {
    offset: Offset,
    /// The time since which there has been lag at this offset.
    waiting_since: Option<Ticks>,
}

/// A group's recent rewinds and total lags.
#[derive(Debug, Default)]
pub struct GroupHistory {
    rewound_at: Option<Ticks>,
    /// The start of the current period, and its lowest and highest lag.
    current: Option<(Ticks, RangeInclusive<u64>)>,
    /// The lags of the last three periods, oldest first.
    periods: [Option<RangeInclusive<u64>>; 3],
}

impl PartitionHistory {
    pub fn offset(&self) -> Offset {
        self.offset
    }

    /// Records a round's offset and lag, and adds what follows from them to `findings`.
    pub fn observe(
        &mut self,
        offset: Offset,
        lag: Option<u64>,
        now: Ticks,
        findings: &mut Findings,
    ) {
        findings.is_rewound |= offset < self.offset;
        let since = self.waiting_since.filter(|_| offset == self.offset);
        self.offset = offset;
        self.waiting_since = match lag {
            Some(0) => None,
            Some(_) => since.or(Some(now)),
            // A leader election does not end a stall.
            None => since,
        };
        let is_long = |since| now.since(since) >= STATUS_WAIT;
        findings.is_stuck |= self.waiting_since.is_some_and(is_long);
    }
}

impl GroupHistory {
    /// Records a round's findings and total lag, and returns the worst status that applies.
    pub fn assess(
        &mut self,
        findings: Findings,
        lag: Option<u64>,
        has_members: bool,
        now: Ticks,
    ) -> GroupStatus {
        if findings.is_rewound {
            self.rewound_at = Some(now);
        }
        match lag {
            Some(lag) => self.add_sample(lag, now),
            None => (self.current, self.periods) = Default::default(),
        }
        match (findings.is_stuck, has_members) {
            (true, true) => GroupStatus::Stalled,
            (true, false) => GroupStatus::Stopped,
            _ if lag.is_some_and(|lag| self.is_growing(lag)) => GroupStatus::FallingBehind,
            _ if (self.rewound_at).is_some_and(|at| now.since(at) < STATUS_WAIT) => {
                GroupStatus::Rewound
            }
            _ => GroupStatus::Ok,
        }
    }

    fn add_sample(&mut self, lag: u64, now: Ticks) {
        let has_ended = |(start, _): &mut (Ticks, _)| now.since(*start) >= TREND_PERIOD;
        if let Some((_, lags)) = self.current.take_if(has_ended) {
            self.periods.rotate_left(1);
            self.periods[2] = Some(lags);
        }
        let (_, lags) = self.current.get_or_insert((now, lag..=lag));
        *lags = lag.min(*lags.start())..=lag.max(*lags.end());
    }

    /// Returns true if the lag has risen over three periods by more than it varies within one, and
    /// has not fallen back since.
    fn is_growing(&self, lag: u64) -> bool {
        let [Some(first), Some(second), Some(third)] = &self.periods else {
            return false;
        };
        let rises = |from: &RangeInclusive<u64>, to: &RangeInclusive<u64>| {
            from.start() < to.start() && from.end() < to.end()
        };
        let is_apart = first.end() < third.start();
        rises(first, second) && rises(second, third) && is_apart && lag >= *third.start()
    }
}

#[cfg(test)]
#[path = "status_tests.rs"]
mod tests;
