//! The settings of the mirror's commands.

use std::sync::Arc;

use regex::Regex;
use regex_automata::dfa::{Automaton, dense};
use regex_automata::util::syntax;
use regex_syntax::hir::literal::Extractor;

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

/// The prefixes of the topics with which providers and operators monitor and manage a cluster. Its
/// user cannot stop their producers.
const PROVIDER_PREFIXES: [&str; 12] = [
    "__amazon_msk_canary",
    "__redpanda",
    "_redpanda",
    "__internal_confluent_only_",
    "_confluent-link-metadata",
    "_confluent-metrics",
    "_confluent-telemetry-metrics",
    "_confluent_balancer_",
    "__CruiseControlMetrics",
    "__KafkaCruiseControl",
    "__strimzi_canary",
    "strimzi.cruisecontrol.",
];

/// The memory for building the DFA of `--topics`.
const DFA_BYTES_MAX: usize = 1 << 20;

/// The topics to copy. The default selects all but the internal ones and those of providers.
#[derive(Clone, Debug)]
pub struct Selection {
    include: Option<Regex>,
    exclude: Option<Regex>,
    /// `include` as a DFA, unless it is too large. It shows with which prefixes a match can begin.
    dfa: Option<dense::DFA<Vec<u32>>>,
    /// The items of `--topics` that are plain names.
    names: Vec<String>,
    /// The names and prefixes that cover all selected topics. A prefix ends with `*`, which no
    /// topic's name has, so that only an ACL for all topics with that prefix applies to it.
    pub(crate) probes: Vec<Arc<str>>,
    /// `--topics` and `--exclude`, as they were given.
    pub(crate) patterns: [Option<String>; 2],
}

impl Default for Selection {
    fn default() -> Self {
        Self::new(None, None).expect("there is no expression")
    }
}

impl Selection {
    /// Creates a selection from lists of names and regular expressions that match a whole name.
    ///
    /// # Errors
    /// An expression is invalid.
    pub fn new(include: Option<&str>, exclude: Option<&str>) -> Result<Self, Failure> {
        let compile = |flag: &str, pattern: &str| {
            let pattern = expression_of(pattern);
            let whole = Regex::new(&pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
            whole.map_err(|error| {
                Failure::usage(format!("{flag} is not a regular expression: {error}"))
            })
        };
        let pattern = include.unwrap_or(".*");
        let mut items = items_of(pattern);
        // A comma within brackets does not end an item.
        let whole = expression_of(pattern);
        if pattern.contains(['(', '[']) {
            items = vec![&whole];
        }
        let (names, others): (Vec<&str>, Vec<&str>) = items.into_iter().partition(|it| is_name(it));
        let probes = others.into_iter().flat_map(probes_of);
        let dfa = dense::Builder::new()
            .syntax(syntax::Config::new().unicode(false).utf8(false))
            .configure(dense::Config::new().determinize_size_limit(Some(DFA_BYTES_MAX)))
            .build(&format!("^(?:{whole})$"));
        Ok(Self {
            dfa: dfa.ok(),
            patterns: [include, exclude].map(|it| it.map(str::to_owned)),
            probes: probes
                .chain(names.iter().map(|it| Arc::from(*it)))
                .collect(),
            names: names.into_iter().map(str::to_owned).collect(),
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

    /// Returns whether a topic is selected. For `PREFIX*` it says whether any such topic may be.
    pub fn contains(&self, topic: &str) -> bool {
        let mut prefixes = self.probes.iter().filter_map(|it| it.strip_suffix('*'));
        let is_included = match topic.strip_suffix('*') {
            Some(prefix) => prefixes.any(|it| prefix.starts_with(it)) && self.may_begin(prefix),
            None => self.include.as_ref().is_none_or(|it| it.is_match(topic)),
        };
        is_included && !is_internal(topic) && !self.excludes(topic)
    }

    /// Returns false only if no match of `--topics` begins with `prefix`.
    fn may_begin(&self, prefix: &str) -> bool {
        let start = |it: &dense::DFA<_>| it.start_state_forward(&prefix.into()).ok();
        let Some((dfa, start)) = self.dfa.as_ref().and_then(|it| Some((it, start(it)?))) else {
            return true;
        };
        !dfa.is_dead_state(prefix.bytes().fold(start, |at, it| dfa.next_state(at, it)))
    }

    /// Returns whether a topic is left out on purpose, and not merely missing from `--topics`.
    pub(crate) fn excludes(&self, topic: &str) -> bool {
        // An expression such as `[^o].*` matches `*`, although it does not exclude every topic.
        topic != "*" && self.exclude.as_ref().is_some_and(|it| it.is_match(topic))
            || self.include.is_none() && PROVIDER_PREFIXES.iter().any(|it| topic.starts_with(it))
    }
}

/// Splits a list at its commas, which no topic's name has, except for one in `{1,2}`.
fn items_of(pattern: &str) -> Vec<&str> {
    let mut is_in_braces = false;
    let items = pattern.split(|letter| {
        is_in_braces = letter == '{' || is_in_braces && letter != '}';
        letter == ',' && !is_in_braces
    });
    items.map(str::trim).collect()
}

fn is_name(item: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    !item.is_empty() && item.chars().all(is_plain)
}

/// Joins a list into one expression, in which a plain name matches only itself.
fn expression_of(pattern: &str) -> String {
    let items = items_of(pattern).into_iter().map(|it| match is_name(it) {
        true => it.replace('.', r"\."),
        false => it.to_owned(),
    });
    Vec::from_iter(items).join("|")
}

/// Returns the names and prefixes that cover all matches of an expression.
fn probes_of(pattern: &str) -> Vec<Arc<str>> {
    let found = regex_syntax::parse(pattern).map(|it| Extractor::new().extract(&it));
    let Some(literals) = found.as_ref().ok().and_then(|it| it.literals()) else {
        return vec!["*".into()];
    };
    let probes = literals.iter().map(|it| {
        let rest = if it.is_exact() { "" } else { "*" };
        format!("{}{rest}", String::from_utf8_lossy(it.as_bytes()))
    });
    probes.filter(|it| !it.is_empty()).map(Arc::from).collect()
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

    #[test]
    fn the_probes_of_a_selection_cover_all_that_it_can_match() {
        for (pattern, expected) in [
            (None, "*"),
            (Some(".*-eu"), "*"),
            (Some("eu.orders,"), "eu.orders"),
            (Some("orders, pay.*-eu"), "pay* orders"),
            (Some(r"eu\..*"), "eu.*"),
            (Some("(a,b)-.+"), "a-* b-*"),
            (Some("ab{1,2}"), "ab*"),
        ] {
            let selection = Selection::new(pattern, None).unwrap();

            assert_eq!(selection.probes.join(" "), expected, "{pattern:?}");
            assert!(selection.probes.iter().all(|it| selection.contains(it)));
        }
    }

    #[test]
    fn a_prefix_is_selected_if_a_topic_with_it_may_be() {
        let contains =
            |include, exclude, it| Selection::new(include, exclude).unwrap().contains(it);

        assert!(contains(Some(".*-eu"), None, "pay*"));
        assert!(!contains(Some("orders.*"), None, "pay*"));
        assert!(!contains(Some("payments"), None, "pay*"));
        assert!(!contains(None, Some("pay.*"), "pay*"));
        assert!(contains(None, Some("[^o].*"), "*"));
        assert!(contains(Some("eu.orders.*"), None, "eu-or*"));
        assert!(!contains(Some("eu.orders.*"), None, "eu.salaries*"));
    }

    #[test]
    fn the_topics_of_providers_are_selected_only_by_name() {
        for name in [
            "__amazon_msk_canary",
            "_redpanda_e2e_probe",
            "_redpanda.audit_log",
            "__redpanda.cloud.sla_verification",
            "__internal_confluent_only_broker_info",
            "_confluent-link-metadata",
            "_confluent-metrics",
            "_confluent-telemetry-metrics",
            "_confluent_balancer_api_state",
            "__CruiseControlMetrics",
            "__KafkaCruiseControlPartitionMetricSamples",
            "__strimzi_canary",
            "strimzi.cruisecontrol.metrics",
        ] {
            assert!(!Selection::default().contains(name), "{name}");
            assert!(Selection::new(Some(name), None).unwrap().contains(name));
        }
        // These have the state of a user's applications.
        for name in ["_schemas", "_confluent-ksql-default__command_topic"] {
            assert!(Selection::default().contains(name), "{name}");
        }
    }
}
