//! What the shards of a device share about its writes: how fast one can be, and how many shards
//! write, so that idle ones get no share of its flushes.
//!
//! A shard reports a window's groups at its first write in the next window, and reads the sums of
//! the window before. Each counter has its window's number in the upper half, so none is reset.

use thalweg_base::Span;
use thalweg_runtime::{SharedCounter, SharedCounters};

const COUNT_BITS: u32 = 32;
const COUNT_MASK: i64 = (1 << COUNT_BITS) - 1;

/// One shard's access to the counts of its device.
#[derive(Debug, Default)]
pub struct WriterCount {
    /// For even and odd windows, the groups of all shards and those of the busiest.
    groups: [[SharedCounter; 2]; 2],
}

impl WriterCount {
    pub fn new(counters: &SharedCounters, device: usize) -> Self {
        let names = ["device.groups", "device.groups_max"];
        let groups = [0, 1].map(|parity| names.map(|it| counters.get(it, 2 * device + parity)));
        Self { groups }
    }

    /// Reports the `groups` of the window before `window`. Returns the groups of all shards over
    /// those of the busiest, which is at least 1.
    pub fn note(&self, window: u64, groups: u64) -> f64 {
        let tag = |window: u64| ((window << COUNT_BITS) as i64) & i64::MAX;
        let [sum, max] = &self.groups[(window % 2) as usize];
        sum.raise_to(tag(window));
        sum.add(groups as i64);
        max.raise_to(tag(window) + groups as i64);

        let before = window.wrapping_sub(1);
        let [sum, max] = self.groups[(before % 2) as usize].each_ref().map(|it| {
            let value = Some(it.get()).filter(|it| it & !COUNT_MASK == tag(before));
            value.map_or(0, |it| it & COUNT_MASK)
        });
        (sum as f64 / max.max(1) as f64).max(1.0)
    }
}

/// The shortest time that a write has taken on a device, without and with a flush.
///
/// A shard that starts to write while others keep the device busy may never see a fast write.
#[derive(Debug, Default)]
pub struct FastestWrite {
    /// `i64::MAX` less the nanoseconds, because a counter starts at 0 and can only be raised.
    inverted: [SharedCounter; 2],
}

impl FastestWrite {
    pub fn new(counters: &SharedCounters, device: usize) -> Self {
        let inverted = [0, 1].map(|it| counters.get("device.fastest_write", 2 * device + it));
        Self { inverted }
    }

    /// Notes a write, and returns the shortest time of its kind.
    #[inline]
    pub fn note(&self, took: Span, is_flushed: bool) -> Span {
        let counter = &self.inverted[usize::from(is_flushed)];
        let fastest = Span((i64::MAX - counter.get()) as u64);
        if took < fastest {
            counter.raise_to(i64::MAX - took.0 as i64);
        }
        fastest.min(took)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_count_by_their_groups_and_only_while_they_write() {
        let counters = SharedCounters::default();
        let shards = [0; 4].map(|device| WriterCount::new(&counters, device));
        for (shard, groups) in shards.iter().zip([400, 400, 200, 0]) {
            assert_eq!(shard.note(7, groups), 1.0);
        }

        assert_eq!(shards[0].note(8, 400), 2.5);
        assert_eq!(shards[0].note(9, 400), 1.0);
        assert_eq!(shards[1].note(12, 0), 1.0);
    }
}
