//! The rules for open transactions, the offsets of groups, and what retention takes from a group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::moves::{
    beyond_end, check_mirrored, check_no_leftovers, deleted_groups, further_on_target,
    read_or_reset,
};
use super::{About, Readiness, Severity, topic};
use crate::batches::Reader;
use crate::copies::{Clusters, Situation};
use crate::groups::{ByGroup, Listing, Offsets, further, offsets_by_group, offsets_of};
use crate::network::Side;
use crate::partitions::{Bound, list_offsets, offset_of};
use crate::permissions;
use crate::retention::excesses;
use crate::routing::{Route, Topology};
use crate::tasks::{about, millis, some_of};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;

const METADATA_LIMIT: &str = "offset.metadata.max.bytes";

/// The high watermarks, by topic and partition.
type Ends = BTreeMap<(Arc<str>, i32), i64>;

/// A group's name and offsets, and the cluster on which they count.
type GroupAt<'a> = (&'a str, &'a Offsets, Side);

impl Readiness<'_> {
    pub(super) async fn assess_clients(
        &mut self,
        clusters: &mut Clusters<'_>,
        situation: &Situation,
        names: &[Arc<str>],
    ) {
        let source = &situation.source.topology;
        let target = &situation.target.topology;
        let (mut groups, mut listing) = ([ByGroup::new(), ByGroup::new()], Listing::default());
        // The target is read first, so that each offset that it has is older than the source's.
        if !self.options.skips_groups || !situation.state.moved_groups.is_empty() {
            let read = offsets_by_group(&self.context, target).await;
            groups[1] = self.found.take(About::Groups, read).unwrap_or_default();
        }
        if !self.options.skips_groups {
            let allowed = permissions::check_sees_all_groups(&mut clusters.source).await;
            self.found.take(About::Groups, allowed);
            listing = Listing::read(&self.context, source).await;
            let read = offsets_of(&self.context, &listing).await;
            groups[0] = self.found.take(About::Groups, read).unwrap_or_default();
            let is_listed = |it: &str| !matches!(listing.find(it), Ok(None));
            self.found
                .warnings
                .extend(deleted_groups(situation, &groups[1], is_listed));
        }
        if self.found.has_unknown() {
            return;
        }
        // The ends are read after the offsets, so that no running group is beyond them.
        let ends = self.assess_transactions(source, names).await;
        let mut complete = names.to_vec();
        complete.retain(|it| self.found.worst(it).is_none());
        self.assess_transactions(target, &complete).await;
        let limits = clusters
            .target
            .broker_configs(target, &[METADATA_LIMIT])
            .await
            .unwrap_or_default();
        let bytes_max = limits.get(METADATA_LIMIT).and_then(|it| it.parse().ok());
        self.assess_offsets(situation, &groups[0], &ends, bytes_max);
        self.assess_moves(situation, names, &groups);
        let mut by_topic = readers_by_topic(situation, &groups);
        for name in names {
            if self.found.has_unknown() {
                return;
            }
            let readers = by_topic.remove(name).unwrap_or_default();
            let result = self
                .assess_retention(situation, name, readers, &listing)
                .await;
            self.found.take(topic(name), result);
        }
    }

    async fn assess_transactions(&mut self, side: &Topology, names: &[Arc<str>]) -> Ends {
        let context = self.context;
        let mut routes = Vec::new();
        for name in names {
            let found = self.found.take(topic(name), side.routes(name));
            routes.extend(found.unwrap_or_default());
        }
        let high = list_offsets(&context, &routes, Bound::HighWatermark).await;
        let stable = list_offsets(&context, &routes, Bound::LastStable).await;
        let mut ends = Ends::new();
        let mut has_waited = false;
        for ((route, end), stable) in routes.iter().zip(high).zip(stable) {
            let examined = async {
                let open = stable?..end?;
                ends.insert((route.topic.clone(), route.index), open.end);
                if open.is_empty() {
                    return Ok(None);
                }
                let mut reader = Reader::new(context, route.clone(), open.start..open.start + 1);
                let old_ms = context.net.wall_ms() - millis(context.timing.transaction) as i64;
                let first = reader.next().await?;
                if first.is_none_or(|it| it.header.max_timestamp < old_ms) {
                    // A new transaction can have old timestamps, but then it ends soon.
                    if !std::mem::replace(&mut has_waited, true) {
                        context.sleep(context.timing.groups).await;
                    }
                    if offset_of(&context, route, Bound::LastStable).await? == open.start {
                        return Ok(Some((Severity::Lasting, hanging(route, open.start))));
                    }
                }
                Ok(Some((
                    Severity::Traffic,
                    open_transaction(route, open.start),
                )))
            };
            let found = self.found.take(topic(&route.topic), examined.await);
            if let Some((severity, failure)) = found.flatten() {
                self.found.add(topic(&route.topic), severity, failure);
            }
        }
        ends
    }

    /// Finds the offsets on the source that the target cannot take.
    fn assess_offsets(
        &mut self,
        situation: &Situation,
        groups: &ByGroup,
        ends: &Ends,
        bytes_max: Option<usize>,
    ) {
        for ((group, _), offsets) in groups {
            for (key @ (name, index), committed) in offsets {
                let bytes = committed.metadata.len();
                let failure = match ends.get(key).filter(|_| !has_moved(situation, group, name)) {
                    Some(&end) if committed.offset > end => {
                        beyond_end(&format!("{name}:{index}"), committed.offset, end)
                    }
                    Some(_) if bytes_max.is_some_and(|it| bytes > it) => Failure::failed(format!(
                        "it has {bytes} bytes of metadata in {name}; raise {METADATA_LIMIT} on \
                         the target"
                    )),
                    _ => continue,
                };
                let failure = about(format_args!("the group {}", Quoted(group)), failure);
                self.found.add(About::Groups, Severity::Lasting, failure);
            }
        }
    }

    /// Finds what `move-group` would refuse because of the partitions that a group has offsets in.
    fn assess_moves(
        &mut self,
        situation: &Situation,
        names: &[Arc<str>],
        [on_source, on_target]: &[ByGroup; 2],
    ) {
        let names = BTreeSet::from_iter(names);
        let stays = |name: &str| {
            situation.source.topology.topics.contains_key(name)
                && !situation.has_copy(name)
                && !situation.selected.requires(name)
        };
        for (identity @ (group, is_share_group), offsets) in on_source {
            let subject = format!("the group {}", Quoted(group));
            let mut present = on_target.get(identity).cloned().unwrap_or_default();
            let others =
                Offsets::from_iter(present.extract_if(.., |key, _| !names.contains(&key.0)));
            // An offset in a promoted topic holds up only the move of its group.
            if let Err(failure) =
                check_no_leftovers(situation, group, *is_share_group, &others, offsets)
            {
                self.found.warnings.push(about(&subject, failure).message);
            }
            if let Err(failure) =
                check_no_leftovers(situation, group, *is_share_group, &present, offsets)
            {
                let severity = if failure.is_retriable() {
                    Severity::Outdated
                } else {
                    Severity::Different
                };
                self.found
                    .add(About::Groups, severity, about(&subject, failure));
            }
            let is_unmoved =
                |name: &Arc<str>| names.contains(name) && !has_moved(situation, group, name);
            if offsets.keys().any(|it| is_unmoved(&it.0))
                && let Err(failure) = check_mirrored(offsets, stays)
            {
                self.found.warnings.push(about(&subject, failure).message);
            }
            let is_used = |(key, _): &(&(Arc<str>, i32), i64)| {
                let (id, state) = (
                    situation.target.topology.topics[&key.0].id,
                    &situation.state,
                );
                state.has_moved(group, id).is_some()
                    && !state.has_moved_at(group, id, key.1, offsets[key].offset)
            };
            if let Some((key, offset)) = further(&present, offsets).find(is_used) {
                let failure = further_on_target(key, offset);
                self.found.warnings.push(about(&subject, failure).message);
            }
        }
    }

    /// Notes what retention deletes after the promotion, and finds the groups that would lose it.
    async fn assess_retention(
        &mut self,
        situation: &Situation,
        name: &Arc<str>,
        readers: Vec<GroupAt<'_>>,
        listing: &Listing,
    ) -> Result<(), Failure> {
        let copy = situation.copy(name).ok();
        let is_backup = self.options.keep || copy.as_ref().is_some_and(|it| it.binding.keep);
        if is_backup || self.is_quick && readers.is_empty() {
            return Ok(());
        }
        let side = copy.map_or(&situation.source, |_| &situation.target);
        let configs = situation.source.configs_of(name)?;
        let excesses = excesses(self.context, &side.topology.routes(name)?, configs).await?;
        if !excesses.is_empty() {
            let note = format!(
                "after the promotion, retention deletes {}",
                some_of(&excesses)
            );
            self.found.notes.insert((name.clone(), note));
        }
        for (group, offsets, side) in readers {
            let is_active = listing.groups.get(group).is_some_and(|it| it.has_members);
            for excess in &excesses {
                let committed = offsets.get(&(name.clone(), excess.route.index));
                let offset = committed.map_or(0, |it| it.offset);
                if !excess.is_unread(self.context, offset).await? {
                    continue;
                }
                let message = unread(group, name, side);
                let failure = match side {
                    Side::Target => Failure::try_again(message),
                    // Its members will probably catch up before they are stopped.
                    Side::Source if is_active && committed.is_some() => {
                        self.found.notes.insert((name.clone(), message));
                        continue;
                    }
                    Side::Source => Failure::failed(message),
                };
                self.found.add(About::Groups, Severity::Lasting, failure);
                break;
            }
        }
        Ok(())
    }
}

/// Returns the groups that have offsets in each topic, on the side where they read it.
fn readers_by_topic<'a>(
    situation: &Situation,
    [on_source, on_target]: &'a [ByGroup; 2],
) -> BTreeMap<&'a Arc<str>, Vec<GroupAt<'a>>> {
    let mut readers = BTreeMap::<_, Vec<_>>::new();
    for (side, groups) in [(Side::Target, on_target), (Side::Source, on_source)] {
        for ((group, _), offsets) in groups {
            let is_copied = situation.state.copied_groups.contains_key(group);
            for name in BTreeSet::from_iter(offsets.keys().map(|it| &it.0)) {
                let reads_here = match side {
                    Side::Target => has_moved(situation, group, name) || !is_copied,
                    Side::Source => !has_moved(situation, group, name),
                };
                if reads_here {
                    let reader = (group.as_str(), offsets, side);
                    readers.entry(name).or_default().push(reader);
                }
            }
        }
    }
    readers
}

fn has_moved(situation: &Situation, group: &str, name: &str) -> bool {
    let copy = situation.target.topology.topics.get(name);
    copy.is_some_and(|it| situation.state.has_moved(group, it.id).is_some())
}

fn unread(group: &str, name: &str, side: Side) -> String {
    format!(
        "the group {} has not read records of {name} that retention deletes after the promotion; \
         raise the retention on the source, {}",
        Quoted(group),
        read_or_reset(side)
    )
}

pub fn open_transaction(route: &Route, offset: i64) -> Failure {
    Failure::try_again(format!(
        "{route} has an open transaction, from offset {offset} on; let its producer end it, or \
         wait for its timeout. In a backup it never ends, and `promote --force` aborts it"
    ))
}

fn hanging(route: &Route, offset: i64) -> Failure {
    Failure::try_again(format!(
        "{route} has an old open transaction, from offset {offset} on. If `kafka-transactions.sh \
         find-hanging` lists it, end it with `kafka-transactions.sh abort`. In a backup it never \
         ends, and `promote --force` aborts it"
    ))
}
