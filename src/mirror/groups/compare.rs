//! Compares the offsets that the source's groups have on both sides.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Listing, Offsets, fetch_offsets};
use crate::Verdict;
use crate::copies::Situation;
use crate::network::Side;
use crate::routing::{Client, Topology};
use crate::state::{Parts, State};
use crate::tasks::{Context, fail_with_all};
use thalweg_base::failure::Failure;
use thalweg_base::{Quoted, Span};

/// How many intervals of `run` the offsets get to arrive on the target.
const ROUNDS_AWAITED: u64 = 3;

/// The offsets of groups, by their names and whether they are share groups.
pub type ByGroup = BTreeMap<(String, bool), Offsets>;

/// Returns the offsets of all groups of a cluster.
pub async fn offsets_by_group(
    context: &Context<'_>,
    topology: &Topology,
) -> Result<ByGroup, Failure> {
    offsets_of(context, &Listing::read(context, topology).await).await
}

pub async fn offsets_of(context: &Context<'_>, listing: &Listing) -> Result<ByGroup, Failure> {
    let (mut all, mut failures) = (ByGroup::new(), Vec::new());
    for groups in listing.by_request() {
        for (group, offsets) in groups
            .iter()
            .zip(fetch_offsets(context, &groups, false).await)
        {
            let identity = (group.name.clone(), group.is_share_group);
            match offsets {
                Ok(offsets) => drop(all.insert(identity, offsets)),
                Err(failure) => failures.push(failure),
            }
        }
    }
    failures.dedup();
    fail_with_all(failures.iter().chain(&listing.failure)).map(|()| all)
}

/// Compares the offsets in `topics`, which are sorted. A running group counts as equal once the
/// target has reached the offset that it had on the source at the start.
pub async fn compare_groups(
    context: Context<'_>,
    situation: &Situation,
    topics: &[Arc<str>],
) -> Result<Verdict, Failure> {
    let wait = Span(ROUNDS_AWAITED * context.timing.groups.0).min(context.timing.command);
    let (source, deadline) = (&situation.source.topology, context.now() + wait);
    let mut first = offsets_by_group(&context, source).await?;
    for offsets in first.values_mut() {
        offsets.retain(|(topic, _), _| topics.binary_search(topic).is_ok());
    }
    let (mut state, mut target) = (State::default(), Client::new(context, Side::Target));
    loop {
        let copied = offsets_by_group(&context, &situation.target.topology).await?;
        let last = offsets_by_group(&context, source).await?;
        // Groups may have moved while the records were compared.
        state.update(&mut target, Parts::WithoutCheckpoints).await?;
        let verdict = judge(situation, &state, [&first, &copied, &last])?;
        if verdict.is_equal() || context.now() >= deadline {
            return Ok(verdict);
        }
        context.sleep(context.timing.checkpoint).await;
    }
}

/// Compares the target's offsets with those that the source had before and after they were read.
fn judge(
    situation: &Situation,
    state: &State,
    [first, copied, last]: [&ByGroup; 3],
) -> Result<Verdict, Failure> {
    let mut verdict = Verdict::default();
    for (identity @ (group, _), offsets) in first {
        for (key @ (topic, index), first) in offsets {
            let offset_in = |all: &ByGroup| Some(all.get(identity)?.get(key)?.offset);
            let (copied, last) = (offset_in(copied), offset_in(last).unwrap_or(first.offset));
            let copy = situation.copy(topic)?;
            let is_followed =
                state.has_moved(group, copy.id).is_none() && copy.current_promotion().is_none();
            let (list, finding) = match (copied < Some(first.offset.min(last)), is_followed) {
                (true, true) => (&mut verdict.unverified, "is not copied yet"),
                (true, false) => (&mut verdict.notes, "is no longer copied"),
                (false, true) if copied > Some(last) => {
                    (&mut verdict.differences, "would skip records")
                }
                (false, false)
                    if copied > Some(last) && !state.has_moved_at(group, copy.id, *index, last) =>
                {
                    (&mut verdict.notes, "is further on the target")
                }
                (false, _) => {
                    verdict.equal += u64::from(is_followed);
                    continue;
                }
            };
            let copied = copied.map_or("none".to_owned(), |it| it.to_string());
            list.push(format!(
                "the group {} {finding}: in {topic}:{index} it has offset {last} on the source, \
                 and {copied} on the target",
                Quoted(group)
            ));
        }
    }
    Ok(verdict)
}
