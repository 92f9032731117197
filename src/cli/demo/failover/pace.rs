//! Computes throughput and unavailability gaps from acknowledgement times.

use std::time::{Duration, Instant};

/// An acknowledgement to a producer.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    pub at: Instant,
    /// The producer's cumulative count of acknowledged records.
    pub records: u64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Pace {
    /// The longest time between two acknowledgements of one producer.
    pub gap: Duration,
    /// The longest gap before the kill, as a baseline.
    pub gap_before: Duration,
    /// Records per second, of all producers, before the kill.
    pub before: f64,
    /// Records per second in the second half of the time after the kill, when failover is complete.
    pub after: f64,
    pub records: u64,
}

impl Pace {
    pub fn new(producers: &[Vec<Ack>], killed: Instant) -> Self {
        let firsts = producers.iter().filter_map(|acks| acks.first());
        let lasts = producers.iter().filter_map(|acks| acks.last());
        let begun = firsts.map(|ack| ack.at).max().unwrap_or(killed);
        let ended = lasts.clone().map(|ack| ack.at).min().unwrap_or(killed);
        let again = killed + ended.saturating_duration_since(killed) / 2;
        Self {
            gap: longest_gap(producers, |_| true),
            gap_before: longest_gap(producers, |end| end <= killed),
            before: rate(producers, begun, killed),
            after: rate(producers, again, ended),
            records: lasts.map(|ack| ack.records).sum(),
        }
    }
}

/// Returns the longest gap between acknowledgements whose end time satisfies `counts`.
fn longest_gap(producers: &[Vec<Ack>], counts: impl Fn(Instant) -> bool) -> Duration {
    let pairs = producers.iter().flat_map(|acks| acks.windows(2));
    let pairs = pairs.filter(|pair| counts(pair[1].at));
    let gaps = pairs.map(|pair| pair[1].at - pair[0].at);
    gaps.max().unwrap_or_default()
}

/// Returns the acknowledged records per second between `from` and `to`.
fn rate(producers: &[Vec<Ack>], from: Instant, to: Instant) -> f64 {
    let until = |acks: &[Ack], moment| {
        let count = acks.partition_point(|ack| ack.at <= moment);
        count.checked_sub(1).map_or(0, |last| acks[last].records)
    };
    let counts = producers.iter();
    let counts = counts.map(|acks| until(acks, to).saturating_sub(until(acks, from)));
    let seconds = to.saturating_duration_since(from).as_secs_f64();
    counts.sum::<u64>() as f64 / seconds.max(1e-9)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_is_that_of_one_producer_and_the_rates_are_of_all() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let acks = |times: &[u64]| {
            let acks = (1..).zip(times);
            acks.map(|(count, ms)| Ack {
                at: at(*ms),
                records: count * 10,
            })
            .collect::<Vec<_>>()
        };
        let producers = [
            acks(&[0, 100, 200, 600, 700, 800, 900, 1_000]),
            acks(&[0, 100, 200, 300, 400, 500, 600, 700, 800, 900, 1_000]),
        ];

        let pace = Pace::new(&producers, at(200));

        assert_eq!(pace.gap, Duration::from_millis(400));
        assert_eq!(pace.gap_before, Duration::from_millis(100));
        assert_eq!((pace.before.round(), pace.after.round()), (200.0, 200.0));
        assert_eq!(pace.records, 190);
    }
}
