//! The flags that `versus`, `scale` and `sweep` share, and their checks.

use clap::Args;

use crate::output::Output;
use crate::settings::Settings;
use crate::targets::BrokerArguments;

#[derive(Args)]
pub struct Setup {
    #[command(flatten)]
    pub field: BrokerArguments,
    #[command(flatten)]
    pub settings: Settings,
    #[command(flatten)]
    pub output: Output,
}

impl Setup {
    /// Checks the flags before a broker is started, and returns them completed by `preset`.
    pub fn prepare(&mut self, preset: Settings) -> Result<Settings, String> {
        self.field.default_replicas(&mut self.settings);
        let whole = self.settings.clone().or(preset);
        self.settings.check_flags(&whole)?;
        self.field.keeps_producers = self.settings.producers.is_some();
        self.field.check()?;
        self.field.create_data_dir()?;
        self.output.check()?;
        Ok(whole)
    }
}
