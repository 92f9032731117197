//! Batches for the unit tests.

use bytes::Bytes;

use crate::batches::Batch;
use thalweg_wire::batch::{BatchBuilder, Marker, NewRecord, Thinned, bare, thin};

fn parsed(mut bytes: Bytes) -> Batch {
    Batch::take(&mut bytes).unwrap().unwrap()
}

/// Builds a batch from records such as "k=v", or "k" for a tombstone.
pub fn batch(offset: i64, producer: Option<i64>, records: &[&str]) -> Batch {
    let mut builder = BatchBuilder::new().base_offset(offset);
    if let Some(id) = producer {
        builder = builder.producer(id, 0, 0).transactional();
    }
    for record in records {
        let (key, value) = record
            .split_once('=')
            .map_or((*record, None), |it| (it.0, Some(it.1)));
        builder.push(NewRecord {
            timestamp: 1,
            key: Some(key.as_bytes()),
            value: value.map(str::as_bytes),
            headers: &[],
        });
    }
    parsed(builder.build())
}

pub fn marker(offset: i64, producer_id: i64, commits: bool) -> Batch {
    let marker = Marker {
        producer_id,
        producer_epoch: 0,
        commits,
        coordinator_epoch: 0,
    };
    let bytes = marker.batch(1).unwrap().bytes;
    parsed([&offset.to_be_bytes()[..], &bytes[8..]].concat().into())
}

/// Returns a batch as compaction leaves it if it keeps only the records at `offsets`.
pub fn compacted(batch: &Batch, offsets: &[i64]) -> Batch {
    match thin(&batch.bytes, 1 << 20, 0, |it| offsets.contains(&it.offset)).unwrap() {
        Thinned::Same => batch.clone(),
        Thinned::Fewer(bytes) => parsed(bytes),
        Thinned::Empty => parsed(bare(&batch.bytes).unwrap()),
    }
}

pub fn joined(batches: &[Batch]) -> Bytes {
    batches.iter().flat_map(|it| it.bytes.to_vec()).collect()
}
