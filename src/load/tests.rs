//! Tests of the load engine against stub brokers with injected faults.

mod batching;
mod bursts;
mod client;
mod cluster;
mod follow;
mod group_protocols;
mod groups;
mod interruption;
mod payloads;
mod shared_topics;
mod stub;
mod stub_assigned;
mod stub_groups;
mod stub_log;
mod stub_transactions;
mod stub_versions;
mod transactions;
mod verification;
mod workloads;

use std::net::SocketAddr;
use std::time::Duration;

use crate::{Batching, Length, LoadError, Observer, Outcome, Plan};
use stub::Stub;
use thalweg_base::ByteCount;
use thalweg_client::Connector;

struct NoObserver;
impl Observer for NoObserver {}

/// Runs `plan` without TLS or a login.
fn run(plan: &Plan, observer: &mut dyn Observer) -> Result<Outcome, LoadError> {
    crate::run(plan, &Connector::plaintext(), observer)
}

/// Returns a plan for the topic `t` with fixed batches, whose number a stub's faults rely on.
fn fixed_plan(address: SocketAddr) -> Plan {
    Plan {
        batching: Batching::Fixed,
        ..Plan::new(address, "t")
    }
}

/// Returns a plan for 3,000 records in small batches that grow, without a warm-up.
fn small_plan(stub: &Stub) -> Plan {
    Plan {
        batch_bytes: ByteCount(2_000),
        warm_up: Duration::ZERO,
        length: Length::Records(3_000),
        fill: ByteCount::kib(256),
        consumers: 2,
        ..Plan::new(stub.address, "t")
    }
}

/// Runs `plan`, which must pass verification.
fn verified(plan: &Plan) -> Outcome {
    let outcome = run(plan, &mut NoObserver).unwrap_or_else(|error| panic!("{error}: {plan:?}"));
    let (verdict, failure, errors) = (&outcome.verdict, &outcome.failure, outcome.errors());
    assert!(
        outcome.holds(),
        "{verdict:?} {failure:?} {errors:?}: {plan:?}"
    );
    assert!(
        verdict.read > 0 && verdict.read == verdict.acknowledged,
        "{verdict:?}: {plan:?}"
    );
    outcome
}

/// Checks that the changed plan is refused with `words`, before any topic is made.
fn check_refused(words: &str, change: impl FnOnce(&mut Plan)) {
    let stub = Stub::with(stub::Fault::None);
    let mut plan = small_plan(&stub);
    change(&mut plan);

    let message = run(&plan, &mut NoObserver).unwrap_err().to_string();

    assert!(message.contains(words), "{message}");
    assert_eq!(stub.creations(), 0);
}
