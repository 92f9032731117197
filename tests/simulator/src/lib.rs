//! The simulator: whole brokers and clusters, with simulated time, disks, networks and clients. One
//! seed determines a run.
//!
//! `broker` tests a standalone broker, and has the builders of requests that all tests share.
//! `cluster` tests several nodes. Each has scripted tests, and in `random` runs that a seed draws.
//! `thalweg_shard::testing` gives access to a shard's state.

#![cfg(test)]

mod broker;
mod cluster;
