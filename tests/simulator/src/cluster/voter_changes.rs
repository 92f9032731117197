//! Clusters that shrink, grow again, or lose the disks of their controllers.
//!
//! The quorum stays available, and no other cluster takes over its brokers.
