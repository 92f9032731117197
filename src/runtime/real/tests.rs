//! Tests of the real drivers.

pub(super) mod conformance;
mod net;
mod stats;
mod tls;
mod watchdog;
mod zero_copy;
