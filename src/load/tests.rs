//! Tests of the load engine against stub brokers with injected faults.

mod batching;
mod client;
mod cluster;
mod follow;
mod groups;
mod stub;
mod stub_groups;
mod stub_versions;
mod verification;
mod workloads;

struct NoObserver;
impl crate::Observer for NoObserver {}
