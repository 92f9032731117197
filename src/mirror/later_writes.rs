//! Watches the source of promoted topics for producers that have not moved.

use std::sync::Arc;

use uuid::Uuid;

use crate::batches::Reader;
use crate::client::{Route, Topology};
use crate::partitions::{Bound, list_offsets};
use crate::state::State;
use crate::tasks::Context;
use thalweg_base::failure::Failure;

/// Reports the promoted topics of which the source has records that the target lacks.
pub async fn later_writes(
    context: Context<'_>,
    source: &Topology,
    state: &State,
    topics: &[(Arc<str>, Uuid)],
) -> Vec<String> {
    let (mut routes, mut ends) = (Vec::new(), Vec::new());
    for (name, id) in topics {
        let Some((promotion, topic)) = state.promotions.get(id).zip(source.topics.get(name)) else {
            continue;
        };
        // `run_back` writes to the source, and checks it by itself.
        let watched =
            (0..topic.partition_count()).filter(|it| !state.ways_back.contains_key(&(*id, *it)));
        for route in watched.filter_map(|index| source.route(name, index).ok()) {
            ends.push(promotion.end_of(route.index));
            routes.push(route);
        }
    }
    let (current, mut errors) = (
        list_offsets(&context, &routes, Bound::HighWatermark).await,
        Vec::new(),
    );
    for ((route, end), current) in routes.into_iter().zip(ends).zip(current) {
        let message = format!(
            "{route} has records from offset {end} on, which the promoted topic lacks; stop its \
             producers, and send those records to the target again"
        );
        match async { has_records(context, route, end..current?).await }.await {
            Ok(has_records) => errors.extend(has_records.then_some(message)),
            Err(failure) => errors.push(format!("watching for later writes: {}", failure.message)),
        }
    }
    errors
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
