//! Keeps the replies of one connection in the order of its requests, as the protocol demands.

use std::collections::VecDeque;

use bytes::Bytes;

/// The position of a request, and of its reply, in the order of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot(u64);

impl Slot {
    pub const FIRST: Self = Self(0);
    pub const LAST: Self = Self(u64::MAX);
}

/// The requests in flight of one connection, oldest first. Their replies may be ready in any order
/// and are sent in the order of the slots.
#[derive(Debug, Default)]
pub struct Slots {
    /// The oldest slot.
    first: u64,
    replies: VecDeque<Option<Vec<Bytes>>>,
}

impl Slots {
    /// Reserves the next slot, for a request that was just decoded.
    pub fn open(&mut self) -> Slot {
        self.replies.push_back(None);
        Slot(self.first + self.replies.len() as u64 - 1)
    }

    /// Stores the reply of `slot`.
    pub fn fill(&mut self, slot: Slot, reply: Vec<Bytes>) {
        assert!(slot.0 >= self.first, "a second reply to {slot:?}");
        let index = (slot.0 - self.first) as usize;
        assert!(self.replies[index].is_none(), "a second reply to {slot:?}");
        self.replies[index] = Some(reply);
    }

    /// Removes and returns the oldest reply, if it is ready.
    pub fn take_ready(&mut self) -> Option<Vec<Bytes>> {
        self.replies.front()?.as_ref()?;
        self.first += 1;
        self.replies.pop_front().flatten()
    }

    /// Returns the oldest slot whose reply has not been taken.
    pub fn oldest(&self) -> Slot {
        Slot(self.first)
    }

    /// Returns the number of requests whose replies have not been taken.
    pub fn len(&self) -> usize {
        self.replies.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_that_comes_early_waits_for_the_older_ones() {
        let mut slots = Slots::default();
        let (first, second) = (slots.open(), slots.open());
        let reply = |text: &'static str| vec![Bytes::from_static(text.as_bytes())];

        slots.fill(second, reply("second"));
        assert_eq!(slots.take_ready(), None);

        slots.fill(first, reply("first"));
        assert_eq!(slots.take_ready(), Some(reply("first")));
        assert_eq!(slots.take_ready(), Some(reply("second")));
        assert_eq!((slots.take_ready(), slots.len()), (None, 0));
    }
}
