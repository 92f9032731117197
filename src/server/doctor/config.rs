//! What `--config` adds to the checks: the file's listeners.

use thalweg_admin::{BrokerConfig, ListenAt};
use thalweg_base::failure::Failure;
use thalweg_client::address_of;

use crate::config_file::{self, KeyPositions, environment};
use crate::peers::separate;
use crate::settings::listeners;

/// The content of `--config`. Without that flag it is empty.
#[derive(Default)]
pub struct ConfigFile {
    pub broker: BrokerConfig,
    positions: KeyPositions,
}

/// A listen address and its advertised address, as `HOST:PORT`.
pub type Addresses = (String, Option<String>);

impl ConfigFile {
    pub fn read(path: Option<&std::path::Path>) -> Result<Self, Failure> {
        let mut file = Self::default();
        if let Some(path) = path {
            (_, file.positions) = config_file::read(path, false, &mut file.broker)?;
        }
        Ok(file)
    }

    /// Applies `--config-from-env` and then `--override`, as `serve` does.
    pub fn amend(
        &mut self,
        reads_variables: bool,
        overrides: &[(String, String)],
    ) -> Result<(), Failure> {
        if reads_variables {
            let variables = std::env::vars_os().filter_map(|(name, value)| {
                Some((name.into_string().ok()?, value.into_string().ok()?))
            });
            let found = environment::read(variables, &mut self.broker)?;
            self.positions.cover(found.positions);
        }
        for (key, value) in overrides {
            config_file::set(&mut self.broker, key, value).map_err(Failure::usage)?;
            self.positions.forget(key);
        }
        Ok(())
    }

    /// Returns the client listeners, of which a separate controller has none.
    pub fn listeners(&self) -> Result<Vec<Addresses>, Failure> {
        if separate::is_controller(&self.broker) {
            return Ok(Vec::new());
        }
        let addresses = |ListenAt { at, advertised, .. }| {
            // An advertised port 0 stands for the listener's.
            let port = |port| if port == 0 { at.port } else { port };
            let advertised = advertised.map(|it| address_of(&it.host, port(it.port)));
            (address_of(&at.host, at.port), advertised)
        };
        let all = listeners::resolve(&self.broker, &self.positions)?;
        Ok(all.into_iter().map(addresses).collect())
    }
}
