//! Keeps the replies of one connection in the order of its requests, as the protocol demands.

use std::collections::VecDeque;

use bytes::Bytes;

/// The position of a request, and of its reply, in the order of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Slot(u64);

impl Slot {
    pub const FIRST: Self = Self(0);
    pub const LAST: Self = Self(u64::MAX);

    /// Returns how many slots lie from `earlier` up to this one.
    pub fn distance_from(self, earlier: Self) -> usize {
        self.0.saturating_sub(earlier.0) as usize
    }
}

/// The requests in flight of one connection, oldest first. Their replies may be ready in any order
/// and are sent in the order of the slots.
#[derive(Debug, Default)]
pub struct Slots {
    /// The slot of the first of `replies`.
    first: u64,
    replies: VecDeque<Option<Vec<Bytes>>>,
    /// The ready replies of the `copied_count` slots before `first`, which are sent as one piece.
    copied: Vec<u8>,
    copied_count: usize,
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

    /// Stores a copy of the reply of `slot`. Replies that become ready in order share one buffer.
    #[inline]
    pub fn fill_with_copy(&mut self, slot: Slot, reply: &[u8]) {
        if slot.0 != self.first {
            return self.fill(slot, vec![Bytes::copy_from_slice(reply)]);
        }
        let oldest = self.replies.pop_front();
        assert!(matches!(oldest, Some(None)), "a second reply to {slot:?}");
        self.first += 1;
        self.copied.extend_from_slice(reply);
        self.copied_count += 1;
    }

    /// Removes and returns the oldest reply if it is ready, with those that share its buffer.
    #[inline]
    pub fn take_ready(&mut self) -> Option<Vec<Bytes>> {
        if std::mem::take(&mut self.copied_count) > 0 {
            return Some(vec![std::mem::take(&mut self.copied).into()]);
        }
        self.replies.front()?.as_ref()?;
        self.first += 1;
        self.replies.pop_front().flatten()
    }

    /// Returns the oldest slot whose reply has not been taken.
    pub fn oldest(&self) -> Slot {
        Slot(self.first - self.copied_count as u64)
    }

    /// Returns the number of requests whose replies have not been taken.
    pub fn len(&self) -> usize {
        self.copied_count + self.replies.len()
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

    #[test]
    fn copied_replies_that_are_ready_in_order_share_one_buffer() {
        let mut slots = Slots::default();
        let [a, b, c, d] = [(); 4].map(|()| slots.open());

        slots.fill_with_copy(a, b"a");
        slots.fill_with_copy(d, b"d");
        slots.fill_with_copy(b, b"b");
        slots.fill_with_copy(c, b"c");

        assert_eq!((slots.len(), slots.oldest()), (4, a));
        let pieces = std::iter::from_fn(|| slots.take_ready()).flatten();
        assert_eq!(Vec::from_iter(pieces), ["abc", "d"]);
    }
}
