//! `mirror move-group`: gives groups their exact offsets on the other side.

mod positions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Timing;
use crate::copies::{Clusters, Situation};
use crate::groups::{
    Group, Listing, Offsets, commit, coordinator_of, copy_share_configs, fetch_offsets, further,
    list_groups, may_be_used, offsets_by_group,
};
use crate::network::{Network, Side, time_left};
use crate::permissions;
use crate::readiness::moves::{check_no_leftovers, deleted_groups, further_on_target};
use crate::routing::Client;
use crate::selection::add_hidden;
use crate::state::{self, Change, CopiedGroup, Key};
use crate::tasks::{about, fail_with_all, some_of};
use thalweg_base::failure::Failure;
use thalweg_base::{Quoted, Span, Ticks};

#[derive(Clone, Debug, Default)]
pub struct MoveOptions {
    /// The groups to move, or none for all that have offsets in selected topics.
    pub groups: Vec<String>,
    /// Whether the groups return from the target to the source.
    pub back: bool,
    /// Whether to leave out offsets in topics that have no copy, instead of refusing.
    pub only_mirrored: bool,
    pub timing: Timing,
}

impl MoveOptions {
    /// Returns the side that the groups leave.
    fn origin(&self) -> Side {
        if self.back {
            Side::Target
        } else {
            Side::Source
        }
    }
}

/// A group that can be started on the other side.
#[derive(Clone, Debug)]
pub struct Moved {
    pub group: String,
    /// The committed offset of each topic and partition. It is empty if the group had moved before.
    pub offsets: Vec<(Arc<str>, i32, i64)>,
}

/// What the attempts remember.
#[derive(Default)]
struct Watch {
    /// Each group's offsets, and since when it has had them without a member.
    offsets: BTreeMap<String, (Offsets, Ticks)>,
    moved: Vec<Moved>,
    /// The groups that have no offsets to move.
    skipped: BTreeSet<String>,
    /// Why each of the other groups has not moved.
    refused: BTreeMap<String, Failure>,
    /// What the last attempt has found that holds up no group.
    warnings: Vec<String>,
}

/// Moves groups that have no members. A refusal of one does not hold up the others.
///
/// # Errors
/// Each group that could skip a record. What time can change is waited for until `Timing::command`.
pub async fn move_group(net: &dyn Network, options: &MoveOptions) -> Result<Vec<Moved>, Failure> {
    let mut clusters = Clusters::new(net, &options.timing);
    let (context, mut watch) = (clusters.context, Watch::default());
    // A consumer without membership shows itself only by its commits, by default every 5 s. Within
    // this time, a running mirror has also committed any older offsets that it had read.
    let quiet = Span(options.timing.groups.0 / 5 * 6);
    let deadline = context.now() + quiet + options.timing.command;
    let attempts = context.retry_until(deadline, async || {
        loop {
            let has_time = context.now() < deadline;
            let result = attempt(&mut clusters, options, &mut watch, quiet).await;
            let pauses = clusters.note(result)?;
            let waiting = Vec::from_iter(watch.refused.values().filter(|it| it.is_retriable()));
            match pauses.iter().max() {
                Some(until) if has_time || waiting.len() == pauses.len() => {
                    context.sleep(time_left(context.now(), *until)).await
                }
                _ => return clusters.note(fail_with_all(waiting)),
            }
        }
    });
    let ended = attempts.await.err();
    let refused = watch.refused.values().filter(|it| !it.is_retriable());
    let result = fail_with_all(refused.chain(&ended));
    watch.warnings.iter().for_each(|it| context.info(it));
    if !watch.skipped.is_empty() {
        let names = some_of(watch.skipped.iter().map(|it| Quoted(it)));
        context.info(format!("these groups have no offsets to move: {names}"));
    }
    let names = Vec::from_iter(watch.moved.iter().map(|it| Quoted(&it.group)));
    if result.is_err() && !names.is_empty() {
        context.info(format!("these groups have moved: {}", some_of(names)));
    }
    result.map(|()| watch.moved)
}

/// Moves the groups that are left. Returns when each group that only has to stay unchanged is due.
async fn attempt(
    clusters: &mut Clusters<'_>,
    options: &MoveOptions,
    watch: &mut Watch,
    quiet: Span,
) -> Result<Vec<Ticks>, Failure> {
    let mut situation = clusters.read(&[]).await?;
    if !options.back {
        watch.warnings = Vec::from_iter(check_hidden(clusters, &mut situation, options).await?);
    }
    let from = &situation.side(options.origin()).topology;
    let listing = Listing::read(&clusters.context, from).await;
    let mut names = BTreeSet::from_iter(&options.groups);
    if names.is_empty() {
        fail_with_all(&listing.failure)?;
        let origin = if options.back {
            &mut clusters.target
        } else {
            &mut clusters.source
        };
        permissions::check_sees_all_groups(origin).await?;
        names.extend(listing.groups.keys());
        let is_listed = |it: &str| options.back || listing.groups.contains_key(it);
        if !situation.state.copied_groups.keys().all(|it| is_listed(it)) {
            let on_target = offsets_by_group(&clusters.context, &situation.target.topology).await?;
            watch
                .warnings
                .extend(deleted_groups(&situation, &on_target, is_listed));
        }
    }
    watch.refused.retain(|_, it| !it.is_retriable());
    names.retain(|it| !watch.refused.contains_key(*it) && !watch.skipped.contains(*it));
    for moved in &watch.moved {
        names.remove(&moved.group);
    }
    let mut pauses = Vec::new();
    for name in names {
        let failure =
            match advance(clusters, &situation, &listing, name, options, watch, quiet).await {
                Ok(None) => continue,
                Ok(Some(until)) => {
                    pauses.push(until);
                    Failure::try_again("its offsets have not been unchanged for long enough")
                }
                Err(failure) => failure,
            };
        let failure = about(format_args!("the group {}", Quoted(name)), failure);
        watch.refused.insert(name.clone(), failure);
    }
    Ok(pauses)
}

/// Fails for a selected topic that the user may not describe, because OffsetFetch omits it. Returns
/// a warning that names the other hidden topics.
async fn check_hidden(
    clusters: &mut Clusters<'_>,
    situation: &mut Situation,
    options: &MoveOptions,
) -> Result<Option<String>, Failure> {
    let source = &mut situation.source.topology;
    add_hidden(&mut clusters.source, source, vec!["*".into()], |_| true).await?;
    let hidden = source.topics.iter().filter(|it| it.1.is_hidden());
    for (name, _) in hidden.clone() {
        if situation.selected.requires(name) && !options.only_mirrored {
            source
                .topic(name)
                .map_err(|it| about("offsets could be left behind", it))?;
        }
    }
    let names = some_of(hidden.map(|it| it.0));
    let warning = "any offsets in these topics stay behind, because the source's ACLs hide them";
    Ok((!names.is_empty()).then(|| format!("{warning}: {names}")))
}

/// Moves or skips one group, or returns until when its offsets must stay unchanged.
async fn advance(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    listing: &Listing,
    name: &str,
    options: &MoveOptions,
    watch: &mut Watch,
    quiet: Span,
) -> Result<Option<Ticks>, Failure> {
    let context = clusters.context;
    let group = name.to_owned();
    let earlier = watch.offsets.remove(name);
    let read = read_unmoved(clusters, situation, listing, name, options).await?;
    let Some((stopped, offsets)) = read else {
        let offsets = Vec::new();
        watch.moved.push(Moved { group, offsets });
        return Ok(None);
    };
    if offsets.is_empty() {
        if !options.back && situation.state.is_only_copied(name) {
            let (_, present) = read_destination(&mut clusters.target, stopped).await?;
            check_no_leftovers(situation, name, stopped.is_share_group, &present, &offsets)?;
        }
        watch.skipped.insert(group);
        return Ok(None);
    }
    if earlier.as_ref().is_some_and(|it| it.0 != offsets) {
        watch.offsets.insert(group, (offsets, context.now()));
        return Err(Failure::try_again("it still commits offsets; stop it"));
    }
    let since = earlier.map_or(context.now(), |it| it.1);
    // After a failure the time starts again, because a running mirror may commit lower offsets for
    // as long as the copy lacks these.
    let checked = positions::check(context, situation, name, offsets.clone(), options).await?;
    watch.offsets.insert(group.clone(), (offsets, since));
    if context.now() < since + quiet {
        return Ok(Some(since + quiet));
    }
    let moved = switch(clusters, situation, stopped, &checked, options.back).await?;
    let offsets = moved
        .into_iter()
        .map(|((topic, index), it)| (topic, index, it.offset));
    let offsets = offsets.collect();
    watch.moved.push(Moved { group, offsets });
    Ok(None)
}

/// Returns whether `--all` includes a group with these offsets.
fn is_selected(situation: &Situation, group: &Group, offsets: &Offsets, back: bool) -> bool {
    let mut offsets = offsets.clone();
    offsets.retain(|(topic, _), _| {
        situation.has_copy(topic) && !situation.selected.excludes(topic)
            || !back
                && situation.selected.requires(topic)
                && situation.source.topology.topics.contains_key(topic)
    });
    !offsets.is_empty() && (!back || check_has_moved(situation, group, &offsets).is_ok())
}

/// Returns a stopped group with the offsets that are left to move, or `None` if an earlier command
/// has moved them all.
async fn read_unmoved<'a>(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    listing: &'a Listing,
    name: &str,
    options: &MoveOptions,
) -> Result<Option<(&'a Group, Offsets)>, Failure> {
    let (state, topics) = (&situation.state, &situation.target.topology.topics);
    let has_returned = state
        .copied_groups
        .get(name)
        .is_some_and(|it| it.has_returned);
    let has_moved = |topic: &str| {
        let moved = topics
            .get(topic)
            .and_then(|it| state.has_moved(name, it.id));
        if options.back {
            has_returned && moved.is_none()
        } else {
            moved == Some(true)
        }
    };
    let (from, to) = match options.back {
        true => (Side::Target, &mut clusters.source),
        false => (Side::Source, &mut clusters.target),
    };
    let Some(group) = listing.find(name)? else {
        let has_moved = !options.back && topics.keys().any(|it| has_moved(it));
        let missing = || Failure::failed(format!("{from} has no such group"));
        return has_moved.then_some(None).ok_or_else(missing);
    };
    // A running group may never be without a transaction.
    let is_settled = !group.has_members;
    let mut offsets = fetch_offsets(&to.context, &[group], is_settled)
        .await
        .remove(0)?;
    if options.groups.is_empty() && !is_selected(situation, group, &offsets, options.back) {
        return Ok(Some((group, Offsets::new())));
    }
    check_no_members(group)?;
    if offsets.keys().any(|(topic, _)| has_moved(topic)) {
        // The group may have gone on here since it was moved.
        let (_, present) = read_destination(to, group).await?;
        offsets.retain(|key, it| {
            let Some(there) = present.get(key).filter(|_| has_moved(&key.0)) else {
                return true;
            };
            let moved = state.moved_offset(name, topics[&key.0].id, key.1);
            moved.map_or(there.offset < it.offset, |moved| moved != it.offset)
        });
        let is_left = |topic: &str| match options.only_mirrored {
            true => situation.has_copy(topic),
            false => situation.side(from).topology.topics.contains_key(topic),
        };
        if !offsets.keys().any(|(topic, _)| is_left(topic)) {
            return Ok(None);
        }
    }
    Ok(Some((group, offsets)))
}

fn check_no_members(group: &Group) -> Result<(), Failure> {
    let side = group.coordinator.side;
    match group.has_members {
        true => Err(Failure::try_again(format!(
            "it has members on {side}; stop them"
        ))),
        false => Ok(()),
    }
}

/// Commits the offsets on the other side, and notes where the group is. Returns its offsets there.
async fn switch(
    clusters: &mut Clusters<'_>,
    situation: &Situation,
    stopped: &Group,
    offsets: &Offsets,
    back: bool,
) -> Result<Offsets, Failure> {
    let (context, name) = (clusters.context, &stopped.name);
    let to = match back {
        true => &mut clusters.source,
        false => &mut clusters.target,
    };
    let (group, mut present) = read_destination(to, stopped).await?;
    if !back {
        check_no_leftovers(situation, name, stopped.is_share_group, &present, offsets)?;
    }
    let unstarted = unstarted_partitions(situation, &present, offsets);
    if stopped.is_share_group && !back && !unstarted.is_empty() {
        context.info(format!(
            "the group {} has no start offset in {unstarted}, and gets all records there",
            Quoted(name)
        ));
    }
    present.retain(|key, _| offsets.contains_key(key));
    let (mut offsets, topics) = (offsets.clone(), &situation.target.topology.topics);
    let changes = if back {
        check_has_moved(situation, stopped, &offsets)?;
        // The consumers may have continued on the source before this command.
        offsets.retain(|key, it| {
            present
                .get(key)
                .is_none_or(|there| there.offset < it.offset)
        });
        let returned = CopiedGroup::returned();
        vec![
            Change::set(Key::CopiedGroup(name.clone()), &returned),
            Change::remove(Key::MovedGroup(name.clone())),
        ]
    } else {
        check_no_rewind(situation, &group, &present, &offsets)?;
        let moved = offsets
            .iter()
            .map(|((topic, index), it)| (topics[topic].id, *index, it.offset));
        vec![situation.state.move_group(name, moved, true)]
    };
    if !offsets.is_empty() {
        check_no_members(&group)?;
        copy_share_configs(&context, stopped, &group).await?;
        commit(&context, &group, &offsets).await?;
    }
    state::write(&mut clusters.target, &changes).await?;
    present.extend(offsets);
    Ok(present)
}

/// Names the partitions of a group's topics in which neither side has an offset for it.
fn unstarted_partitions(situation: &Situation, present: &Offsets, offsets: &Offsets) -> String {
    let topics = BTreeSet::from_iter(offsets.keys().map(|it| &it.0));
    let keys = topics.into_iter().flat_map(|topic| {
        let count = situation.target.topology.topics[topic].partition_count();
        (0..count).map(|index| (topic.clone(), index))
    });
    let keys = keys.filter(|it| !offsets.contains_key(it) && !present.contains_key(it));
    some_of(keys.map(|(topic, index)| format!("{topic}:{index}")))
}

/// Fails if a group of the target has only copied offsets, which may be outdated.
fn check_has_moved(situation: &Situation, group: &Group, offsets: &Offsets) -> Result<(), Failure> {
    let (state, name) = (&situation.state, &group.name);
    let has_read_new_records = offsets.iter().any(|((topic, index), committed)| {
        let id = situation.target.topology.topics[topic].id;
        state
            .promotions
            .get(&id)
            .is_some_and(|it| committed.offset > it.end_of(*index))
    });
    let is_used = may_be_used(group, offsets, state.copied_groups.get(name));
    match state.moved_groups.contains_key(name) || is_used || has_read_new_records {
        true => Ok(()),
        false => Err(Failure::failed(
            "it has not moved, so the source has its offsets",
        )),
    }
}

/// Fails if `offsets` would lower one that consumers may have committed on the target.
fn check_no_rewind(
    situation: &Situation,
    group: &Group,
    present: &Offsets,
    offsets: &Offsets,
) -> Result<(), Failure> {
    let (state, topics) = (&situation.state, &situation.target.topology.topics);
    let is_used = may_be_used(group, present, state.copied_groups.get(&group.name));
    // A consumer without membership and leader epochs leaves no trace but its offsets.
    let has_moved =
        |id| state.has_moved(&group.name, id).is_some() || state.promotions.contains_key(&id);
    match further(present, offsets).find(|((topic, _), _)| is_used || has_moved(topics[topic].id)) {
        Some((key, offset)) => Err(further_on_target(key, offset)),
        None => Ok(()),
    }
}

/// Returns the group on the side that it moves to, and its offsets.
async fn read_destination(
    to: &mut Client<'_>,
    stopped: &Group,
) -> Result<(Group, Offsets), Failure> {
    let coordinator = coordinator_of(to, &stopped.name).await?;
    let groups = list_groups(&to.context, coordinator.clone()).await?;
    let Some(group) = groups.into_iter().find(|it| it.name == stopped.name) else {
        return Ok((stopped.unused_at(coordinator), Offsets::new()));
    };
    group.check_kind(stopped)?;
    let offsets = fetch_offsets(&to.context, &[&group], true)
        .await
        .remove(0)?;
    Ok((group, offsets))
}
