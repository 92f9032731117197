//! `thalweg cluster status`: shows live and missing nodes, the controller, under-replicated
//! partitions, and which nodes are safe to stop.

use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::arguments::{Broker, Output};
use super::{Failure, print_line};
use thalweg_client::admin::status::Status;
use thalweg_client::{Connector, Retry, explain_wait, is_worth_waiting};
use thalweg_server::values::duration::parse_duration;

pub use thalweg_client::admin::status::quorum;

/// Flags of `cluster status` for scripts.
#[derive(Args, Clone, Debug)]
pub struct HealthFlags {
    /// Exit with 1 unless the cluster is healthy: all nodes are up, there is a controller, every
    /// partition has a leader and all replicas in sync, and no disk, damaged record or object store
    /// makes reads or writes fail. The user must be allowed to describe every topic.
    #[arg(long)]
    pub check: bool,
    /// Like --check, but wait up to this long for the cluster to become healthy, such as 90s or 10m
    /// [without a value: 5m].
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "5m")]
    #[arg(value_parser = parse_duration)]
    pub wait: Option<Duration>,
}

/// Prints the status once, at the end of any wait.
///
/// # Errors
/// With one of the flags: exit code 1 if the cluster is not healthy. 75 if no broker answers.
pub fn run(flags: &HealthFlags, broker: &Broker, connector: &Connector) -> Result<u8, Failure> {
    let query = || broker.admin(connector).status();
    if !flags.check && flags.wait.is_none() {
        return print(broker, connector, query()).map(|_| 0);
    }
    let attempt = || query().map(|it| it.most_critical_view(connector));
    let retry = Retry::within(flags.wait.unwrap_or_default());
    let result = retry.run(attempt, |result| match result {
        Ok(status) if status.has_hidden_topics() => false,
        Ok(status) => (status.verdict().inspect_err(|it| explain_wait(&it.message))).is_err(),
        Err(failure) => is_worth_waiting(failure),
    });
    print(broker, connector, result)?.verdict().map(|()| 0)
}

/// Prints the status in `result`, and returns `result`.
fn print(
    broker: &Broker,
    connector: &Connector,
    result: Result<Status, Failure>,
) -> Result<Status, Failure> {
    let result = result.map(|it| it.count_copies(connector));
    match (&result, broker.output) {
        (Ok(status), Output::Text) => print_line(status)?,
        (Ok(status), Output::Json) => print_line(status.to_json())?,
        (Err(_), Output::Json) => {
            if let Some(awaited) = connector.awaited(&broker.bootstrap_server) {
                print_line(json!({ "waits_for": awaited }))?;
            }
        }
        (Err(_), Output::Text) => {}
    }
    result
}
