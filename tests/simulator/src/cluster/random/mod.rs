//! Randomized cluster simulation: each seed draws nodes, shards, links, topics, workload and
//! faults, runs them, heals everything, and checks the guarantees given to clients. The test
//! program `random_clusters` runs it.
//!
//! A seed draws an `outline` with its `features`, and `scenario` adds the details. `sim` holds the
//! cluster, and `ledger` what clients sent and received. The clients are in `producer`,
//! `transactions`, `consumer`, `groups`, `deleted_offsets`, `tombstones`, `admin` and `unclean`.
//! Faults are injected by `faults`, `focused_faults`, `damaged_compaction`, `fewer_shards` and
//! `outage`. `run` combines them, and `checks`, `healing` and `tolerated` end each run. `coverage`
//! lists the events that many runs must reach. `features` names the modules of each feature.

mod admin;
pub mod balance;
mod checks;
pub mod consumer;
pub mod copies;
pub mod coverage;
mod damaged_compaction;
pub mod dead_nodes;
mod deleted_offsets;
pub mod faults;
pub mod features;
mod fewer_shards;
pub mod flushed;
pub mod focus;
mod focused_faults;
mod groups;
pub mod healing;
pub mod lag;
mod ledger;
pub mod little_memory;
pub mod members;
pub mod mirrored;
mod mirrored_source;
pub mod mixed_shards;
pub mod moves;
pub mod omitted_keys;
pub mod operator;
mod outage;
pub mod outline;
pub mod producer;
pub mod racks;
mod relaxed;
pub mod restored_metadata;
pub mod run;
pub mod scenario;
pub mod secured;
mod sender;
pub mod separate;
pub mod shard_moves;
pub mod sick_nodes;
pub mod sim;
mod tolerated;
pub mod tombstones;
mod transactional_offsets;
mod transactions;
mod unclean;
pub mod upgrade;
pub mod widths;

pub use scenario::pick;
