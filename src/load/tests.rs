//! Tests of the load engine against stub brokers with injected faults.

mod cluster;
mod follow;
mod groups;
mod stub;
mod stub_groups;
mod verification;
mod workloads;

struct NoObserver;
impl crate::Observer for NoObserver {}
