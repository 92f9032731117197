//! The events that a simulation has scheduled.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use thalweg_base::Ticks;

const SLOT_BITS: u32 = 24;

/// Events ordered by time, and for equal times by the order in which they were pushed. Events are
/// large, so the heap holds only their slots.
pub(super) struct EventQueue<T> {
    /// From the highest bits on, each key has the time, the count of pushes and the slot.
    heap: BinaryHeap<Reverse<u128>>,
    slots: Vec<Option<T>>,
    free: Vec<usize>,
    pushed: u64,
}

impl<T> EventQueue<T> {
    pub fn new() -> Self {
        Self {
            heap: BinaryHeap::new(),
            slots: Vec::new(),
            free: Vec::new(),
            pushed: 0,
        }
    }

    pub fn push(&mut self, time: Ticks, event: T) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.pushed += 1;
        assert!(slot < 1 << SLOT_BITS && self.pushed < 1 << (64 - SLOT_BITS));
        let order = self.pushed << SLOT_BITS | slot as u64;
        (self.heap).push(Reverse(u128::from(time.0) << 64 | u128::from(order)));
    }

    /// Returns the time of the first event.
    pub fn due_at(&self) -> Option<Ticks> {
        self.heap.peek().map(|key| Ticks((key.0 >> 64) as u64))
    }

    /// Removes the first event, unless it is due later than `until`.
    pub fn pop_until(&mut self, until: Ticks) -> Option<(Ticks, T)> {
        let time = self.due_at().filter(|time| *time <= until)?;
        let slot = self.heap.pop()?.0 as usize % (1 << SLOT_BITS);
        self.free.push(slot);
        Some((time, self.slots[slot].take()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_one_time_keep_their_order_when_slots_are_reused() {
        let mut queue = EventQueue::new();
        queue.push(Ticks(1), 'a');
        queue.push(Ticks(3), 'd');
        queue.push(Ticks(2), 'b');
        assert_eq!(queue.pop_until(Ticks(1)), Some((Ticks(1), 'a')));
        queue.push(Ticks(2), 'c');

        let due = std::iter::from_fn(|| queue.pop_until(Ticks(2)));

        assert_eq!(due.map(|(_, event)| event).collect::<String>(), "bc");
        assert_eq!(queue.due_at(), Some(Ticks(3)));
    }
}
