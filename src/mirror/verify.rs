//! `mirror verify`: compares the records, offsets, configs, ACLs and quotas of both sides.

use std::sync::Arc;

use crate::RunOptions;
use crate::access::{Kind, compare_access};
use crate::cleanup::{Cleanup, check_log_start};
use crate::compare::{Difference, Outcome, Pair, Scope, compare_all};
use crate::configs::Described;
use crate::copies::{Clusters, KnownCopy, Situation};
use crate::groups::compare_groups;
use crate::later_writes::has_records;
use crate::network::{Network, Side, time_left};
use crate::partitions::{Bound, offset_of};
use crate::readiness::{About, Findings, Readiness, Severity};
use crate::routing::Route;
use crate::state::{Promotion, WayBack};
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};

/// How often a partition is read again after a failure, such as a leader change.
const ATTEMPTS: u32 = 5;

#[derive(Clone, Debug, Default)]
pub struct Verification {
    pub topics: Vec<(Arc<str>, Verdict)>,
    /// The offsets of the groups that have not moved.
    pub groups: Verdict,
    /// The ACLs and quotas.
    pub access: Verdict,
    /// The source's topics that have no copy, if no topics were named.
    pub uncopied: Vec<Arc<str>>,
}

#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The records, offsets, or ACLs and quotas that were read on both sides and are equal.
    pub equal: u64,
    pub differences: Vec<String>,
    /// What could not be compared.
    pub unverified: Vec<String>,
    /// What only one side has, for a known reason.
    pub notes: Vec<String>,
}

impl Verdict {
    /// Adds the verdict on a part, with a prefix before each of its lines.
    fn add(&mut self, prefix: &str, part: Self) {
        let prefixed = |lines: Vec<String>| lines.into_iter().map(|it| format!("{prefix}{it}"));
        self.equal += part.equal;
        self.differences.extend(prefixed(part.differences));
        self.unverified.extend(prefixed(part.unverified));
        self.notes.extend(prefixed(part.notes));
    }

    pub fn is_equal(&self) -> bool {
        self.differences.is_empty() && self.unverified.is_empty()
    }
}

impl Verification {
    /// Begins with what `promote` would refuse, except for what the comparison itself waits for.
    fn of(found: &Findings, situation: &Situation, names: &[Arc<str>]) -> Self {
        let mut all = Self::default();
        all.topics
            .extend(names.iter().map(|it| (it.clone(), Verdict::default())));
        for (about, severity, failure) in found.obstacles() {
            let is_missing = matches!(about, About::Topic(name) if !situation.has_copy(name));
            let verdict = match about {
                About::Topic(name) => &mut all.topics[names.partition_point(|it| it < name)].1,
                About::Groups => &mut all.groups,
                About::Acls => &mut all.access,
            };
            if severity == Severity::Different {
                verdict.differences.push(failure.message.clone());
            } else if severity >= Severity::Unknown || is_missing {
                verdict.unverified.push(failure.message.clone());
            }
        }
        all
    }

    fn verdicts(&self) -> impl Iterator<Item = &Verdict> {
        self.topics
            .iter()
            .map(|(_, it)| it)
            .chain([&self.groups, &self.access])
    }

    pub fn has_differences(&self) -> bool {
        self.verdicts().any(|it| !it.differences.is_empty())
    }

    /// Returns whether everything was compared, and is equal.
    pub fn is_equal(&self) -> bool {
        self.verdicts().all(Verdict::is_equal)
    }
}

/// Compares both sides up to the source's ends. It waits `Timing::command` in all for the copy to
/// reach them. Without `topics`, it compares all that `run` has selected.
///
/// # Errors
/// A cluster cannot be read, or a named topic is no copy.
pub async fn verify(
    net: &dyn Network,
    options: &RunOptions,
    topics: &[String],
) -> Result<Verification, Failure> {
    let mut clusters = Clusters::new(net, &options.timing);
    let context = clusters.context;
    let situation = clusters.retry(async |it| it.read(topics).await).await?;
    let mut names = situation.names_or_selected(topics);
    if names.is_empty() {
        return Err(Failure::failed("the target has no copies from this source"));
    }
    for name in topics {
        situation.copy(name)?;
    }
    let mut readiness = Readiness::new(context, options);
    readiness.is_quick = true;
    readiness
        .assess_with_retries(&mut clusters, &situation, &names)
        .await;
    let mut verification = Verification::of(&readiness.found, &situation, &names);
    let is_gone = |name: &str| topics.is_empty() && situation.is_deleted(name);
    let all = &mut verification.topics;
    for (name, _) in all.extract_if(.., |it| is_gone(&it.0) && it.1.is_equal()) {
        let message = format!("{name} is not compared, because the source has deleted it");
        context.info(message);
    }
    let mut verifier = Verifier::new(clusters, options);
    for (name, verdict) in &mut verification.topics {
        if situation.has_copy(name)
            && !is_gone(name)
            && let Err(failure) = verifier.topic(&situation, name, verdict).await
            && !verdict.unverified.contains(&failure.message)
        {
            verdict.unverified.push(failure.message);
        }
    }
    names.retain(|it| situation.copy(it).is_ok());
    if !options.skips_groups {
        let compare = async || compare_groups(context, &situation, &names).await;
        match context.retry(compare).await {
            Ok(verdict) => verification.groups.add("", verdict),
            Err(failure) => verification.groups.unverified.push(failure.message),
        }
    }
    for kind in Kind::selected(options) {
        let verdict = &mut verification.access;
        let compared =
            compare_access(&mut verifier.clusters, &situation, kind, &names, verdict).await;
        verdict
            .unverified
            .extend(compared.err().map(|it| it.message));
    }
    if topics.is_empty() {
        verification.uncopied = situation.uncopied();
    }
    Ok(verification)
}

struct Verifier<'a> {
    clusters: Clusters<'a>,
    options: &'a RunOptions,
    /// How much longer the command waits for copies that are behind.
    time_to_wait: Span,
    /// The leaders, if they were looked up again after a failure.
    routing: Option<Situation>,
    /// Since when every attempt has failed.
    failing_since: Option<Ticks>,
}

impl<'a> Verifier<'a> {
    fn new(clusters: Clusters<'a>, options: &'a RunOptions) -> Self {
        Self {
            clusters,
            options,
            time_to_wait: options.timing.command,
            routing: None,
            failing_since: None,
        }
    }

    async fn topic(
        &mut self,
        situation: &Situation,
        name: &str,
        verdict: &mut Verdict,
    ) -> Result<(), Failure> {
        let copy = &situation.copy(name)?;
        let source = situation.source.topology.topic(name)?;
        if let Some(reason) = situation.divergence(copy) {
            verdict.differences = vec![format!("the copy is stopped: {reason}")];
            if crate::topics::is_replaced(copy.binding, source.id) {
                return Ok(());
            }
        }
        let target = situation.target.topology.topic(name)?;
        let is_promoted = copy.current_promotion().is_some();
        let (count, copied) = (source.partition_count(), target.partition_count());
        if count > copied || (count < copied && !is_promoted) {
            verdict
                .differences
                .extend(situation.partition_count(name).err().map(|it| it.message));
        }
        for index in 0..count.min(copied) {
            if let Err(failure) = self
                .partition_with_retries(situation, copy, index, verdict)
                .await
            {
                verdict
                    .unverified
                    .push(format!("partition {index}: {}", failure.message));
            }
        }
        compare_configs(situation.source.configs_of(name)?, copy, verdict);
        Ok(())
    }

    async fn partition_with_retries(
        &mut self,
        situation: &Situation,
        copy: &KnownCopy<'_>,
        index: i32,
        verdict: &mut Verdict,
    ) -> Result<(), Failure> {
        let context = self.clusters.context;
        let mut result = Err(Failure::try_again(
            "others have failed for all of --timeout",
        ));
        for _ in 0..ATTEMPTS {
            if self
                .failing_since
                .is_some_and(|it| context.now() > it + context.timing.command)
            {
                break;
            }
            result = self.partition(situation, copy, index, verdict).await;
            if !result.as_ref().is_err_and(Failure::is_retriable) {
                self.failing_since = None;
                break;
            }
            self.failing_since.get_or_insert(context.now());
            context.sleep(context.timing.checkpoint).await;
            result = self.clusters.note(result);
            self.routing = self.clusters.read(&[copy.name.to_string()]).await.ok();
        }
        result
    }

    /// Compares one partition. It adds nothing to the verdict if it fails.
    async fn partition(
        &mut self,
        situation: &Situation,
        copy: &KnownCopy<'_>,
        index: i32,
        verdict: &mut Verdict,
    ) -> Result<(), Failure> {
        let context = self.clusters.context;
        let routing = self.routing.as_ref().unwrap_or(situation);
        let mut pair = routing.pair(&copy.name, index)?;
        (pair.source.topic_id, pair.target.topic_id) = (copy.binding.topic_id, copy.id);
        let mut found = Verdict::default();
        let stop = situation.stop_of(copy.id);
        let end = match copy.current_promotion() {
            Some(promotion) => {
                let way_back = situation.state.ways_back.get(&(copy.id, index));
                promoted_end(context, &pair, promotion, way_back, &mut found).await?
            }
            None => self.copied_end(&pair, stop, &mut found).await?,
        };
        let is_promoted = copy.current_promotion().is_some();
        let scope = Scope {
            end,
            is_compacted: situation.is_compacted(copy),
            is_growing: !is_promoted && copy.stop.is_none(),
            rate: self.options.rate,
            retained_ms: None,
        };
        let mut outcome = compare_all(context, &pair, scope).await?;
        if !is_promoted && situation.has_ended_compaction(copy) {
            let lacking = outcome
                .compacted_on_target
                .map(|it| Difference::OnlyOn(Side::Source, it));
            outcome.difference = outcome.difference.or(lacking);
        }
        // Records that were written to a promoted topic may have superseded the source's values.
        let is_superseded = |it: &mut Difference| matches!(it, Difference::OnlyOn(Side::Source, _));
        if scope.is_compacted && is_promoted && outcome.difference.take_if(is_superseded).is_some()
        {
            let unverified = "the target has compacted it since its promotion";
            found.unverified.push(unverified.to_owned());
        }
        found
            .differences
            .extend(outcome.difference.map(|it| it.to_string()));
        let source = situation.source.configs_of(&copy.name)?;
        let configs = if is_promoted { copy.configs } else { source };
        explain(context, &pair, configs, &outcome, &mut found).await?;
        verdict.add(&format!("partition {index}: "), found);
        Ok(())
    }

    /// Returns up to where a partition that is being copied can be compared.
    async fn copied_end(
        &mut self,
        pair: &Pair,
        stop: Option<&String>,
        found: &mut Verdict,
    ) -> Result<i64, Failure> {
        let context = self.clusters.context;
        let mut copied = offset_of(&context, &pair.target, Bound::HighWatermark).await?;
        let end = offset_of(&context, &pair.source, Bound::HighWatermark).await?;
        if copied < end && stop.is_none() {
            copied = self.wait_for(context, &pair.target, end).await?.min(end);
        }
        if copied > end {
            let difference = format!("the source ends at offset {end}, and the copy at {copied}");
            found.differences.push(difference);
        } else if copied < end {
            let why = stop.map(|it| format!(", because {it}")).unwrap_or_default();
            let unverified = format!("offsets {copied} to {} are not copied yet{why}", end - 1);
            found.unverified.push(unverified);
        }
        Ok(copied.min(end))
    }

    /// Returns the target's end, once it has reached `end` or the time to wait is used up.
    async fn wait_for(
        &mut self,
        context: Context<'_>,
        route: &Route,
        end: i64,
    ) -> Result<i64, Failure> {
        let deadline = context.now() + self.time_to_wait;
        loop {
            let copied = offset_of(&context, route, Bound::HighWatermark).await?;
            self.time_to_wait = time_left(context.now(), deadline);
            if copied >= end || self.time_to_wait.0 == 0 {
                return Ok(copied);
            }
            context.sleep(Span(context.timing.retry.0 / 10)).await;
        }
    }
}

/// Returns up to where a promoted partition can be compared.
async fn promoted_end(
    context: Context<'_>,
    pair: &Pair,
    promotion: &Promotion,
    way_back: Option<&WayBack>,
    found: &mut Verdict,
) -> Result<i64, Failure> {
    let source = offset_of(&context, &pair.source, Bound::HighWatermark).await?;
    let target = offset_of(&context, &pair.target, Bound::HighWatermark).await?;
    let promoted = promotion.end_of(pair.source.index);
    // `run_back` may have copied more than it has stored.
    let common = way_back.map_or(promoted, |it| it.offset.max(source.min(target)));
    if source.min(target) < common {
        found.differences.push(format!(
            "both sides had {common} offsets, but the source ends at {source}, and the target at \
             {target}"
        ));
    } else if has_records(context, pair.source.clone(), common..source).await? {
        let difference = format!("only the source has the records from offset {common} on");
        found.differences.push(difference);
    }
    Ok(common.min(source).min(target))
}

fn compare_configs(source: &Described, copy: &KnownCopy<'_>, verdict: &mut Verdict) {
    // The configs of a promoted topic belong to its new cluster.
    let (list, wanted) = match copy.current_promotion() {
        Some(_) => (&mut verdict.notes, source.clone()),
        None => (&mut verdict.differences, source.suspended()),
    };
    for (key, value) in wanted.changes_for(copy.configs, copy.binding.keep) {
        let present = copy.configs.values.get(&key);
        let present = present.map_or("not set", String::as_str);
        let is_suspended = source.values.get(&key) != Some(&value);
        let place = if is_suspended {
            "in a copy"
        } else {
            "on the source"
        };
        list.push(format!(
            "{key} is {value} {place}, and {present} on the target"
        ));
    }
}

/// Counts the equal records, and explains those that only one side has.
async fn explain(
    context: Context<'_>,
    pair: &Pair,
    configs: &Described,
    outcome: &Outcome,
    found: &mut Verdict,
) -> Result<(), Failure> {
    found.equal = outcome.equal;
    for (count, why) in [
        (outcome.compacted, "one side has compacted them"),
        (outcome.deleted_on_source, "the source has deleted them"),
        (outcome.deleted_on_target, "the target has deleted them"),
    ] {
        let note = format!("{count} records were not compared: {why}");
        found.notes.extend((count > 0).then_some(note));
    }
    let mut is_incomplete = outcome.is_incomplete;
    if outcome.deleted_on_target > 0 {
        match check_log_start(context, pair, configs).await? {
            Cleanup::Different(reason) => found.unverified.push(reason),
            Cleanup::Unknown => is_incomplete = true,
            Cleanup::Equal | Cleanup::Expired => {}
        }
    }
    if is_incomplete {
        let unverified = "it has too many keys to check that no deleted key is back";
        found.unverified.push(unverified.to_owned());
    }
    Ok(())
}
