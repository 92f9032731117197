//! Reads a broker's log levels.

use super::configs::describe_of;
use super::*;
use thalweg_admin::loggers::ROOT;

pub const LOGGER: i8 = 8;
/// The `DescribeConfigsResponse.ConfigSource` of a log level.
const DYNAMIC_BROKER_LOGGER: i8 = 6;
pub const SHARD: &str = "thalweg.shard";
pub const TICK: &str = "thalweg.shard.tick";

impl Broker {
    /// Returns the levels of the root logger, a module and its submodule, as one shard reports
    /// them.
    pub fn levels(&mut self, socket: SocketId) -> Vec<String> {
        let names = [ROOT, SHARD, TICK];
        let described = describe_of(LOGGER, "1000", Some(&names));
        let response = self.call(socket, &described, 4);
        let configs = response.results[0].configs.iter();
        let levels = configs.map(|config| {
            assert_eq!(config.config_source, DYNAMIC_BROKER_LOGGER);
            assert!(!config.read_only && config.synonyms.is_empty());
            config.value.clone().unwrap_or_default().to_string()
        });
        levels.collect()
    }
}
