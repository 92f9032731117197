//! Tests of the checks that the simulated clients make.

mod fetched;
mod order;
