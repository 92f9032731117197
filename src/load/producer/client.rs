//! One producer: moves due records to its accumulator, and ready batches to their leaders.

mod failover;
mod transactional;

use mio::{Registry, Token};

use super::accumulator::{Accumulator, Limits};
use super::connection::Connection;
use super::results::Recorder;
use super::schedule::Schedule;
use crate::batch_pool::BatchEncoder;
use crate::burst::Bursts;
use crate::follow::IN_FLIGHT_MAX;
use crate::measure::Phase;
use crate::plan::REQUEST_BYTES_MAX;
use crate::route::Numbering;
use crate::sender::{Job, producer_id};
use crate::{Batching, LoadError, Workload};
use failover::LeaderSearch;
use transactional::Transactional;

/// The default `buffer.memory` of Kafka's producer. Records that do not fit stay due.
const BUFFER_BYTES: u64 = 32 << 20;
/// How many requests for each leader a closed loop prepares while it waits for a slow one.
const REQUESTS_AHEAD: u64 = 64;
/// The poll token of a connection is its producer's first token plus the index of its leader.
pub const TOKENS_PER_PRODUCER: usize = 1 << 16;

pub struct Producer<'a> {
    job: Job<'a>,
    number: u32,
    registry: &'a Registry,
    first_token: usize,
    accumulator: Accumulator<'a>,
    encoder: BatchEncoder<'a>,
    /// Every broker that has led one of the partitions, by its index in the accumulator.
    leaders: Vec<Leader<'a>>,
    searches: Vec<LeaderSearch>,
    transactional: Option<Transactional>,
    /// The due times of an open loop. `None` also while no records are due.
    schedule: Option<Schedule>,
    /// How many more records may enter the accumulator in this phase.
    allowance: u64,
    /// When `advance` must be called, if no socket has an event before.
    pub wake_ns: u64,
}

struct Leader<'a> {
    id: i32,
    connection: Option<Connection<'a>>,
    /// The maximum of requests in flight. A closed loop sends no new batches if it is 0.
    window: usize,
}

impl<'a> Producer<'a> {
    /// Connects producer `number` to the leaders. It sends nothing before `enter`.
    pub fn new(
        job: &Job<'a>,
        number: u32,
        registry: &'a Registry,
        first_token: usize,
    ) -> Result<Self, LoadError> {
        let turn = job.partitioner.first_turn(number, job.plan.producers);
        let seed = job.plan.seed ^ (u64::from(number) << 32);
        let transactional = Transactional::start(job, number)?;
        let id = match &transactional {
            Some(it) => Some(it.coordinator.producer),
            None => producer_id(job)?,
        };
        let accumulator = Accumulator::new(limits(job), job.partitioner, turn, seed);
        let first_stream = Numbering::of(job.plan).stream(number, 0);
        let mut producer = Self {
            job: *job,
            number,
            registry,
            first_token,
            accumulator: accumulator.with_lines(job.batches.lines, first_stream),
            encoder: job.batches.encoder(id),
            transactional,
            leaders: Vec::new(),
            searches: Vec::new(),
            schedule: None,
            allowance: 0,
            wake_ns: 0,
        };
        producer.connect()?;
        Ok(producer)
    }

    /// Returns true if nothing is left to send or in flight in this phase.
    pub fn is_idle(&self) -> bool {
        let mut connections = self.leaders.iter().flat_map(|it| &it.connection);
        self.allowance == 0
            && self.accumulator.is_empty()
            && connections.all(Connection::is_idle)
            && self.transactional.iter().all(|it| it.transaction.is_idle())
    }

    /// Allows one more request, for a run that sends one at a time.
    pub fn allow_request(&mut self) {
        let partitions = self.job.partitioner.partitions().len() as u64;
        let batches = partitions.min(self.job.request_batches().into());
        self.allowance = batches * u64::from(self.job.batches.records);
        self.wake_ns = 0;
    }

    pub fn enter(&mut self, phase: Phase, now_ns: u64, recorder: &mut Recorder<'_>) {
        self.wake_ns = 0;
        if matches!(phase, Phase::Drain | Phase::Stop) {
            let unsent = self.accumulator.take_unsent();
            let schedule = self.schedule.take();
            let allowance = std::mem::take(&mut self.allowance);
            if let Some(schedule) = schedule.filter(|_| phase == Phase::Stop) {
                for batch in &unsent {
                    recorder.on_abandoned(self.number, batch, now_ns);
                }
                for (ns, count) in schedule.waits(self.job.shared.stopped_ns(), allowance) {
                    recorder.on_unacknowledged(ns, count);
                }
            }
        } else if self.job.plan.workload != Workload::EndToEnd {
            let quota = self.job.quota.filter(|_| phase == Phase::Measure);
            // A fixed batch that the previous phase has begun can only be sent once it is full.
            let rest = match self.job.plan.batching {
                Batching::Fixed => self.accumulator.records_until_full() % self.job.batches.records,
                Batching::Java | Batching::Librdkafka => 0,
            };
            self.allowance = quota.map_or(u64::MAX, |it| it + u64::from(rest));
            let start = |rate| self.start_schedule(rate, phase, now_ns);
            self.schedule = self.schedule.or(self.job.rate.map(start));
        }
    }

    fn start_schedule(&self, rate: u64, phase: Phase, now_ns: u64) -> Schedule {
        let (plan, number) = (self.job.plan, self.number);
        match (Bursts::of(plan), self.job.shared.bursts()) {
            (_, Some((bursts, start_ns))) if phase == Phase::Measure => Schedule::of_bursts(
                bursts,
                bursts.count(plan.length),
                number,
                plan.producers,
                start_ns,
            ),
            (Some(bursts), _) => Schedule::of_bursts(bursts, None, number, plan.producers, now_ns),
            (None, _) => Schedule::new(rate, number, plan.producers, now_ns),
        }
    }

    /// Reads the responses of the connection with `token`.
    pub fn receive(
        &mut self,
        token: Token,
        is_closed: bool,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), LoadError> {
        let leader = token.0 - self.first_token;
        let Some(connection) = &mut self.leaders[leader].connection else {
            return Ok(());
        };
        let received = connection.receive(is_closed, recorder);
        received.or_else(|error| self.on_error(leader, error, recorder))
    }

    /// Sends all requests that may go, and sets `wake_ns`.
    pub fn advance(&mut self, recorder: &mut Recorder<'_>) -> Result<(), LoadError> {
        self.finish_searches(recorder)?;
        let now_ns = self.job.shared.now_ns();
        self.append_due(now_ns);
        self.advance_transaction(now_ns, recorder)?;
        for leader in 0..self.leaders.len() {
            if let Err(error) = self.send(leader, now_ns, recorder) {
                self.on_error(leader, error, recorder)?;
            }
        }
        let send_ns = if self.is_paused(now_ns) {
            u64::MAX
        } else {
            self.next_send_ns()
        };
        self.wake_ns = send_ns
            .min(self.next_check_ns(now_ns))
            .min(self.next_step_ns(now_ns));
        Ok(())
    }

    fn accepts_records(&self) -> bool {
        self.allowance > 0 && !self.accumulator.is_full()
    }

    fn append_due(&mut self, now_ns: u64) {
        while self.accepts_records()
            && let Some(due_ns) = self.schedule.as_mut().and_then(|it| it.take(now_ns))
        {
            self.accumulator.append(due_ns);
            self.allowance -= 1;
        }
    }

    /// Returns true if a closed loop can add batches until `leader` has a complete request.
    fn can_fill(&self, leader: usize) -> bool {
        self.job.rate.is_none()
            && self.leaders[leader].window > 0
            && self.accepts_records()
            && !self.accumulator.has_request(leader)
    }

    /// Sends ready requests to `leader` in one write.
    fn send(
        &mut self,
        leader: usize,
        now_ns: u64,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), LoadError> {
        while self.leaders[leader].has_capacity() && !self.is_paused(now_ns) {
            while self.can_fill(leader) {
                let is_unused = |it: usize| self.leaders[it].window == 0;
                let added = self.accumulator.append_full(now_ns, is_unused);
                self.allowance = self.allowance.saturating_sub(added);
            }
            if self.ready_ns(leader).is_none_or(|it| it > now_ns) || !self.admit(leader, now_ns)? {
                break;
            }
            let sent_ns = self.job.shared.now_ns();
            let batches = self.accumulator.drain(leader, sent_ns);
            let connection = self.leaders[leader].connection.as_mut();
            let connection = connection.expect("it has capacity");
            if self.job.rate.is_some() {
                // A fixed request waits for its last batch. A wait for a response is no slip.
                let ready = batches.iter().filter_map(|it| it.ready_ns);
                let ready_ns = match self.job.plan.batching {
                    Batching::Fixed => ready.max(),
                    Batching::Java | Batching::Librdkafka => ready.min(),
                };
                let since_ns = ready_ns.unwrap_or(0).max(connection.progress_ns());
                let since_ns =
                    since_ns.max(self.transactional.as_ref().map_or(0, |it| it.resumed_ns));
                recorder.tally.slip(sent_ns.saturating_sub(since_ns));
            }
            connection.push(batches, &mut self.encoder, sent_ns)?;
        }
        let Some(connection) = &mut self.leaders[leader].connection else {
            return Ok(());
        };
        connection.flush()?;
        connection.check_timeout(now_ns)
    }

    /// Returns when a request to `leader` may go. The last records of a phase do not linger.
    fn ready_ns(&self, leader: usize) -> Option<u64> {
        let ready_ns = self.accumulator.ready_ns(leader)?;
        Some(if self.allowance == 0 { 0 } else { ready_ns })
    }

    /// Returns the earliest time at which a connection with capacity may have a request to send.
    fn next_send_ns(&self) -> u64 {
        let mut new_batch_ns = u64::MAX;
        if let Some(schedule) = self.schedule.filter(|_| self.accepts_records()) {
            let records = u64::from(self.accumulator.records_until_full()).min(self.allowance);
            let linger_ns = self.job.plan.linger.as_nanos() as u64;
            let lingered_ns = schedule.due_ns(0).saturating_add(linger_ns);
            new_batch_ns = schedule.due_ns(records - 1).min(lingered_ns);
        }
        let send_ns = |leader| match self.ready_ns(leader) {
            _ if self.can_fill(leader) => 0,
            Some(ready_ns) => ready_ns.min(new_batch_ns),
            None => new_batch_ns,
        };
        let with_capacity = (0..self.leaders.len()).filter(|it| self.leaders[*it].has_capacity());
        with_capacity.map(send_ns).min().unwrap_or(u64::MAX)
    }

    fn set_windows(&mut self) {
        let plan = self.job.plan;
        let batches = (0..self.leaders.len()).map(|it| self.accumulator.request_batches(it));
        let batches = Vec::from_iter(batches);
        let in_flight = plan.in_flight as usize;
        let windows = match self.job.rate {
            None => {
                let request_batches = self.job.request_batches() as usize;
                plan.scope
                    .windows(self.number, in_flight, request_batches, &batches)
            }
            Some(_) if plan.follows() => vec![in_flight.min(IN_FLIGHT_MAX); batches.len()],
            // Fixed batches cannot grow, so only more requests in flight can keep the rate.
            Some(_) if plan.batching == Batching::Fixed => vec![usize::MAX; batches.len()],
            Some(_) => vec![in_flight; batches.len()],
        };
        for (leader, window) in self.leaders.iter_mut().zip(windows) {
            leader.window = window;
        }
    }
}

impl Leader<'_> {
    fn has_capacity(&self) -> bool {
        // Batches that were made for a former leader are sent even if this one is otherwise unused.
        let window = self.window.max(1);
        (self.connection.as_ref()).is_some_and(|it| it.has_capacity(window))
    }
}

fn limits(job: &Job<'_>) -> Limits {
    let batch_records = u64::from(job.batches.records);
    let records_in = |bytes: u64| bytes * batch_records / job.batches.batch_bytes;
    let is_fixed = job.plan.batching == Batching::Fixed;
    let full_request = u64::from(job.request_batches()) * batch_records;
    let mut limits = Limits {
        batch_records: job.batches.records,
        request_batches: job.request_batches() as usize,
        request_records: u64::MAX,
        buffer_records: REQUESTS_AHEAD * job.route.leaders.len() as u64 * full_request,
        linger_ns: job.plan.linger.as_nanos() as u64,
        is_fixed,
    };
    if job.rate.is_some() {
        limits.buffer_records = records_in(BUFFER_BYTES).max(batch_records);
    }
    if job.rate.is_some() && !is_fixed {
        limits.request_records = records_in(REQUEST_BYTES_MAX);
    }
    limits
}
