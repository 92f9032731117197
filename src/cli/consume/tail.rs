//! `consume --last N`: finds the offsets at which the newest N records begin.
//!
//! Subtracting N from the end offset is not enough: compaction, transaction markers and aborted
//! records leave offsets without a record to print. So the end of each partition is read first,
//! further back each time, until it has yielded N records or its beginning is reached.

use std::collections::BTreeMap;

use super::newest::Newest;
use super::reader::Reader;
use crate::Failure;
use crate::arguments::Consume;
use crate::cluster::Cluster;
use crate::group::offsets::{EARLIEST, OffsetLookup};

/// Each attempt reads this many times as many offsets as the one before.
const GROWTH: i64 = 8;

/// Returns the start offset for `reader` in each of `partitions`.
pub fn starts(
    reader: &mut Reader<'_>,
    cluster: &mut Cluster,
    partitions: &[i32],
    count: usize,
) -> Result<BTreeMap<i32, i64>, Failure> {
    let options = Consume {
        until_end: true,
        max_messages: None,
        ..reader.options.clone()
    };
    let mut scanner = Reader::new(&options, partitions);
    scanner.ends.find_all(cluster)?;
    let mut earliest = OffsetLookup::at(EARLIEST, partitions.to_vec());
    earliest.find_all(cluster)?;
    let ends = scanner.ends.found.clone();

    let mut newest = Newest::new(count);
    let mut span = i64::try_from(count).unwrap_or(i64::MAX);
    let mut open = partitions.to_vec();
    while !open.is_empty() {
        let start = |partition: &i32| (ends[partition] - span).max(earliest.found[partition]);
        for partition in &open {
            newest.forget(*partition);
            scanner.assign(*partition, Some(start(partition)));
        }
        newest = scanner.scan(cluster, newest)?;
        open.retain(|it| !newest.is_full(*it) && start(it) > earliest.found[it]);
        span = span.saturating_mul(GROWTH);
    }

    let mut starts = ends.clone();
    starts.extend(newest.starts());
    // `--until-end` must stop at the end offsets that the count was based on.
    reader.ends.wanted.clear();
    reader.ends.found = ends;
    Ok(starts)
}
