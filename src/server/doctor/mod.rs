//! Checks a machine, data directory, addresses and peers against a broker's needs.
//!
//! Knows: what makes a broker fail or slow, and the commands that fix it.
//! Must not know: how findings are shown.
//! May use: `sockets`, `config_file`, `data_dir`, `machine`, `peers`, `settings`, `security`,
//! `offline`.
//!
//! `machine` and `storage` evaluate the results of `runtime::probe`; `address`, `bucket`, `pacing`,
//! `peers` and `clocks` open connections.

pub mod finding;

pub mod address;
pub mod bucket;
pub mod certificates;
mod clocks;
pub mod config;
pub mod journals;
mod load;
pub mod machine;
pub mod pacing;
mod peer_lists;
pub mod peers;
mod sorting;
pub mod storage;
