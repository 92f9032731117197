//! The released entry points, which send fixed batches. `run_with` can replace them.

use std::net::SocketAddr;

use super::admin::Admin;
use super::{Batching, LoadError, Observer, Options, Outcome, Plan, WindowScope, run_with};
use thalweg_client::Connector;

/// Runs `plan` without TLS or a login, and verifies the records. An error means that
/// the run produced no outcome.
pub fn run(plan: &Plan, observer: &mut dyn Observer) -> Result<Outcome, LoadError> {
    run_with_scope(plan, WindowScope::Leader, observer)
}

/// Runs `plan` with the given window scope. With `WindowScope::Producer`, a broker gets the same
/// load however many broker ids it lists.
pub fn run_with_scope(
    plan: &Plan,
    scope: WindowScope,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    run_as(plan, scope, &Connector::plaintext(), observer)
}

/// Runs `plan` like `run_with`, with `Batching::Fixed`.
pub fn run_as(
    plan: &Plan,
    scope: WindowScope,
    connector: &Connector,
    observer: &mut dyn Observer,
) -> Result<Outcome, LoadError> {
    let options = Options {
        batching: Batching::Fixed,
        scope,
        ..Options::default()
    };
    run_with(plan, options, connector, observer)
}

impl Admin {
    /// Connects without TLS or a login.
    pub fn connect(address: SocketAddr) -> Result<Self, LoadError> {
        Self::connect_as(address, &Connector::plaintext())
    }
}
