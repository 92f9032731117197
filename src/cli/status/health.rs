//! `cluster status --check` and `--wait`: whether the cluster is healthy, as an exit code.

use std::time::Duration;

use clap::Args;

use thalweg_cluster::voting::VOTERS_MAX;

use super::{Node, Status, gather, print, query};
use crate::Failure;
use crate::arguments::Broker;
use crate::client::Client;
use crate::duration::parse_duration;
use crate::retry::RetryPolicy;

/// Flags of `cluster status` for scripts.
#[derive(Args, Clone, Debug)]
pub struct HealthFlags {
    /// Exit with 1 unless the cluster is healthy: all nodes are up, there is a controller, and
    /// every partition has a leader and all replicas in sync.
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
pub fn run_with(flags: &HealthFlags, broker: &Broker) -> Result<u8, Failure> {
    if !flags.check && flags.wait.is_none() {
        return super::run(broker);
    }
    let mut retry = RetryPolicy::new(flags.wait.unwrap_or_default());
    loop {
        let result = query(broker).map(most_critical_view);
        let failure = match &result {
            Ok(status) => status.verdict().err(),
            Err(failure) if failure.is_retriable() => Some(Failure::try_again(&failure.message)),
            Err(_) => None,
        };
        if failure.is_none_or(|failure| retry.wait(failure).is_err()) {
            return print(broker, result)?.verdict().map(|()| 0);
        }
    }
}

/// Confirms a healthy status with every other node, and returns the first view that has a problem.
/// A single node may not know of a restart yet, and a node registers shortly before it serves
/// clients.
fn most_critical_view(mut status: Status) -> Status {
    if !status.problems().is_empty() {
        return status;
    }
    let reported_by = status.reported_by;
    for node in status
        .nodes
        .values_mut()
        .filter(|node| node.id != reported_by)
    {
        match Client::connect_advertised(&node.address).and_then(gather) {
            Ok(other) if other.problems().is_empty() => {}
            Ok(other) => return other,
            Err(_) => node.is_unreachable = true,
        }
    }
    status
}

impl Status {
    /// Returns the cluster's health problems; empty if it is healthy.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.has_no_controller {
            problems.push("there is no controller".to_owned());
        }
        // Voters are added two at a time, so with an even number of nodes one stays an observer.
        let may_vote = |node: &Node| node.is_observer && !node.is_vote_removed;
        let candidates = self.nodes.values().filter(|node| may_vote(node)).count();
        let voters = self.voters.len();
        let are_votes_due = voters < VOTERS_MAX && (candidates > 1 || voters.is_multiple_of(2));
        for node in self.nodes.values() {
            let faults = [
                (node.is_empty, "has an empty disk"),
                (!node.is_up, "is missing"),
                (node.is_unreachable, "does not answer clients"),
                (node.is_storage_offline, "has a disk that takes no records"),
                (node.shards_needed.is_some(), "has too few shards"),
                (may_vote(node) && are_votes_due, "has no vote yet"),
            ];
            let fault = faults.into_iter().find(|(applies, _)| *applies);
            let number = self.numbers.of(node.id);
            problems.extend(fault.map(|(_, fault)| format!("node {number} {fault}")));
        }
        for (count, fault) in [
            (self.under_min_isr, "that cannot be written with acks=all"),
            (self.under_replicated, "that lack a replica in sync"),
            (self.moves.removing(), "that are moving"),
        ] {
            if count > 0 {
                problems.push(format!("partitions {fault}: {count}"));
            }
        }
        problems
    }

    fn verdict(&self) -> Result<(), Failure> {
        match self.problems().join("; ") {
            problems if problems.is_empty() => Ok(()),
            problems => Err(Failure::failed(format!(
                "the cluster is not healthy: {problems}"
            ))),
        }
    }
}
