//! A producer's position in its streams, and the offsets that it was acknowledged.
//!
//! A producer begins with all partitions of a lane. When they get different leaders it is split,
//! and each part sends the batches of its own partitions at their places in the lane's order. So a
//! split does not change when a record is due.

use std::collections::{BTreeSet, HashMap};

use super::LoadError;
use super::batch::Identity;
use super::error::may_pass;
use super::frame::Load;
use super::ledger::NOT_ACKNOWLEDGED;
use super::measure::Tally;
use super::replies::{Frame, Produced};
use super::route::{Global, Lane, Numbering, Turn};
use super::sender::{Job, stream_of};

/// The progress of one producing connection.
pub struct Places<'a> {
    pub lane: Lane,
    job: Job<'a>,
    /// The positions in one round of the lane at which this producer sends, ascending.
    turns: Vec<u64>,
    /// The number of its batches that were sent.
    sent: u64,
    /// The number of its batches that were answered.
    answers: u64,
    /// For each partition, the base offset of each batch in the order of their numbers.
    acknowledged: Vec<Vec<i64>>,
    /// The results in the response that is being read.
    results: Vec<Produced>,
}

impl<'a> Places<'a> {
    pub fn new(job: &Job<'a>, lane: Lane) -> Self {
        Self {
            lane,
            job: *job,
            turns: (0..job.route.round(lane)).collect(),
            sent: 0,
            answers: 0,
            acknowledged: vec![Vec::new(); job.plan.all_partitions() as usize],
            results: Vec::new(),
        }
    }

    /// The partitions that this producer sends to, ascending.
    pub fn partitions(&self) -> Vec<Global> {
        let all = self.turns.iter().map(|it| self.partition_at(*it));
        all.collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn partition_at(&self, position: u64) -> Global {
        self.job.route.turn(self.lane, position).partition
    }

    fn round(&self) -> u64 {
        self.job.route.round(self.lane)
    }

    /// The position in the lane of this producer's batch with this number.
    pub fn position(&self, batch: u64) -> u64 {
        let own = self.turns.len() as u64;
        batch / own * self.round() + self.turns[(batch % own) as usize]
    }

    /// The number of this producer's batches before a position in the lane.
    pub fn batches_before(&self, position: u64) -> u64 {
        let (rounds, rest) = (position / self.round(), position % self.round());
        rounds * self.turns.len() as u64 + self.turns.partition_point(|it| *it < rest) as u64
    }

    /// The number in the lane of this producer's record with this number.
    pub fn record_in_lane(&self, record: u64) -> u64 {
        let each = u64::from(self.job.cargo.records);
        self.position(record / each) * each + record % each
    }

    /// The batches in one request. A part of a lane has fewer, so that it fills as quickly.
    pub fn request_batches(&self) -> u64 {
        (self.job.request_batches(self.lane) * self.turns.len() as u64).div_ceil(self.round())
    }

    pub fn request_records(&self) -> u64 {
        self.request_batches() * u64::from(self.job.cargo.records)
    }

    /// How much of the lane's quota one request uses up. It includes the records that other parts
    /// of the lane send meanwhile, so that all parts end at about the same position.
    pub fn request_quota(&self) -> u64 {
        self.request_records() * self.round() / self.turns.len() as u64
    }

    pub fn next_load(&mut self) -> Load {
        let Turn { partition, number } = self.job.route.turn(self.lane, self.position(self.sent));
        self.sent += 1;
        let stream = stream_of(self.job.plan, self.lane.producer, partition);
        Load {
            partition,
            identity: Identity { stream, number },
        }
    }

    /// The places of a sender that continues after the last answer.
    pub fn again(&self) -> Self {
        Self {
            turns: self.turns.clone(),
            sent: self.answers,
            acknowledged: Vec::new(),
            results: Vec::new(),
            ..*self
        }
    }

    /// The number of batches that were answered.
    pub fn answers(&self) -> u64 {
        self.answers
    }

    /// Continues with the first batch that was not answered.
    pub fn rewind(&mut self) {
        self.sent = self.answers;
    }

    /// Moves some of the partitions, given in ascending order, to a new producer. Both continue
    /// with their first batch that was not answered.
    pub fn split_off(&mut self, partitions: &[Global]) -> Self {
        let unanswered = self.position(self.answers);
        let is_moved = |it: &u64| partitions.binary_search(&self.partition_at(*it)).is_ok();
        let mut part = Self::new(&self.job, self.lane);
        (part.turns, self.turns) = self.turns.iter().copied().partition(is_moved);
        assert!(!part.turns.is_empty() && !self.turns.is_empty());
        for at in partitions.iter().map(|it| *it as usize) {
            part.acknowledged[at] = std::mem::take(&mut self.acknowledged[at]);
        }
        for places in [&mut *self, &mut part] {
            places.answers = places.batches_before(unanswered);
            places.rewind();
        }
        part
    }

    /// Reads the response to the oldest request, and returns how many batches were accepted.
    ///
    /// If one batch is to be resent, none counts as answered. The whole request is resent then, and
    /// the leaders respond to the batches that they already have with the same offsets.
    pub fn read_answers(
        &mut self,
        frame: Frame<'_>,
        expected_id: i32,
        tally: &mut Tally<'_>,
    ) -> Result<u64, LoadError> {
        let plan = self.job.plan;
        self.results.clear();
        if frame.produced(Numbering::of(plan), |it| self.results.push(it))? != expected_id {
            return Err(LoadError::Reply("replies out of order"));
        }
        let mut errors = self.results.iter().map(|it| it.code).filter(|it| *it != 0);
        if let Some(code) = errors.find(|it| plan.follows() && may_pass(*it)) {
            let request = "Produce";
            return Err(LoadError::Refused { request, code });
        }
        let mut accepted = 0;
        for result in &self.results {
            let offsets = self.acknowledged.get_mut(result.partition as usize);
            let offsets = offsets.ok_or(LoadError::Reply(
                "an answer for a partition that was not asked",
            ))?;
            self.answers += 1;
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

    /// The acknowledged offsets of this producer's partitions, by stream.
    pub fn into_streams(mut self) -> HashMap<u32, Vec<i64>> {
        let partitions = self.partitions().into_iter();
        let stream = |partition| {
            let offsets = std::mem::take(&mut self.acknowledged[partition as usize]);
            (
                stream_of(self.job.plan, self.lane.producer, partition),
                offsets,
            )
        };
        partitions.map(stream).collect()
    }
}
