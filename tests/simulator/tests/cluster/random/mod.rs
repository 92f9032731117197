//! Tests of the random simulation itself: fixed outlines reach their events, and notice planted
//! bugs.

mod coverage;
mod little_memory;
mod operator;
mod outline;
mod replacement;
pub mod stored;

pub use simulator::cluster::random::*;
