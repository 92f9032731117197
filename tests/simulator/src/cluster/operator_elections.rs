//! Unclean elections, recovery and large reassignments that an operator requests.
//!
//! Each partition gets the replica with the longest log.
