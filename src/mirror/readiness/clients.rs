//! The rules for open transactions, the offsets of groups, and what retention takes from a group.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{About, Readiness, Severity, topic};
use crate::batches::Reader;
use crate::copies::{Clusters, Situation};
use crate::groups::{ByGroup, offsets_by_group};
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

impl Readiness<'_> {
    pub(super) async fn assess_clients(
        &mut self,
        clusters: &mut Clusters<'_>,
        situation: &Situation,
        names: &[Arc<str>],
    ) {
        let source = &situation.source.topology;
        let target = &situation.target.topology;
        let mut groups = [ByGroup::new(), ByGroup::new()];
        if !self.options.skips_groups {
            let allowed = permissions::check_sees_all_groups(&mut clusters.source).await;
            self.found.take(About::Groups, allowed);
            let read = offsets_by_group(&self.context, source).await;
            groups[0] = self.found.take(About::Groups, read).unwrap_or_default();
        }
        if !self.options.skips_groups || !situation.state.moved_groups.is_empty() {
            let read = offsets_by_group(&self.context, target).await;
            groups[1] = self.found.take(About::Groups, read).unwrap_or_default();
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
            .await;
        let bytes_max = limits.get(METADATA_LIMIT).and_then(|it| it.parse().ok());
        self.assess_offsets(situation, &groups[0], &ends, bytes_max);
        for name in names {
            if self.found.has_unknown() {
                return;
            }
            let result = self.assess_retention(situation, name, &groups).await;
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

    /// Notes what retention deletes after the promotion, and finds the groups that would lose it.
    async fn assess_retention(
        &mut self,
        situation: &Situation,
        name: &Arc<str>,
        [on_source, on_target]: &[ByGroup; 2],
    ) -> Result<(), Failure> {
        let has_moved = |group: &str| has_moved(situation, group, name);
        let is_copied = |group: &str| situation.state.copied_groups.contains_key(group);
        let moved = on_target
            .iter()
            .filter(|((group, _), _)| has_moved(group) || !is_copied(group));
        let unmoved = on_source
            .iter()
            .filter(|((group, _), _)| !has_moved(group) && !self.is_quick);
        let copy = situation.copy(name).ok();
        let is_backup = self.options.keep || copy.as_ref().is_some_and(|it| it.binding.keep);
        if is_backup || self.is_quick && moved.clone().next().is_none() {
            return Ok(());
        }
        let side = copy.map_or(&situation.source, |_| &situation.target);
        let configs = situation.source.configs_of(name)?;
        let excesses = excesses(self.context, &side.topology.routes(name)?, configs).await?;
        if excesses.is_empty() {
            return Ok(());
        }
        let note = format!(
            "after the promotion, retention deletes {}",
            some_of(&excesses)
        );
        self.found.notes.insert((name.clone(), note));
        let groups = moved
            .map(|it| (it, true))
            .chain(unmoved.map(|it| (it, false)));
        for (((group, _), offsets), is_on_target) in groups {
            for excess in &excesses {
                let Some(committed) = offsets.get(&(name.clone(), excess.route.index)) else {
                    continue;
                };
                if !excess.is_unread(self.context, committed.offset).await? {
                    continue;
                }
                let message = unread(group, name);
                if is_on_target {
                    self.found.add(
                        About::Groups,
                        Severity::Lasting,
                        Failure::try_again(message),
                    );
                } else {
                    self.found.notes.insert((name.clone(), message));
                }
                break;
            }
        }
        Ok(())
    }
}

fn has_moved(situation: &Situation, group: &str, name: &str) -> bool {
    let copy = situation.target.topology.topics.get(name);
    copy.is_some_and(|it| situation.state.has_moved(group, it.id).is_some())
}

fn unread(group: &str, name: &str) -> String {
    format!(
        "the group {} has not read records of {name} that retention deletes after the promotion; \
         let it read them, reset its offsets, or first raise the retention on the source",
        Quoted(group)
    )
}

/// Describes a committed offset that the source has not reached, as MirrorMaker 2 can leave it.
pub fn beyond_end(place: &str, offset: i64, end: i64) -> Failure {
    Failure::failed(format!(
        "it is at offset {offset} of {place}, which ends at {end} on the source; correct that \
         there with `thalweg group reset-offsets`, or delete the group"
    ))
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
