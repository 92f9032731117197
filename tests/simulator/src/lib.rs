//! The simulator: whole brokers and clusters, with simulated time, disks, networks and clients. One
//! seed determines a run.
//!
//! `broker` tests a standalone broker, and has the builders of requests that all tests share.
//! `cluster` tests several nodes. Each has scripted tests, and in `random` runs that a seed draws.
//! `clients` has the requests and checks of the clients in those runs.
//! `mirror` tests two clusters with the mirror between them.
//! `thalweg_shard::testing` gives access to a shard's state.

#![cfg(test)]

mod broker;
mod clients;
mod cluster;
mod mirror;

/// The broker's allocator, which is faster than the C library's.
#[global_allocator]
static ALLOCATOR: thalweg_runtime::Allocator = thalweg_runtime::Allocator;
