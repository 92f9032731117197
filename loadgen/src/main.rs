//! The load generator: benchmarks any Kafka-protocol broker and verifies every record.
//!
//! The engine is the crate `thalweg-load`. Each folder here uses only those before it, which
//! `tests/dependencies.rs` checks. Start reading at `commands`.

mod base;

mod workload;

mod brokers;

mod limits;

mod run;

mod report;

mod analysis;

mod experiment;

mod render;

mod commands;

use std::process::ExitCode;

fn main() -> ExitCode {
    match commands::Arguments::from_command_line().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("loadgen: {}", failure.message);
            ExitCode::from(failure.exit_code)
        }
    }
}
