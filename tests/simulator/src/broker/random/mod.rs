//! Runs whole brokers in a deterministic simulation, with clients that send real Kafka frames.
//!
//! One seed determines everything. `swarm` draws the size and the fault rates. `run` injects
//! faults, stops them, requires progress and reads everything back. `history` records requests and
//! responses, and `checker` verifies them.
//!
//! `transactions` is a separate simulation for transactions, groups and compaction. Its clients act
//! one at a time, so the expected results are known exactly.
//!
//! Start reading at `run`.

pub mod run;

pub mod admin;
pub mod broker;
pub mod chaos;
pub mod checker;
pub mod connection;
pub mod damage;
pub mod gaps;
pub mod history;
pub mod producer;
pub mod reader;
mod seeds;
pub mod swarm;
pub mod transactions;
pub mod value;
