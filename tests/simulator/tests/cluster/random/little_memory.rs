//! Tests of random clusters with little memory.

use super::features::Feature;
use super::stored::{check_reached, three_nodes};
pub use simulator::cluster::random::little_memory::*;

#[test]
fn transactional_producers_outlive_the_limit_of_aborted_transactions() {
    check_reached(&three_nodes(&[Feature::LittleMemory]), &[REFUSED]);
}
