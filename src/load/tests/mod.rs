//! Whether the load generator tells the truth, tested with brokers that do not.

mod cluster;
mod follow;
mod groups;
mod stub;
mod stub_groups;
mod truth;
mod workloads;
