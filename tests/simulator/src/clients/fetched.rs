//! Reads one partition of a Fetch response as a consumer does, and validates it.

use std::collections::BTreeSet;

use bytes::Bytes;

use thalweg_base::crc::crc32c;
use thalweg_wire::batch::{BatchHeader, Marker, records};
use thalweg_wire::messages::fetch_response::PartitionData;

/// The bytes of a batch that its checksum does not cover.
const UNCHECKED_BYTES: usize = 21;

/// Whether a log has a batch for every offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offsets {
    Consecutive,
    /// Compaction or damage may have removed batches.
    WithGaps,
}

#[derive(Debug)]
pub struct Record {
    pub offset: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    /// Whether the response lists the record's transaction as aborted.
    pub is_aborted: bool,
}

#[derive(Debug)]
pub struct Fetched {
    /// The records without the markers. The first ones may be below the requested offset.
    pub records: Vec<Record>,
    /// The offset for the next request.
    pub next: i64,
}

/// Reads the batches that a fetch from offset `from` has returned.
///
/// # Errors
/// A description of what is wrong with them.
pub fn read(data: &PartitionData, from: i64, offsets: Offsets) -> Result<Fetched, String> {
    // A client may rely on the order of this list.
    let mut aborted = data.aborted_transactions.iter().flatten().peekable();
    let mut aborting = BTreeSet::new();
    let mut rest = data.records.clone().unwrap_or_default();
    let (mut found, mut next) = (Vec::new(), None);
    while !rest.is_empty() {
        let (header, batch) = take_batch(&mut rest)?;
        let (first, last) = (header.base_offset, header.last_offset());
        let expected = next.unwrap_or(from);
        let goes_back = last < expected || next.is_some() && first < expected;
        if goes_back || first > expected && offsets == Offsets::Consecutive {
            return Err(format!(
                "the poll skips or goes back: {first}-{last} for {expected}"
            ));
        }
        // A new leader reports -1 until it knows the high watermark.
        if (0..=last).contains(&data.high_watermark) {
            return Err(format!("{last} was shown above {}", data.high_watermark));
        }
        next = Some(last + 1);
        while let Some(begun) = aborted.next_if(|it| it.first_offset <= last) {
            aborting.insert(begun.producer_id.0);
        }
        if header.is_control() {
            if let Some(marker) = Marker::read(&batch).filter(|it| !it.commits) {
                aborting.remove(&marker.producer_id);
            }
            continue;
        }
        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id);
        for record in records(&batch, 64 << 20).map_err(|error| format!("{error:?}"))? {
            let record = record.map_err(|error| format!("{error:?}"))?;
            found.push(Record {
                offset: record.offset,
                key: record.key,
                value: record.value,
                is_aborted,
            });
        }
    }
    Ok(Fetched {
        records: found,
        next: next.unwrap_or(from),
    })
}

fn take_batch(rest: &mut Bytes) -> Result<(BatchHeader, Bytes), String> {
    let header = BatchHeader::parse(rest).map_err(|error| format!("{error:?}"))?;
    let size = header.size().filter(|size| *size <= rest.len());
    let batch = rest.split_to(size.ok_or("a batch that is cut off")?);
    if crc32c(&batch[UNCHECKED_BYTES..]) != header.crc {
        return Err(format!("corrupt data served at {}", header.base_offset));
    }
    Ok((header, batch))
}
