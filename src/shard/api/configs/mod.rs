//! Requests about the configuration of topics, brokers, groups and loggers.

pub mod alter_configs;

mod describe_configs;
mod list_config_resources;
mod loggers;
pub(super) mod memory;

pub use describe_configs::describe_configs;
pub use list_config_resources::list_config_resources;
