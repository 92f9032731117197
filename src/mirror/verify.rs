//! `mirror verify`: compares the records, offsets, configs, ACLs and quotas of both sides.

use std::sync::Arc;

use crate::Timing;
use crate::access::{Kind, compare_access};
use crate::client::Route;
use crate::compare::{Difference, Outcome, Pair, Scope, compare_all};
use crate::configs::Described;
use crate::copies::{Clusters, KnownCopy, Situation};
use crate::groups::compare_groups;
use crate::later_writes::has_records;
use crate::network::{Network, Side, time_left};
use crate::partitions::{Bound, offset_of};
use crate::state::{Promotion, WayBack};
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_base::{Span, Ticks};

/// How often a partition is read again after a failure, such as a leader change.
const ATTEMPTS: u32 = 5;

#[derive(Clone, Debug, Default)]
pub struct VerifyOptions {
    /// The topics to compare, or none for all copies.
    pub topics: Vec<String>,
    /// The most bytes to read per second from each side.
    pub rate: Option<u64>,
    pub skips_groups: bool,
    pub skips_acls: bool,
    pub skips_quotas: bool,
    pub timing: Timing,
}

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
    pub fn is_equal(&self) -> bool {
        self.differences.is_empty() && self.unverified.is_empty()
    }
}

impl Verification {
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
/// reach them.
///
/// # Errors
/// A cluster cannot be read, or a named topic is no copy.
pub async fn verify(net: &dyn Network, options: &VerifyOptions) -> Result<Verification, Failure> {
    let mut clusters = Clusters::new(net, &options.timing);
    let context = clusters.context;
    let situation = context
        .retry(async || clusters.read(&options.topics).await)
        .await?;
    let names = situation.names_or_all(&options.topics);
    if names.is_empty() {
        return Err(Failure::failed("the target has no copies from this source"));
    }
    let mut verifier = Verifier {
        clusters,
        options,
        time_to_wait: options.timing.command,
        routing: None,
        failing_since: None,
    };
    let mut verification = Verification::default();
    for name in &names {
        let copy = situation.copy(name)?;
        let mut verdict = Verdict::default();
        if let Err(failure) = verifier.topic(&situation, &copy, &mut verdict).await {
            verdict.unverified.push(failure.message);
        }
        verification.topics.push((name.clone(), verdict));
    }
    if !options.skips_groups {
        match context
            .retry(async || compare_groups(context, &situation, &names).await)
            .await
        {
            Ok(verdict) => verification.groups = verdict,
            Err(failure) => verification.groups.unverified.push(failure.message),
        }
    }
    let kinds = [
        (Kind::Acls, options.skips_acls),
        (Kind::Quotas, options.skips_quotas),
    ];
    for (kind, _) in kinds.into_iter().filter(|(_, is_skipped)| !is_skipped) {
        let verdict = &mut verification.access;
        let compared =
            compare_access(&mut verifier.clusters, &situation, kind, &names, verdict).await;
        verdict
            .unverified
            .extend(compared.err().map(|it| it.message));
    }
    if options.topics.is_empty() {
        verification.uncopied = situation.uncopied();
    }
    Ok(verification)
}

struct Verifier<'a> {
    clusters: Clusters<'a>,
    options: &'a VerifyOptions,
    /// How much longer the command waits for copies that are behind.
    time_to_wait: Span,
    /// The leaders, if they were looked up again after a failure.
    routing: Option<Situation>,
    /// Since when every attempt has failed.
    failing_since: Option<Ticks>,
}

impl Verifier<'_> {
    async fn topic(
        &mut self,
        situation: &Situation,
        copy: &KnownCopy<'_>,
        verdict: &mut Verdict,
    ) -> Result<(), Failure> {
        let name = &copy.name;
        let source = situation.source.topology.topic(name)?;
        if let Some(reason) = situation.divergence(copy) {
            verdict
                .differences
                .push(format!("the copy is stopped: {reason}"));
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
            self.routing = self.clusters.read(&self.options.topics).await.ok();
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
        let end = match copy.current_promotion() {
            Some(promotion) => {
                let way_back = situation.state.ways_back.get(&(copy.id, index));
                promoted_end(context, &pair, promotion, way_back, &mut found).await?
            }
            None => {
                self.copied_end(&pair, situation.stop_of(copy.id), &mut found)
                    .await?
            }
        };
        let is_promoted = copy.current_promotion().is_some();
        let scope = self.scope(situation, copy, end);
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
        found.notes = explain(&outcome, copy, context.net.wall_ms(), &mut found.unverified);
        let about = |texts: Vec<String>| {
            texts
                .into_iter()
                .map(move |it| format!("partition {index}: {it}"))
        };
        verdict.equal += outcome.equal;
        verdict.differences.extend(about(found.differences));
        verdict.unverified.extend(about(found.unverified));
        verdict.notes.extend(about(found.notes));
        Ok(())
    }

    fn scope(&self, situation: &Situation, copy: &KnownCopy<'_>, end: i64) -> Scope {
        let is_growing = copy.current_promotion().is_none() && copy.stop.is_none();
        let source = situation.source.configs_of(&copy.name).ok();
        let source = source.filter(|it| is_growing && it.retention("retention.bytes").is_none());
        Scope {
            end,
            is_compacted: situation.is_compacted(copy),
            is_growing,
            rate: self.options.rate,
            retained_ms: source.and_then(Described::only_compacted_for_ms),
        }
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
    let list = match copy.current_promotion() {
        Some(_) => &mut verdict.notes,
        None => &mut verdict.differences,
    };
    for (key, value) in source.changes_for(copy.configs, copy.binding.keep) {
        let present = copy.configs.values.get(&key);
        let present = present.map_or("not set", String::as_str);
        list.push(format!(
            "{key} is {value} on the source, and {present} on the target"
        ));
    }
}

/// Returns notes on the records that only one side has, and adds those that lack an explanation.
fn explain(
    outcome: &Outcome,
    copy: &KnownCopy<'_>,
    now_ms: i64,
    unverified: &mut Vec<String>,
) -> Vec<String> {
    let not_compared = |count: u64, why: &str| {
        (count > 0).then(|| format!("{count} records were not compared: {why}"))
    };
    let mut notes = Vec::from_iter(not_compared(
        outcome.compacted,
        "one side has compacted them",
    ));
    notes.extend(not_compared(
        outcome.deleted_on_source,
        "the source has deleted them",
    ));
    let retention_ms = copy.configs.retention("retention.ms");
    let is_expired = retention_ms.is_some_and(|it| now_ms - outcome.newest_deleted_ms >= it);
    match is_expired {
        true => notes.extend(not_compared(
            outcome.deleted_on_target,
            "they are past retention.ms, and the target has deleted them",
        )),
        false => unverified.extend(not_compared(
            outcome.deleted_on_target,
            "the target has deleted them",
        )),
    }
    if outcome.is_incomplete {
        unverified.push("it has too many keys to check that no deleted key is back".to_owned());
    }
    notes
}
