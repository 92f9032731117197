//! Partitions with many leader epochs, and the order and throttling of catch-up.
//!
//! A follower keeps its records, and a copy resumes where it stopped.
