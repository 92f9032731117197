//! The load engine: drives any Kafka-protocol broker and verifies every acknowledged record.
//!
//! Knows: schedules, accumulators, stamped records, the ledger, latency histograms,
//! sockets and the threads that own them, /proc statistics of a local broker.
//! Must not know: the broker's modules, presets, reports, how a run is displayed.
//! May use: `base`, `wire`, `client`. Used by: `cli` (demo), and by the `loadgen` package.
//!
//! Always: every record carries its producer and its position in the stream; acknowledged records
//! are read back and compared, and a run that lost records reports no throughput.
//!
//! Start reading at `plan::Plan`, then `run::run`.

mod burst;
mod error;
mod payloads;
pub mod plan;

mod ledger;
mod stamp;

mod records;
mod route;
mod window;

mod batch;
mod batch_pool;
mod encoding;
mod frame;

mod reader;
mod responses;

pub mod admin;
mod existing;
mod guarantees;
mod latencies;
mod measure;
mod observer;
mod outcome;
pub mod process;

mod assignee;
mod consumer;
mod consumer_group;
mod coordinator;
mod driver;
mod end_offsets;
mod end_to_end;
mod fetch_session;
mod follow;
mod group_setup;
mod groups;
mod interrupt;
mod isolation;
mod member;
mod producer;
mod rate;
mod replay;
mod sender;
mod share_consumer;
mod sink;
mod verify;

pub mod run;

#[cfg(test)]
mod tests;

pub use burst::Burst;
pub use error::{LoadError, error_name};
pub use groups::GroupOutcome;
pub use guarantees::{Durability, Guarantees};
pub use latencies::Latencies;
pub use ledger::Verdict;
pub use measure::{RecordTimes, Side};
pub use observer::{Observer, Tick};
pub use outcome::{Outcome, Transactions};
pub use payloads::Payloads;
pub use plan::{Batching, GroupProtocol, Length, Part, Plan, Workload};
pub use records::{Keys, RecordSizes, ZIPF_SKEW};
pub use replay::Replay;
pub use run::run;
pub use thalweg_client::Connector;
pub use window::WindowScope;

// It only selects the features of other dependencies.
use thalweg_features as _;
