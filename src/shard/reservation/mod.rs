//! Memory that is charged to one of a shard's budgets for as long as a guard lives.
//!
//! Knows: byte counts.
//! Must not know: what they are for, or any limit.
//! May use: nothing else of `shard`.

use std::cell::Cell;
use std::rc::Rc;

/// The sum of a budget's live reservations.
#[derive(Debug, Default)]
pub struct ReservedTotal(Rc<Cell<usize>>);

/// Reserved bytes, which are released on drop. It cannot leave the shard's thread.
#[derive(Debug, Default)]
#[must_use = "the memory is released when this is dropped"]
pub struct Reservation {
    total: Rc<Cell<usize>>,
    bytes: usize,
}

impl ReservedTotal {
    pub fn bytes(&self) -> u64 {
        self.0.get() as u64
    }

    #[inline]
    pub fn reserve(&self, bytes: usize) -> Reservation {
        let total = self.0.clone();
        total.set(total.get() + bytes);
        Reservation { total, bytes }
    }
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn grow(&mut self, bytes: usize) {
        self.resize_part(0, bytes);
    }

    #[inline]
    pub fn shrink(&mut self, bytes: usize) {
        self.resize_part(bytes, 0);
    }

    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        self.resize_part(self.bytes, bytes);
    }

    /// Changes a part of the reservation from `before` to `after` bytes.
    #[inline]
    pub fn resize_part(&mut self, before: usize, after: usize) {
        assert!(self.bytes >= before, "more released than reserved");
        self.bytes = self.bytes - before + after;
        self.total.set(self.total.get() - before + after);
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        self.total.set(self.total.get() - self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_is_the_sum_of_the_live_reservations() {
        let total = ReservedTotal::default();
        let (mut first, second) = (total.reserve(10), total.reserve(5));

        first.resize_part(4, 7);

        assert_eq!((first.bytes(), total.bytes()), (13, 18));
        drop(first);
        assert_eq!(total.bytes(), 5);
        drop(second);
        assert_eq!(total.bytes(), 0);
    }

    #[test]
    #[should_panic(expected = "more released than reserved")]
    fn a_reservation_cannot_release_the_bytes_of_another() {
        let total = ReservedTotal::default();
        let _other = total.reserve(10);

        total.reserve(1).shrink(2);
    }
}
