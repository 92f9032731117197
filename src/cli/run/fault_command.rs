//! `thalweg fault`: requests a fault from the `thalweg run` that has started this process.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use super::control::{self, Request};
use super::faults::ASSURED_LENGTH;
use super::flags::{FaultKind, parse_interval};
use super::leaders::Partition;
use crate::arguments::Output;
use crate::{Failure, print_line};

/// The wait after which the command says what it waits for.
const NOTICE_AFTER: Duration = Duration::from_secs(5);
/// Longer than one wait of `run`, whose error names the cause.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Flags of `fault`.
#[derive(Args, Clone, Debug)]
pub struct Fault {
    /// What happens to the node.
    #[arg(value_enum, value_name = "FAULT")]
    kind: FaultKind,
    /// The partition whose current leader gets the fault.
    #[arg(long, value_name = "TOPIC:PARTITION", value_parser = Partition::parse)]
    leader_of: Partition,
    /// How long the node stays killed, paused or slow; after 5 s, another fault can end it
    /// [default: 5s].
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_interval)]
    length: Option<Duration>,
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    output: Output,
}

/// Requests the fault, and returns when it is in effect.
pub fn fault(options: &Fault) -> Result<u8, Failure> {
    let length = match (options.kind, options.length) {
        (FaultKind::Restart, Some(_)) => {
            let message = "a restart takes no --for; use kill to keep a node down";
            return Err(Failure::usage(message));
        }
        (FaultKind::Restart, None) => Duration::ZERO,
        (_, length) => length.unwrap_or(ASSURED_LENGTH),
    };
    let Some(directory) = std::env::var_os(control::VARIABLE).filter(|it| !it.is_empty()) else {
        return Err(Failure::usage(format!(
            "fault works only inside the command of 'thalweg run', which sets {}; try 'thalweg \
             run --nodes 3 --topic orders:1 -- thalweg fault kill --leader-of orders:0'",
            control::VARIABLE
        )));
    };
    let request = Request {
        kind: options.kind,
        partition: options.leader_of.clone(),
        length,
    };
    let directory = Path::new(&directory);
    let response = call(directory, &request).map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => Failure::try_again(format!(
            "the fault is not in effect after {TIMEOUT:?}; see the output of 'thalweg run'"
        )),
        _ => Failure::failed(format!(
            "the 'thalweg run' of {} has ended, or cannot be reached: {error}",
            directory.display()
        )),
    })??;
    let state = match options.kind {
        FaultKind::Kill => format!("is down for {length:?}"),
        FaultKind::Pause => format!("is paused for {length:?}"),
        FaultKind::Slow => format!("is slow for {length:?}"),
        FaultKind::Restart => "has restarted".to_owned(),
    };
    let (node, partition) = (&response["node"], &request.partition);
    match options.output {
        Output::Text => print_line(format!("Node {node}, the leader of {partition}, {state}.")),
        Output::Json => print_line(&response),
    }
    .map(|()| 0)
}

fn call(directory: &Path, request: &Request) -> io::Result<Result<Value, Failure>> {
    let stream = control::send(directory, request)?;
    match control::receive(&stream, NOTICE_AFTER) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => {
            eprintln!("thalweg: waiting for an earlier fault, a healthy cluster or the restart");
            control::receive(&stream, TIMEOUT - NOTICE_AFTER)
        }
        received => received,
    }
}
