//! Tests of the planner and the balancer.

mod balancer;
mod dead_nodes;
mod marks;
mod partial_replacement;
mod planner;
