//! A core's timer, built on ring timeouts.

use super::ring::{Deadline, Ring, Tag};
use thalweg_base::Ticks;

/// The timeouts armed in the ring. A later deadline leaves an earlier timeout to fire spuriously,
/// so postponing the deadline in every turn costs no system call.
pub(super) struct Timer {
    armed: Vec<Armed>,
    numbers: u64,
}

struct Armed {
    number: u64,
    at: Ticks,
    /// The timespec that the kernel reads at submission.
    _until: Box<Deadline>,
}

impl Timer {
    pub(super) fn new() -> Self {
        Self {
            armed: Vec::new(),
            numbers: 0,
        }
    }

    /// Makes sure that the core wakes at `next` at the latest.
    #[inline]
    pub(super) fn set(&mut self, ring: &mut Ring, next: Option<Ticks>) {
        // Each timeout is earlier than those that were armed before it.
        if let Some(next) = next
            && self.armed.last().is_none_or(|armed| next < armed.at)
        {
            self.arm(ring, next);
        }
    }

    fn arm(&mut self, ring: &mut Ring, next: Ticks) {
        self.numbers += 1;
        let until = Deadline::new(next);
        // SAFETY: the box lives until the timeout has fired.
        unsafe { ring.timeout(&until, Tag::Timer(self.numbers)) };
        self.armed.push(Armed {
            number: self.numbers,
            at: next,
            _until: until,
        });
    }

    pub(super) fn fired(&mut self, number: u64) {
        self.armed.retain(|armed| armed.number != number);
    }
}
