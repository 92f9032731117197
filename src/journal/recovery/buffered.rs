//! Finds the relaxed entries that were acknowledged from the write buffer, and whose write groups a
//! kill has kept from being written.

use super::scan::Item;
use super::torn::{Found, Verdict};
use crate::entry::Sequence;
use crate::format::buffered::{COPY_HEADER_BYTES, CopyHeader};
use crate::format::group::Row;
use thalweg_base::limits::WRITE_BUFFER_BYTES;
use thalweg_base::{Position, is_planted};
use thalweg_runtime::{Directory, DiskError, FileId};

/// Rows and their payloads, in the order in which they were staged.
pub type BufferedEntries = Vec<(Row, Vec<u8>)>;

/// Returns the write buffer's entries that the scanned log may lack, or `None` if there is no such
/// file.
pub(super) fn read_write_buffer(
    directory: &mut dyn Directory,
    incarnation: u64,
    items: &[Found],
    verdict: &Verdict,
) -> Result<Option<BufferedEntries>, DiskError> {
    let file = match directory.read(FileId::WRITE_BUFFER, Position(0), WRITE_BUFFER_BYTES) {
        Ok(file) => file,
        Err(error) if error.is_missing_file() => return Ok(None),
        Err(error) if error.is_medium() => {
            thalweg_base::error!(
                ?error,
                "the write buffer cannot be read: relaxed topics may lack their last records"
            );
            return Ok(Some(Vec::new()));
        }
        Err(error) => return Err(error),
    };
    let (first, second) = file.filled_bytes().split_at(file.filled() / 2);
    let mut copies = copies_in(first, incarnation);
    copies.append(&mut copies_in(second, incarnation));
    copies.sort_by_key(|(header, _)| header.number);
    // Every start removes the file, so all copies are of one session.
    let session = copies.first().map_or(0, |(header, _)| header.session);
    let last = last_group_of(session, items, verdict);
    copies.retain(|(it, _)| last < it.group || is_planted("written copies are appended"));
    // A power cut may have lost any copies. Ignore all after a gap, so that a replica which lost an
    // entry has no later one of another stream: elections compare log lengths.
    let runs = copies.chunk_by(|(one, _), (next, _)| one.number + 1 == next.number);
    let run = runs.take(1).find(|run| run[0].0.previous_group <= last);
    let intact = run.map_or(0, <[_]>::len);
    if intact < copies.len() && !is_planted("copies after a gap are appended") {
        thalweg_base::warn!("the write buffer has a gap: relaxed topics lack their last records");
        copies.truncate(intact);
    }
    copies.retain(|(it, _)| it.requires <= last || is_planted("a copy outlives a lost truncation"));
    if !copies.is_empty() {
        thalweg_base::info!(
            batches = copies.len(),
            "recovering relaxed topics from the write buffer"
        );
    }
    let entries = copies
        .iter()
        .map(|(it, payload)| (it.row, payload.to_vec()));
    Ok(Some(entries.collect()))
}

/// Returns the consecutive copies at the start of one half of the buffer. Anything after them is
/// stale.
fn copies_in(mut half: &[u8], incarnation: u64) -> Vec<(CopyHeader, &[u8])> {
    let mut copies: Vec<(CopyHeader, &[u8])> = Vec::new();
    while let Some((header, payload)) = CopyHeader::decode(half, incarnation)
        && (copies.last()).is_none_or(|(last, _)| last.number + 1 == header.number)
    {
        copies.push((header, payload));
        half = &half[COPY_HEADER_BYTES + payload.len()..];
    }
    copies
}

/// Returns the last surviving write group of `session`. An interrupted recovery may have reused the
/// following numbers for its own groups.
fn last_group_of(session: u32, items: &[Found], verdict: &Verdict) -> Sequence {
    let mut kept = items[..verdict.kept].iter();
    let newer = kept.find_map(|found| match &found.item {
        Item::Group(group) if group.header.session > session => Some(group.header.sequence),
        Item::Group(_) | Item::Gap { .. } => None,
    });
    newer.map_or(verdict.last, |first| Sequence(first.0 - 1))
}
