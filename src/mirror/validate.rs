//! Proves that the copy of a partition is still a prefix of the source's log.
//!
//! This precedes the first fetch from each source leader, and follows each failed append. The
//! leader epochs (KIP-320) prove the copy up to its checkpoint. The batches between the checkpoint
//! and the target's end are compared.

use crate::checkpoint::Checkpoint;
use crate::compare::{Comparison, Pair, Readers};
use crate::partitions::{Bound, EpochEnd, Results, epoch_ends, list_offsets};
use crate::tasks::Context;
use thalweg_base::failure::Failure;

/// A partition to validate.
#[derive(Clone, Debug)]
pub struct Subject {
    pub pair: Pair,
    pub checkpoint: Option<Checkpoint>,
    pub is_compacted: bool,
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
    /// Returns whether the source's leader is older than the one that was copied from. Its metadata
    /// is then outdated, or the topic was created again.
    pub fn has_older_leader(&self) -> bool {
        self.leader_epoch() > self.pair.source.leader_epoch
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
        // Any other epoch may belong to a replica that was elected without the copied records. A
        // topic without an id may have been created again, and have reached the same epoch.
        let is_same_log = found.offset >= 0
            && [checkpoint.leader_epoch, checkpoint.batch_epoch].contains(&found.epoch)
            && !self.pair.source.topic_id.is_nil();
        match is_same_log {
            true if checkpoint.offset == end => Proof::Complete,
            true if checkpoint.offset < end => Proof::CompareFrom(known),
            _ => Proof::CompareFrom((known - 1).max(0)),
        }
    }

    /// Returns the checkpoint to continue from, without the batches beyond the stored one.
    fn base(&self, survey: &Survey) -> Checkpoint {
        let (end, leader_epoch) = (survey.target.end, self.pair.source.leader_epoch);
        let stored = self.checkpoint.clone();
        let mut checkpoint = stored.unwrap_or_else(|| Checkpoint::at(0, leader_epoch));
        // The target has lost records, in an unclean election or with a relaxed topic.
        if checkpoint.offset > end {
            (checkpoint.offset, checkpoint.batch_epoch) = (end, -1);
            checkpoint.open.retain(|_, first| *first < end);
        }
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
        if subject.has_older_leader() {
            let route = &subject.pair.source;
            let message = format!("{route} has an older leader epoch than was copied");
            return Err(Failure::try_again(message));
        }
        Ok(Survey {
            source: source?,
            target: target?,
            epoch_end: epoch_end?,
        })
    });
    surveys.collect()
}

pub async fn validate(context: Context<'_>, subjects: &[Subject]) -> Results<Validated> {
    let mut results = Vec::new();
    for (subject, survey) in subjects.iter().zip(survey(&context, subjects).await) {
        results.push(match survey.map(|it| (subject.prove(&it), it)) {
            Ok((Proof::Complete, survey)) => Ok(Validated::Valid(subject.base(&survey), survey)),
            Ok((Proof::Truncated(offset), survey)) => {
                Ok(Validated::Diverged(truncated(subject, offset, &survey)))
            }
            Ok((Proof::CompareFrom(offset), survey)) => {
                compare_tail(context, subject, survey, offset).await
            }
            Err(failure) => Err(failure),
        });
    }
    results
}

/// Describes a source that has lost the records from `offset` on.
pub fn truncated(subject: &Subject, offset: i64, survey: &Survey) -> String {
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
    let mut comparison = Comparison::new(subject.is_compacted || checkpoint.has_gap, None);
    let mut readers = Readers::new(context, pair, from..end, None);
    let mut has_other_epoch = false;
    while let Some(step) = readers.next().await? {
        comparison.on_step(&step);
        let [source, Some(target)] = &step.batches else {
            continue;
        };
        let epoch = source.as_ref().map(|it| it.header.leader_epoch);
        if target.end() <= checkpoint.offset {
            let copied = Some(checkpoint.batch_epoch).filter(|it| *it >= 0);
            has_other_epoch |= epoch.zip(copied).is_some_and(|(now, then)| now != then);
            continue;
        }
        checkpoint.skip_to(step.log_starts[1].min(target.start()));
        checkpoint.advance(target);
        checkpoint.batch_epoch = epoch.unwrap_or(-1);
    }
    checkpoint.skip_to(survey.target.start);
    if checkpoint.offset < end {
        (checkpoint.offset, checkpoint.batch_epoch) = (end, -1);
        checkpoint.has_gap = true;
    }
    let (outcome, index) = (comparison.outcome, pair.source.index);
    checkpoint.has_gap |= outcome.ends_unmatched;
    let is_proven = subject.checkpoint.is_some() && survey.epoch_end.offset >= end;
    Ok(Validated::Diverged(match outcome.difference {
        Some(difference) => {
            format!("the source was truncated or created again: in partition {index}, {difference}")
        }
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
