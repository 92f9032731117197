//! `mirror promote`: makes copies writable once they have everything.
//!
//! A topic becomes `read-only`, its promotion is stored, its copied transactions are closed, and it
//! becomes `none`. Once the promotion is stored it is only ever completed, so the command can be
//! repeated after a kill at any step.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::RunOptions;
use crate::configs::{set_state, with_state};
use crate::copies::{Clusters, KnownCopy, Situation};
use crate::groups::offsets_by_group;
use crate::later_writes::later_writes;
use crate::network::{Network, time_left};
use crate::partitions::{Appended, Bound, all_offsets, append_to_leaders};
use crate::readiness::{Readiness, Severity, source_deleted};
use crate::routing::{Client, Route};
use crate::state::{self, Change, Key, Parts, Promotion, State};
use crate::tasks::{Context, fail_with_all, some_of};
use crate::tiering::{policy_conflict, with_valid_limits};
use crate::topics::View;
use thalweg_base::Quoted;
use thalweg_base::Ticks;
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::{MirrorAppend, MirrorState};

/// A topic that is writable now.
#[derive(Clone, Debug)]
pub struct Promoted {
    pub name: Arc<str>,
    /// The offset of each partition below which it has the source's records.
    pub ends: Vec<i64>,
    /// Whether an earlier command had promoted it.
    pub was_promoted: bool,
    /// Whether the source is known to have records from after the promotion.
    pub has_later_writes: bool,
    /// What may be missing, and what is left to do.
    pub notes: Vec<String>,
}

/// A topic whose promotion is stored, with its id on the target.
pub type Decided = (Arc<str>, Uuid, Promotion);

/// The source's ends, and since when the attempts have seen them.
#[derive(Default)]
struct Watch {
    ends: Vec<i64>,
    since: Ticks,
}

/// Promotes topics whose copies are complete, or all that `run` has selected if none is named.
///
/// # Errors
/// Why a record could be lost. What time can change is waited for until `Timing::command`.
pub async fn promote(
    net: &dyn Network,
    options: &RunOptions,
    topics: &[String],
) -> Result<Vec<Promoted>, Failure> {
    let timing = &options.timing;
    let mut clusters = Clusters::new(net, timing);
    let (context, mut watch) = (clusters.context, Watch::default());
    let mut readiness = Readiness::new(context, options);
    let deadline = context.now() + timing.quiet + timing.command;
    let attempts = async || {
        loop {
            let result = attempt(&mut clusters, topics, &mut readiness, &mut watch).await;
            let quiet_left = time_left(context.now(), watch.since + timing.quiet);
            match clusters.note(result)? {
                Some(promoted) => return Ok(promoted),
                None => context.sleep(quiet_left).await,
            }
        }
    };
    let mut promoted = context.retry_until(deadline, attempts).await?;
    for topic in &mut promoted {
        let notes = readiness.found.notes.iter().filter(|it| it.0 == topic.name);
        topic.notes.extend(notes.map(|it| it.1.clone()));
    }
    if let Err(failure) = add_notes(&mut clusters, topics, &mut promoted).await {
        context.info(format!(
            "the source was not checked again: {}",
            failure.message
        ));
    }
    Ok(promoted)
}

/// Returns `None` if the source has not been quiet for long enough.
async fn attempt(
    clusters: &mut Clusters<'_>,
    topics: &[String],
    readiness: &mut Readiness<'_>,
    watch: &mut Watch,
) -> Result<Option<Vec<Promoted>>, Failure> {
    let (context, situation) = (clusters.context, clusters.read(topics).await?);
    let mut names = situation.names_or_selected(topics);
    let copies: Vec<_> = names
        .iter()
        .filter(|it| !topics.is_empty() || situation.has_copy(it))
        .map(|it| situation.copy(it))
        .collect::<Result<_, _>>()?;
    if names.is_empty() {
        return Err(Failure::failed("the target has no copies from this source"));
    }
    let (begun, mut pending): (Vec<_>, Vec<_>) = copies
        .iter()
        .partition(|it| it.current_promotion().is_some());
    let on_source = &situation.source.topology.topics;
    names.retain(|it| on_source.contains_key(it));
    for deleted in pending.extract_if(.., |it| !on_source.contains_key(&it.name)) {
        if !deleted.binding.keep || !topics.is_empty() || names.is_empty() && begun.is_empty() {
            return Err(source_deleted(&deleted.name));
        }
    }
    let begun = begun
        .iter()
        .filter_map(|it| Some((it.name.clone(), it.id, it.promotion?.clone())));
    let mut promoted = complete(&mut clusters.target, &situation.target, begun.collect()).await?;
    if pending.is_empty() && names.iter().all(|it| situation.has_copy(it)) {
        return Ok(Some(promoted));
    }
    let observed = watch.observe(&context, &situation, &pending).await;
    readiness.assess(clusters, &situation, &names).await;
    let checked = final_checkpoints(readiness, observed, &watch.ends);
    let read_only = pending
        .iter()
        .filter(|it| it.configs.state == MirrorState::ReadOnly);
    if checked.is_err() {
        // An interrupted promotion must not keep the copy from catching up.
        let names = Vec::from_iter(read_only.map(|it| it.name.clone()));
        let (target, view, state) = (&mut clusters.target, &situation.target, &situation.state);
        switch_copies(target, view, state, &names, MirrorState::Mirroring).await?;
    }
    let changes = checked?;
    if context.now() < watch.since + context.timing.quiet {
        return Ok(None);
    }
    let decided = decide(clusters, &situation, &pending, watch, changes).await?;
    promoted.extend(complete(&mut clusters.target, &situation.target, decided).await?);
    Ok(Some(promoted))
}

impl Watch {
    /// Looks up the source's ends, and fails if they have changed.
    async fn observe(
        &mut self,
        context: &Context<'_>,
        situation: &Situation,
        copies: &[&KnownCopy<'_>],
    ) -> Result<(), Failure> {
        let mut routes = Vec::new();
        for copy in copies {
            routes.extend(situation.source.topology.routes(&copy.name)?);
        }
        let ends = all_offsets(context, &routes, Bound::HighWatermark).await?;
        let earlier = std::mem::replace(&mut self.ends, ends);
        if earlier != self.ends {
            self.since = context.now();
        }
        let mut both = earlier.iter().zip(&self.ends);
        let moved = both.position(|(old, new)| old != new);
        moved.map_or(Ok(()), |it| Err(still_written(&routes[it])))
    }
}

/// Returns the checkpoints to store if nothing is in the way. Otherwise it fails with all obstacles
/// that need the operator, or else with one that time can remove.
fn final_checkpoints(
    readiness: &Readiness<'_>,
    observed: Result<(), Failure>,
    ends: &[i64],
) -> Result<Vec<Change>, Failure> {
    let found = &readiness.found;
    let lasting = found
        .obstacles()
        .filter(|it| it.1 >= Severity::Lasting || !it.2.is_retriable());
    fail_with_all(lasting.map(|it| it.2))?;
    observed?;
    fail_with_all(found.obstacles().max_by_key(|it| it.1).map(|it| it.2))?;
    if !found.proven.iter().map(|it| &it.1.offset).eq(ends) {
        return Err(Failure::try_again("the source is still written to"));
    }
    let changes = found.proven.iter().map(|(target, checkpoint)| {
        Change::set(Key::Checkpoint(target.topic_id, target.index), checkpoint)
    });
    Ok(changes.collect())
}

fn still_written(route: &Route) -> Failure {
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

pub fn backup_note() -> String {
    "it was a backup, so it has neither retention nor compaction until you set them".to_owned()
}

/// Makes the copies read-only, and stores their promotions if the source has not changed.
async fn decide(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    copies: &[&KnownCopy<'_>],
    watch: &mut Watch,
    mut changes: Vec<Change>,
) -> Result<Vec<Decided>, Failure> {
    let mut configs = Vec::new();
    for copy in copies {
        let source = situation.source.configs_of(&copy.name)?;
        if let Some(why) = policy_conflict(source, copy.configs, copy.binding.keep) {
            return Err(Failure::failed(format!("{}: {why}", copy.name)));
        }
        let mut changed = source.changes_for(copy.configs, copy.binding.keep);
        // Retention begins only when the topic becomes writable.
        changed.retain(|key, _| !source.retention_values().contains_key(key));
        configs.push((copy.name.clone(), changed));
    }
    configs.retain(|(_, changes)| !changes.is_empty());
    for result in clusters.target.alter_configs(&configs).await? {
        result?;
    }
    let names = Vec::from_iter(copies.iter().map(|it| it.name.clone()));
    let (view, state) = (&situation.target, &situation.state);
    let target = &mut clusters.target;
    switch_copies(target, view, state, &names, MirrorState::ReadOnly).await?;
    if let Err(failure) = watch.observe(&clusters.context, situation, copies).await {
        switch_copies(target, view, state, &names, MirrorState::Mirroring).await?;
        return Err(failure);
    }
    let mut decided = Vec::new();
    let mut ends = watch.ends.iter().copied();
    for copy in copies {
        let count = situation.partition_count(&copy.name)? as usize;
        let mut retention = situation.source.configs_of(&copy.name)?.retention_values();
        retention.retain(|_, _| !copy.binding.keep);
        let promotion = Promotion {
            retention,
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

/// Sets the state of copies that are not promoted. `seen` is the state on which that was decided.
pub async fn switch_copies(
    target: &mut Client<'_>,
    view: &View,
    seen: &State,
    names: &[Arc<str>],
    state: MirrorState,
) -> Result<(), Failure> {
    if names.is_empty() {
        return Ok(());
    }
    let (current, mut changes) = (
        State::read(target, Parts::WithoutCheckpoints).await?,
        Vec::new(),
    );
    for name in names {
        let topic = view.topology.topic(name)?;
        let Some(promotion) = current.promotions.get(&topic.id) else {
            continue;
        };
        if seen.promotions.get(&topic.id) != Some(promotion) {
            return Err(Failure::try_again(format!(
                "another command has promoted {name}"
            )));
        }
        // The operator has undone this promotion by setting `mirroring` again.
        let ways_back = (0..topic.partition_count()).map(|index| Key::WayBack(topic.id, index));
        changes.extend(
            ways_back
                .chain([Key::Promotion(topic.id)])
                .map(Change::remove),
        );
    }
    state::write(target, &changes).await?;
    set_state(target, names, state).await
}

/// Makes topics writable whose promotions are stored.
pub async fn complete(
    target: &mut Client<'_>,
    view: &View,
    topics: Vec<Decided>,
) -> Result<Vec<Promoted>, Failure> {
    let (mut writable, mut routes, mut changes) = (Vec::new(), Vec::new(), Vec::new());
    for (name, id, promotion) in topics.iter().filter(|it| !it.2.is_complete) {
        // A topic that is writable already may have producers, which `read-only` would stall.
        let current = view.configs_of(name)?;
        if current.state != MirrorState::None {
            let retention = with_valid_limits(current, promotion.retention.clone());
            let configs = with_state(retention, MirrorState::None);
            writable.push((name.clone(), configs));
            routes.extend(view.topology.routes(name)?);
        }
        let completed = Promotion {
            is_complete: true,
            ..promotion.clone()
        };
        changes.push(Change::set(Key::Promotion(*id), &completed));
    }
    close(&target.context, &routes).await?;
    for result in target.alter_configs(&writable).await? {
        result?;
    }
    state::write(target, &changes).await?;
    let promoted = topics.into_iter().map(|(name, _, promotion)| {
        let is_read_only = view
            .configs_of(&name)
            .is_ok_and(|it| it.state == MirrorState::ReadOnly);
        let note = "it has been set to read-only since; mirror.state=none makes it writable";
        Promoted {
            name,
            ends: promotion.ends,
            was_promoted: promotion.is_complete,
            has_later_writes: false,
            notes: Vec::from_iter((promotion.is_complete && is_read_only).then(|| note.to_owned())),
        }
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

/// Adds what is left to do for each topic, and reports the topics that `--all` has not promoted.
async fn add_notes(
    clusters: &mut Clusters<'_>,
    topics: &[String],
    promoted: &mut [Promoted],
) -> Result<(), Failure> {
    let (context, situation) = (clusters.context, clusters.read(topics).await?);
    let names = Vec::from_iter(promoted.iter().map(|it| it.name.clone()));
    if topics.is_empty() {
        let mut copies = situation.names_or_all(&[]);
        copies
            .retain(|it| !names.contains(it) && !situation.source.topology.topics.contains_key(it));
        report_left_out(&context, "the source has deleted them", copies);
        report_left_out(&context, "they are not mirrored", situation.uncopied());
    }
    let views = [&situation.source, &situation.target];
    let written = later_writes(context, views, &situation.state, &names).await;
    for topic in &mut *promoted {
        for (_, failure) in written.iter().filter(|it| it.0 == topic.name) {
            topic.has_later_writes |= !failure.is_retriable();
            topic.notes.push(failure.message.clone());
        }
        let copy = situation.copy(&topic.name)?;
        topic.notes.extend(copy.binding.keep.then(backup_note));
        topic
            .notes
            .extend(situation.has_copy_as_source(&topic.name).then(|| {
                "its source is itself a copy, and may lack records of the original. Set \
             retention again, and cleanup.policy if that is a backup"
                    .to_owned()
            }));
    }
    add_group_notes(context, &situation, promoted).await
}

/// Names the groups that have not moved, or have read on at the source since they moved.
async fn add_group_notes(
    context: Context<'_>,
    situation: &Situation,
    promoted: &mut [Promoted],
) -> Result<(), Failure> {
    let on_target = offsets_by_group(&context, &situation.target.topology).await?;
    let on_source = offsets_by_group(&context, &situation.source.topology).await?;
    for topic in promoted {
        let id = situation.copy(&topic.name)?.id;
        let (mut unmoved, mut further) = (BTreeSet::new(), BTreeSet::new());
        for (group @ (name, _), offsets) in &on_source {
            let has_moved = situation.state.has_moved(name, id);
            for (key, it) in offsets.range((topic.name.clone(), 0)..=(topic.name.clone(), i32::MAX))
            {
                let present = on_target
                    .get(group)
                    .and_then(|all| Some(all.get(key)?.offset));
                let moved = present.and(situation.state.moved_offset(name, id, key.1));
                if present > Some(it.offset)
                    && !situation.state.has_moved_at(name, id, key.1, it.offset)
                {
                    further.insert(name);
                } else if has_moved.is_none() || present.max(moved) < Some(it.offset) {
                    unmoved.insert(name);
                }
            }
        }
        let [unmoved, further] =
            [unmoved, further].map(|names| some_of(names.into_iter().map(|it| Quoted(it))));
        topic.notes.extend((!further.is_empty()).then(|| {
            format!(
                "these groups are further on the target, so consumers that come from the source \
                 would skip records: {further}"
            )
        }));
        topic.notes.extend((!unmoved.is_empty()).then(|| {
            format!(
                "these groups have not moved, and see no new records until \
                 `thalweg mirror move-group`: {unmoved}"
            )
        }));
    }
    Ok(())
}

pub fn report_left_out(context: &Context<'_>, reason: &str, topics: Vec<Arc<str>>) {
    if !topics.is_empty() {
        context.info(format!(
            "these topics are not promoted, because {reason}: {}",
            some_of(topics)
        ));
    }
}
