//! Finds what Thalweg's retention deletes as soon as it applies. Kafka keeps more, because it
//! deletes only whole segments.

use std::fmt;
use std::ops::Range;

use crate::batches::Reader;
use crate::configs::Described;
use crate::partitions::{Bound, all_offsets, partition_size};
use crate::routing::Route;
use crate::tasks::Context;
use thalweg_base::failure::Failure;

/// A partition that has more than its retention keeps.
pub struct Excess {
    pub route: Route,
    log: Range<i64>,
    /// The first offset that `retention.ms` keeps.
    first_kept: i64,
    /// `retention.bytes`, if the partition is larger, and by how many bytes.
    size: Option<(i64, i64)>,
}

/// Returns those of a topic's partitions from which `configs` would delete records now.
pub async fn excesses(
    context: Context<'_>,
    routes: &[Route],
    configs: &Described,
) -> Result<Vec<Excess>, Failure> {
    let retention_ms = configs.retention("retention.ms");
    let limit = configs.retention("retention.bytes");
    let mut found = Vec::new();
    if retention_ms.or(limit).is_none() {
        return Ok(found);
    }
    let offsets = async |bound| all_offsets(&context, routes, bound).await;
    let starts = offsets(Bound::LogStart).await?;
    let ends = offsets(Bound::HighWatermark).await?;
    // Records without a timestamp do not expire.
    let dated = offsets(Bound::Timestamp(0)).await?;
    let kept_from_ms = retention_ms.map_or(0, |it| context.net.wall_ms() - it);
    let recent = offsets(Bound::Timestamp(kept_from_ms)).await?;
    for (position, route) in routes.iter().enumerate() {
        let log = starts[position]..ends[position];
        let first_kept = match recent[position] {
            offset if offset == dated[position] || dated[position] < 0 => log.start,
            ..0 => log.end,
            offset => offset,
        };
        let mut size = None;
        if let Some(limit) = limit {
            let bytes = partition_size(&context, route).await?;
            size = (bytes > limit).then_some((limit, bytes - limit));
        }
        if first_kept > log.start || size.is_some() {
            found.push(Excess {
                route: route.clone(),
                log,
                first_kept,
                size,
            });
        }
    }
    Ok(found)
}

impl Excess {
    /// Returns whether a group at `offset` has yet to read a record that may be deleted.
    pub async fn is_unread(&self, context: Context<'_>, offset: i64) -> Result<bool, Failure> {
        let next = offset.max(self.log.start);
        let end = self.size.map_or(self.first_kept, |_| self.log.end);
        let mut unread = Reader::new(context, self.route.clone(), next..end);
        let mut bytes = 0;
        while let Some(batch) = unread.next().await? {
            bytes += batch.bytes.len() as i64;
            let is_old = batch.start().max(next) < self.first_kept && !batch.header.is_control();
            if is_old || self.size.is_some_and(|(limit, _)| bytes > limit) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        if self.first_kept > self.log.start {
            let last = self.first_kept - 1;
            parts.push(format!(
                "offsets {} to {last} (retention.ms)",
                self.log.start
            ));
        }
        if let Some((_, bytes)) = self.size {
            parts.push(format!("up to {bytes} bytes (retention.bytes)"));
        }
        write!(
            f,
            "{} of partition {}",
            parts.join(" and "),
            self.route.index
        )
    }
}
