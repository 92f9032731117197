//! Tests of the planner and the balancer.

mod balancer;
mod dead_nodes;
mod planner;
