//! The brokers under test: downloads, starts, stops and samples them.
//!
//! Knows: Maven, Java, each broker's settings, readiness checks.
//! Must not know: workloads, reports.
//! Start reading at `Kafka::start`.

mod child;
pub mod external;
pub mod identity;
mod jars;
mod kafka;
pub mod kills;
pub mod local;
mod membership;
pub mod metrics;
mod nodes;
mod ready;
pub mod settle;
pub mod space;
pub mod spec;
mod thalweg;
pub mod throttle;
mod volume;

pub use child::{Broker, child_command};
pub use jars::{KAFKA_VERSION, client_jars, kafka_jars, tool_jars};
pub use kafka::{Kafka, KafkaCommand};
pub use membership::Membership;
pub use nodes::Nodes;
pub use ready::wait_until_ready;
pub use thalweg::Thalweg;
#[cfg(feature = "pull-the-plug")]
pub use thalweg::sibling_binary;
pub use volume::{VOLUME_NOTE, Volume};
