//! The partitions that a session's next fetch reads, in round-robin order.

use std::collections::VecDeque;

use super::slab::PartId;

/// A queue whose entries have increasing keys, and can be removed by them.
///
/// A busy partition is added and removed for each batch, mostly at the ends. So a removal leaves a
/// gap, which costs far less than rebalancing a tree.
#[derive(Debug, Default)]
pub struct ReadQueue {
    /// The entries and the gaps, by key. Neither end is a gap, and at most half of all are.
    entries: VecDeque<(u64, Option<PartId>)>,
    gaps: usize,
    next_key: u64,
}

impl ReadQueue {
    /// Adds a partition at the back, and returns its key.
    pub fn push(&mut self, part: PartId) -> u64 {
        let key = self.next_key;
        self.next_key += 1;
        self.entries.push_back((key, Some(part)));
        key
    }

    /// Removes the entry with this key, which must be in the queue.
    pub fn remove(&mut self, key: u64) {
        let position = self.position_of(key);
        let entry = &mut self.entries[position];
        assert!(entry.0 == key && entry.1.is_some(), "{key} is not queued");
        entry.1 = None;
        self.gaps += 1;
        while self.entries.pop_front_if(|it| it.1.is_none()).is_some() {
            self.gaps -= 1;
        }
        while self.entries.pop_back_if(|it| it.1.is_none()).is_some() {
            self.gaps -= 1;
        }
        if 2 * self.gaps > self.entries.len() {
            self.entries.retain(|it| it.1.is_some());
            self.gaps = 0;
        }
    }

    /// Returns the entries whose keys are at least `key`.
    pub fn starting_at(&self, key: u64) -> impl Iterator<Item = (u64, PartId)> {
        let entries = self.entries.range(self.position_of(key)..);
        entries.filter_map(|(key, part)| Some((*key, (*part)?)))
    }

    /// Returns whether an entry has at least this key.
    pub fn reaches(&self, key: u64) -> bool {
        self.entries.back().is_some_and(|last| last.0 >= key)
    }

    pub fn len(&self) -> usize {
        self.entries.len() - self.gaps
    }

    fn position_of(&self, key: u64) -> usize {
        // The keys are consecutive, except where gaps have been dropped.
        let first = self.entries.front().map_or(key, |it| it.0);
        let guess = key.saturating_sub(first) as usize;
        if guess == 0 || self.entries.get(guess).is_some_and(|it| it.0 == key) {
            return guess;
        }
        self.entries.partition_point(|it| it.0 < key)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use thalweg_base::random::Random;

    #[test]
    fn the_queue_behaves_as_an_ordered_map_in_twice_its_space() {
        let mut random = Random::for_fuzz("read queue");
        let mut queue = ReadQueue::default();
        let mut model = BTreeMap::new();
        for slot in 0..3_000 {
            if let Some(key) = model.keys().nth(random.below(40) as usize).copied() {
                model.remove(&key);
                queue.remove(key);
            } else {
                let part = PartId {
                    slot,
                    generation: 0,
                };
                model.insert(queue.push(part), part);
            }

            let from = queue.next_key.saturating_sub(random.below(60));
            let expected = Vec::from_iter(model.range(from..).map(|it| (*it.0, *it.1)));
            assert_eq!(Vec::from_iter(queue.starting_at(from)), expected);
            assert_eq!(queue.reaches(from), !expected.is_empty());
            assert!(queue.entries.len() <= 2 * model.len());
        }
    }
}
