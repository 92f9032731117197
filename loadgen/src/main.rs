//! The load generator: benchmarks any Kafka-protocol broker and verifies every record.
//!
//! The engine is the crate `thalweg-load`; this package adds presets, broker launchers, reports
//! and plots. Start reading at `command`.

mod address;
mod affinity;
mod broker_spec;
mod command;
mod comparison;
mod failure;
mod latency_step;
mod limits;
mod metrics;
mod numbers;
mod output;
mod perf_tools;
mod plot;
#[cfg(feature = "pull-the-plug")]
mod plug;
mod presets;
mod targets;
use thalweg_load::process;
mod brokers;
mod external;
mod html;
mod java;
mod kills;
mod observer;
mod record_times;
mod replay;
mod report;
mod results;
mod runs;
mod scale;
mod search;
mod security;
mod settings;
mod settle;
mod setup;
mod smoke;
mod space;
mod steady_state;
mod sweep;
mod throttle;
mod timeline;
mod values;
mod versus;

use std::process::ExitCode;

fn main() -> ExitCode {
    match command::Arguments::from_command_line().run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("loadgen: {}", failure.message);
            ExitCode::from(failure.exit_code)
        }
    }
}
