//! `mirror move-group`: gives groups their exact offsets on the other side.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::Timing;
use crate::client::Client;
use crate::copies::{Clusters, KnownCopy, Situation, stopped};
use crate::groups::{
    Group, Listing, Offsets, commit, coordinator_of, copy_share_configs, fetch_offsets, further,
    list_groups, may_be_used,
};
use crate::network::{Network, Side, time_left};
use crate::partitions::{Bound, offset_of};
use crate::state::{self, Change, CopiedGroup, Key};
use crate::tasks::{Context, about, some_of};
use crate::validate::{Validated, validate};
use thalweg_base::failure::Failure;
use thalweg_base::{Quoted, Span, Ticks};

#[derive(Clone, Debug, Default)]
pub struct MoveOptions {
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
}

/// Moves groups that have no members. The groups before one that is refused stay moved.
///
/// # Errors
/// Why a record could be skipped. What time can change is waited for until `Timing::command`.
pub async fn move_group(net: &dyn Network, options: &MoveOptions) -> Result<Vec<Moved>, Failure> {
    let mut clusters = Clusters::new(net, &options.timing);
    let (context, mut watch) = (clusters.context, Watch::default());
    // A consumer without membership shows itself only by its commits, by default every 5 s. Within
    // this time, a running mirror has also committed any older offsets that it had read.
    let quiet = Span(options.timing.groups.0 / 5 * 6);
    let deadline = context.now() + quiet + options.timing.command;
    let attempts = context.retry_until(deadline, async || {
        loop {
            let result = attempt(&mut clusters, options, &mut watch, quiet).await;
            match clusters.note(result)? {
                Some(until) => context.sleep(time_left(context.now(), until)).await,
                None => return Ok(()),
            }
        }
    });
    let result = attempts.await;
    let names = Vec::from_iter(watch.moved.iter().map(|it| Quoted(&it.group)));
    if result.is_err() && !names.is_empty() {
        context.info(format!("these groups have moved: {}", some_of(names)));
    }
    result.map(|()| watch.moved)
}

/// Moves the groups that are left, or returns until when their offsets must stay unchanged.
async fn attempt(
    clusters: &mut Clusters<'_>,
    options: &MoveOptions,
    watch: &mut Watch,
    quiet: Span,
) -> Result<Option<Ticks>, Failure> {
    let (context, situation) = (clusters.context, clusters.read(&[]).await?);
    let from = situation.side(options.origin());
    let listing = Listing::read(&context, &from.topology).await;
    let mut until = None;
    for name in BTreeSet::from_iter(&options.groups) {
        if watch.moved.iter().any(|it| it.group == *name) {
            continue;
        }
        let (subject, group) = (format!("the group {}", Quoted(name)), name.clone());
        let read = read_unmoved(clusters, &situation, &listing, name, options).await;
        let earlier = watch.offsets.remove(name);
        let Some((stopped, offsets)) = read.map_err(|it| about(&subject, it))? else {
            let offsets = Vec::new();
            watch.moved.push(Moved { group, offsets });
            continue;
        };
        let has_changed = earlier.as_ref().is_some_and(|it| it.0 != offsets);
        let since = earlier
            .filter(|_| !has_changed)
            .map_or(context.now(), |it| it.1);
        watch.offsets.insert(name.clone(), (offsets.clone(), since));
        if has_changed {
            return Err(Failure::try_again(format!(
                "{subject} still commits offsets; stop it"
            )));
        }
        let offsets = check(context, &situation, offsets, options).await;
        // A running mirror may commit lower offsets for as long as the copy lacks these.
        let offsets = offsets.inspect_err(|_| drop(watch.offsets.remove(name)));
        let offsets = offsets.map_err(|it| about(&subject, it))?;
        if context.now() < since + quiet {
            until = until.max(Some(since + quiet));
            continue;
        }
        let moved = switch(clusters, &situation, stopped, &offsets, options.back).await;
        let offsets = moved
            .map_err(|it| about(&subject, it))?
            .into_iter()
            .map(|((topic, index), it)| (topic, index, it.offset));
        let offsets = offsets.collect();
        watch.moved.push(Moved { group, offsets });
    }
    Ok(until)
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
    check_no_members(group)?;
    let mut offsets = fetch_offsets(&to.context, &[group], true).await.remove(0)?;
    if offsets.keys().any(|(topic, _)| has_moved(topic)) {
        // The group may have gone on here since it was moved.
        let (_, present) = read_destination(to, group).await?;
        offsets.retain(|key, it| {
            !has_moved(&key.0)
                || present
                    .get(key)
                    .is_none_or(|there| there.offset < it.offset)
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

/// Returns the offsets to commit, if the other side has the same records from each of them on.
async fn check(
    context: Context<'_>,
    situation: &Situation,
    mut offsets: Offsets,
    options: &MoveOptions,
) -> Result<Offsets, Failure> {
    // Kafka before 2.5 keeps the offsets of deleted topics, and a standby those of lost ones.
    let from = situation.side(options.origin());
    offsets.retain(|(topic, _), _| from.topology.topics.contains_key(topic));
    let topics = BTreeSet::from_iter(offsets.keys().map(|(topic, _)| topic.clone()));
    let others = Vec::from_iter(topics.iter().filter(|it| !situation.has_copy(it)));
    if !others.is_empty() && !options.only_mirrored {
        return Err(Failure::failed(format!(
            "it has offsets in topics that are not mirrored, and would lose its position there: \
             {}. Mirror them too, or use --only-mirrored",
            some_of(others)
        )));
    }
    offsets.retain(|(topic, _), _| situation.has_copy(topic));
    if offsets.is_empty() {
        return Err(Failure::failed("it has no offsets in mirrored topics"));
    }
    for topic in topics.iter().filter(|it| situation.has_copy(it)) {
        let copy = situation.copy(topic)?;
        let partitions = offsets.range((topic.clone(), 0)..=(topic.clone(), i32::MAX));
        let positions = Vec::from_iter(partitions.map(|((_, index), it)| (*index, it.offset)));
        check_topic(context, situation, &copy, &positions, options.back).await?;
    }
    Ok(offsets)
}

async fn check_topic(
    context: Context<'_>,
    situation: &Situation,
    copy: &KnownCopy<'_>,
    positions: &[(i32, i64)],
    back: bool,
) -> Result<(), Failure> {
    // A group may leave a stopped copy if validation shows that its offsets still mean the same.
    let stop = copy.stop.filter(|_| !back);
    situation.check_continues(&KnownCopy {
        stop,
        ..copy.clone()
    })?;
    let subjects = positions
        .iter()
        .map(|(index, _)| situation.subject(copy, *index));
    let subjects: Vec<_> = subjects.collect::<Result<_, _>>()?;
    let mut validated = match copy.current_promotion() {
        Some(_) => Vec::new().into_iter(),
        None => validate(context, &subjects).await.into_iter(),
    };
    for (subject, &(index, offset)) in subjects.iter().zip(positions) {
        let (place, pair) = (format!("{}:{index}", copy.name), &subject.pair);
        let starts = match validated.next().transpose()? {
            Some(Validated::Diverged(reason)) => return Err(stopped(&copy.name, &reason)),
            Some(Validated::Valid(checkpoint, _)) if checkpoint.offset < offset => {
                let end = checkpoint.offset;
                let message =
                    format!("it is at offset {offset} of {place}, which is copied up to {end}");
                return Err(situation.behind(&pair.target, &message));
            }
            Some(Validated::Valid(_, survey)) => [survey.source.start, survey.target.start],
            None => {
                check_promoted(situation, copy, index, offset, back)?;
                let source = offset_of(&context, &pair.source, Bound::LogStart).await?;
                [
                    source,
                    offset_of(&context, &pair.target, Bound::LogStart).await?,
                ]
            }
        };
        let [from, to] = if back { [starts[1], starts[0]] } else { starts };
        if to > offset.max(from) {
            let side = if back {
                pair.source.peer.side
            } else {
                pair.target.peer.side
            };
            return Err(Failure::failed(format!(
                "it would skip offsets {} to {} of {place}, which {side} has deleted; let it \
                 read them first",
                offset.max(from),
                to - 1
            )));
        }
    }
    Ok(())
}

/// Checks that an offset of a promoted topic means the same on both sides.
fn check_promoted(
    situation: &Situation,
    copy: &KnownCopy<'_>,
    index: i32,
    offset: i64,
    back: bool,
) -> Result<(), Failure> {
    let promotion = copy.promotion.filter(|it| !(back && it.is_forced));
    let Some(promotion) = promotion else {
        let name = &copy.name;
        return Err(Failure::failed(format!(
            "{name} was promoted by force, so the sides differ"
        )));
    };
    let way_back = situation.state.ways_back.get(&(copy.id, index));
    let common_end = way_back.map_or(promotion.end_of(index), |it| it.offset);
    let place = format!("it is at offset {offset} of {}:{index}", copy.name);
    match (offset <= common_end, back) {
        (true, _) => Ok(()),
        (false, true) => Err(Failure::try_again(format!(
            "{place}, which the source has up to {common_end}; `thalweg mirror run --back` must \
             copy the rest"
        ))),
        (false, false) => Err(Failure::failed(format!(
            "{place}, but from {common_end} on the promoted topic has other records, which it \
             would skip. Set its offsets on the target with `thalweg group reset-offsets`"
        ))),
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
        check_no_leftovers(situation, name, &present, offsets)?;
    }
    present.retain(|key, _| offsets.contains_key(key));
    let mark = situation.state.copied_groups.get(name);
    let (mut offsets, topics) = (offsets.clone(), &situation.target.topology.topics);
    let changes = if back {
        let may_have_moved =
            situation.state.moved_groups.contains_key(name) || may_be_used(stopped, &offsets, mark);
        if !may_have_moved {
            let message = "it has not moved, so the source has its offsets";
            return Err(Failure::failed(message));
        }
        // The consumers may have continued on the source before this command.
        offsets.retain(|key, it| {
            present
                .get(key)
                .is_none_or(|there| there.offset < it.offset)
        });
        let returned = CopiedGroup { has_returned: true };
        vec![
            Change::set(Key::CopiedGroup(name.clone()), &returned),
            Change::remove(Key::MovedGroup(name.clone())),
        ]
    } else {
        let is_used = may_be_used(&group, &present, mark);
        if let Some(((topic, index), offset)) = further(&present, &offsets).find(|_| is_used) {
            return Err(Failure::failed(format!(
                "it may have been used on the target, and is further there: at offset {offset} of \
                 {topic}:{index}. To continue at the source's offsets, first delete it on the \
                 target with `thalweg group delete`"
            )));
        }
        let ids = offsets.keys().map(|(topic, _)| topics[topic].id);
        vec![situation.state.move_group(name, ids, true)]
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

/// Fails if the target has a copied offset that the source has deleted since.
fn check_no_leftovers(
    situation: &Situation,
    group: &str,
    present: &Offsets,
    offsets: &Offsets,
) -> Result<(), Failure> {
    let is_followed = |topic: &str| {
        let copy = situation.copy(topic);
        copy.is_ok_and(|it| situation.state.has_moved(group, it.id).is_none())
            && situation.source.topology.topics.contains_key(topic)
    };
    let mut copied = present
        .iter()
        .filter(|(key, it)| it.leader_epoch < 0 && is_followed(&key.0));
    match copied.find(|(key, _)| !offsets.contains_key(key)) {
        Some(((topic, index), _)) => Err(Failure::failed(format!(
            "only the target has an offset for it in {topic}:{index}, so it could skip records \
             there; first delete it on the target with `thalweg group delete`"
        ))),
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
    if group.is_share_group != stopped.is_share_group {
        let side = to.side;
        return Err(Failure::failed(format!(
            "{side} has a group of another kind with this name"
        )));
    }
    let offsets = fetch_offsets(&to.context, &[&group], true)
        .await
        .remove(0)?;
    Ok((group, offsets))
}
