//! A producer's requests to its transaction coordinator. They have a thread of their own, so that
//! the other producers of a worker go on.
//!
//! They are those of transaction version 1, which brokers with version 2 (KIP-890) serve too.

use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::transaction::Step;
use crate::admin::RETRY;
use crate::batch::ProducerId;
use crate::error::{check_code, is_retriable_code};
use crate::follow::response_timeout;
use crate::route::named;
use crate::sender::Job;
use crate::{LoadError, Plan};
use thalweg_client::coordinator::KeyType;
use thalweg_client::responses::first_error;
use thalweg_client::{Coordinator, Retry, requests, text};
use thalweg_wire::ErrorCode;
use thalweg_wire::client::Message;
use thalweg_wire::messages::{AddPartitionsToTxnResponse, EndTxnRequest, TransactionalId};

/// What `transaction.timeout.ms` allows beyond the plan's length of a transaction.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(60);
/// The retries while the markers of the previous transaction are written. They count as latency.
const CONCURRENT_RETRY: Retry = Retry {
    backoff: Duration::from_millis(2),
    ..RETRY
};
/// The last version for clients of AddPartitionsToTxn, and the last that EndTxn had beside it.
const VERSION_MAX: i16 = 3;
const INIT_VERSION_MAX: i16 = 4;

/// A step that has succeeded, and how long it took.
type Finished = (Step, Duration);

/// The handle of the thread. If it is dropped, the thread aborts an open transaction.
pub struct TxnCoordinator {
    pub producer: ProducerId,
    steps: Sender<Step>,
    finished: Receiver<Result<Finished, LoadError>>,
}

struct Session {
    plan: Plan,
    client: Coordinator,
    id: TransactionalId,
    producer: ProducerId,
}

impl TxnCoordinator {
    /// Gets the producer id of producer `number`, and starts its thread.
    pub fn start(job: &Job<'_>, number: u32) -> Result<Self, LoadError> {
        let plan = job.plan;
        let name = job.transactional_id(number);
        let mut client = job.route.brokers.coordinator(
            plan,
            KeyType::Transaction,
            &name,
            response_timeout(plan),
            |code| is_retriable_code(code) && !is_concurrent(code),
        );
        let id = TransactionalId(text(&name));
        let timeout = plan.transaction.unwrap_or_default() + TIMEOUT_MARGIN;
        let request = requests::init_producer_id()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(timeout.as_millis() as i32);
        let reply = call(&mut client, &request, INIT_VERSION_MAX, |it| it.error_code)?;
        check_code("InitProducerId", reply.error_code)?;
        let producer = ProducerId {
            id: reply.producer_id.0,
            epoch: reply.producer_epoch,
        };
        let session = Session {
            plan: plan.clone(),
            client,
            id,
            producer,
        };
        let (steps, requested) = channel();
        let (finish, finished) = channel();
        thread::spawn(move || session.serve(&requested, &finish));
        Ok(Self {
            producer,
            steps,
            finished,
        })
    }

    pub fn send(&self, step: Step) -> Result<(), LoadError> {
        self.steps.send(step).map_err(|_| LoadError::Panicked)
    }

    /// Returns the step in flight if it has finished.
    pub fn poll(&self) -> Result<Option<Finished>, LoadError> {
        match self.finished.try_recv() {
            Ok(finished) => finished.map(Some),
            Err(TryRecvError::Empty) => Ok(None),
            Err(TryRecvError::Disconnected) => Err(LoadError::Panicked),
        }
    }
}

impl Session {
    fn serve(mut self, steps: &Receiver<Step>, finish: &Sender<Result<Finished, LoadError>>) {
        let mut is_open = false;
        for step in steps {
            is_open = matches!(step, Step::AddPartitions(_));
            let started = Instant::now();
            let performed = self.perform(&step);
            // The receiver is gone if the producer has failed meanwhile.
            let _ = finish.send(performed.map(|()| (step, started.elapsed())));
        }
        if is_open {
            // It would block readers until its timeout, which also ends it if this fails.
            let _ = self.perform(&Step::Abort);
        }
    }

    fn perform(&mut self, step: &Step) -> Result<(), LoadError> {
        let ProducerId { id, epoch } = self.producer;
        let Step::AddPartitions(partitions) = step else {
            let request = EndTxnRequest::default()
                .with_transactional_id(self.id.clone())
                .with_producer_id(id.into())
                .with_producer_epoch(epoch)
                .with_committed(*step == Step::Commit);
            let reply = call(&mut self.client, &request, VERSION_MAX, |it| it.error_code)?;
            return check_code("EndTxn", reply.error_code);
        };
        let partitions = partitions.iter().map(|it| named(&self.plan, *it));
        let request = requests::add_partitions_to_txn(partitions)
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(id.into())
            .with_v3_and_below_producer_epoch(epoch);
        let reply = call(&mut self.client, &request, VERSION_MAX, addition_error)?;
        check_code("AddPartitionsToTxn", addition_error(&reply))
    }
}

fn call<R: Message>(
    client: &mut Coordinator,
    request: &R,
    max_version: i16,
    code_of: fn(&R::Response) -> i16,
) -> Result<R::Response, LoadError> {
    Ok(CONCURRENT_RETRY.run(
        || client.call_unchecked(request, max_version, code_of),
        |reply| reply.as_ref().is_ok_and(|it| is_concurrent(code_of(it))),
    )?)
}

fn is_concurrent(code: i16) -> bool {
    code == ErrorCode::ConcurrentTransactions.code()
}

/// Returns the error of the partition that made the request fail, or 0.
fn addition_error(response: &AddPartitionsToTxnResponse) -> i16 {
    let topics = response.results_by_topic_v3_and_below.iter();
    let codes = topics.flat_map(|it| &it.results_by_partition);
    let codes = codes.map(|it| it.partition_error_code);
    let is_cause = |code: &i16| *code != ErrorCode::OperationNotAttempted.code();
    first_error(codes.clone().filter(is_cause).chain(codes))
}
