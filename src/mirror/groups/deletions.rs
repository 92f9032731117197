//! Deletes the copied offsets that a group no longer has on the source.
//!
//! Kafka expires single offsets in ordinary work: those of a consumer without membership, and those
//! in topics that a group no longer subscribes to (KIP-211, KIP-496). A copy that kept them would
//! make the group skip records that it would read again on the source.
//!
//! OffsetFetch also omits the topics that are deleted or hidden by an ACL, and the offsets in those
//! must stay with their copy. So a deletion needs this proof, in this order: the target has an
//! offset that `run` has copied, the source's coordinator lacks it, and that broker still describes
//! the same topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::follow::{Limits, is_used_on_target, until};
use super::{Group, Offsets, delete_offsets, fetch_offsets};
use crate::routing::{Client, Topology};
use crate::state::{Parts, State};
use crate::tasks::some_of;
use crate::topics::is_replaced;
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;

type Partition = (Arc<str>, i32);

/// The groups whose offsets on the target need not be searched for deletions, each with the
/// partitions in which it has had an offset on the source since the last search.
#[derive(Default)]
pub struct Searched(BTreeMap<String, BTreeSet<Partition>>);

impl Searched {
    /// Notes a group's offsets on the source, and returns whether it needs a search.
    pub fn observe(&mut self, group: &str, offsets: &Offsets) -> bool {
        let Some(seen) = self.0.get_mut(group) else {
            return true;
        };
        if seen.iter().any(|it| !offsets.contains_key(it)) {
            self.0.remove(group);
            return true;
        }
        if seen.len() < offsets.len() {
            seen.extend(offsets.keys().cloned());
        }
        false
    }

    pub fn insert(&mut self, group: &str, offsets: &Offsets) {
        self.0
            .insert(group.to_owned(), offsets.keys().cloned().collect());
    }
}

/// One group on both sides.
pub struct Sides<'a> {
    pub source: &'a Group,
    pub target: &'a Group,
    /// Its offsets on the source, from earlier in this round.
    pub offsets: &'a Offsets,
}

/// Returns whether `run` deletes the offsets that a group loses on the source. Once a group has
/// moved in any topic, its consumers may commit in all others. Start offsets do not expire.
pub fn copies_deletions(state: &State, group: &str, is_share_group: bool) -> bool {
    !is_share_group && state.is_only_copied(group)
}

/// Deletes a group's outdated offsets on the target. Returns false if any lacks its proof so far.
pub async fn copy_deletions(
    target: &mut Client<'_>,
    state: &mut State,
    group: Sides<'_>,
    limits: &Limits,
) -> Result<bool, Failure> {
    let context = target.context;
    let name = &group.source.name;
    let mut outdated = fetch_offsets(&context, &[group.target], false)
        .await
        .remove(0)?;
    outdated.retain(|(topic, index), _| {
        limits
            .get(topic)
            .is_some_and(|it| state.has_copied(name, it.0, *index))
    });
    if is_used_on_target(group.target, &outdated, state.copied_groups.get(name)) {
        return Ok(true);
    }
    // The mirror commits no leader epochs.
    outdated.retain(|key, it| it.leader_epoch < 0 && !group.offsets.contains_key(key));
    let candidates = outdated.len();
    outdated.retain(|key, _| is_copying(limits, key));
    if outdated.is_empty() {
        return Ok(candidates == 0);
    }
    // As for a commit, `move_group` relies on this deadline.
    let deadline = context.now() + context.timing.groups;
    let current = fetch_offsets(&context, &[group.source], false)
        .await
        .remove(0)?;
    let topics = BTreeSet::from_iter(outdated.keys().map(|it| &*it.0));
    let topology = Topology::read_from(&context, &group.source.coordinator, topics).await?;
    state.update(target, Parts::WithoutCheckpoints).await?;
    outdated.retain(|key, _| {
        !current.contains_key(key) && is_same_topic(state, limits, &topology, &key.0)
    });
    if outdated.is_empty() || !state.is_only_copied(name) {
        return Ok(false);
    }
    delete_offsets(&until(context, deadline, name)?, group.target, &outdated).await?;
    let deleted = outdated
        .iter()
        .map(|((topic, index), it)| format!("{} of {topic}:{index}", it.offset));
    context.info(format!(
        "deleted the offsets that the group {} has lost on the source: {}",
        Quoted(name),
        some_of(deleted)
    ));
    Ok(outdated.len() == candidates)
}

/// Returns whether a partition's copy is known to continue its source.
fn is_copying(limits: &Limits, (topic, index): &Partition) -> bool {
    let (_, partitions) = &limits[topic];
    partitions.get(*index as usize).is_some_and(Option::is_some)
}

/// Returns whether `source` describes the topic that an unpromoted copy belongs to.
fn is_same_topic(state: &State, limits: &Limits, source: &Topology, name: &str) -> bool {
    let (id, _) = &limits[name];
    let (Some(binding), Ok(topic)) = (state.bindings.get(id), source.topic(name)) else {
        return false;
    };
    !is_replaced(binding, topic.id) && !state.promotions.contains_key(id)
}
