//! The settings of the mirror's commands.

use regex::Regex;

use crate::routing::Topology;
use crate::tasks::some_of;
use crate::{STATE_TOPIC, Timing};
use thalweg_base::crc::crc32c;
use thalweg_base::failure::Failure;

/// The topics of Kafka's coordinators, whose contents are copied through their APIs or not at all.
const INTERNAL_TOPICS: [&str; 4] = [
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
    "__remote_log_metadata",
];

/// The prefixes of the topics with which providers and operators monitor a cluster. Its user cannot
/// stop their producers.
const PROVIDER_PREFIXES: [&str; 9] = [
    "__amazon_msk_canary",
    "__redpanda",
    "_redpanda",
    "_confluent-metrics",
    "_confluent-telemetry-metrics",
    "_confluent_balancer_",
    "__CruiseControlMetrics",
    "__strimzi_canary",
    "strimzi.cruisecontrol.",
];

/// The topics to copy. The default selects all but the internal ones and those of providers.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    include: Option<Regex>,
    exclude: Option<Regex>,
    /// The items of `--topics` that are plain names.
    pub(crate) names: Vec<String>,
    /// `--topics` and `--exclude`, as they were given.
    pub(crate) patterns: [Option<String>; 2],
}

impl Selection {
    /// Creates a selection from regular expressions, each of which must match a whole name.
    ///
    /// # Errors
    /// An expression is invalid.
    pub fn new(include: Option<&str>, exclude: Option<&str>) -> Result<Self, Failure> {
        let compile = |flag: &str, pattern: &str| {
            // A topic name cannot contain a comma, so a list of names is accepted too.
            let pattern = match pattern.contains('{') {
                true => pattern.to_owned(),
                false => Vec::from_iter(pattern.split(',').map(str::trim)).join("|"),
            };
            let whole = Regex::new(&pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
            whole.map_err(|error| {
                Failure::usage(format!("{flag} is not a regular expression: {error}"))
            })
        };
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        let list = include.filter(|it| !it.contains(['{', '(', '[']));
        let names = list.unwrap_or_default().split(',').map(str::trim);
        let names = names.filter(|it| !it.is_empty() && it.chars().all(is_plain));
        Ok(Self {
            patterns: [include, exclude].map(|it| it.map(str::to_owned)),
            names: names.map(str::to_owned).collect(),
            include: include.map(|it| compile("--topics", it)).transpose()?,
            exclude: exclude.map(|it| compile("--exclude", it)).transpose()?,
        })
    }

    /// Fails if `--topics` has a name that neither side knows, which is probably mistyped.
    pub(crate) fn check_names(&self, sides: [&Topology; 2]) -> Result<(), Failure> {
        let is_unknown = |name: &&String| {
            sides
                .iter()
                .all(|it| !it.topics.contains_key(name.as_str()))
        };
        match some_of(self.names.iter().filter(is_unknown)).as_str() {
            "" => Ok(()),
            names => Err(Failure::failed(format!(
                "the source lacks these of --topics: {names}"
            ))),
        }
    }

    /// Returns a text that tells this selection from others.
    pub(crate) fn identity(&self) -> String {
        let patterns =
            [&self.include, &self.exclude].map(|it| it.as_ref().map_or("", Regex::as_str));
        format!("{:08x}", crc32c(patterns.join("\n").as_bytes()))
    }

    pub fn contains(&self, topic: &str) -> bool {
        !is_internal(topic)
            && self.include.as_ref().is_none_or(|it| it.is_match(topic))
            && !self.excludes(topic)
    }

    /// Returns whether a topic is left out on purpose, and not merely missing from `--topics`.
    pub(crate) fn excludes(&self, topic: &str) -> bool {
        self.exclude.as_ref().is_some_and(|it| it.is_match(topic))
            || self.include.is_none() && PROVIDER_PREFIXES.iter().any(|it| topic.starts_with(it))
    }
}

/// Returns whether a topic is never copied.
pub(crate) fn is_internal(topic: &str) -> bool {
    topic == STATE_TOPIC || INTERNAL_TOPICS.contains(&topic)
}

/// The settings of `run`, `run_back`, `check` and `promote`.
#[derive(Clone, Debug, Default)]
pub struct RunOptions {
    pub topics: Selection,
    /// The most bytes to fetch per second.
    pub rate: Option<u64>,
    /// Whether the target is a backup, which gets neither log starts nor retention.
    pub keep: bool,
    pub skips_groups: bool,
    pub skips_acls: bool,
    pub skips_quotas: bool,
    /// Whether to return once the target has all that the source had at the start, or cannot.
    pub until_caught_up: bool,
    pub timing: Timing,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_matches_whole_names_and_never_an_internal_topic() {
        let some = Selection::new(Some("orders, pay.*"), Some(".*-test")).unwrap();
        let all = Selection::default();

        assert!(some.contains("orders") && some.contains("payments"));
        assert!(!some.contains("orders2") && !some.contains("pay-test"));
        assert!(all.contains("_schemas"));
        assert!(!all.contains("__consumer_offsets") && !all.contains(STATE_TOPIC));
        assert!(Selection::new(Some("a)|(b"), None).is_err());
    }
}
