//! Runs and verifies every preset at its small size against one broker.

use std::path::PathBuf;

use clap::Args;
use thalweg_client::Connector;

use crate::base::address::Address;
use crate::base::files::print;
use crate::base::security::CommandConfig;
use crate::base::text::grouped;
use crate::brokers::Thalweg;
use crate::experiment::measure::run_preset;
use crate::workload::presets::is_java_preset;
use crate::workload::presets::{PRESETS, Preset};

#[derive(Args)]
pub struct SmokeArguments {
    /// A running broker; by default Thalweg is started
    #[arg(long, value_parser = Address::parse, conflicts_with_all = ["data_dir", "thalweg_bin"])]
    broker: Option<Address>,
    #[command(flatten)]
    security: CommandConfig,
    /// Thalweg's data directory
    #[arg(long, required_unless_present = "broker")]
    data_dir: Option<PathBuf>,
    /// Thalweg's binary; by default the one next to loadgen
    #[arg(long)]
    thalweg_bin: Option<PathBuf>,
}

/// This command starts no JVM and no cluster.
fn needs_only_a_broker(preset: &Preset) -> bool {
    !is_java_preset(preset.name) && preset.deployment().is_none()
}

impl SmokeArguments {
    pub fn run(self) -> Result<(), String> {
        let connector = match self.broker {
            Some(_) => self.security.read()?.connector,
            None => Connector::plaintext(),
        };
        let named = self.broker.map(|it| it.register(&connector));
        // Held until the end: dropping it stops the broker.
        let start = |data_dir| {
            let thalweg = Thalweg {
                binary: self.thalweg_bin,
                driver: None,
                data_dir,
                port: None,
                cores: None,
                cache_bytes: None,
                has_port_per_shard: false,
                is_relaxed: false,
                skips_validation: false,
                membership: None,
                tls: None,
            };
            thalweg.start()
        };
        let started = self.data_dir.map(start).transpose()?;
        let running = started.as_ref().map(|it| it.address).or(named);
        let address = running.ok_or("name a broker or a data directory")?;
        let mut failed = 0;
        let mut shown = None;
        let presets = || PRESETS.iter().filter(|it| needs_only_a_broker(it));
        for preset in presets() {
            match run_preset(preset, address, &connector, true) {
                Ok(report) if report.is_valid() => {
                    let guarantees = report.guarantees.as_ref().map(ToString::to_string);
                    if guarantees != shown {
                        print(&format!("{}\n", guarantees.as_deref().unwrap_or_default()));
                        shown = guarantees;
                    }
                    let rate = report.main_side().and_then(|it| it.records_per_second);
                    let (name, rate) = (preset.name, grouped(rate.unwrap_or_default()));
                    print(&format!("{name:<18} holds  {rate:>12} records/s\n"));
                }
                Ok(report) => {
                    failed += 1;
                    print(&report.table());
                }
                Err(error) => {
                    failed += 1;
                    print(&format!("{:<18} FAILS  {error}\n", preset.name));
                }
            }
        }
        match failed {
            0 => Ok(()),
            count => Err(format!(
                "{count} of {} presets do not hold",
                presets().count()
            )),
        }
    }
}
