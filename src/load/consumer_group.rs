//! State shared by the members of one consumer group in a run: who has joined, whether reading has
//! started, and the position in each partition.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use super::consumer::PartitionCursor;
use super::group_setup::TopicIds;
use super::ledger::{Deliveries, RecordRange};
use super::route::GlobalPartition;
use super::{GroupProtocol, Plan};
use thalweg_client::lock;

pub struct ConsumerGroup {
    pub name: String,
    pub topics: Arc<TopicIds>,
    /// The records that a share group has got. It has no positions.
    deliveries: Option<Mutex<Deliveries>>,
    membership: Mutex<Membership>,
    /// Whether members may read. They wait until all have joined, so that a run without a rebalance
    /// has one generation.
    is_open: AtomicBool,
    /// The current owner's position in each partition. One of another part is beyond any end.
    positions: Vec<AtomicI64>,
    /// The end of each partition and the records to read before, once they are known.
    ends: OnceLock<(Vec<i64>, u64)>,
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
    /// How many partitions the coordinator has assigned to each member.
    partitions: Vec<usize>,
}

impl Membership {
    fn new(members: u32) -> Self {
        Self {
            generations: vec![None; members as usize],
            newest: None,
            rebalances: 0,
            partitions: vec![0; members as usize],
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
    pub fn new(
        name: String,
        plan: &Plan,
        topics: Arc<TopicIds>,
        cursors: &[PartitionCursor],
    ) -> Self {
        let mut positions = vec![i64::MAX; plan.all_partitions() as usize];
        for cursor in cursors {
            positions[cursor.partition as usize] = cursor.next;
        }
        Self {
            name,
            topics,
            deliveries: (plan.group_protocol == GroupProtocol::Share).then(Mutex::default),
            membership: Mutex::new(Membership::new(plan.consumers)),
            is_open: AtomicBool::new(false),
            positions: positions.into_iter().map(AtomicI64::new).collect(),
            ends: OnceLock::new(),
            is_released: AtomicBool::new(false),
        }
    }

    pub fn joined(&self, member: u32, generation: i32, count: usize) {
        lock(&self.membership).joined(member, generation, count);
    }

    /// Records that the coordinator has assigned `partitions` to `member` in `epoch`. It does not
    /// tell the number of members, so the group is whole once they share all partitions.
    pub fn assigned(&self, member: u32, epoch: i32, partitions: &[GlobalPartition], plan: &Plan) {
        let mut membership = lock(&self.membership);
        membership.partitions[member as usize] = partitions.len();
        let counts = &membership.partitions;
        let busy = counts.iter().filter(|it| **it > 0).count();
        let is_whole = counts.iter().sum::<usize>() as u64 >= plan.all_partitions()
            && busy >= counts.len().min(plan.partitions as usize);
        let members = if is_whole { counts.len() } else { 0 };
        let mut epoch = epoch;
        if plan.group_protocol == GroupProtocol::Share {
            // A member whose assignment stays the same need not get the group's new epoch.
            epoch = membership
                .generations
                .iter()
                .flatten()
                .copied()
                .fold(epoch, i32::max);
            membership
                .generations
                .iter_mut()
                .flatten()
                .for_each(|it| *it = epoch);
        }
        membership.joined(member, epoch, members);
    }

    pub fn on_delivered(&self, ranges: Vec<RecordRange>) {
        if let Some(deliveries) = &self.deliveries {
            let mut deliveries = lock(deliveries);
            ranges.into_iter().for_each(|it| deliveries.add(it));
        }
    }

    pub fn take_deliveries(&self) -> Deliveries {
        let taken = self
            .deliveries
            .as_ref()
            .map(|it| std::mem::take(&mut *lock(it)));
        taken.unwrap_or_default()
    }

    fn distinct_deliveries(&self) -> Option<u64> {
        self.deliveries.as_ref().map(|it| lock(it).distinct)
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

    /// Sets the final end offsets. The group is done when it has read up to them, and a share
    /// group when it has got `records` different ones.
    pub fn finish_at(&self, ends: &[i64], records: u64) {
        let _ = self.ends.set((ends.to_vec(), records));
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

    /// Returns a number that changes whenever the group reads new records.
    pub fn progress(&self) -> u64 {
        let positions = self
            .positions
            .iter()
            .map(|it| it.load(Ordering::Relaxed) as u64);
        self.distinct_deliveries()
            .unwrap_or_else(|| positions.fold(0, u64::wrapping_add))
    }

    pub fn is_done(&self) -> bool {
        let Some((ends, records)) = self.ends.get() else {
            return false;
        };
        let positions = self.positions.iter().map(|it| it.load(Ordering::Relaxed));
        match self.distinct_deliveries() {
            Some(distinct) => distinct >= *records,
            None => positions.zip(ends).all(|(at, end)| at >= *end),
        }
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
        let plan = Plan {
            partitions: 3,
            ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
        };
        let group = ConsumerGroup::new("g".into(), &plan, Arc::default(), &[cursor(0), cursor(2)]);

        group.finish_at(&[7, 9, 5], 2);
        assert!(!group.is_done());
        group.set_position(0, 7);

        assert!(group.is_done() && group.is_over());
    }
}
