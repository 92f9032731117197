//! Tests of the load engine against stub brokers with injected faults.

mod batching;
mod client;
mod cluster;
mod follow;
mod groups;
mod stub;
mod stub_groups;
mod stub_versions;
mod verification;
mod workloads;

use std::net::SocketAddr;

use crate::{Batching, LoadError, Observer, Outcome, Plan};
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
