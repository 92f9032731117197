//! `loadgen limits`: measures the machine, and a broker against it.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use thalweg_client::Connector;

use crate::base::address::Address;
use crate::base::files::{check_writable, create_directory, print};
use crate::base::security::CommandConfig;
use crate::experiment::measure::run_preset;
use crate::limits::Limits;
use crate::workload::presets::Preset;

/// The presets to compare with the limits: one writes, one reads from memory.
const PRESETS: [&str; 2] = ["two-million", "fetch-1"];

#[derive(Args)]
pub struct LimitsArguments {
    /// A directory on the device to measure
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// Seconds for each cell of each table
    #[arg(long, default_value_t = 0.4)]
    seconds_each: f64,
    /// Write the figures as JSON
    #[arg(long)]
    json: Option<PathBuf>,
    /// Then run `two-million` and `fetch-1` against this broker, and print its results relative to
    /// the limits; its data should be on the same device
    #[arg(long, value_name = "HOST:PORT", value_parser = Address::parse)]
    broker: Option<Address>,
    #[command(flatten)]
    security: CommandConfig,
    /// The presets' small sizes, to try the command itself
    #[arg(long, requires = "broker")]
    smoke: bool,
}

impl LimitsArguments {
    pub fn run(self) -> Result<(), String> {
        let connector = &self.security.read()?.connector;
        create_directory(&self.dir)?;
        check_writable("--json", self.json.as_deref())?;
        let limits = Limits::measure(&self.dir, self.seconds_each)?;
        print(&limits.table());
        if let Some(file) = &self.json {
            let text = serde_json::to_string_pretty(&limits).map_err(|e| e.to_string())?;
            std::fs::write(file, text + "\n").map_err(|e| format!("{}: {e}", file.display()))?;
        }
        match self.broker {
            Some(broker) => {
                compare_broker(&limits, broker.register(connector), connector, self.smoke)
            }
            None => Ok(()),
        }
    }
}

/// Runs `PRESETS` against a broker, and prints the results relative to these limits.
fn compare_broker(
    measured: &Limits,
    broker: SocketAddr,
    connector: &Connector,
    smoke: bool,
) -> Result<(), String> {
    let limits = measured.marks();
    for name in PRESETS {
        let report =
            run_preset(Preset::named(name)?, broker, connector, smoke)?.with_limits(limits);
        print(&report.table());
        if !report.is_valid() {
            return Err("the run does not hold".into());
        }
    }
    Ok(())
}
