//! Replicas that a node would discard without proof of another complete copy.
//!
//! Their records are set aside until an operator restores or deletes them.
