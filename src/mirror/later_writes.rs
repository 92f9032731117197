//! Watches the source of promoted topics for producers that have not moved.

use std::sync::Arc;

use crate::batches::Reader;
use crate::compare::{Pair, compare_range};
use crate::partitions::{Bound, list_offsets, offset_of};
use crate::routing::{Route, Topology};
use crate::state::{Change, Key, State};
use crate::tasks::{Context, about};
use crate::topics::{View, is_replaced};
use thalweg_base::failure::Failure;
use thalweg_wire::mirror::MirrorState;

/// Returns a failure for each partition of these promoted topics of which the source has records
/// that the target lacks. It is retriable if that could not be found out.
pub async fn later_writes(
    context: Context<'_>,
    [source, target]: [&View; 2],
    state: &State,
    topics: &[Arc<str>],
) -> Vec<(Arc<str>, Failure)> {
    let (mut routes, mut ends, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for name in topics {
        let (Some(old), Some(new)) = (
            source.topology.topics.get(name),
            target.topology.topics.get(name),
        ) else {
            continue;
        };
        // After `reverse`, the source is a copy of the promoted topic.
        let is_reversed = source
            .configs_of(name)
            .is_ok_and(|it| it.state == MirrorState::Mirroring);
        let binding = state.bindings.get(&new.id);
        let is_same = binding.is_some_and(|it| it.cluster_id == source.topology.cluster_id);
        let Some(promotion) = state
            .promotions
            .get(&new.id)
            .filter(|_| is_same && !is_reversed)
        else {
            continue;
        };
        match source.topology.routes(name) {
            Ok(found) => routes.extend(found),
            Err(failure) => failures.push((name.clone(), failure)),
        }
        for route in &routes[ends.len()..] {
            ends.push(match state.ways_back.get(&(new.id, route.index)) {
                // A producer that has not moved may have created the deleted topic again.
                _ if binding.is_some_and(|it| is_replaced(it, old.id)) => (0, false),
                Some(way_back) => (way_back.offset, true),
                None => (promotion.end_of(route.index), false),
            });
        }
    }
    let current = list_offsets(&context, &routes, Bound::HighWatermark).await;
    for ((route, (end, has_way_back)), current) in routes.into_iter().zip(ends).zip(current) {
        let written = async {
            match has_way_back {
                true => has_other_records(context, &route, &target.topology, end..current?).await,
                false => has_records(context, route.clone(), end..current?).await,
            }
        };
        let failure = match written.await {
            Ok(false) => continue,
            Ok(true) => Failure::failed(format!(
                "{route} has records from offset {end} on, which the promoted topic lacks; stop \
                 its producers, and send those records to the target again"
            )),
            Err(failure) => about("watching for later writes", failure),
        };
        failures.push((route.topic, failure));
    }
    failures
}

/// Returns the changes that store the result of `later_writes`, for the console and for a `status`
/// without the source. A topic that could not be examined keeps its report.
pub fn changed_reports(
    state: &State,
    target: &Topology,
    topics: &[Arc<str>],
    failures: &[(Arc<str>, Failure)],
) -> Vec<Change> {
    let changes = topics.iter().filter_map(|name| {
        let id = target.topics.get(name)?.id;
        let of_topic = failures.iter().filter(|it| it.0 == *name).map(|it| &it.1);
        match (
            of_topic.min_by_key(|it| it.is_retriable()),
            state.later_writes.get(&id),
        ) {
            (None, stored) => stored.map(|_| Change::remove(Key::LaterWrites(id))),
            (Some(it), stored) if it.is_retriable() || stored == Some(&it.message) => None,
            (Some(it), _) => Some(Change::set(Key::LaterWrites(id), &it.message)),
        }
    });
    changes.collect()
}

/// Returns whether a range has other records than those that `run_back` has copied from the target.
async fn has_other_records(
    context: Context<'_>,
    source: &Route,
    target: &Topology,
    offsets: std::ops::Range<i64>,
) -> Result<bool, Failure> {
    if offsets.is_empty() {
        return Ok(false);
    }
    let pair = Pair {
        source: source.clone(),
        target: target.route(&source.topic, source.index)?,
    };
    if offsets.end > offset_of(&context, &pair.target, Bound::HighWatermark).await? {
        return Ok(true);
    }
    let outcome = compare_range(context, &pair, offsets).await?;
    Ok(outcome.difference.is_some())
}

/// Returns whether a range has, or had, anything but the markers of empty transactions.
pub async fn has_records(
    context: Context<'_>,
    route: Route,
    offsets: std::ops::Range<i64>,
) -> Result<bool, Failure> {
    let (start, mut reader) = (offsets.start, Reader::new(context, route, offsets));
    while let Some(batch) = reader.next().await? {
        if !batch.header.is_control() {
            return Ok(true);
        }
    }
    Ok(reader.log_start > start)
}
