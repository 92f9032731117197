//! The floor of latency at a fixed rate: a bare writer on the brokers' disk.
//!
//! Data is due every millisecond, and all that is due goes out in one write, as in group commit.
//! Latency counts from the due time, so a stall shows in every millisecond that it delayed.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use thalweg_load::Latencies;

use super::device::{ALIGN_BYTES, O_DIRECT, O_DSYNC};
use crate::base::statistics::Percentiles;
use crate::brokers::settle::settle;

const TICK: Duration = Duration::from_millis(1);
/// The most ticks in one write, which bounds the buffer.
const WRITE_TICKS_MAX: u64 = 64;

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FloorKind {
    /// Flushed direct writes to new space, which also make the file system commit its journal.
    Fresh,
    /// Flushed direct writes to space that was written before. The floor of a flushed topic.
    Overwritten,
    /// Appends to the page cache. The floor of a relaxed topic.
    PageCache,
}

/// One measurement of a bare writer.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Floor {
    pub kind: FloorKind,
    pub megabytes_per_second: f64,
    pub seconds: f64,
    pub latency_us: Percentiles,
}

#[derive(Clone, Copy)]
struct Schedule {
    tick_bytes: u64,
    ticks: u64,
}

impl Floor {
    /// Measures each kind for `seconds`, with a file in `dir`, each once the disk is idle.
    pub fn measure_all(dir: &Path, bytes_per_second: f64, seconds: f64) -> io::Result<Vec<Self>> {
        let schedule = Schedule {
            tick_bytes: (bytes_per_second * TICK.as_secs_f64()).ceil().max(1.0) as u64,
            ticks: (seconds / TICK.as_secs_f64()).ceil() as u64,
        };
        let direct = unnamed_file(dir, O_DIRECT | O_DSYNC)?;
        let measure = |kind, file: &File| {
            settle(dir, 0);
            let latencies = schedule.run(|bytes, at| file.write_all_at(bytes, at))?;
            Ok::<_, io::Error>(Self {
                kind,
                megabytes_per_second: bytes_per_second / 1e6,
                seconds,
                latency_us: Percentiles::of(&latencies),
            })
        };
        let fresh = measure(FloorKind::Fresh, &direct)?;
        let overwritten = measure(FloorKind::Overwritten, &direct)?;
        drop(direct);
        let cached = measure(FloorKind::PageCache, &unnamed_file(dir, 0)?)?;
        settle(dir, 0);
        Ok(vec![fresh, overwritten, cached])
    }
}

/// Creates a file and unlinks it, so that its gigabytes are freed even if loadgen is killed.
fn unnamed_file(dir: &Path, flags: i32) -> io::Result<File> {
    let path = dir.join(format!("loadgen-floor-{}", std::process::id()));
    let mut options = File::options();
    let file = options.write(true).create_new(true).custom_flags(flags);
    let opened = file.open(&path);
    // A file system that refuses direct I/O may have created the file nevertheless.
    let removed = fs::remove_file(&path);
    opened.and_then(|file| removed.map(|()| file))
}

impl Schedule {
    /// Returns the whole blocks that hold the data of `ticks`. A partly filled block is written
    /// again with the next data, so the file grows at exactly the given rate.
    fn blocks(self, ticks: Range<u64>) -> Range<u64> {
        let block = ALIGN_BYTES as u64;
        let start = ticks.start * self.tick_bytes / block * block;
        start..(ticks.end * self.tick_bytes).next_multiple_of(block)
    }

    /// Calls `write` with the data that is due and its position. Returns each tick's latency.
    fn run(self, mut write: impl FnMut(&[u8], u64) -> io::Result<()>) -> io::Result<Latencies> {
        let capacity = (WRITE_TICKS_MAX * self.tick_bytes) as usize + 3 * ALIGN_BYTES;
        // The content is not zero, which a virtual disk might skip.
        let buffer = vec![0x5a_u8; capacity];
        let aligned = &buffer[buffer.as_ptr().align_offset(ALIGN_BYTES)..];
        let due_at = |tick: u64| Duration::from_nanos(tick * TICK.as_nanos() as u64);
        let (begun, mut done, mut latencies) = (Instant::now(), 0, Latencies::default());
        while done < self.ticks {
            thread::sleep(due_at(done).saturating_sub(begun.elapsed()));
            let due = (begun.elapsed().as_nanos() / TICK.as_nanos()) as u64 + 1;
            let end = due.min(done + WRITE_TICKS_MAX).min(self.ticks);
            let blocks = self.blocks(done..end);
            let length = (blocks.end - blocks.start) as usize;
            write(&aligned[..length], blocks.start)?;
            let now = begun.elapsed();
            for tick in done..end {
                latencies.saturating_record(now.saturating_sub(due_at(tick)).as_nanos() as u64);
            }
            done = end;
        }
        Ok(latencies)
    }
}

impl fmt::Display for FloorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fresh => "flushed, to new space",
            Self::Overwritten => "flushed, overwriting",
            Self::PageCache => "to the page cache",
        })
    }
}

impl fmt::Display for Floor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a bare writer at {:.1} MB/s for {} s, {}: {}",
            self.megabytes_per_second,
            self.seconds,
            self.kind,
            self.latency_us.line()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEDULE: Schedule = Schedule {
        tick_bytes: 5_500,
        ticks: 200,
    };

    #[test]
    fn writes_are_aligned_leave_no_gap_and_are_not_early() {
        let (begun, mut end) = (Instant::now(), 0);

        let latencies = SCHEDULE.run(|bytes, at| {
            for number in [bytes.as_ptr().addr(), bytes.len(), at as usize] {
                assert!(number.is_multiple_of(ALIGN_BYTES), "{number}");
            }
            assert!(at <= end, "{at} after {end}");
            end = at + bytes.len() as u64;
            Ok(())
        });

        assert_eq!(latencies.unwrap().len(), 200);
        assert_eq!(end, (200 * 5_500_u64).next_multiple_of(4_096));
        assert!(begun.elapsed() >= 199 * TICK);
    }

    #[test]
    fn one_slow_write_counts_for_all_the_data_that_it_delayed() {
        let mut stall = Some(150 * TICK);

        let latencies = SCHEDULE.run(|_, _| {
            thread::sleep(stall.take().unwrap_or_default());
            Ok(())
        });

        let median_ns = latencies.unwrap().value_at_quantile(0.5);
        assert!(median_ns >= 45_000_000, "{median_ns}");
    }
}
