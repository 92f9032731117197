//! Nodes that are slow, demoted or overloaded. `random` has the invariants, and the others scripts.

mod demotion;
mod load;
mod overload;
mod random;
