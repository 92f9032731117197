//! Tests of the planner and the balancer.

mod balancer;
mod planner;
