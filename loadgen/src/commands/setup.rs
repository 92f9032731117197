//! The flags that `versus`, `scale` and `sweep` share, and their checks.

use std::path::PathBuf;

use clap::Args;

use super::conclusion::Conclusion;
use crate::experiment::targets::BrokerArguments;
use crate::workload::presets::Preset;
use crate::workload::settings::Settings;

/// Seconds per configuration when the device is measured.
pub const SECONDS_EACH: f64 = 0.3;

#[derive(Args)]
pub struct Setup {
    /// A workload file in TOML; flags override it
    #[arg(long)]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub field: BrokerArguments,
    #[command(flatten)]
    pub settings: Settings,
    #[command(flatten)]
    pub conclusion: Conclusion,
}

impl Setup {
    /// Returns the flags, completed by the workload file and then by `preset`.
    pub fn merged(&mut self, preset: Settings) -> Result<Settings, String> {
        let mut settings = self.settings.clone();
        if let Some(file) = &self.file {
            settings = settings.or(Settings::from_file(file)?);
        }
        self.field.default_replicas(&mut settings);
        self.field.keeps_producers = settings.producers.is_some();
        Ok(settings.or(preset))
    }

    /// Checks the brokers and the output files before a broker is started.
    pub fn check(&self) -> Result<(), String> {
        self.field.check()?;
        self.field.create_data_dir()?;
        self.conclusion.output.check()
    }

    /// Returns the name of the workload file in reports. It is never that of a preset, because a
    /// preset's name selects its client and its description.
    pub fn workload_name(&self) -> Option<String> {
        let stem = self.file.as_ref()?.file_stem()?.to_string_lossy();
        Some(match Preset::named(&stem) {
            Ok(_) => format!("{stem}-file"),
            Err(_) => stem.into_owned(),
        })
    }
}
