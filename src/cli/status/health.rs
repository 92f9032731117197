//! `cluster status --check` and `--wait`: whether the cluster is healthy, as an exit code.

use std::time::Duration;

use clap::Args;

use super::{Status, ask, gather, print};
use crate::cli::Failure;
use crate::cli::arguments::Broker;
use crate::cli::client::Client;
use crate::cli::duration::parse_duration;
use crate::cli::patience::Patience;

/// Flags of `cluster status` for scripts.
#[derive(Args, Clone, Debug)]
pub struct HealthFlags {
    /// Exit with 1 unless the cluster is healthy: all nodes are up, there is a controller, and
    /// every partition has a leader and all replicas in sync.
    #[arg(long)]
    pub check: bool,
    /// As --check, but wait up to this long for the cluster to become healthy, such as 90s or 10m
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
    let mut patience = Patience::new(flags.wait.unwrap_or_default());
    loop {
        let asked = ask(broker).map(most_critical_view);
        let failure = match &asked {
            Ok(status) => status.verdict().err(),
            Err(failure) if failure.may_pass() => Some(Failure::try_again(&failure.message)),
            Err(_) => None,
        };
        if failure.is_none_or(|failure| patience.wait(failure).is_err()) {
            return print(broker, asked)?.verdict().map(|()| 0);
        }
    }
}

/// Confirms a healthy status with every other node, and returns the first view that has a problem.
/// One node alone may not have heard of a restart yet, and a node is registered a moment before it
/// serves clients.
fn most_critical_view(mut status: Status) -> Status {
    if !status.problems().is_empty() {
        return status;
    }
    let told_by = status.told_by;
    for node in status.nodes.values_mut().filter(|node| node.id != told_by) {
        match Client::connect_told(&node.address).and_then(gather) {
            Ok(other) if other.problems().is_empty() => {}
            Ok(other) => return other,
            Err(_) => node.is_unreachable = true,
        }
    }
    status
}

impl Status {
    /// Lists what keeps the cluster from being healthy.
    pub(super) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.is_headless {
            problems.push("no node leads the metadata".to_owned());
        }
        // Votes are given two at a time, so with an even number of nodes one never has any.
        let without_vote = self.nodes.values().filter(|node| node.is_without_vote);
        let are_votes_due = without_vote.count() > 1 || self.voters.len().is_multiple_of(2);
        for node in self.nodes.values() {
            let faults = [
                (node.is_empty, "has an empty disk"),
                (!node.is_there, "is missing"),
                (node.is_unreachable, "does not answer clients"),
                (node.has_disk_trouble, "has a disk that takes no records"),
                (node.shards_needed.is_some(), "has too few shards"),
                (node.is_without_vote && are_votes_due, "has no vote yet"),
            ];
            let fault = faults.into_iter().find(|(applies, _)| *applies);
            let number = self.numbers.of(node.id);
            problems.extend(fault.map(|(_, fault)| format!("node {number} {fault}")));
        }
        for (count, fault) in [
            (self.below, "that can not be written with acks=all"),
            (self.lacking, "that lack a replica in sync"),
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
