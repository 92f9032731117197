//! The conditions under which a copy may be promoted without losing a record.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use crate::cleanup::{Cleanup, check_compaction, check_log_start};
use crate::client::Route;
use crate::copies::{KnownCopy, Situation, stopped};
use crate::partitions::{Bound, all_offsets};
use crate::state::{Change, Key};
use crate::tasks::Context;
use crate::validate::{Subject, Validated, validate};
use thalweg_base::Ticks;
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

/// What the attempts of a planned promotion remember.
#[derive(Default)]
pub struct Watch {
    /// The source's ends, and since when it has had them.
    pub ends: Vec<i64>,
    pub since: Ticks,
    /// The partitions of each topic of which only the source has expired records.
    pub expired: BTreeMap<Arc<str>, BTreeSet<i32>>,
    /// The partitions whose keys have been compared, with their ends.
    verified: BTreeSet<(Uuid, i32, i64)>,
}

impl Watch {
    /// Fails unless a partition with this result may be promoted.
    fn accept(&mut self, target: &Route, cleanup: Cleanup) -> Result<(), Failure> {
        match cleanup {
            Cleanup::Equal => Ok(()),
            Cleanup::Expired => {
                let partitions = self.expired.entry(target.topic.clone()).or_default();
                partitions.insert(target.index);
                Ok(())
            }
            Cleanup::Unknown => Err(Failure::failed(format!(
                "{target} has too many keys to verify"
            ))),
            Cleanup::Different(reason) => Err(Failure::failed(format!(
                "{reason}; copy the topic again with `thalweg mirror restart`"
            ))),
        }
    }

    /// Looks up the source's ends, and fails if they have changed.
    async fn observe(
        &mut self,
        context: &Context<'_>,
        subjects: &[Subject],
    ) -> Result<(), Failure> {
        let sources = Vec::from_iter(subjects.iter().map(|it| it.pair.source.clone()));
        let ends = all_offsets(context, &sources, Bound::HighWatermark).await?;
        let earlier = std::mem::replace(&mut self.ends, ends);
        if earlier != self.ends {
            self.since = context.now();
        }
        let moved = earlier
            .iter()
            .zip(&self.ends)
            .position(|(old, new)| old != new);
        moved.map_or(Ok(()), |it| Err(still_written(&sources[it])))
    }
}

fn subjects_of(situation: &Situation, copies: &[&KnownCopy<'_>]) -> Result<Vec<Subject>, Failure> {
    let mut subjects = Vec::new();
    for copy in copies {
        let name = &copy.name;
        if copy.configs.state == MirrorState::None {
            return Err(Failure::failed(format!(
                "{name} was made writable without a promotion"
            )));
        }
        situation.check_continues(copy)?;
        for index in 0..situation.partition_count(name)? {
            subjects.push(situation.subject(copy, index)?);
        }
    }
    Ok(subjects)
}

/// Checks that the copies have everything, and returns their final checkpoints.
pub async fn check_complete(
    context: Context<'_>,
    situation: &Situation,
    copies: &[&KnownCopy<'_>],
    watch: &mut Watch,
) -> Result<Vec<Change>, Failure> {
    let subjects = subjects_of(situation, copies)?;
    watch.observe(&context, &subjects).await?;
    let mut changes = Vec::new();
    let validated = validate(context, &subjects).await;
    check_no_transaction(&context, &subjects, &watch.ends).await?;
    for ((subject, validated), end) in subjects.iter().zip(validated).zip(watch.ends.clone()) {
        let target = &subject.pair.target;
        let (mut checkpoint, survey) = match validated? {
            Validated::Valid(checkpoint, survey) => (checkpoint, survey),
            Validated::Diverged(reason) => return Err(stopped(&target.topic, &reason)),
        };
        check_caught_up(situation, subject, checkpoint.offset, end)?;
        let configs = situation.source.configs_of(&target.topic)?;
        watch.accept(
            target,
            check_log_start(context, &subject.pair, &survey, configs).await?,
        )?;
        let key = (target.topic_id, target.index, end);
        if !watch.verified.contains(&key) {
            watch.accept(
                target,
                check_compaction(context, situation, subject, &checkpoint).await?,
            )?;
            watch.verified.insert(key);
        }
        checkpoint.has_gap = false;
        changes.push(Change::set(
            Key::Checkpoint(target.topic_id, target.index),
            &checkpoint,
        ));
    }
    let targets = Vec::from_iter(subjects.iter().map(|it| it.pair.target.clone()));
    let stable = all_offsets(&context, &targets, Bound::LastStable).await?;
    first_open(&targets, &stable, &watch.ends).map_or(Ok(changes), Err)
}

pub fn still_written(route: &Route) -> Failure {
    let name = &route.topic;
    Failure::try_again(format!(
        "{route} is still written to; stop or move its producers.\n\
         On Kafka, this ACL stops them (if only allow.everyone.if.no.acl.found lets clients \
         use the topic, first allow All on it to User:*):\n  \
         kafka-acls.sh --bootstrap-server {address} --add --deny-principal 'User:*' \
         --operation Write --topic {name}\n\
         On Thalweg:\n  \
         thalweg config set --bootstrap-server {address} --topic {name} mirror.state=read-only",
        address = route.peer.address
    ))
}

fn check_caught_up(
    situation: &Situation,
    subject: &Subject,
    copied: i64,
    end: i64,
) -> Result<(), Failure> {
    let target = &subject.pair.target;
    match copied.cmp(&end) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(still_written(&subject.pair.source)),
        std::cmp::Ordering::Less => {
            let message = format!("{target} ends at offset {copied}, and the source at {end}");
            Err(situation.behind(target, &message))
        }
    }
}

async fn check_no_transaction(
    context: &Context<'_>,
    subjects: &[Subject],
    ends: &[i64],
) -> Result<(), Failure> {
    let sources = Vec::from_iter(subjects.iter().map(|it| it.pair.source.clone()));
    let stable = all_offsets(context, &sources, Bound::LastStable).await?;
    first_open(&sources, &stable, ends).map_or(Ok(()), Err)
}

/// Returns the first partition whose last stable offset is below its end.
pub fn first_open(routes: &[Route], stable: &[i64], ends: &[i64]) -> Option<Failure> {
    let mut all = routes.iter().zip(stable).zip(ends);
    let ((route, offset), _) = all.find(|((_, stable), end)| stable < end)?;
    Some(Failure::try_again(format!(
        "{route} has an open transaction, from offset {offset} on; let its producer end it, or \
         wait for its timeout. In a backup it never ends, and `promote --force` aborts it"
    )))
}
