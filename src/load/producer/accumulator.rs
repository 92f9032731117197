//! Collects records in a batch for each partition, and decides when a request may go and what it
//! takes. Kafka's `RecordAccumulator` is the model. It has no I/O and no clock.
//!
//! Invariants: a partition's batches leave in the order of their records. A batch gets its position
//! when it first leaves, and never changes afterwards, so that brokers recognise its retry.

use std::collections::{BTreeSet, VecDeque};

use crate::payloads::LineOrder;
use crate::route::{GlobalPartition, Partitioner};
use crate::stamp::wrapped_us;
use thalweg_base::random::Random;

/// The limits of batches and requests.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The records of a full batch.
    pub batch_records: u32,
    pub request_batches: usize,
    /// The records of a request, which has at least one batch: `max.request.size`.
    pub request_records: u64,
    /// The records that may wait to be sent: `buffer.memory`.
    pub buffer_records: u64,
    pub linger_ns: u64,
    /// Whether only full batches are sent. They then linger for the others of their request.
    pub is_fixed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    pub partition: GlobalPartition,
    pub count: u32,
    /// The records at which the batch is full.
    pub capacity: u32,
    /// The due time of each record. Empty in a closed loop.
    pub due_us: Vec<u32>,
    /// The position of the first record in its stream, once the batch was sent.
    pub first: u64,
    /// The time of the first attempt.
    pub sent_ns: Option<u64>,
    /// The time from which the batch may be sent, or `None` while a fixed batch is not full.
    pub ready_ns: Option<u64>,
}

#[derive(Clone, Default)]
struct Partition {
    batches: VecDeque<Batch>,
    /// The index in `Accumulator::leaders`, or `None` while the leader is unknown.
    leader: Option<usize>,
    /// The number of records that have got a position.
    sent: u64,
    /// The same, with the records of the batches that were never sent.
    appended: u64,
}

#[derive(Clone, Default)]
struct Leader {
    /// The partitions that have a batch to send, by the time at which their first one is ready.
    waiting: BTreeSet<(u64, GlobalPartition)>,
    /// The number of partitions that it leads.
    partitions: usize,
}

pub struct Accumulator<'a> {
    limits: Limits,
    partitioner: &'a Partitioner,
    /// The payloads, which decide the capacity of each batch, and the stream of partition 0.
    lines: Option<(LineOrder<'a>, u32)>,
    random: Random,
    partitions: Vec<Partition>,
    leaders: Vec<Leader>,
    /// The number of records in all batches.
    buffered: u64,
    /// The partitioner's turn, and the records that its partition has got in that turn.
    turn: usize,
    turn_records: u32,
}

impl<'a> Accumulator<'a> {
    /// Creates an accumulator that starts at `turn` of the partitioner, and knows no leader.
    pub fn new(limits: Limits, partitioner: &'a Partitioner, turn: usize, seed: u64) -> Self {
        let last = partitioner.partitions().last().copied().unwrap_or(0);
        Self {
            limits,
            partitioner,
            lines: None,
            random: Random::with_seed(seed),
            partitions: vec![Partition::default(); last as usize + 1],
            leaders: Vec::new(),
            buffered: 0,
            turn,
            turn_records: 0,
        }
    }

    /// Fills batches by the lengths of `lines`, for the producer whose first stream is given.
    pub fn with_lines(self, lines: Option<LineOrder<'a>>, first_stream: u32) -> Self {
        Self {
            lines: lines.map(|it| (it, first_stream)),
            ..self
        }
    }

    /// Returns true if a batch that was sent must be sent again.
    pub fn has_retries(&self) -> bool {
        let mut oldest = self.partitions.iter().filter_map(|it| it.batches.front());
        oldest.any(|it| it.sent_ns.is_some())
    }

    /// Returns the partitions of `leader` that have a batch, in the order in which requests take
    /// them.
    pub fn waiting(&self, leader: usize) -> impl Iterator<Item = GlobalPartition> {
        self.leaders[leader].waiting.iter().map(|it| it.1)
    }

    pub fn is_empty(&self) -> bool {
        self.buffered == 0
    }

    pub fn is_full(&self) -> bool {
        self.buffered >= self.limits.buffer_records
    }

    pub fn set_leader(&mut self, partition: GlobalPartition, leader: Option<usize>) {
        if let Some(old) = self.partitions[partition as usize].leader {
            self.leaders[old].partitions -= 1;
        }
        if let Some(new) = leader {
            let count = self.leaders.len().max(new + 1);
            self.leaders.resize(count, Leader::default());
            self.leaders[new].partitions += 1;
        }
        self.update(partition, |it| it.leader = leader);
    }

    /// Marks the leader of all partitions of `leader` as unknown, and returns those partitions.
    pub fn forget_leader(&mut self, leader: usize) -> Vec<GlobalPartition> {
        let mut led = self.partitioner.partitions().to_vec();
        led.retain(|it| self.partitions[*it as usize].leader == Some(leader));
        for partition in &led {
            self.set_leader(*partition, None);
        }
        led
    }

    /// Returns the number of batches in a complete request to `leader`.
    pub fn request_batches(&self, leader: usize) -> usize {
        (self.leaders[leader].partitions).min(self.limits.request_batches)
    }

    /// Returns true if the batches of a complete request to `leader` are there.
    pub fn has_request(&self, leader: usize) -> bool {
        self.leaders[leader].waiting.len() >= self.request_batches(leader)
    }

    /// Appends a record of an open loop.
    pub fn append(&mut self, due_ns: u64) {
        let (limits, lines) = (self.limits, self.lines);
        let partition = self.next_partition();
        self.buffered += 1;
        self.update(partition, |it| {
            if it.open_batch().is_none() {
                it.batches.push_back(Batch {
                    partition,
                    capacity: capacity(limits, lines, partition, it.appended),
                    ready_ns: (!limits.is_fixed).then(|| due_ns.saturating_add(limits.linger_ns)),
                    ..Batch::default()
                });
            }
            it.appended += 1;
            let batch = it.batches.back_mut().expect("a batch is open");
            batch.due_us.push(wrapped_us(due_ns));
            batch.count += 1;
            if batch.count == batch.capacity {
                batch.ready_ns = Some(batch.ready_ns.map_or(due_ns, |ns| ns.min(due_ns)));
            }
        });
    }

    /// Appends a closed loop's full batch to the next partition, unless `is_unused` holds for its
    /// leader. Returns the number of new records.
    pub fn append_full(&mut self, now_ns: u64, is_unused: impl Fn(usize) -> bool) -> u64 {
        let partition = self.partitioner.at_turn(self.turn);
        self.turn += 1;
        if (self.partitions[partition as usize].leader).is_some_and(is_unused) {
            return 0;
        }
        let first = self.partitions[partition as usize].appended;
        let count = capacity(self.limits, self.lines, partition, first);
        self.partitions[partition as usize].appended += u64::from(count);
        let batch = Batch {
            partition,
            count,
            capacity: count,
            ready_ns: Some(now_ns),
            ..Batch::default()
        };
        self.update(partition, |it| it.batches.push_back(batch));
        self.buffered += u64::from(count);
        u64::from(count)
    }

    /// Returns how many records may become due before the caller looks for a full batch.
    pub fn records_until_full(&self) -> u32 {
        if self.spreads_records() {
            // The keys to come are unknown, so a full batch may be noticed this much later.
            return self.limits.batch_records.div_ceil(4);
        }
        let (index, partition) = (self.partitioner.at_turn(self.turn), self.sticky_partition());
        match partition.open_batch() {
            Some(batch) => batch.capacity - batch.count,
            None if self.limits.is_fixed => self.limits.batch_records,
            None => capacity(self.limits, self.lines, index, partition.appended),
        }
    }

    /// Returns the time from which a request to `leader` may go, if it has any batch.
    pub fn ready_ns(&self, leader: usize) -> Option<u64> {
        let (ready_ns, _) = *self.leaders[leader].waiting.first()?;
        if self.is_full() {
            Some(0)
        } else if self.limits.is_fixed && !self.has_request(leader) {
            Some(ready_ns.saturating_add(self.limits.linger_ns))
        } else {
            Some(ready_ns)
        }
    }

    /// Takes the batches of one request to `leader`, ordered by partition. As in Kafka, batches
    /// that are not ready yet go along with one that is.
    pub fn drain(&mut self, leader: usize, now_ns: u64) -> Vec<Batch> {
        let mut chosen = Vec::new();
        let mut records = 0;
        let waiting = self.leaders[leader].waiting.iter();
        for (_, partition) in waiting.take(self.limits.request_batches) {
            let count = u64::from(self.partitions[*partition as usize].batches[0].count);
            if records + count > self.limits.request_records && !chosen.is_empty() {
                break;
            }
            records += count;
            chosen.push(*partition);
        }
        self.buffered -= records;
        chosen.sort_unstable();
        let take = |partition| self.update(partition, |it| it.take(now_ns));
        chosen.into_iter().map(take).collect()
    }

    /// Puts a sent batch back before all others. Several must be put back with the newest first.
    pub fn retry(&mut self, mut batch: Batch) {
        self.buffered += u64::from(batch.count);
        batch.ready_ns = batch.sent_ns;
        self.update(batch.partition, |it| {
            let next = it.batches.front().filter(|it| it.sent_ns.is_some());
            assert!(next.is_none_or(|it| batch.first < it.first), "{batch:?}");
            it.batches.push_front(batch);
        });
    }

    /// Removes the batches that were never sent. They have no position, so they leave no gap.
    pub fn take_unsent(&mut self) -> Vec<Batch> {
        let mut unsent = Vec::new();
        for partition in self.partitioner.partitions() {
            self.update(*partition, |it| {
                let sent = it.batches.partition_point(|it| it.sent_ns.is_some());
                unsent.extend(it.batches.drain(sent..));
                it.appended = it.sent;
            });
        }
        self.buffered -= unsent.iter().map(|it| u64::from(it.count)).sum::<u64>();
        self.turn_records = 0;
        unsent
    }

    pub fn into_batches(self) -> impl Iterator<Item = Batch> {
        self.partitions.into_iter().flat_map(|it| it.batches)
    }

    fn spreads_records(&self) -> bool {
        self.partitioner.has_keys() && !self.limits.is_fixed
    }

    fn sticky_partition(&self) -> &Partition {
        &self.partitions[self.partitioner.at_turn(self.turn) as usize]
    }

    /// Chooses a record's partition. Without keys, a partition gets a full batch's worth of
    /// records, and then keeps its turn until its open batch is full or sent (KIP-794).
    fn next_partition(&mut self) -> GlobalPartition {
        if self.spreads_records() {
            return self.partitioner.of_random_key(&mut self.random);
        }
        if self.turn_records >= self.limits.batch_records
            && self.sticky_partition().open_batch().is_none()
        {
            self.turn += 1;
            self.turn_records = 0;
        }
        self.turn_records += 1;
        self.partitioner.at_turn(self.turn)
    }

    /// Changes a partition, and keeps its entry in `Leader::waiting` right.
    fn update<T>(&mut self, index: GlobalPartition, change: impl FnOnce(&mut Partition) -> T) -> T {
        let partition = &mut self.partitions[index as usize];
        let before = partition.entry();
        let result = change(partition);
        let after = partition.entry();
        if before != after {
            if let Some((leader, ready_ns)) = before {
                self.leaders[leader].waiting.remove(&(ready_ns, index));
            }
            if let Some((leader, ready_ns)) = after {
                self.leaders[leader].waiting.insert((ready_ns, index));
            }
        }
        result
    }
}

/// Returns the records of a full batch that begins at position `first` of `partition`.
fn capacity(
    limits: Limits,
    lines: Option<(LineOrder<'_>, u32)>,
    partition: GlobalPartition,
    first: u64,
) -> u32 {
    lines.map_or(limits.batch_records, |(lines, first_stream)| {
        lines.batch_records(first_stream + partition, first)
    })
}

impl Partition {
    /// Returns the leader, and the time at which the first batch is ready.
    fn entry(&self) -> Option<(usize, u64)> {
        Some((self.leader?, self.batches.front()?.ready_ns?))
    }

    /// Returns the batch that can still grow, if there is one.
    fn open_batch(&self) -> Option<&Batch> {
        let can_grow = |it: &&Batch| it.sent_ns.is_none() && it.count < it.capacity;
        self.batches.back().filter(can_grow)
    }

    fn take(&mut self, now_ns: u64) -> Batch {
        let mut batch = self.batches.pop_front().expect("the partition waits");
        if batch.sent_ns.is_none() {
            batch.sent_ns = Some(now_ns);
            batch.first = self.sent;
            self.sent += u64::from(batch.count);
        }
        batch
    }
}

#[cfg(test)]
mod tests;
