//! The intended differences from Kafka 4.4.0, with their reasons. An unlisted difference fails the
//! run, as does an entry that no longer occurs. The first matching entry counts.
//!
//! An entry names its field and both values, so that other changes in the same response are still
//! detected.
//!
//! The manual has the differences that concern users. These details differ too:
//!
//! - Internal topic and group keys, such as `internal.segment.bytes`, are refused.
//! - APPEND and SUBTRACT on an unset cleanup policy start from the brokers' default, not `delete`.
//! - A `retention.ms` from `log.retention.hours` has the source STATIC_BROKER_CONFIG.
//! - A Produce response names up to 10,000 invalid records a shard, and the first of each batch.
//! - A producer id that was replaced gets PRODUCER_FENCED, not INVALID_PRODUCER_ID_MAPPING.
//! - A batch that repeats the sequences of an ended transaction, during the next one, gets
//!   OUT_OF_ORDER_SEQUENCE_NUMBER. Kafka acknowledges it as a duplicate.
//! - A fetch session can be continued only on the shard that began it.
//! - A ShareFetch for 0 bytes gets one batch, as a Fetch does.
//! - A share group that has fetched from an empty partition has the start offset 0 there.
//! - An empty group without offsets remains until the next check for expired offsets.
//! - A subscription pattern that compiles to more than 1 MiB is refused.

mod cluster;
mod configs;
mod dynamic_configs;
mod fetch;
mod groups;
mod nodes;
mod produce;
mod security;
mod shares;

use crate::compare::{Difference, glob_matches};

/// Differences that share a reason. Each occurs in each of the steps. `*` is a wildcard in all
/// strings.
pub struct Listed {
    api: &'static str,
    /// The affected steps, as `case/step`.
    steps: &'static [&'static str],
    /// The differences, as [field, Kafka's value, Thalweg's value].
    differences: &'static [[&'static str; 3]],
    why: &'static str,
}

impl Listed {
    /// Expands the entry into one line per step and difference.
    fn lines(&'static self) -> impl Iterator<Item = Line> {
        let line = move |step| {
            move |[path, kafka, ours]: &[&'static str; 3]| Line {
                api: self.api,
                step,
                path,
                kafka,
                ours,
                why: self.why,
            }
        };
        let steps = self.steps.iter();
        steps.flat_map(move |step| self.differences.iter().map(line(step)))
    }
}

/// A field that differs in a step.
#[derive(Clone, Copy, Debug)]
pub struct Line {
    pub api: &'static str,
    pub step: &'static str,
    pub path: &'static str,
    pub kafka: &'static str,
    pub ours: &'static str,
    pub why: &'static str,
}

impl Line {
    pub fn covers(&self, found: &Difference) -> bool {
        glob_matches(self.api, &found.api)
            && glob_matches(self.step, &format!("{}/{}", found.case, found.step))
            && glob_matches(self.path, &found.path)
            && glob_matches(self.kafka, &found.kafka)
            && glob_matches(self.ours, &found.ours)
    }
}

const fn listed(
    api: &'static str,
    steps: &'static [&'static str],
    differences: &'static [[&'static str; 3]],
    why: &'static str,
) -> Listed {
    let mut at = 0;
    while at < differences.len() {
        let [_, kafka, ours] = differences[at];
        assert!(
            !is_any(kafka) || !is_any(ours),
            "say which values differ, or `varying`"
        );
        at += 1;
    }
    varying(api, steps, differences, why)
}

/// Lists differences by field only, for values that vary between runs.
const fn varying(
    api: &'static str,
    steps: &'static [&'static str],
    differences: &'static [[&'static str; 3]],
    why: &'static str,
) -> Listed {
    let mut at = 0;
    while at < differences.len() {
        assert!(!is_any(differences[at][0]), "say which field differs");
        at += 1;
    }
    Listed {
        api,
        steps,
        differences,
        why,
    }
}

const fn is_any(pattern: &str) -> bool {
    matches!(pattern.as_bytes(), b"*")
}

/// Returns the listed differences for single brokers (`is_alone`) or for clusters.
pub fn lines(is_alone: bool) -> impl Iterator<Item = Line> {
    let groups: &[&'static [Listed]] = if is_alone {
        &[
            cluster::LISTED,
            configs::LISTED,
            dynamic_configs::LISTED,
            produce::LISTED,
            fetch::LISTED,
            groups::LISTED,
            shares::LISTED,
        ]
    } else {
        &[nodes::LISTED]
    };
    groups.iter().copied().flatten().flat_map(Listed::lines)
}

/// Returns the listed differences for brokers with SASL and an authorizer.
pub fn security_lines() -> impl Iterator<Item = Line> {
    security::LISTED.iter().flat_map(Listed::lines)
}

/// Returns whether any listed line matches the difference.
pub fn is_listed(found: &Difference, listed: &[Line]) -> bool {
    listed.iter().any(|line| line.covers(found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_expands_to_every_pair_of_step_and_difference() {
        static PAIR: Listed = listed(
            "A",
            &["c/1", "c/2"],
            &[["f", "0", "1"], ["g", "0", "1"]],
            "w",
        );

        let lines = PAIR
            .lines()
            .map(|line| format!("{} {}", line.step, line.path));

        let lines: Vec<String> = lines.collect();
        assert_eq!(lines, ["c/1 f", "c/1 g", "c/2 f", "c/2 g"]);
    }
}
