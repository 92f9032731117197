//! Brokers that we compare with, fetched and started by us.
//!
//! Knows: Maven, Java, the settings of a rival, how to see that a broker is ready.
//! Must not know: workloads, reports.
//! Begin at `Kafka::start`.

mod child;
mod jars;
mod kafka;
mod nodes;
mod ready;
mod seat;
mod thalweg;

pub use child::{Broker, dies_with_us};
pub use jars::{KAFKA_VERSION, tool_jars};
pub use kafka::{Kafka, KafkaCommand};
pub use nodes::Nodes;
pub use ready::wait_until_ready;
pub use seat::Seat;
pub use thalweg::Thalweg;
#[cfg(feature = "pull-the-plug")]
pub use thalweg::beside_us;
