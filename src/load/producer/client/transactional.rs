//! Puts a producer's batches into transactions.

use super::{Connection, Producer, Recorder};
use crate::LoadError;
use crate::producer::transaction::{Step, Transaction};
use crate::producer::txn_coordinator::TxnCoordinator;
use crate::sender::Job;

/// How often a producer looks whether its coordinator has responded.
const STEP_POLL_NS: u64 = 200_000;

pub struct Transactional {
    pub transaction: Transaction,
    pub coordinator: TxnCoordinator,
    /// The time of the coordinator's last response.
    pub resumed_ns: u64,
}

impl Transactional {
    /// Initializes the transactions of producer `number`, if the plan has any.
    pub fn start(job: &Job<'_>, number: u32) -> Result<Option<Self>, LoadError> {
        let Some(length) = job.plan.transaction else {
            return Ok(None);
        };
        Ok(Some(Self {
            transaction: Transaction::new(length, job.plan.abort_every),
            coordinator: TxnCoordinator::start(job, number)?,
            resumed_ns: 0,
        }))
    }
}

impl Producer<'_> {
    /// Takes the coordinator's response, and ends the transaction if it is time.
    pub(super) fn advance_transaction(
        &mut self,
        now_ns: u64,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), LoadError> {
        let Some(Transactional {
            transaction,
            coordinator,
            resumed_ns,
        }) = &mut self.transactional
        else {
            return Ok(());
        };
        if let Some((step, took)) = coordinator.poll()? {
            transaction.on_response();
            *resumed_ns = now_ns;
            match step {
                Step::AddPartitions(_) => {}
                Step::Commit => recorder.on_commit(self.number, took),
                Step::Abort => recorder.on_abort(self.number),
            }
        }
        let is_last = self.allowance == 0 && self.accumulator.is_empty();
        let mut connections = self.leaders.iter().flat_map(|it| &it.connection);
        let can_end = !transaction.is_idle() && !transaction.is_waiting();
        if can_end
            && (is_last || transaction.deadline_ns() <= now_ns)
            && connections.all(Connection::is_idle)
            && !self.accumulator.has_retries()
        {
            coordinator.send(transaction.end())?;
        }
        Ok(())
    }

    /// Returns true while the transaction keeps all batches from being sent.
    pub(super) fn is_paused(&self, now_ns: u64) -> bool {
        self.transactional.as_ref().is_some_and(|it| {
            let is_ending = it.transaction.deadline_ns() <= now_ns;
            it.transaction.is_waiting() || is_ending && !self.accumulator.has_retries()
        })
    }

    /// Returns true if the next request to `leader` may go. Otherwise its partitions are not yet in
    /// the transaction, and are added together with all others that have a batch.
    pub(super) fn admit(&mut self, leader: usize, now_ns: u64) -> Result<bool, LoadError> {
        let Some(Transactional {
            transaction,
            coordinator,
            ..
        }) = &mut self.transactional
        else {
            return Ok(true);
        };
        let accumulator = &self.accumulator;
        let mut next = accumulator
            .waiting(leader)
            .take(accumulator.request_batches(leader));
        if next.all(|it| transaction.has_partition(it)) {
            transaction.on_sent();
            return Ok(true);
        }
        let waiting = (0..self.leaders.len()).flat_map(|it| accumulator.waiting(it));
        coordinator.send(transaction.add(waiting, now_ns))?;
        Ok(false)
    }

    /// Returns when the transaction must next be looked at, if no response arrives before.
    pub(super) fn next_step_ns(&self, now_ns: u64) -> u64 {
        match self.transactional.as_ref().map(|it| &it.transaction) {
            Some(it) if it.is_waiting() => now_ns + STEP_POLL_NS,
            Some(it) if it.deadline_ns() > now_ns => it.deadline_ns(),
            _ => u64::MAX,
        }
    }
}
