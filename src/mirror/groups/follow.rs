//! Copies the offsets of the source's groups, so that a standby can take over at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use uuid::Uuid;

use super::deletions::{Searched, Sides, copies_deletions, copy_deletions};
use super::{
    Committed, Group, Listing, Offsets, commit, coordinator_of, fetch_offsets, list_groups,
};
use crate::network::{Peer, Side, time_left};
use crate::partitions::Results;
use crate::routing::{Client, Topology};
use crate::state::{Change, CopiedGroup, Key, Parts, State};
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_base::{Quoted, Span, Ticks};

/// After this many rounds an unchanged group is compared with the target again, where its offsets
/// may have expired.
const RECHECK_ROUNDS: u64 = 60;
/// The configs that decide which records a share group gets (KIP-932). With the defaults, it would
/// skip the records of a partition in which it has no start offset yet, and would get aborted ones.
const SHARE_CONFIGS: [&str; 2] = ["share.auto.offset.reset", "share.isolation.level"];

/// How far a partition is known to equal the source.
#[derive(Clone, Copy, Debug)]
pub struct Limit {
    pub end: i64,
    /// The source's leader epoch for which that is known.
    pub leader_epoch: i32,
}

/// Each copy's id on the target, and the limit of each partition that has one at present.
pub type Limits = BTreeMap<Arc<str>, (Uuid, Vec<Option<Limit>>)>;

/// Runs the rounds, and keeps what they need to remember.
pub struct GroupSync<'a> {
    source: Client<'a>,
    target: Client<'a>,
    state: State,
    /// The offsets that the target had at the end of a group's last round.
    copied: BTreeMap<String, Offsets>,
    searched: Searched,
    /// The ids of the copies in the last round. One that was made again has no offsets.
    copies: BTreeSet<Uuid>,
    /// The target's coordinators, until a request to one fails.
    coordinators: BTreeMap<String, Peer>,
    /// Since when a partition has been below a leader epoch that a group has committed in it.
    unreached: BTreeMap<(Arc<str>, i32, i32), Ticks>,
    rounds: u64,
}

/// The groups of the target's coordinators, each of which is listed once in a round.
type Listed = BTreeMap<Peer, Result<BTreeMap<String, Group>, Failure>>;

/// Returns the offsets that the target may get: none beyond what has been copied.
fn capped(offsets: Offsets, limits: &Limits) -> Offsets {
    let offsets = offsets
        .into_iter()
        .filter_map(|((topic, index), committed)| {
            let limit = (*limits.get(&topic)?.1.get(usize::try_from(index).ok()?)?)?;
            let capped = Committed {
                offset: committed.offset.min(limit.end),
                leader_epoch: -1,
                metadata: committed.metadata,
            };
            // An offset from a newer leader may count records that have replaced the copied ones.
            (committed.leader_epoch <= limit.leader_epoch).then_some(((topic, index), capped))
        });
    offsets.collect()
}

/// Returns whether consumers have used a group on the target, so that its offsets are theirs.
/// `offsets` are those that it has there in the copied topics.
pub(super) fn is_used_on_target(
    group: &Group,
    offsets: &Offsets,
    copied: Option<&CopiedGroup>,
) -> bool {
    // A consumer without membership shows itself by the leader epoch of its commits.
    let has_own_commits = offsets.values().any(|it| it.leader_epoch >= 0);
    let has_traces = match copied {
        None => true,
        Some(copied) => !copied.has_returned && (group.had_members || has_own_commits),
    };
    group.has_members || (has_traces && !offsets.is_empty())
}

/// Returns whether consumers can use a group on the target without leaving the traces that
/// `is_used_on_target` looks for.
fn leaves_no_traces(group: &Group, copied: Option<&CopiedGroup>) -> bool {
    group.is_share_group || copied.is_some_and(|it| it.has_returned)
}

/// Returns false only if consumers have certainly not used a group on the target.
pub fn may_be_used(group: &Group, offsets: &Offsets, copied: Option<&CopiedGroup>) -> bool {
    is_used_on_target(group, offsets, copied) || leaves_no_traces(group, copied)
}

/// Returns the partitions in which `offsets` are beyond `others`, with those offsets.
pub fn further<'a>(
    offsets: &'a Offsets,
    others: &'a Offsets,
) -> impl Iterator<Item = (&'a (Arc<str>, i32), i64)> {
    let offsets = offsets.iter().map(|(key, it)| (key, it.offset));
    offsets.filter(|(key, offset)| others.get(key).is_some_and(|it| it.offset < *offset))
}

/// Gives `to` the configs of `from`, if that is a share group. For a consumer group these are
/// settings of its clients, which move with them.
pub async fn copy_share_configs(
    context: &Context<'_>,
    from: &Group,
    to: &Group,
) -> Result<(), Failure> {
    if !from.is_share_group {
        return Ok(());
    }
    let mut changed = from.configs(context, &SHARE_CONFIGS).await?;
    let present = to.configs(context, &SHARE_CONFIGS).await?;
    changed.retain(|key, value| present.get(key) != Some(value));
    if changed.is_empty() {
        return Ok(());
    }
    to.set_configs(context, &changed).await
}

impl<'a> GroupSync<'a> {
    pub fn new(context: Context<'a>) -> Self {
        // A coordinator that does not respond must not hold up the groups of the others for long.
        let context = context.with_timeout(context.timing.metadata);
        Self {
            source: Client::new(context, Side::Source),
            target: Client::new(context, Side::Target),
            state: State::default(),
            copied: BTreeMap::new(),
            searched: Searched::default(),
            coordinators: BTreeMap::new(),
            copies: BTreeSet::new(),
            unreached: BTreeMap::new(),
            rounds: 0,
        }
    }

    /// Copies the offsets of all groups once, and returns what has failed.
    pub async fn round(&mut self, limits: &Limits) -> Result<Vec<Failure>, Failure> {
        let context = self.source.context;
        let read_at = context.now();
        let topology = self.source.topology().await?;
        self.unreached.retain(|key, _| is_unreached(&topology, key));
        let listing = Listing::read(&context, &topology).await;
        self.update_state().await?;
        self.rounds += 1;
        self.copied
            .retain(|name, _| listing.groups.contains_key(name));
        self.coordinators
            .retain(|name, _| listing.groups.contains_key(name));
        let earlier = std::mem::replace(&mut self.copies, limits.values().map(|it| it.0).collect());
        if !self.copies.is_subset(&earlier) || self.rounds.is_multiple_of(RECHECK_ROUNDS) {
            self.searched = Searched::default();
        }
        for offsets in self.copied.values_mut() {
            offsets.retain(|(topic, _), _| {
                limits.get(topic).is_some_and(|it| earlier.contains(&it.0))
            });
        }
        let (mut listed, mut failures) = (Listed::new(), Vec::new());
        for groups in listing.by_request() {
            let mut rest = &groups[..];
            while !rest.is_empty() {
                let results = self
                    .follow_some(rest, limits, &topology, read_at, &mut listed)
                    .await;
                rest = &rest[results.len()..];
                failures.extend(results.into_iter().filter_map(Result::err));
            }
        }
        failures.extend(listing.failure);
        Ok(failures)
    }

    async fn update_state(&mut self) -> Result<(), Failure> {
        self.state
            .update(&mut self.target, Parts::WithoutCheckpoints)
            .await
    }

    /// Reads the offsets of groups, and copies as many as the age of those offsets permits. Returns
    /// the results of those, which are at least one.
    async fn follow_some(
        &mut self,
        groups: &[&Group],
        limits: &Limits,
        topology: &Topology,
        read_at: Ticks,
        listed: &mut Listed,
    ) -> Results<()> {
        let (context, mut results) = (self.source.context, Vec::new());
        // `move_group` relies on this deadline: no older offsets follow those that it commits.
        let deadline = context.now() + context.timing.groups;
        let last_start = context.now() + Span(context.timing.groups.0 / 2);
        for (group, offsets) in groups
            .iter()
            .zip(fetch_offsets(&context, groups, false).await)
        {
            let result = match offsets {
                Ok(_) if !results.is_empty() && context.now() > last_start => break,
                Ok(mut offsets) => {
                    let copied = offsets.iter_mut().filter(|it| limits.contains_key(&it.0.0));
                    let cleared = self.clear_foreign_epochs(group, copied, topology, read_at);
                    let needs_search = self.searched.observe(&group.name, &offsets);
                    let mut followed = self
                        .follow(group, (&offsets, limits), listed, deadline)
                        .await;
                    if needs_search && followed.is_ok() {
                        followed = self.follow_deletions(group, &offsets, limits, listed).await;
                    }
                    followed.and(cleared)
                }
                Err(failure) => Err(failure),
            };
            if result.is_err() {
                self.coordinators.remove(&group.name);
            }
            results.push(result);
        }
        results
    }

    /// Removes the leader epochs that their partitions have not reached for `Timing::quiet`, and
    /// fails until then. Those are from another cluster, and no sign of a new leader.
    fn clear_foreign_epochs<'o>(
        &mut self,
        group: &Group,
        offsets: impl Iterator<Item = (&'o (Arc<str>, i32), &'o mut Committed)>,
        topology: &Topology,
        read_at: Ticks,
    ) -> Result<(), Failure> {
        let context = self.source.context;
        let mut result = Ok(());
        for ((topic, index), committed) in offsets {
            let key = (topic.clone(), *index, committed.leader_epoch);
            if !is_unreached(topology, &key) {
                continue;
            }
            if *self.unreached.entry(key).or_insert(context.now()) + context.timing.quiet < read_at
            {
                committed.leader_epoch = -1;
            } else {
                result = Err(Failure::try_again(format!(
                    "the group {} has a newer leader epoch than {topic}:{index}; its offset is \
                     copied if that lasts",
                    Quoted(&group.name)
                )));
            }
        }
        result
    }

    async fn follow(
        &mut self,
        source: &Group,
        (offsets, limits): (&Offsets, &Limits),
        listed: &mut Listed,
        deadline: Ticks,
    ) -> Result<(), Failure> {
        let (context, name) = (self.target.context, &source.name);
        let (wanted, moved) = self.split(source, offsets, limits);
        let may_read_on = !moved.is_empty();
        // A share group needs its configs also before it has a start offset.
        let is_new_share_group = source.is_share_group && offsets.is_empty();
        if wanted.is_empty() && !may_read_on && !is_new_share_group {
            self.copied.remove(name);
            return Ok(());
        }
        let mut group = self.find_on_target(source, listed).await?;
        let is_deleted = !wanted.is_empty()
            && !is_listed(listed, &group)
            && self.state.copied_groups.contains_key(name);
        let is_due = group.has_members || is_deleted || self.needs_recheck(name, &wanted, limits);
        if self.copied.get(name) == Some(&wanted) && !is_due && !may_read_on {
            return Ok(());
        }
        let mut present = Offsets::new();
        if may_read_on || is_listed(listed, &group) {
            present = fetch_offsets(&context, &[&group], false).await.remove(0)?;
        }
        let is_unused = present.is_empty() && !group.has_members;
        if is_unused && may_read_on {
            // The operator has deleted the group on the target, so it can follow again.
            let unmoved = vec![Change::remove(Key::MovedGroup(name.clone()))];
            return self.state.write(&mut self.target, unmoved).await;
        }
        let position = |key: &(Arc<str>, i32)| (limits[&key.0].0, key.1, offsets[key].offset);
        let reads_on = self.has_continued(name, moved.keys().map(position))
            || source.has_members && further(&moved, &present).next().is_some();
        present.retain(|key, _| wanted.contains_key(key));
        let positions = wanted.keys().map(position);
        if is_deleted || further(&present, offsets).next().is_some() {
            // The group may have moved, or had a member, since this round began.
            self.update_state().await?;
            listed.remove(&group.coordinator);
            group = self.find_on_target(source, listed).await?;
        }
        let is_followed = match wanted.is_empty() {
            true => is_unused,
            false => self.claim(&group, &present, offsets, positions).await?,
        };
        if is_followed {
            self.check_no_rewind(&group, &present, offsets)?;
            copy_share_configs(&context, source, &group).await?;
            let changed = to_commit(&wanted, &present, offsets);
            if !changed.is_empty() {
                commit(&until(context, deadline, name)?, &group, &changed).await?;
            }
            self.copied.insert(name.clone(), wanted);
        }
        reads_on.then(|| reading_on(name)).map_or(Ok(()), Err)
    }

    /// Returns whether a group must be compared with the target even if its offsets are unchanged.
    fn needs_recheck(&self, name: &str, wanted: &Offsets, limits: &Limits) -> bool {
        // A mirror of other topics may have overwritten the mark.
        let is_marked =
            |(topic, index): &(Arc<str>, i32)| self.state.has_copied(name, limits[topic].0, *index);
        self.rounds.is_multiple_of(RECHECK_ROUNDS) || !wanted.keys().all(is_marked)
    }

    async fn follow_deletions(
        &mut self,
        source: &Group,
        offsets: &Offsets,
        limits: &Limits,
        listed: &mut Listed,
    ) -> Result<(), Failure> {
        if !copies_deletions(&self.state, &source.name, source.is_share_group) {
            return Ok(());
        }
        let target = &self.find_on_target(source, listed).await?;
        let group = Sides {
            source,
            target,
            offsets,
        };
        if copy_deletions(&mut self.target, &mut self.state, group, limits).await? {
            self.searched.insert(&source.name, offsets);
        }
        Ok(())
    }

    /// Returns the capped offsets that follow the source, and those in which the group has moved
    /// but may have continued on the source.
    fn split(&self, group: &Group, offsets: &Offsets, limits: &Limits) -> (Offsets, Offsets) {
        let (state, name) = (&self.state, &group.name);
        let (wanted, mut moved): (Offsets, Offsets) = capped(offsets.clone(), limits)
            .into_iter()
            .partition(|((topic, _), _)| state.has_moved(name, limits[topic].0).is_none());
        moved.retain(|key @ (topic, index), _| {
            group.has_members
                || !state.has_moved_at(name, limits[topic].0, *index, offsets[key].offset)
        });
        (wanted, moved)
    }

    /// Returns whether a moved group has got further on the source since it moved.
    fn has_continued(
        &self,
        name: &str,
        mut positions: impl Iterator<Item = (Uuid, i32, i64)>,
    ) -> bool {
        positions.any(|(id, index, offset)| {
            self.state
                .moved_offset(name, id, index)
                .is_some_and(|it| it < offset)
        })
    }

    /// Fails if the target has an offset beyond the source's that consumers may have committed.
    fn check_no_rewind(
        &self,
        group: &Group,
        present: &Offsets,
        source: &Offsets,
    ) -> Result<(), Failure> {
        let copied = self.copied.get(&group.name);
        let is_copied = |key, offset| {
            copied
                .and_then(|it| it.get(key))
                .is_some_and(|it| it.offset >= offset)
        };
        let foreign = further(present, source).find(|(key, offset)| !is_copied(*key, *offset));
        let mark = self.state.copied_groups.get(&group.name);
        match foreign.filter(|_| leaves_no_traces(group, mark)) {
            Some(((topic, index), offset)) => Err(Failure::failed(format!(
                "the group {} is not copied, because it is further on the target: at offset \
                 {offset} of {topic}:{index}. If its consumers have committed that, move the \
                 group from there. If its offsets were reset on the source, delete it on the \
                 target",
                Quoted(&group.name)
            ))),
            None => Ok(()),
        }
    }

    /// Notes that a group of the target follows the source, and returns true. If consumers use it
    /// there, notes instead that it has moved at the source's `positions`.
    async fn claim(
        &mut self,
        group: &Group,
        present: &Offsets,
        source: &Offsets,
        positions: impl Iterator<Item = (Uuid, i32, i64)> + Clone,
    ) -> Result<bool, Failure> {
        let name = &group.name;
        if is_used_on_target(group, present, self.state.copied_groups.get(name)) {
            // Another mirror may have committed these offsets. It has noted that beforehand.
            self.update_state().await?;
        }
        let has_moved = |state: &State| {
            positions
                .clone()
                .any(|it| state.has_moved(name, it.0).is_some())
        };
        if has_moved(&self.state) {
            return Ok(false);
        }
        let copied = self.state.copied_groups.get(name);
        if is_used_on_target(group, present, copied) {
            let moved = self.state.move_group(name, positions, false);
            self.state.write(&mut self.target, vec![moved]).await?;
            let name = Quoted(name);
            let message = format!("the group {name} is used on the target, and no longer copied");
            self.target.context.info(message);
            return Ok(false);
        }
        let mut mark = copied.cloned().unwrap_or_default();
        mark.has_returned |= group.had_members;
        // Offsets that consumers may have committed must outlast their expiry on the source.
        let is_further = self.check_no_rewind(group, present, source).is_err();
        for (id, index, _) in positions.clone() {
            if is_further {
                mark.partitions.remove(&id);
            } else {
                mark.partitions.entry(id).or_default().insert(index);
            }
        }
        if copied != Some(&mark) {
            let change = Change::set(Key::CopiedGroup(name.clone()), &mark);
            self.state.write(&mut self.target, vec![change]).await?;
        }
        // That write has read the state up to its end.
        Ok(!has_moved(&self.state))
    }

    /// Returns a group of the target, which need not exist yet.
    async fn find_on_target(
        &mut self,
        source: &Group,
        listed: &mut Listed,
    ) -> Result<Group, Failure> {
        let name = &source.name;
        let peer = match self.coordinators.get(name) {
            Some(peer) => peer.clone(),
            None => coordinator_of(&mut self.target, name).await?,
        };
        self.coordinators.insert(name.to_owned(), peer.clone());
        if !listed.contains_key(&peer) {
            let groups = list_groups(&self.target.context, peer.clone()).await;
            let by_name =
                |all: Vec<Group>| all.into_iter().map(|it| (it.name.clone(), it)).collect();
            listed.insert(peer.clone(), groups.map(by_name));
        }
        let groups = listed[&peer].as_ref().map_err(Failure::clone)?;
        let group = groups
            .get(name)
            .cloned()
            .unwrap_or_else(|| source.unused_at(peer));
        group.check_kind(source).map(|()| group)
    }
}

fn is_unreached(source: &Topology, (topic, index, epoch): &(Arc<str>, i32, i32)) -> bool {
    let route = source.route(topic, *index);
    route.is_ok_and(|it| it.leader_epoch < *epoch)
}

fn is_listed(listed: &Listed, group: &Group) -> bool {
    listed[&group.coordinator]
        .as_ref()
        .is_ok_and(|it| it.contains_key(&group.name))
}

fn reading_on(group: &str) -> Failure {
    Failure::failed(format!(
        "the group {} reads on at the source, but is no longer copied, because it has moved or was \
         used on the target. It follows again if you delete it there",
        Quoted(group)
    ))
}

/// Returns those of the capped offsets that the target lacks.
fn to_commit(capped: &Offsets, present: &Offsets, source: &Offsets) -> Offsets {
    let mut changed = capped.clone();
    // The limits may be older than an offset that `move_group` has committed.
    changed.retain(|key, capped| {
        let between = capped.offset + 1..=source[key].offset;
        present
            .get(key)
            .is_none_or(|it| it != capped && !between.contains(&it.offset))
    });
    changed
}

/// Returns a context that sends no change of a group's offsets after `deadline`.
pub(super) fn until<'a>(
    context: Context<'a>,
    deadline: Ticks,
    group: &str,
) -> Result<Context<'a>, Failure> {
    match time_left(context.now(), deadline) {
        Span(0) => Err(Failure::try_again(format!(
            "the offsets of the group {} were not copied in time",
            Quoted(group)
        ))),
        timeout => Ok(context.with_timeout(timeout)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(entries: &[(i32, i64, i32)]) -> Offsets {
        let entries = entries.iter().map(|&(index, offset, leader_epoch)| {
            let committed = Committed {
                offset,
                leader_epoch,
                metadata: "m".to_owned(),
            };
            (("t".into(), index), committed)
        });
        entries.collect()
    }

    #[test]
    fn a_copied_offset_is_never_beyond_what_is_known_to_be_copied() {
        let limit = Some(Limit {
            end: 10,
            leader_epoch: 3,
        });
        let limits = Limits::from([("t".into(), (Uuid::nil(), vec![limit, limit, limit, None]))]);
        let source = offsets(&[(0, 7, 3), (1, 12, -1), (2, 7, 4), (3, 7, 3), (4, 7, 3)]);

        assert_eq!(capped(source, &limits), offsets(&[(0, 7, -1), (1, 10, -1)]));
    }
}
