//! `mirror promote`: makes copies writable once they have everything.
//!
//! A topic becomes `read-only`, its promotion is stored, its copied transactions are closed, and it
//! becomes `none`. Once the promotion is stored it is only ever completed, so the command can be
//! repeated after a kill at any step.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::Timing;
use crate::client::{Client, Route};
use crate::compare::{Scope, compare_all};
use crate::configs::{self, set_state};
use crate::copies::{Clusters, KnownCopy, Situation, stopped};
use crate::groups::{Listing, fetch_offsets};
use crate::network::{Network, time_left};
use crate::partitions::{Appended, Bound, all_offsets, append_to_leaders};
use crate::state::{self, Change, Key, Parts, Promotion, State};
use crate::tasks::{Context, some_of};
use crate::topics::View;
use crate::validate::{Subject, Validated, validate};
use thalweg_base::failure::Failure;
use thalweg_base::{Quoted, Ticks};
use thalweg_wire::mirror::{MirrorAppend, MirrorState};

/// A topic that is writable now.
#[derive(Clone, Debug)]
pub struct Promoted {
    pub name: Arc<str>,
    /// The offset of each partition below which it has the source's records.
    pub ends: Vec<i64>,
    /// Whether an earlier command had promoted it.
    pub was_promoted: bool,
    /// What may be missing, and what is left to do.
    pub notes: Vec<String>,
}

/// A topic whose promotion is stored, with its id on the target.
pub type Decided = (Arc<str>, Uuid, Promotion);

/// What the attempts of a planned promotion remember.
#[derive(Default)]
struct Watch {
    /// The source's ends, and since when it has had them.
    ends: Vec<i64>,
    since: Ticks,
    /// The partitions whose keys have been compared, with their ends.
    verified: BTreeSet<(Uuid, i32, i64)>,
}

/// Promotes topics whose copies are complete, or all copies of this source if none is named.
///
/// # Errors
/// Why a record could be lost. What time can change is waited for until `Timing::command`.
pub async fn promote(
    net: &dyn Network,
    timing: &Timing,
    topics: &[String],
) -> Result<Vec<Promoted>, Failure> {
    let mut clusters = Clusters::new(net, timing);
    let (context, mut watch) = (clusters.context, Watch::default());
    let deadline = context.now() + timing.quiet + timing.command;
    let mut promoted = context
        .retry_until(deadline, async || {
            loop {
                let result = attempt(&mut clusters, topics, &mut watch).await;
                match clusters.note(result)? {
                    Some(promoted) => return Ok(promoted),
                    None => {
                        context
                            .sleep(time_left(context.now(), watch.since + timing.quiet))
                            .await
                    }
                }
            }
        })
        .await?;
    if let Err(failure) = note_groups(&mut clusters, &mut promoted).await {
        context.info(format!(
            "the source's groups are not known: {}",
            failure.message
        ));
    }
    Ok(promoted)
}

/// Returns `None` if the source has not been quiet for long enough.
async fn attempt(
    clusters: &mut Clusters<'_>,
    topics: &[String],
    watch: &mut Watch,
) -> Result<Option<Vec<Promoted>>, Failure> {
    let (context, situation) = (clusters.context, clusters.read(topics).await?);
    let names = situation.names_or_all(topics);
    let copies: Vec<_> = names
        .iter()
        .map(|it| situation.copy(it))
        .collect::<Result<_, _>>()?;
    if copies.is_empty() {
        return Err(Failure::failed("the target has no copies from this source"));
    }
    let (begun, pending): (Vec<_>, Vec<_>) = copies
        .iter()
        .partition(|it| it.current_promotion().is_some());
    let begun = begun
        .iter()
        .filter_map(|it| Some((it.name.clone(), it.id, it.promotion?.clone())));
    let mut promoted = complete(&mut clusters.target, &situation.target, begun.collect()).await?;
    if pending.is_empty() {
        return Ok(Some(promoted));
    }
    let checked = check_complete(context, &situation, &pending, watch).await;
    let read_only = pending
        .iter()
        .filter(|it| it.configs.state == MirrorState::ReadOnly);
    if checked.is_err() {
        // An interrupted promotion must not keep the copy from catching up.
        let names = Vec::from_iter(read_only.map(|it| it.name.clone()));
        set_state(&mut clusters.target, &names, MirrorState::Mirroring).await?;
    }
    let changes = checked?;
    if context.now() < watch.since + context.timing.quiet {
        return Ok(None);
    }
    let decided = decide(clusters, &situation, &pending, &watch.ends, changes).await?;
    promoted.extend(complete(&mut clusters.target, &situation.target, decided).await?);
    let backups = pending.iter().filter(|it| it.binding.keep);
    for topic in promoted
        .iter_mut()
        .filter(|it| backups.clone().any(|copy| copy.name == it.name))
    {
        topic.notes.push(backup_note());
    }
    Ok(Some(promoted))
}

pub fn backup_note() -> String {
    "it was a backup, so it has neither retention nor compaction until you set them".to_owned()
}

/// Checks that the copies have everything, and returns their final checkpoints.
async fn check_complete(
    context: Context<'_>,
    situation: &Situation,
    copies: &[&KnownCopy<'_>],
    watch: &mut Watch,
) -> Result<Vec<Change>, Failure> {
    let mut subjects = Vec::new();
    for copy in copies {
        if copy.configs.state == MirrorState::None {
            let name = &copy.name;
            return Err(Failure::failed(format!(
                "{name} was made writable without a promotion"
            )));
        }
        situation.check_continues(copy)?;
        for index in 0..situation.partition_count(&copy.name)? {
            subjects.push(situation.subject(copy, index)?);
        }
    }
    let sources = Vec::from_iter(subjects.iter().map(|it| it.pair.source.clone()));
    let ends = all_offsets(&context, &sources, Bound::HighWatermark).await?;
    let earlier = std::mem::replace(&mut watch.ends, ends);
    if earlier != watch.ends {
        watch.since = context.now();
    }
    let mut moved = sources
        .iter()
        .zip(&earlier)
        .zip(&watch.ends)
        .filter(|((_, old), new)| old != new);
    if let Some(((route, _), _)) = moved.next() {
        return Err(still_written(route));
    }
    let mut changes = Vec::new();
    let validated = validate(context, &subjects).await;
    check_no_transaction(&context, &subjects, &watch.ends).await?;
    for ((subject, validated), &end) in subjects.iter().zip(validated).zip(&watch.ends) {
        let target = &subject.pair.target;
        let mut checkpoint = match validated? {
            Validated::Valid(checkpoint, _) => checkpoint,
            Validated::Diverged(reason) => return Err(stopped(&target.topic, &reason)),
        };
        check_caught_up(subject, checkpoint.offset, end)?;
        let key = (target.topic_id, target.index, end);
        if checkpoint.has_gap && !watch.verified.contains(&key) {
            check_keys(context, subject, end).await?;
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

fn still_written(route: &Route) -> Failure {
    let name = &route.topic;
    Failure::try_again(format!(
        "{route} is still written to; stop or move its producers.\n\
         On Kafka, this ACL stops them (with allow.everyone.if.no.acl.found=true, first allow All \
         to User:* on the topic):\n  \
         kafka-acls.sh --bootstrap-server {address} --add --deny-principal 'User:*' \
         --operation Write --topic {name}\n\
         On Thalweg:\n  \
         thalweg config set --bootstrap-server {address} --topic {name} mirror.state=read-only",
        address = route.peer.address
    ))
}

fn check_caught_up(subject: &Subject, copied: i64, end: i64) -> Result<(), Failure> {
    let target = &subject.pair.target;
    match copied.cmp(&end) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(still_written(&subject.pair.source)),
        std::cmp::Ordering::Less => Err(Failure::try_again(format!(
            "{target} ends at offset {copied}, and the source at {end}; `thalweg mirror run` must \
             copy the rest"
        ))),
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
         wait for its timeout"
    )))
}

async fn check_keys(context: Context<'_>, subject: &Subject, end: i64) -> Result<(), Failure> {
    let target = &subject.pair.target;
    context.info(format!(
        "comparing the keys of {}:{}",
        target.topic, target.index
    ));
    let scope = Scope {
        end,
        is_compacted: true,
        is_growing: true,
        rate: None,
    };
    let outcome = compare_all(context, &subject.pair, scope).await?;
    match outcome.difference {
        Some(difference) => Err(Failure::failed(format!(
            "in {}:{}, {difference}. The source has probably removed a tombstone before it was \
             copied; copy the topic again with `thalweg mirror restart`",
            target.topic, target.index
        ))),
        None if outcome.is_incomplete => Err(Failure::failed(format!(
            "{target} has too many keys to verify"
        ))),
        None => Ok(()),
    }
}

/// Makes the copies read-only, and stores their promotions if the source has not changed.
async fn decide(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    copies: &[&KnownCopy<'_>],
    ends: &[i64],
    mut changes: Vec<Change>,
) -> Result<Vec<Decided>, Failure> {
    let (mut configs, mut routes) = (Vec::new(), Vec::new());
    for copy in copies {
        let source = situation.source.configs_of(&copy.name)?;
        configs.push((
            copy.name.clone(),
            source.changes_for(copy.configs, copy.binding.keep),
        ));
        routes.extend(situation.source.topology.routes(&copy.name)?);
    }
    configs.retain(|(_, changes)| !changes.is_empty());
    configs::alter(&mut clusters.target, &configs)
        .await?
        .into_iter()
        .collect::<Result<(), _>>()?;
    let names = Vec::from_iter(copies.iter().map(|it| it.name.clone()));
    set_state(&mut clusters.target, &names, MirrorState::ReadOnly).await?;
    let current = all_offsets(&clusters.context, &routes, Bound::HighWatermark).await?;
    if let Some(position) = current.iter().zip(ends).position(|(now, then)| now != then) {
        set_state(&mut clusters.target, &names, MirrorState::Mirroring).await?;
        return Err(still_written(&routes[position]));
    }
    let (mut decided, mut ends) = (Vec::new(), ends.iter().copied());
    for copy in copies {
        let count = situation.partition_count(&copy.name)? as usize;
        let promotion = Promotion {
            ends: ends.by_ref().take(count).collect(),
            is_forced: false,
            is_complete: false,
        };
        changes.push(Change::set(Key::Promotion(copy.id), &promotion));
        decided.push((copy.name.clone(), copy.id, promotion));
    }
    state::write(&mut clusters.target, &changes).await?;
    Ok(decided)
}

/// Makes topics writable whose promotions are stored.
pub async fn complete(
    target: &mut Client<'_>,
    view: &View,
    topics: Vec<Decided>,
) -> Result<Vec<Promoted>, Failure> {
    let (mut names, mut routes, mut changes) = (Vec::new(), Vec::new(), Vec::new());
    for (name, id, promotion) in topics.iter().filter(|it| !it.2.is_complete) {
        // A topic that is writable already may have producers, which `read-only` would stall.
        if view.configs_of(name)?.state != MirrorState::None {
            names.push(name.clone());
            routes.extend(view.topology.routes(name)?);
        }
        let completed = Promotion {
            is_complete: true,
            ..promotion.clone()
        };
        changes.push(Change::set(Key::Promotion(*id), &completed));
    }
    close(&target.context, &routes).await?;
    set_state(target, &names, MirrorState::None).await?;
    state::write(target, &changes).await?;
    let promoted = topics.into_iter().map(|(name, _, promotion)| Promoted {
        name,
        ends: promotion.ends,
        was_promoted: promotion.is_complete,
        notes: Vec::new(),
    });
    Ok(promoted.collect())
}

/// Aborts the copied transactions that are open. Its success also proves that each leader knows the
/// state `read-only`, and appends nothing more. Returns the ends before and after the markers.
pub async fn close(context: &Context<'_>, routes: &[Route]) -> Result<Vec<(i64, i64)>, Failure> {
    // A leader applies `read-only` a moment after the controller has acknowledged it.
    let deadline = context.now() + context.timing.checkpoint;
    let attempt = async || {
        let ends = all_offsets(context, routes, Bound::HighWatermark).await?;
        let close = |(route, end): (&Route, &i64)| {
            (route.clone(), (MirrorAppend::close(*end), Bytes::new()))
        };
        let appends = Vec::from_iter(routes.iter().zip(&ends).map(close));
        let results = append_to_leaders(context, &appends).await;
        let results = results.into_iter().zip(routes).zip(ends);
        let closed = results.map(|((result, route), before)| match result? {
            Appended::To(after) => Ok((before, after)),
            Appended::Mismatch(_) => Err(Failure::try_again(format!("{route} is still growing"))),
            Appended::Refused(why) => Err(Failure::failed(why)),
        });
        closed.collect()
    };
    context.retry_until(deadline, attempt).await
}

/// Adds the groups that read the promoted topics, and have not moved.
async fn note_groups(
    clusters: &mut Clusters<'_>,
    promoted: &mut [Promoted],
) -> Result<(), Failure> {
    let state = State::read(&mut clusters.target, Parts::WithoutCheckpoints).await?;
    let listing = Listing::read(&clusters.context, &clusters.source.topology().await?).await;
    let mut readers = vec![Vec::new(); promoted.len()];
    for group in listing
        .groups
        .values()
        .filter(|it| !state.moved_groups.contains_key(&it.name))
    {
        let offsets = fetch_offsets(&clusters.context, &[group], false)
            .await
            .remove(0)?;
        for (topic, readers) in promoted.iter().zip(&mut readers) {
            let partitions = (topic.name.clone(), 0)..=(topic.name.clone(), i32::MAX);
            readers.extend(
                offsets
                    .range(partitions)
                    .next()
                    .map(|_| Quoted(&group.name)),
            );
        }
    }
    for (topic, readers) in promoted
        .iter_mut()
        .zip(readers)
        .filter(|it| !it.1.is_empty())
    {
        topic.notes.push(format!(
            "these groups have not moved, and see no new records until \
             `thalweg mirror move-group`: {}",
            some_of(readers)
        ));
    }
    listing.failure.map_or(Ok(()), Err)
}
