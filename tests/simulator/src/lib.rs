//! The simulator: whole brokers and clusters, with simulated time, disks, networks and clients. One
//! seed determines a run, and `tests/replay` repeats it.
//!
//! `broker` runs a standalone broker, and has the builders of requests that all tests share.
//! `cluster` runs several nodes, and `cluster::random` draws such a run from a seed. `clients` has
//! the requests and checks of the clients in random runs. `thalweg_shard::testing` gives access to
//! a shard's state.
//!
//! The tests are the programs in this package's `tests`, so that a run builds only those that it
//! needs. A module there re-exports this library's module of the same name, which has its helpers.
//! A simulation that only one program uses is part of that program.

pub mod broker;
pub mod clients;
pub mod cluster;

// It only selects the features of other dependencies.
use thalweg_features as _;
