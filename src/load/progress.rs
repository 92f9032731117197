//! A producer's position in its streams, and its acknowledged offsets.
//!
//! A producer starts with all partitions of a lane. If they move to different leaders it is split,
//! and each part keeps its batches' positions in the lane's order. A split therefore does not
//! change when a record is due.

use std::collections::{BTreeSet, HashMap};

use super::LoadError;
use super::batch::BatchId;
use super::error::is_retriable_code;
use super::frame::NextBatch;
use super::ledger::NOT_ACKNOWLEDGED;
use super::measure::Tally;
use super::reader::Reader;
use super::responses::{Frame, Produced};
use super::route::{BatchSlot, GlobalPartition, Lane, Numbering};
use super::sender::Job;

/// The progress of one producing connection.
pub struct LaneProgress<'a> {
    pub lane: Lane,
    job: Job<'a>,
    /// The positions in one round of the lane at which this producer sends, ascending.
    slots: Vec<u64>,
    /// The number of batches sent.
    sent: u64,
    /// The number of batches that have received a response.
    completed: u64,
    /// For each partition, the base offset of each batch in the order of their numbers.
    acknowledged: Vec<Vec<i64>>,
    /// The results in the response that is being read.
    results: Vec<Produced>,
}

impl<'a> LaneProgress<'a> {
    pub fn new(job: &Job<'a>, lane: Lane) -> Self {
        Self {
            lane,
            job: *job,
            slots: (0..job.route.round(lane)).collect(),
            sent: 0,
            completed: 0,
            acknowledged: vec![Vec::new(); job.plan.all_partitions() as usize],
            results: Vec::new(),
        }
    }

    /// Returns the partitions that this producer sends to, ascending.
    pub fn partitions(&self) -> Vec<GlobalPartition> {
        let all = self.slots.iter().map(|it| self.partition_at(*it));
        all.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the id of the stream of batches from this producer to `partition`.
    pub fn stream_of(&self, partition: GlobalPartition) -> u32 {
        self.lane.producer * self.job.plan.all_partitions() as u32 + partition
    }

    fn partition_at(&self, position: u64) -> GlobalPartition {
        self.job.route.slot(self.lane, position).partition
    }

    fn round(&self) -> u64 {
        self.job.route.round(self.lane)
    }

    /// Converts this producer's batch number to a position in the lane.
    pub fn position(&self, batch: u64) -> u64 {
        let count = self.slots.len() as u64;
        batch / count * self.round() + self.slots[(batch % count) as usize]
    }

    /// Returns the number of this producer's batches before `position` in the lane.
    pub fn batches_before(&self, position: u64) -> u64 {
        let (rounds, rest) = (position / self.round(), position % self.round());
        rounds * self.slots.len() as u64 + self.slots.partition_point(|it| *it < rest) as u64
    }

    /// Converts this producer's record number to the lane's record number.
    pub fn record_in_lane(&self, record: u64) -> u64 {
        let each = u64::from(self.job.batches.records);
        self.position(record / each) * each + record % each
    }

    /// Returns the batches per request. A split lane has fewer, so that requests fill equally fast.
    pub fn request_batches(&self) -> u64 {
        (self.job.request_batches(self.lane) * self.slots.len() as u64).div_ceil(self.round())
    }

    pub fn request_records(&self) -> u64 {
        self.request_batches() * u64::from(self.job.batches.records)
    }

    /// Returns how much of the lane's quota one request uses. Includes the records that other parts
    /// of a split lane send meanwhile, so that all parts end at about the same position.
    pub fn request_quota(&self) -> u64 {
        self.request_records() * self.round() / self.slots.len() as u64
    }

    pub fn next_batch(&mut self) -> NextBatch {
        let BatchSlot { partition, number } =
            self.job.route.slot(self.lane, self.position(self.sent));
        self.sent += 1;
        let stream = self.stream_of(partition);
        NextBatch {
            partition,
            identity: BatchId { stream, number },
        }
    }

    /// Returns a copy for the sending thread, positioned at the first batch without a response.
    pub fn for_sender(&self) -> Self {
        Self {
            slots: self.slots.clone(),
            sent: self.completed,
            acknowledged: Vec::new(),
            results: Vec::new(),
            ..*self
        }
    }

    /// Returns the number of batches that have received a response.
    pub fn completed(&self) -> u64 {
        self.completed
    }

    /// Rewinds to the first batch without a response.
    pub fn rewind(&mut self) {
        self.sent = self.completed;
    }

    /// Moves `partitions`, which must be sorted, to a new producer. Both resume at their first
    /// batch without a response.
    pub fn split_off(&mut self, partitions: &[GlobalPartition]) -> Self {
        let resume_at = self.position(self.completed);
        let is_moved = |it: &u64| partitions.binary_search(&self.partition_at(*it)).is_ok();
        let mut part = Self::new(&self.job, self.lane);
        (part.slots, self.slots) = self.slots.iter().copied().partition(is_moved);
        assert!(!part.slots.is_empty() && !self.slots.is_empty());
        for at in partitions.iter().map(|it| *it as usize) {
            part.acknowledged[at] = std::mem::take(&mut self.acknowledged[at]);
        }
        for progress in [&mut *self, &mut part] {
            progress.completed = progress.batches_before(resume_at);
            progress.rewind();
        }
        part
    }

    /// Reads the response to the oldest request, and returns how many batches were accepted.
    ///
    /// If any batch must be retried, none counts as completed. The whole request is resent, and
    /// leaders acknowledge duplicates with their original offsets.
    pub fn read_response(
        &mut self,
        reader: &mut Reader,
        expected_id: i32,
        tally: &mut Tally<'_>,
    ) -> Result<u64, LoadError> {
        let frame = Frame::begin(reader, self.job.encoding);
        let frame = frame.map_err(LoadError::socket("awaiting a reply"))?;
        let plan = self.job.plan;
        self.results.clear();
        if frame.produced(Numbering::of(plan), |it| self.results.push(it))? != expected_id {
            return Err(LoadError::Reply("replies out of order"));
        }
        let mut errors = self.results.iter().map(|it| it.code).filter(|it| *it != 0);
        if let Some(code) = errors.find(|it| plan.follows() && is_retriable_code(*it)) {
            let request = "Produce";
            return Err(LoadError::Refused { request, code });
        }
        let mut accepted = 0;
        for result in &self.results {
            let offsets = self.acknowledged.get_mut(result.partition as usize);
            let offsets = offsets.ok_or(LoadError::Reply(
                "a result for a partition that was not in the request",
            ))?;
            self.completed += 1;
            if result.code == 0 {
                accepted += 1;
                offsets.push(result.base_offset);
            } else {
                tally.error(result.code);
                offsets.push(NOT_ACKNOWLEDGED);
            }
        }
        Ok(accepted)
    }

    /// Returns the acknowledged offsets of this producer's partitions, by stream.
    pub fn into_streams(mut self) -> HashMap<u32, Vec<i64>> {
        let partitions = self.partitions().into_iter();
        let stream = |partition| {
            let offsets = std::mem::take(&mut self.acknowledged[partition as usize]);
            (self.stream_of(partition), offsets)
        };
        partitions.map(stream).collect()
    }
}
