//! State shared by the members of one consumer group in a run: who has joined, whether reading has
//! started, and the position in each partition.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Mutex, OnceLock};

use super::consumer::PartitionCursor;
use super::route::GlobalPartition;
use thalweg_client::lock;

pub struct ConsumerGroup {
    pub name: String,
    membership: Mutex<Membership>,
    /// Whether members may read. They wait until all have joined, so that a run without a rebalance
    /// has one generation.
    is_open: AtomicBool,
    /// The current owner's position in each partition.
    positions: Vec<AtomicI64>,
    /// The end of each partition, once it is known.
    ends: OnceLock<Vec<i64>>,
    /// Whether members should stop waiting for missing records.
    is_released: AtomicBool,
}

/// The generation that each member has joined.
#[derive(Debug)]
struct Membership {
    /// The latest generation of each member, by member index.
    generations: Vec<Option<i32>>,
    /// The latest generation; `None` until all members have been in the same one.
    newest: Option<i32>,
    rebalances: u64,
}

impl Membership {
    fn new(members: u32) -> Self {
        Self {
            generations: vec![None; members as usize],
            newest: None,
            rebalances: 0,
        }
    }

    /// Records that `member` has joined `generation`, which has `count` members.
    fn joined(&mut self, member: u32, generation: i32, count: usize) {
        if let Some(slot) = self.generations.get_mut(member as usize) {
            *slot = Some(generation);
        }
        match self.newest {
            Some(newest) if generation > newest => {
                self.newest = Some(generation);
                self.rebalances += 1;
            }
            Some(_) => {}
            None => {
                let all_in = self.generations.iter().all(|it| *it == Some(generation));
                if all_in && count == self.generations.len() {
                    self.newest = Some(generation);
                }
            }
        }
    }
}

impl ConsumerGroup {
    pub fn new(name: String, members: u32, cursors: &[PartitionCursor]) -> Self {
        let positions = cursors.iter().map(|it| AtomicI64::new(it.next));
        Self {
            name,
            membership: Mutex::new(Membership::new(members)),
            is_open: AtomicBool::new(false),
            positions: positions.collect(),
            ends: OnceLock::new(),
            is_released: AtomicBool::new(false),
        }
    }

    pub fn joined(&self, member: u32, generation: i32, count: usize) {
        lock(&self.membership).joined(member, generation, count);
    }

    /// Returns true once all members have been in the same generation.
    pub fn is_settled(&self) -> bool {
        lock(&self.membership).newest.is_some()
    }

    /// Returns the number of rebalances since the group first had all its members.
    pub fn rebalances(&self) -> u64 {
        lock(&self.membership).rebalances
    }

    pub fn open(&self) {
        self.is_open.store(true, Ordering::Relaxed);
    }

    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Sets the final end offsets. The group is done when it has read up to them.
    pub fn finish_at(&self, ends: &[i64]) {
        let _ = self.ends.set(ends.to_vec());
    }

    pub fn has_ends(&self) -> bool {
        self.ends.get().is_some()
    }

    pub fn set_position(&self, partition: GlobalPartition, next: i64) {
        if let Some(position) = self.positions.get(partition as usize) {
            position.store(next, Ordering::Relaxed);
        }
    }

    pub fn position(&self, partition: GlobalPartition) -> i64 {
        let position = self.positions.get(partition as usize);
        position.map_or(0, |it| it.load(Ordering::Relaxed))
    }

    /// Returns the sum of all positions, used to detect stalled consumers.
    pub fn progress(&self) -> i64 {
        let positions = self.positions.iter();
        positions.map(|it| it.load(Ordering::Relaxed)).sum()
    }

    pub fn is_done(&self) -> bool {
        let positions = || self.positions.iter().map(|it| it.load(Ordering::Relaxed));
        (self.ends.get()).is_some_and(|ends| positions().zip(ends).all(|(at, end)| at >= *end))
    }

    pub fn release(&self) {
        self.is_released.store(true, Ordering::Relaxed);
    }

    /// Returns true if the members may exit.
    pub fn is_over(&self) -> bool {
        self.is_released.load(Ordering::Relaxed) || self.is_done()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebalances_are_counted_from_the_first_generation_with_all_members() {
        let mut membership = Membership::new(2);

        membership.joined(0, 1, 1);
        membership.joined(0, 2, 2);
        assert_eq!(membership.newest, None);
        membership.joined(1, 2, 2);
        assert_eq!((membership.newest, membership.rebalances), (Some(2), 0));
        membership.joined(1, 3, 2);
        membership.joined(0, 3, 2);

        assert_eq!((membership.newest, membership.rebalances), (Some(3), 1));
    }

    #[test]
    fn an_unknown_member_keeps_the_group_from_settling() {
        let mut membership = Membership::new(1);

        membership.joined(0, 4, 2);

        assert_eq!(membership.newest, None);
    }

    #[test]
    fn a_group_is_done_when_every_partition_is_read_to_its_end() {
        let cursor = |partition| PartitionCursor {
            partition,
            next: 5,
            end: i64::MAX,
        };
        let group = ConsumerGroup::new("g".into(), 1, &[cursor(0), cursor(1)]);

        group.finish_at(&[7, 5]);
        assert!(!group.is_done());
        group.set_position(0, 7);

        assert!(group.is_done() && group.is_over());
    }
}
