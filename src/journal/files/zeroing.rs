//! Zeroing new files ahead of the tail, while write groups are small.
//!
//! Allocating a new file is instant, but the first write to each block then adds a file system
//! metadata write to our flush, so a small group takes up to 50% longer (`runtime::disk`). Writing
//! zeroes first avoids that, but costs as much bandwidth as the records. So zeroing stays just
//! ahead of the tail, and stops while groups are so large that their zeroes would take longer than
//! the metadata write. It waits for all other background I/O.
//!
//! A step must never overwrite a record: it starts past the tail, and writes that could overlap it
//! wait for it (`overlaps`).

use bytes::Bytes;

use crate::format::group::UNIT;
use crate::index::catalog::Tail;
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::{BlockPool, FileId};

/// 1/16 of a segment is zeroed ahead of the tail.
const AHEAD_SHARE: u64 = 16;

/// Zeroing starts 1/128 of a segment past the tail, so that the next groups need not wait for it.
const GAP_SHARE: u64 = 128;

/// A step is 1/512 of a segment: 256 KiB.
const STEP_SHARE: u64 = 512;

/// A step delays the groups in flight, so beside them it must cover at least 4 later ones.
const GROUPS_PER_STEP_MIN: u64 = 4;

/// Zeroing stops while the mean length of write groups is above this.
const GROUP_BYTES_MAX: u64 = 16 << 10;

/// The newest write group has a weight of 1/64 in that mean.
const MEAN_GROUPS: u64 = 64;

/// The position up to which a new file is zeroed.
#[derive(Clone, Copy, Debug)]
struct Front {
    file: FileId,
    at: u64,
}

#[derive(Debug)]
pub struct Zeroing {
    segment: u64,
    /// The open segment's file, if it may have blocks that were never written.
    open: Option<Front>,
    /// The zeroing progress of the next segment's file.
    next: Option<Front>,
    /// The start of the zeroing write in flight.
    in_flight: Option<Front>,
    /// The moving average of the write groups' length.
    group_bytes: u64,
    /// The tail position at which no zeroing was due. None is until the tail moves or a file is
    /// added.
    settled: Option<u32>,
    zeroes: Bytes,
    /// The tail position at the last step.
    stepped_at: u32,
    /// Whether the disk has a quota, which a burst of zeroes would use up.
    has_quota: bool,
}

/// A write of zeroes.
pub struct Step {
    pub file: FileId,
    pub at: Position,
    pub data: Bytes,
}

impl Zeroing {
    /// Creates the state for segments of `segment` bytes. `open` is the open segment's file, any
    /// part of which may never have been written.
    pub fn new(segment: ByteCount, open: FileId) -> Self {
        Self {
            segment: segment.0,
            open: Some(Front { file: open, at: 0 }),
            next: None,
            in_flight: None,
            group_bytes: 0,
            settled: None,
            zeroes: Bytes::new(),
            stepped_at: 0,
            has_quota: false,
        }
    }

    /// Registers the newly allocated `file` as that of the next segment.
    pub fn ready(&mut self, file: FileId) {
        self.next = Some(Front { file, at: 0 });
        self.settled = None;
    }

    /// Forgets the next segment's file after it was released.
    pub fn withdrawn(&mut self) {
        self.next = None;
    }

    /// Switches to the next segment's file.
    pub fn on_roll(&mut self) {
        self.open = self.next.take();
        self.settled = None;
    }

    pub fn on_group(&mut self, length: ByteCount, has_quota: bool) {
        self.has_quota = has_quota;
        self.group_bytes = (self.group_bytes * (MEAN_GROUPS - 1) + length.0) / MEAN_GROUPS;
    }

    /// Returns the next zeroing write, if one is due; call `ended` when it completes. `is_writing`
    /// tells whether groups are in flight.
    #[inline]
    pub fn next(&mut self, tail: Tail, is_writing: bool, pool: &BlockPool) -> Option<Step> {
        let is_settled = self.settled == Some(tail.at);
        if self.in_flight.is_some() || is_settled || self.group_bytes > GROUP_BYTES_MAX {
            return None;
        }
        let (step, gap) = (self.share(STEP_SHARE), self.share(GAP_SHARE));
        if is_writing && step < GROUPS_PER_STEP_MIN * self.group_bytes.max(UNIT as u64) {
            return None;
        }
        if self.has_quota && u64::from(tail.at.abs_diff(self.stepped_at)) < step * 2 / 3 {
            return None;
        }
        let (segment, at) = (self.segment, u64::from(tail.at));
        let ahead = segment / AHEAD_SHARE;
        let open = self.open.as_mut().and_then(|front| {
            front.at = front.at.max(at + gap);
            (front.at < segment.min(at + ahead)).then_some(front)
        });
        let next = self.next.as_mut();
        let next = next.filter(|front| segment - at + front.at < ahead);
        let Some(front) = open.or(next) else {
            self.settled = Some(tail.at);
            return None;
        };
        let length = step.min(segment - front.at) as usize;
        let begun = *front;
        front.at += length as u64;
        (self.in_flight, self.stepped_at) = (Some(begun), tail.at);
        Some(Step {
            file: begun.file,
            at: Position(begun.at),
            data: self.zeroes(pool).slice(..length),
        })
    }

    /// Returns the segment size divided by `parts`, rounded up to whole I/O units.
    fn share(&self, parts: u64) -> u64 {
        (self.segment / parts).next_multiple_of(UNIT as u64)
    }

    fn zeroes(&mut self, pool: &BlockPool) -> &Bytes {
        if self.zeroes.is_empty() {
            let length = self.share(STEP_SHARE) as usize;
            let mut block = pool.take(ByteCount(length as u64));
            block.spare()[..length].fill(0);
            block.advance(length);
            self.zeroes = block.freeze();
        }
        &self.zeroes
    }

    pub fn ended(&mut self) {
        self.in_flight = None;
    }

    /// Stops zeroing the file whose step failed. If the device is faulty, record writes will report
    /// it.
    pub fn failed(&mut self) {
        let Some(step) = self.in_flight.take() else {
            return;
        };
        let is_other = |front: &Front| front.file != step.file;
        self.open = self.open.filter(is_other);
        self.next = self.next.filter(is_other);
    }

    /// Returns whether a zeroing write in flight could overlap the groups sealed before `tail`, or
    /// the footer after them. Those must not be written until it completes.
    pub fn overlaps(&self, tail: Tail) -> bool {
        let Some(step) = self.in_flight else {
            return false;
        };
        if self.next.is_some_and(|next| next.file == step.file) {
            return false;
        }
        step.file != tail.file || u64::from(tail.at) > step.at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Sequence;

    const OPEN: FileId = FileId(7);
    const NEXT: FileId = FileId(8);
    const GAP: u64 = 1 << 20;
    const SEGMENT: u64 = GAP * GAP_SHARE;
    const AHEAD: u64 = SEGMENT / AHEAD_SHARE;

    fn tail(file: FileId, at: u64) -> Tail {
        Tail {
            segment: 1,
            file,
            at: at as u32,
            sequence: Sequence(1),
            previous_sum: 0,
        }
    }

    /// Runs all due steps and returns the zeroed ranges.
    fn steps(zeroing: &mut Zeroing, tail: Tail) -> Vec<(FileId, u64, u64)> {
        let mut all: Vec<(FileId, u64, u64)> = Vec::new();
        while let Some(step) = zeroing.next(tail, false, &BlockPool::default()) {
            assert!(
                zeroing.next(tail, false, &BlockPool::default()).is_none(),
                "two"
            );
            assert!(!zeroing.overlaps(tail));
            assert!(step.data.iter().all(|byte| *byte == 0));
            let end = step.at.0 + step.data.len() as u64;
            match all.last_mut() {
                Some((file, _, until)) if (*file, *until) == (step.file, step.at.0) => *until = end,
                _ => all.push((step.file, step.at.0, end)),
            }
            zeroing.ended();
        }
        all
    }

    #[test]
    fn zeroing_stays_just_ahead_of_the_tail_and_continues_in_the_next_file() {
        let mut zeroing = Zeroing::new(ByteCount(SEGMENT), OPEN);

        assert_eq!(steps(&mut zeroing, tail(OPEN, 0)), [(OPEN, GAP, AHEAD)]);
        assert_eq!(steps(&mut zeroing, tail(OPEN, 4096)).len(), 1);
        assert_eq!(steps(&mut zeroing, tail(OPEN, 8192)), []);
        // The device was busy for long.
        let late = SEGMENT - 3 * GAP;
        zeroing.ready(NEXT);
        assert_eq!(
            steps(&mut zeroing, tail(OPEN, late)),
            [(OPEN, late + GAP, SEGMENT), (NEXT, 0, AHEAD - 3 * GAP)]
        );
        zeroing.on_roll();
        assert_eq!(
            steps(&mut zeroing, tail(NEXT, 4096)),
            [(NEXT, AHEAD - 3 * GAP, AHEAD + GAP / 4)]
        );
    }

    #[test]
    fn zeroing_stops_under_large_groups_and_resumes_under_small_ones() {
        let mut zeroing = Zeroing::new(ByteCount(SEGMENT), OPEN);
        let mut steps_after = |length| {
            (0..4 * MEAN_GROUPS).for_each(|_| zeroing.on_group(ByteCount(length), false));
            steps(&mut zeroing, tail(OPEN, 0))
        };

        assert_eq!(steps_after(2 * GROUP_BYTES_MAX), []);
        assert_eq!(steps_after(GROUP_BYTES_MAX / 2), [(OPEN, GAP, AHEAD)]);
    }

    #[test]
    fn a_recycled_file_is_not_zeroed() {
        let mut zeroing = Zeroing::new(ByteCount(SEGMENT), OPEN);

        zeroing.on_roll();

        assert_eq!(steps(&mut zeroing, tail(NEXT, 0)), []);
    }

    #[test]
    fn after_a_restart_zeroing_resumes_past_the_tail() {
        let mut zeroing = Zeroing::new(ByteCount(SEGMENT), OPEN);
        let at = 40 * GAP + 4096;

        assert_eq!(
            steps(&mut zeroing, tail(OPEN, at)),
            [(OPEN, at + GAP, at + AHEAD)]
        );
    }

    #[test]
    fn zeroing_of_a_file_stops_after_a_failure() {
        let mut zeroing = Zeroing::new(ByteCount(SEGMENT), OPEN);
        let end = tail(OPEN, SEGMENT - 4096);
        zeroing.ready(NEXT);
        assert!(zeroing.next(end, false, &BlockPool::default()).is_some());

        zeroing.failed();

        assert_eq!(steps(&mut zeroing, end), []);
        assert!(!zeroing.overlaps(end));
        zeroing.on_roll();
        assert_eq!(steps(&mut zeroing, tail(NEXT, 0)), []);
    }

    #[test]
    fn writes_that_could_overlap_zeroing_in_flight_are_held_back() {
        let pool = BlockPool::default();
        let mut zeroing = Zeroing::new(ByteCount(SEGMENT), OPEN);
        let step = zeroing.next(tail(OPEN, 0), false, &pool).expect("a step");

        assert!(!zeroing.overlaps(tail(OPEN, step.at.0)));
        assert!(zeroing.overlaps(tail(OPEN, step.at.0 + 4096)));
        zeroing.on_roll();
        assert!(zeroing.overlaps(tail(NEXT, 0)), "a footer could");
        zeroing.ended();
        assert!(!zeroing.overlaps(tail(NEXT, 0)));

        zeroing.ready(NEXT);
        let step = zeroing.next(tail(OPEN, SEGMENT - 4096), false, &pool);
        assert_eq!(step.map(|step| step.file), Some(NEXT));
        assert!(!zeroing.overlaps(tail(OPEN, SEGMENT)), "the next file's");
        zeroing.on_roll();
        assert!(zeroing.overlaps(tail(NEXT, 4096)));
    }
}
