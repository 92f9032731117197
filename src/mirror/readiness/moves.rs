//! The rules by which `move-group` refuses a group, and by which the other commands foresee that.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::copies::Situation;
use crate::groups::{ByGroup, Offsets, copies_deletions};
use crate::network::Side;
use crate::tasks::some_of;
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;

/// Describes a committed offset that the source has not reached, as MirrorMaker 2 can leave it.
pub fn beyond_end(place: &str, offset: i64, end: i64) -> Failure {
    Failure::failed(format!(
        "it is at offset {offset} of {place}, which ends at {end} on the source; correct that \
         there with `thalweg group reset-offsets`, or delete the group"
    ))
}

/// Describes an offset beyond the source's that consumers may have committed on the target.
pub fn further_on_target((topic, index): &(Arc<str>, i32), offset: i64) -> Failure {
    Failure::failed(format!(
        "it may have been used on the target, and is further there: at offset {offset} of \
         {topic}:{index}. To continue at the source's offsets, first delete it on the target with \
         `thalweg group delete`"
    ))
}

/// Returns the remedy for a group that runs on `side`, and would lose unread records.
pub fn read_or_reset(side: Side) -> String {
    format!(
        "let it read them first, or skip them with `thalweg group reset-offsets` on {side}. A \
         partition without an offset counts as unread, so if its consumers start at the end, \
         reset that one with --to-latest"
    )
}

/// Fails if a group has offsets in topics that stay behind.
pub fn check_mirrored(offsets: &Offsets, stays: impl Fn(&str) -> bool) -> Result<(), Failure> {
    let topics = offsets.keys().map(|it| &it.0).filter(|it| stays(it));
    match some_of(BTreeSet::from_iter(topics)).as_str() {
        "" => Ok(()),
        names => Err(Failure::failed(format!(
            "it has offsets in topics that are not mirrored, and would lose its position there: \
             {names}. Mirror them too, or move it with --only-mirrored"
        ))),
    }
}

/// Fails if `present` on the target has a copied offset that `offsets` on the source lack by now.
/// The failure is retriable if `run` deletes that offset.
pub fn check_no_leftovers(
    situation: &Situation,
    group: &str,
    is_share_group: bool,
    present: &Offsets,
    offsets: &Offsets,
) -> Result<(), Failure> {
    let state = &situation.state;
    let is_followed = |topic: &str| {
        let copy = situation.copy(topic);
        copy.is_ok_and(|it| state.has_moved(group, it.id).is_none())
            && !situation.is_deleted(topic)
            && !situation.selected.excludes(topic)
    };
    // A group that has nothing left to move may have begun to read further topics on the target.
    let is_due = state.is_only_copied(group) || offsets.keys().any(|it| is_followed(&it.0));
    let mut missing = present.iter().filter(|it| !offsets.contains_key(it.0));
    // A leader epoch shows that a consumer runs on the target, unless it ran there before.
    let has_returned = state.is_only_copied(group) && state.copied_groups[group].has_returned;
    let leftover = missing
        .find(|(key, it)| is_due && (it.leader_epoch < 0 || has_returned) && is_followed(&key.0));
    let Some(((topic, index), committed)) = leftover else {
        return Ok(());
    };
    let finding = format!(
        "only the target has an offset for it in {topic}:{index}, so it could skip records there"
    );
    let remedy = "delete the group on the target with `thalweg group delete`";
    let copy = situation.copy(topic)?;
    let is_copied = committed.leader_epoch < 0 && state.has_copied(group, copy.id, *index);
    if is_copied
        && copy.current_promotion().is_none()
        && copies_deletions(state, group, is_share_group)
    {
        return Err(Failure::try_again(format!(
            "{finding}; let `thalweg mirror run` delete that offset, or {remedy}"
        )));
    }
    Err(Failure::failed(format!("{finding}; first {remedy}")))
}

/// Names the copied groups that the source no longer lists. Groups expire in ordinary work, so
/// these hold up nothing.
pub fn deleted_groups(
    situation: &Situation,
    on_target: &ByGroup,
    is_listed: impl Fn(&str) -> bool,
) -> Option<String> {
    let deleted = on_target
        .iter()
        .filter(|((group, is_share_group), present)| {
            !is_listed(group)
                && check_no_leftovers(situation, group, *is_share_group, present, &Offsets::new())
                    .is_err()
        });
    let names = some_of(deleted.map(|((group, _), _)| Quoted(group)));
    let warning = "the source no longer has these groups; delete them on the target, unless their \
                   consumers are to continue at the copied offsets";
    (!names.is_empty()).then(|| format!("{warning}: {names}"))
}
