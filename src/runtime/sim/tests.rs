//! Tests of the simulated driver.

mod conformance;
mod net;
mod net_ends;
