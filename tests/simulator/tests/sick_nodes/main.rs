//! Nodes that are slow, demoted or overloaded.
//!
//! `random`, `survival`, `equal_machines` and `recovery` check invariants on the clusters that
//! `run` draws. `demotion` and `overload` are scripts. `load` and `consumer` are their clients.

mod consumer;
mod demotion;
mod equal_machines;
mod load;
mod overload;
mod random;
mod recovery;
mod run;
mod survival;

/// The broker's allocator, which is faster than the C library's.
#[global_allocator]
static ALLOCATOR: thalweg_runtime::Allocator = thalweg_runtime::Allocator;
