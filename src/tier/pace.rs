//! Paces the building of objects beside producers.
//!
//! A build reads, copies and checksums on the shard's core, and its upload takes CPU and bandwidth.
//! Without a pause, a backlog would do that at the disk's full speed. So beside producers it gets a
//! fixed rate, plus twice what the shard writes, with which it outruns any producers.

use thalweg_base::{Span, Ticks};

const BYTES_PER_SECOND: i64 = 64 << 20;
const WRITTEN_FACTOR: i64 = 2;
/// Unused credit accumulates up to this many bytes, or what the last writes have earned.
const CREDIT_MAX: i64 = 512 << 10;

/// The bytes that the builder may read.
#[derive(Debug, Default)]
pub(super) struct BuildPace {
    credit: i64,
    /// The time and the journal's written bytes at the last call.
    seen: (Ticks, u64),
}

impl BuildPace {
    /// Returns when to ask again, unless the next read may start now. `written_bytes` is the
    /// journal's total, or `None` if its disk has no producers.
    pub fn wait(&mut self, written_bytes: Option<u64>, now: Ticks) -> Option<Ticks> {
        let Some(written_bytes) = written_bytes else {
            self.credit = 0;
            return None;
        };
        let (at, before) = std::mem::replace(&mut self.seen, (now, written_bytes));
        let elapsed = now.since(at).min(Span::seconds(1)).0 as i64;
        let is_recent = elapsed < Span::seconds(1).0 as i64;
        let written = written_bytes.saturating_sub(before) as i64 * i64::from(is_recent);
        let timed = self.credit + elapsed * BYTES_PER_SECOND / 1_000_000_000;
        self.credit = timed.min(CREDIT_MAX.max(self.credit)) + WRITTEN_FACTOR * written;
        let debt = u64::try_from(-self.credit).ok().filter(|it| *it > 0)?;
        Some(now + Span(1 + debt * 1_000_000_000 / BYTES_PER_SECOND as u64))
    }

    pub fn on_read(&mut self, bytes: usize) {
        self.credit -= bytes as i64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the MiB that a builder reads in a second, beside so many written MiB.
    fn read_beside(written_mib: Option<u64>) -> usize {
        let (mut pace, mut now, mut reads) = (BuildPace::default(), Ticks(0), 0);
        while now.0 < Span::seconds(1).0 {
            let written = written_mib.map(|it| (it << 20) * now.0 / Span::seconds(1).0);
            now = pace.wait(written, now).unwrap_or_else(|| {
                pace.on_read(512 << 10);
                reads += 1;
                now + Span::micros(250)
            });
        }
        reads / 2
    }

    #[test]
    fn a_backlog_is_slow_beside_few_records_and_outruns_many() {
        assert!((64..=70).contains(&read_beside(Some(1))));
        assert!((800..=900).contains(&read_beside(Some(400))));
        assert_eq!(read_beside(None), 2_000);
    }
}
