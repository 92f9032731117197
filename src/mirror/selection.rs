//! The topics that a move is about: those that `run` has selected, also if an ACL hides them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::access::{self, Kind};
use crate::routing::{Client, Topic, Topology};
use crate::state::State;
use crate::tasks::millis;
use crate::{RunOptions, Selection, Timing};
use thalweg_access::acl::{PatternType, ResourceType};
use thalweg_base::failure::Failure;
use thalweg_wire::ErrorCode;

/// The most names in one Metadata request.
const NAMES_PER_REQUEST: usize = 1_000;

/// The flags of a `run`, which it stores for the other commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunFlags {
    topics: Option<String>,
    exclude: Option<String>,
    skips_groups: bool,
    skips_acls: bool,
    started_ms: i64,
}

/// What all runs for one source have selected.
#[derive(Default)]
pub struct Selected {
    /// The selections that no later run has replaced.
    all: Vec<Selection>,
    /// Those of them that have unpromoted copies, or whose runs were the last to report.
    pub current: Vec<Selection>,
    pub has_groups: bool,
    pub has_acls: bool,
}

impl RunFlags {
    pub fn of(options: &RunOptions, started_ms: i64) -> Self {
        let [topics, exclude] = options.topics.patterns.clone();
        Self {
            topics,
            exclude,
            skips_groups: options.skips_groups,
            skips_acls: options.skips_acls,
            started_ms,
        }
    }
}

impl Selected {
    /// Later runs replace a selection if one has the same `--topics`, or if they select or exclude
    /// all of its unpromoted copies.
    pub fn of(
        state: &State,
        cluster_id: &str,
        target: &Topology,
        timing: &Timing,
    ) -> Result<Self, Failure> {
        let mut runs = Vec::new();
        for (key, report) in &state.errors {
            let is_of_source = key.rsplit_once(' ').is_some_and(|it| it.0 == cluster_id);
            if let Some(flags) = report.flags.as_ref().filter(|_| is_of_source) {
                let selection = Selection::new(flags.topics.as_deref(), flags.exclude.as_deref())?;
                runs.push((flags, selection, report.time_ms));
            }
        }
        let newest_ms = runs.iter().map(|it| it.2).max().unwrap_or(0);
        let mut selected = Self::default();
        for (flags, selection, reported_ms) in &runs {
            let mut copies = copies_of(state, cluster_id, target);
            copies.retain(|it| selection.contains(it));
            let mut later = Vec::from_iter(&runs);
            later.retain(|it| it.0 != *flags && it.0.started_ms > *reported_ms);
            let is_restarted = later.iter().any(|it| it.0.topics == flags.topics);
            // A run that selects none of the copies works beside this one, whatever it excludes.
            later.retain(|it| copies.iter().any(|name| it.1.contains(name)));
            copies.retain(|it| !state.promotions.contains_key(&target.topics[it].id));
            let is_taken_over = |name: &Arc<str>| {
                later
                    .iter()
                    .any(|it| it.1.contains(name) || it.1.excludes(name))
            };
            if is_restarted || !later.is_empty() && copies.iter().all(is_taken_over) {
                continue;
            }
            if !copies.is_empty() || newest_ms.abs_diff(*reported_ms) <= millis(timing.stale) {
                selected.current.push(selection.clone());
                selected.has_groups |= !flags.skips_groups;
                selected.has_acls |= !flags.skips_acls;
            }
            selected.all.push(selection.clone());
        }
        Ok(selected)
    }

    /// Returns whether a topic must have a copy.
    pub fn requires(&self, topic: &str) -> bool {
        self.current.iter().any(|it| it.contains(topic))
    }

    /// Returns whether a topic is left out even if it has a copy.
    pub fn excludes(&self, topic: &str) -> bool {
        self.all.iter().any(|it| it.excludes(topic))
            && !self.all.iter().any(|it| it.contains(topic))
    }
}

/// Returns the target's topics that were copied from this source.
pub fn copies_of(state: &State, cluster_id: &str, target: &Topology) -> Vec<Arc<str>> {
    let topics = target.topics.iter().filter(|(_, topic)| {
        let binding = state.bindings.get(&topic.id);
        binding.is_some_and(|it| it.cluster_id == cluster_id)
    });
    topics.map(|(name, _)| name.clone()).collect()
}

/// Adds the topics that a list of all topics omits because the user may not describe them. It tries
/// the `known` names and those in ACLs, where `PREFIX*` stands for the topics with a prefix.
///
/// An ACL can hide a single topic of a prefix. So if the ACLs cannot be listed, each of the `known`
/// prefixes counts as hidden too.
pub async fn add_hidden(
    source: &mut Client<'_>,
    topology: &mut Topology,
    known: Vec<Arc<str>>,
    is_selected: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    let grants = match access::describe(source, Kind::Acls).await {
        Err(failure) if failure.is_retriable() => return Err(failure),
        grants => grants.map(Option::unwrap_or_default).ok(),
    };
    let mut names = BTreeSet::from_iter(known);
    let acls = grants.iter().flatten().filter_map(|it| it.0.acl());
    for acl in acls.filter(|it| it.resource == ResourceType::Topic) {
        names.insert(match acl.pattern {
            PatternType::Literal => acl.name.clone(),
            PatternType::Prefixed => format!("{}*", acl.name).into(),
        });
    }
    names.retain(|it| is_selected(it) && !topology.topics.contains_key(it));
    for names in Vec::from_iter(names.iter().map(|it| &**it)).chunks(NAMES_PER_REQUEST) {
        let mut found = source.topology_of(names).await?.table.topics;
        found.retain(|_, it| it.is_hidden() || !it.leaders.is_empty());
        topology.topics.extend(found);
    }
    names.retain(|it| grants.is_none() && it.ends_with('*'));
    for prefix in names {
        topology.topics.entry(prefix).or_insert(Topic {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..Topic::default()
        });
    }
    Ok(())
}
