//! Proves that the copy of a partition is still a prefix of the source's log.
//!
//! This precedes the first fetch from each source leader, and follows each failure. The leader
//! epochs (KIP-320) and the last copied batch prove the copy up to its checkpoint. The batches
//! between the checkpoint and the target's end are compared.

use std::collections::BTreeMap;

use crate::batches::Batch;
use crate::checkpoint::{Checkpoint, Fingerprint};
use crate::compare::{Comparison, Pair, Readers};
use crate::gap_marker::{GapMarker, marker_missed};
use crate::network::{Channel, Side};
use crate::partitions::{
    Bound, EpochEnd, FetchLimits, Fetched, Results, check_mirroring, epoch_ends, fetch, for_each,
    list_offsets,
};
use crate::routing::Client;
use crate::state::{Parts, State};
use crate::tasks::Context;
use thalweg_base::Span;
use thalweg_base::failure::Failure;

/// The most bytes of last batches that one request fetches.
const PROBE_BYTES: usize = 4 << 20;

/// A partition to validate.
#[derive(Clone, Debug)]
pub struct Subject {
    pub pair: Pair,
    pub checkpoint: Option<Checkpoint>,
}

/// The log start offset and the high watermark on one side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    pub start: i64,
    pub end: i64,
}

/// What the leaders of a partition have reported.
#[derive(Clone, Copy, Debug)]
pub struct Survey {
    pub source: Extent,
    pub target: Extent,
    /// Where the checkpoint's leader epoch ends on the source.
    pub epoch_end: EpochEnd,
    /// Whether the copy ends at its checkpoint, and the source has the batch that it ends with.
    pub has_last_batch: bool,
}

#[derive(Clone, Debug)]
pub enum Validated {
    /// The copy continues at this checkpoint, which is at the target's end.
    Valid(Checkpoint, Survey),
    /// The copy cannot continue, for this reason.
    Diverged(String),
}

/// What the epochs prove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The source still has the whole copy.
    Complete,
    /// The source has lost the copied records from this offset on.
    Truncated(i64),
    /// The batches from this offset on must be compared.
    CompareFrom(i64),
}

impl Subject {
    /// Returns the failure for a source's leader that is older than the one that was copied from.
    pub fn older_leader(&self) -> Failure {
        Failure::try_again(format!(
            "{} has an older leader epoch than was copied: its metadata is outdated, or it was \
             restored from a backup or created again",
            self.pair.source
        ))
    }

    fn leader_epoch(&self) -> i32 {
        let checkpoint = self.checkpoint.as_ref();
        checkpoint.map_or(self.pair.source.leader_epoch, |it| it.leader_epoch)
    }

    pub fn prove(&self, survey: &Survey) -> Proof {
        let (end, found) = (survey.target.end, survey.epoch_end);
        let Some(checkpoint) = self.checkpoint.as_ref().filter(|_| end > 0) else {
            return if end == 0 {
                Proof::Complete
            } else {
                Proof::CompareFrom(0)
            };
        };
        let known = checkpoint.offset.min(end);
        if (0..known).contains(&found.offset) {
            return Proof::Truncated(found.offset);
        }
        let is_deleted = checkpoint.offset == end && survey.source.start >= end;
        match survey.has_last_batch || is_deleted {
            true => Proof::Complete,
            false => Proof::CompareFrom((known - 1).max(0)),
        }
    }

    /// Returns the checkpoint to continue from, without the batches beyond the stored one.
    fn base(&self, survey: &Survey) -> Checkpoint {
        let (end, leader_epoch) = (survey.target.end, self.pair.source.leader_epoch);
        let stored = self.checkpoint.clone();
        let mut checkpoint = stored.unwrap_or_else(|| Checkpoint::at(0, leader_epoch));
        // The target has lost records, in an unclean election or with a relaxed topic.
        if checkpoint.offset > end {
            (checkpoint.offset, checkpoint.last_batch) = (end, None);
            checkpoint.open.retain(|_, first| *first < end);
            checkpoint.caught_up = None;
        }
        // After `reverse`, the target has records that no mirror has copied.
        checkpoint.has_begun |= survey.target.start < end;
        (checkpoint.leader_epoch, checkpoint.source_end) = (leader_epoch, survey.source.end);
        checkpoint
    }
}

/// Asks the leaders of both sides for their offsets. The target comes first, so that its end is not
/// beyond the source's while both grow.
pub async fn survey(context: &Context<'_>, subjects: &[Subject]) -> Results<Survey> {
    let sources = Vec::from_iter(subjects.iter().map(|it| it.pair.source.clone()));
    let targets = Vec::from_iter(subjects.iter().map(|it| it.pair.target.clone()));
    let mut extents = Vec::new();
    for routes in [&targets, &sources] {
        let starts = list_offsets(context, routes, Bound::LogStart).await;
        let ends = list_offsets(context, routes, Bound::HighWatermark).await;
        let extent = |(start, end)| {
            Ok(Extent {
                start: start?,
                end: end?,
            })
        };
        let all: Results<Extent> = starts.into_iter().zip(ends).map(extent).collect();
        extents.push(all);
    }
    let epochs = sources
        .into_iter()
        .zip(subjects.iter().map(Subject::leader_epoch));
    let epochs = epoch_ends(context, &Vec::from_iter(epochs)).await;
    let extents = extents.remove(0).into_iter().zip(extents.remove(0));
    let all = subjects.iter().zip(extents).zip(epochs);
    let surveys = all.map(|((subject, (target, source)), epoch_end)| {
        let (source, target) = (source?, target?);
        if subject.leader_epoch() > subject.pair.source.leader_epoch {
            return Err(subject.older_leader());
        }
        Ok(Survey {
            source,
            target,
            epoch_end: epoch_end?,
            has_last_batch: false,
        })
    });
    let mut surveys: Results<Survey> = surveys.collect();
    probe_last_batches(context, subjects, &mut surveys).await;
    surveys
}

/// Sets `has_last_batch`, with few requests also for many partitions.
///
/// A partition without a known last batch is fetched too. Of the requests of a survey, only Fetch
/// names its topic by id, so this fails if the others have described a recreated topic.
async fn probe_last_batches(
    context: &Context<'_>,
    subjects: &[Subject],
    surveys: &mut Results<Survey>,
) {
    // A request has one limit for its partitions, so those of a similar size are fetched together.
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for (position, (subject, survey)) in subjects.iter().zip(&*surveys).enumerate() {
        let Ok(survey) = survey else { continue };
        let end = survey.target.end;
        let checkpoint = subject.checkpoint.as_ref().filter(|it| it.offset == end);
        let last = checkpoint.and_then(|it| it.last_batch);
        let (offset, bytes) = last.map_or((survey.source.end, 1), |it| (end - 1, it.bytes));
        let key = (&subject.pair.source.peer, bytes.next_power_of_two());
        alike.entry(key).or_default().push((position, offset, last));
    }
    for ((_, partition_bytes), probes) in alike {
        for probes in probes.chunks((PROBE_BYTES / partition_bytes).max(1)) {
            let items = probes
                .iter()
                .map(|(position, offset, _)| (subjects[*position].pair.source.clone(), *offset));
            let stored = probes.iter().find_map(|(_, _, last)| *last);
            let limits = FetchLimits {
                bytes: partition_bytes * probes.len(),
                partition_bytes,
                wait: stored.map_or(Span(0), |_| context.timing.stored_wait()),
            };
            let fetched = fetch(context, Channel::Admin, &Vec::from_iter(items), limits).await;
            for (&(position, offset, last), result) in
                probes.iter().zip(for_each(probes.len(), fetched))
            {
                match (result, &mut surveys[position]) {
                    (Ok(Fetched::Records { mut bytes, .. }), Ok(survey)) => {
                        let batch = Batch::take(&mut bytes).and_then(Result::ok);
                        survey.has_last_batch = batch.is_some_and(|it| {
                            it.end() == offset + 1 && Some(Fingerprint::of(&it)) == last
                        });
                    }
                    (Err(failure), survey) => *survey = Err(failure),
                    _ => {}
                }
            }
        }
    }
}

pub async fn validate(context: Context<'_>, subjects: &[Subject]) -> Results<Validated> {
    let mut results = Vec::new();
    for (subject, survey) in subjects.iter().zip(survey(&context, subjects).await) {
        results.push(async { conclude(context, subject, survey?).await }.await);
    }
    results
}

/// Validates a partition whose leaders have been surveyed.
pub async fn conclude(
    context: Context<'_>,
    subject: &Subject,
    survey: Survey,
) -> Result<Validated, Failure> {
    match subject.prove(&survey) {
        Proof::Complete => Ok(Validated::Valid(subject.base(&survey), survey)),
        Proof::Truncated(offset) => Ok(Validated::Diverged(truncated(subject, offset, &survey))),
        Proof::CompareFrom(offset) => compare_tail(context, subject, survey, offset).await,
    }
}

/// Validates for `run`, whose checkpoints and view of the topics another process may have outdated.
pub async fn validate_running(context: Context<'_>, subjects: &[Subject]) -> Results<Validated> {
    let (mut results, mut state) = (validate(context, subjects).await, State::default());
    for (subject, result) in subjects.iter().zip(&mut results) {
        if let Ok(diverged @ Validated::Diverged(_)) = result {
            *result = confirm(context, subject, diverged.clone(), &mut state).await;
        }
    }
    results
}

/// Returns `diverged` unless a promotion, or the appends of a second mirror, explain it.
async fn confirm(
    context: Context<'_>,
    subject: &Subject,
    diverged: Validated,
    state: &mut State,
) -> Result<Validated, Failure> {
    let (target, mut result) = (&subject.pair.target, diverged);
    state
        .update(&mut Client::new(context, Side::Target), Parts::All)
        .await?;
    let stored = Subject {
        checkpoint: state
            .checkpoints
            .get(&(target.topic_id, target.index))
            .cloned(),
        ..subject.clone()
    };
    let epoch = |it: &Subject| it.checkpoint.as_ref().map(|it| it.leader_epoch);
    if epoch(&stored) > epoch(subject) {
        result = validate(context, &[stored]).await.remove(0)?;
    }
    check_mirroring(&context, target).await.map(|()| result)
}

/// Describes a source that has lost the records from `offset` on.
fn truncated(subject: &Subject, offset: i64, survey: &Survey) -> String {
    let cause = match subject.pair.source.topic_id.is_nil() {
        true => "was truncated or created again",
        false => "was truncated",
    };
    format!(
        "the source {cause}: partition {} has lost its records from offset {offset} on, which the \
         target has up to offset {}",
        subject.pair.source.index,
        survey.target.end - 1
    )
}

/// Decides about a source whose high watermark is below the copy. A high watermark can fall for a
/// moment, but the end of the current epoch cannot.
async fn explain_short_source(
    context: Context<'_>,
    subject: &Subject,
    survey: &Survey,
) -> Result<Validated, Failure> {
    let source = &subject.pair.source;
    let current = [(source.clone(), source.leader_epoch)];
    let log_end = epoch_ends(&context, &current).await.remove(0)?.offset;
    if (0..survey.target.end).contains(&log_end) {
        let offset = log_end.min(survey.epoch_end.offset.max(0));
        return Ok(Validated::Diverged(truncated(subject, offset, survey)));
    }
    Err(Failure::try_again(format!(
        "the high watermark of {source} is below the copy"
    )))
}

async fn compare_tail(
    context: Context<'_>,
    subject: &Subject,
    survey: Survey,
    from: i64,
) -> Result<Validated, Failure> {
    let (pair, end) = (&subject.pair, survey.target.end);
    if survey.source.end < end {
        return explain_short_source(context, subject, &survey).await;
    }
    let mut checkpoint = subject.base(&survey);
    let mut comparison = Comparison::for_truncation();
    let mut readers = Readers::new(context, pair, from..end, None);
    let (mut has_other_epoch, mut lacks_marker) = (false, false);
    while let Some(step) = readers.next().await? {
        comparison.on_step(&step);
        let [source, Some(target)] = &step.batches else {
            continue;
        };
        lacks_marker = GapMarker::of(target) == Some(GapMarker::NotLast)
            && source.as_ref().and_then(GapMarker::of).is_none();
        let found = source.as_ref().map(Fingerprint::of);
        if target.end() <= checkpoint.offset {
            let epochs = found.zip(checkpoint.last_batch);
            has_other_epoch |=
                epochs.is_some_and(|(now, then)| now.leader_epoch != then.leader_epoch);
            checkpoint.last_batch = found.filter(|_| target.end() == checkpoint.offset);
            continue;
        }
        checkpoint.skip_to(step.log_starts[1].min(target.start()));
        checkpoint.advance(target);
        checkpoint.last_batch = found;
    }
    checkpoint.skip_to(survey.target.start);
    if checkpoint.offset < end {
        (checkpoint.offset, checkpoint.last_batch) = (end, None);
        checkpoint.has_gap = true;
    }
    let (outcome, index) = (comparison.outcome, pair.source.index);
    checkpoint.has_gap |= outcome.ends_unmatched;
    let is_proven = subject.checkpoint.is_some() && survey.epoch_end.offset >= end;
    Ok(Validated::Diverged(match outcome.difference {
        Some(difference) => {
            format!("the source was truncated or created again: in partition {index}, {difference}")
        }
        None if lacks_marker => marker_missed(index, end),
        None if has_other_epoch => truncated(subject, from, &survey),
        None if subject.checkpoint.is_none() && outcome.deleted_on_source > 0 => format!(
            "partition {index} has no checkpoint, and the target has records that the source lacks"
        ),
        None if outcome.ends_unmatched && !is_proven => format!(
            "the source may have been truncated: partition {index} lacks the last record before \
             offset {end}, and its leader epochs do not show that it ever had it"
        ),
        None => return Ok(Validated::Valid(checkpoint, survey)),
    }))
}
