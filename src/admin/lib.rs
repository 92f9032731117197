//! Administration: configuration keys, and validation of admin requests.
//!
//! Knows: broker config keys with their types, ranges, defaults and Kafka names; how requests for
//! topics, partitions and configs become metadata commands; the list of loggers.
//! Must not know: the data path: connections, journals, how a value takes effect.
//! May use: `base`, `wire`, `log` (config keys), `cluster`. Used by: `shard`, `server`, `cli`.
//!
//! Each key is defined once, in a table here or, for topics, in `log`. Validation, DescribeConfigs
//! and `src/docs/config-keys.md` all read that definition.
//!
//! Start reading at `broker_table`, then `broker_config` and `in_force`; for requests at
//! `creation`, then `alteration`.

mod balance_table;
pub mod broker_config;
pub mod broker_key;
mod broker_table;
mod console_table;
pub mod disk_table;
mod group_bounds;
mod ignored_keys;
pub mod listener_key;
mod no_op_table;
pub mod protections;
pub mod security_keys;
pub mod security_table;
mod streams_table;
pub mod tier_table;
mod topic_defaults;

pub mod in_force;
pub mod listeners;

pub mod client_metrics;
pub mod description;
pub mod group_config;
pub mod group_table;
pub mod loggers;
pub mod resource;

pub mod alteration;
pub mod creation;
pub mod declared_topics;
pub mod growth;
pub mod placement;
pub mod replicas;

pub mod error;

pub use broker_config::{BrokerConfig, BrokerConfigError};
pub use broker_key::{BrokerKey, Named, Update};
pub use broker_table::BROKER_CONFIGS;
pub use description::{Described, Source};
pub use error::AdminError;
pub use in_force::InForce;
pub use listener_key::ListenerKey;
pub use listeners::{HostPort, ListenAt, SecurityProtocol};
pub use loggers::{LogLevel, Loggers};
pub use placement::Site;
pub use resource::ResourceKind;
pub use security_keys::{SecurityKey, SecurityValues};
pub use thalweg_base::address::overlap::{covers, share_a_port};
pub use topic_defaults::TOPIC_DEFAULTS;
