//! Intended differences from Kafka 4.4.0 in the random sequences. A difference that no longer
//! occurs in its seed fails the run.

use super::outcome::Mismatch;
use crate::compare::glob_matches;

pub struct Listed {
    /// The kind of sequence and the step, as a failing seed prints them. `*` stands for anything.
    step: &'static str,
    /// The error codes of Kafka and Thalweg.
    errors: [&'static str; 2],
    /// A seed that triggers the difference. Every default run includes it.
    pub seed: u64,
    pub why: &'static str,
}

pub const LISTED: &[Listed] = &[
    Listed {
        step: "Share Member(LateHeartbeat(*))",
        errors: ["69", "25"],
        seed: 32,
        why: "a member of a deleted share group gets UNKNOWN_MEMBER_ID, and so joins again",
    },
    Listed {
        step: "Share DeleteOffsets *",
        errors: ["3", "0"],
        seed: 232,
        why: "deleting the offsets of a topic for which the group has none succeeds",
    },
];

/// Returns the index of the entry that covers a mismatch in `step`.
pub fn find(step: &str, found: &Mismatch) -> Option<usize> {
    let errors = [found.kafka.as_str(), found.ours.as_str()];
    let is_error = found.name == "error";
    let covers = |it: &Listed| is_error && it.errors == errors && glob_matches(it.step, step);
    LISTED.iter().position(covers)
}
