//! Copies the offsets of the source's groups, so that a standby can take over at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::requests::{
    Committed, Group, Listing, Offsets, commit, coordinator_of, fetch_offsets, list_groups,
};
use crate::client::Client;
use crate::network::{Peer, Side, time_left};
use crate::state::{Change, CopiedGroup, Key, Parts, State};
use crate::tasks::Context;
use thalweg_base::failure::Failure;
use thalweg_base::{Quoted, Ticks};

/// After this many rounds an unchanged group is compared with the target again, where its offsets
/// may have expired.
const RECHECK_ROUNDS: u64 = 60;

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
    /// The target's coordinators, until a request to one fails.
    coordinators: BTreeMap<String, Peer>,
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
pub fn is_used_on_target(group: &Group, offsets: &Offsets, copied: Option<&CopiedGroup>) -> bool {
    // A consumer without membership shows itself by the leader epoch of its commits.
    let has_own_commits = offsets.values().any(|it| it.leader_epoch >= 0);
    let has_traces = match copied {
        None => true,
        Some(copied) => !copied.has_returned && (group.had_members || has_own_commits),
    };
    group.has_members || (has_traces && !offsets.is_empty())
}

impl<'a> GroupSync<'a> {
    pub fn new(context: Context<'a>) -> Self {
        Self {
            source: Client::new(context, Side::Source),
            target: Client::new(context, Side::Target),
            state: State::default(),
            copied: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            rounds: 0,
        }
    }

    /// Copies the offsets of all groups once, and returns what has failed.
    pub async fn round(&mut self, limits: &Limits) -> Result<Vec<Failure>, Failure> {
        let context = self.source.context;
        let listing = Listing::read(&context, &self.source.topology().await?).await;
        self.state
            .update(&mut self.target, Parts::WithoutCheckpoints)
            .await?;
        self.rounds += 1;
        let is_recheck = self.rounds.is_multiple_of(RECHECK_ROUNDS);
        self.copied
            .retain(|name, _| listing.groups.contains_key(name) && !is_recheck);
        self.coordinators
            .retain(|name, _| listing.groups.contains_key(name));
        let (mut listed, mut failures) = (Listed::new(), Vec::new());
        for groups in listing.by_request() {
            // `move_group` relies on this deadline: no older offsets follow those that it commits.
            let deadline = context.now() + context.timing.groups;
            for (group, offsets) in groups
                .iter()
                .zip(fetch_offsets(&context, &groups, false).await)
            {
                let result = match offsets {
                    Ok(offsets) => {
                        self.follow(group, (offsets, limits), &mut listed, deadline)
                            .await
                    }
                    Err(failure) => Err(failure),
                };
                if let Err(failure) = result {
                    self.coordinators.remove(&group.name);
                    failures.push(failure);
                }
            }
        }
        failures.extend(listing.failure);
        Ok(failures)
    }

    async fn follow(
        &mut self,
        source: &Group,
        (offsets, limits): (Offsets, &Limits),
        listed: &mut Listed,
        deadline: Ticks,
    ) -> Result<(), Failure> {
        let (context, name) = (self.target.context, &source.name);
        let mut wanted = capped(offsets.clone(), limits);
        wanted.retain(|(topic, _), _| self.state.has_moved(name, limits[topic].0).is_none());
        if self.copied.get(name) == Some(&wanted) {
            return Ok(());
        }
        self.copied.remove(name);
        if wanted.is_empty() {
            return Ok(());
        }
        let (group, mut present) = match self.find_on_target(name, listed).await? {
            Ok(group) => (
                group.clone(),
                fetch_offsets(&context, &[&group], false).await.remove(0)?,
            ),
            Err(coordinator) => (source.unused_at(coordinator), Offsets::new()),
        };
        present.retain(|key, _| wanted.contains_key(key));
        let ids = wanted.keys().map(|(topic, _)| limits[topic].0);
        if !self.claim(&group, &present, ids).await? {
            return Ok(());
        }
        let mut changed = wanted.clone();
        // The limits may be older than an offset that `move_group` has committed.
        changed.retain(|key, capped| {
            let between = capped.offset + 1..=offsets[key].offset;
            present
                .get(key)
                .is_none_or(|it| it != capped && !between.contains(&it.offset))
        });
        if !changed.is_empty() {
            let time_left = time_left(context.now(), deadline);
            if time_left.0 == 0 {
                let late = format!(
                    "the offsets of the group {} were not copied in time",
                    Quoted(name)
                );
                return Err(Failure::try_again(late));
            }
            commit(&context.with_timeout(time_left), &group, &changed).await?;
        }
        self.copied.insert(name.clone(), wanted);
        Ok(())
    }

    /// Notes that a group of the target follows the source, and returns true. If consumers use it
    /// there, notes instead that it has moved in the copies `ids`.
    async fn claim(
        &mut self,
        group: &Group,
        present: &Offsets,
        ids: impl Iterator<Item = Uuid>,
    ) -> Result<bool, Failure> {
        let (name, has_returned) = (&group.name, group.had_members);
        if is_used_on_target(group, present, self.state.copied_groups.get(name)) {
            // Another mirror may have committed these offsets. It has noted that beforehand.
            (self
                .state
                .update(&mut self.target, Parts::WithoutCheckpoints))
            .await?;
        }
        let copied = self.state.copied_groups.get(name);
        if is_used_on_target(group, present, copied) {
            let moved = self.state.move_group(name, ids, false);
            self.state.write(&mut self.target, vec![moved]).await?;
            let name = Quoted(name);
            let message = format!("the group {name} is used on the target, and no longer copied");
            self.target.context.info(message);
            return Ok(false);
        }
        if copied.is_none_or(|it| has_returned && !it.has_returned) {
            let copied = CopiedGroup { has_returned };
            let change = Change::set(Key::CopiedGroup(name.clone()), &copied);
            self.state.write(&mut self.target, vec![change]).await?;
        }
        Ok(true)
    }

    /// Returns a group of the target, or else the coordinator that it would have.
    async fn find_on_target(
        &mut self,
        name: &str,
        listed: &mut Listed,
    ) -> Result<Result<Group, Peer>, Failure> {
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
        let groups = listed[&peer].as_ref().map_err(crate::tasks::copy_of)?;
        Ok(groups.get(name).cloned().ok_or(peer))
    }
}

impl Group {
    /// Returns a group of this name and kind that does not exist yet.
    pub fn unused_at(&self, coordinator: Peer) -> Self {
        Self {
            coordinator,
            has_members: false,
            had_members: false,
            ..self.clone()
        }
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
