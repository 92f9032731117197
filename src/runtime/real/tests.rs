//! Tests of the real drivers.

mod bundles;
pub(super) mod conformance;
mod net;
mod stats;
mod tls;
mod watchdog;
mod zero_copy;
