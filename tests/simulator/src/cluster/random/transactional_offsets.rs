//! The offsets that a transactional producer commits, and the check of what is then fetched.
//!
//! A transaction commits its own index in the ledger as the offset, so every fetched offset names
//! the transaction that wrote it.

use super::super::clients::{ClientChannel, RequestState};
use super::admin::FIRST_TOPIC;
use super::ledger::Transaction;
use super::sim::Sim;
use crate::clients::requests::{TxnProducer, offset_fetch};

pub const WENT_BACK: &str = "the offset of a committed transaction went back";

const UNSTABLE_OFFSET_COMMIT: i16 = 88;

pub struct TransactionalOffsets {
    pub group: String,
    coordinator: ClientChannel,
    /// The offset of the last transaction whose commit was confirmed, or that was fetched.
    pub committed: i64,
}

impl TransactionalOffsets {
    pub fn new(sim: &mut Sim, number: usize) -> Self {
        Self {
            group: format!("copiers-{number}"),
            coordinator: sim.client(),
            committed: -1,
        }
    }

    /// Returns true if the coordinator is known, and otherwise advances its lookup.
    fn has_coordinator(&mut self, sim: &mut Sim) -> bool {
        if self.coordinator.node.is_none() {
            (self.coordinator).find_coordinator(&mut sim.cluster, &self.group, 0);
        }
        self.coordinator.node.is_some()
    }

    /// Sends TxnOffsetCommit, and returns the error code.
    pub fn commit(
        &mut self,
        sim: &mut Sim,
        producer: &TxnProducer,
        offset: i64,
    ) -> RequestState<i16> {
        if !self.has_coordinator(sim) {
            return RequestState::Pending;
        }
        let request = || producer.offset_commit(&self.group, FIRST_TOPIC, offset);
        match (self.coordinator).poll_request(&mut sim.cluster, request, producer.commit_version())
        {
            RequestState::Pending => RequestState::Pending,
            RequestState::Failed => RequestState::Failed,
            RequestState::Received(response) => {
                let code = response.topics[0].partitions[0].error_code;
                if code != 0 {
                    self.coordinator.disconnect(&mut sim.cluster);
                }
                RequestState::Received(code)
            }
        }
    }

    /// Fetches the stable offset, as a consumer does after a rebalance. Returns true once it has
    /// been checked.
    pub fn check(&mut self, sim: &mut Sim) -> bool {
        if !self.has_coordinator(sim) {
            return false;
        }
        let request = || offset_fetch(&self.group, FIRST_TOPIC).with_require_stable(true);
        let RequestState::Received(response) =
            self.coordinator.poll_request(&mut sim.cluster, request, 7)
        else {
            return false;
        };
        let partition = response.topics.first().map(|it| &it.partitions[0]);
        match (response.error_code, partition) {
            (0, Some(it)) if it.error_code == 0 => {
                self.on_offset(sim, it.committed_offset);
                return true;
            }
            (0, Some(it)) => assert_eq!(it.error_code, UNSTABLE_OFFSET_COMMIT),
            (code, _) => sim.expect_retriable("OffsetFetch", code, &self.group),
        }
        self.coordinator.disconnect(&mut sim.cluster);
        false
    }

    fn on_offset(&mut self, sim: &mut Sim, offset: i64) {
        sim.tally.hit("check: offset of a transaction");
        let detail = format!("{:?}: {offset} after {}", self.group, self.committed);
        let transaction = usize::try_from(offset).map(|it| sim.ledger.transactions[it]);
        if transaction == Ok(Transaction::NotCommitted) {
            sim.violate("the offset of an aborted transaction was fetched", detail);
        } else if offset < self.committed {
            sim.violate(WENT_BACK, detail);
        }
        self.committed = self.committed.max(offset);
    }
}
