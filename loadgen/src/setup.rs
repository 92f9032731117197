//! The flags that `versus`, `scale` and `sweep` share, and their checks.

use std::path::PathBuf;

use clap::Args;

use crate::output::Output;
use crate::presets::Preset;
use crate::settings::Settings;
use crate::targets::BrokerArguments;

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
    pub output: Output,
}

impl Setup {
    /// Checks the flags before a broker is started, and merges the workload file into them. Returns
    /// them completed by `preset`.
    pub fn prepare(&mut self, preset: Settings) -> Result<Settings, String> {
        let flags = self.settings.clone();
        if let Some(file) = &self.file {
            self.settings = flags.clone().or(Settings::from_file(file)?);
        }
        self.field.default_replicas(&mut self.settings);
        let whole = self.settings.clone().or(preset);
        flags.check_flags(&whole)?;
        self.field.keeps_producers = self.settings.producers.is_some();
        self.field.check()?;
        self.field.create_data_dir()?;
        self.output.check()?;
        Ok(whole)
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
