//! Finds the relaxed entries that were acknowledged from the write buffer, and whose write groups a
//! kill has kept from being written.

use super::torn::{Found, Verdict};
use crate::entry::Sequence;
use crate::format::buffered::{COPY_HEADER_BYTES, CopyHeader, slot_bytes, starts_with_copy};
use crate::format::group::{Kind, Row, UNIT, rows_in};
use crate::requests::Settings;
use thalweg_base::limits::WRITE_BUFFER_BYTES;
use thalweg_base::{ByteCount, Position, is_planted};
use thalweg_runtime::{BlockPool, Directory, DiskError, FileId};

/// Rows and their payloads, in the order in which they were staged.
pub type BufferedEntries = Vec<(Row, Vec<u8>)>;

/// Returns the write buffer's entries that the scanned log may lack, or `None` if there is no such
/// file. Keeps a copy of the file if it may have acknowledged entries that cannot be appended.
pub(super) fn read_write_buffer(
    directory: &mut dyn Directory,
    settings: &Settings,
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
    let mut copies = copies_in(file.filled_bytes(), settings);
    copies.sort_by_key(|(header, _)| header.number);
    // Every start removes the file, so all copies are of one session.
    let session = copies.first().map_or(0, |(header, _)| header.session);
    let last = last_group_of(session, items, verdict);
    let is_late = !copies.is_empty() && has_run_since(session, &items[..verdict.kept]);
    let is_foreign = copies.is_empty() && starts_with_copy(file.filled_bytes());
    // A missing newest segment can look like a power cut, so no copy is known to be expendable.
    let lost_end = verdict.losses.iter().find(|loss| loss.last >= last);
    let log_end = lost_end.map_or(Sequence(last.0 + 1), |loss| loss.first);
    let unlogged = copies.iter().filter(|(it, _)| log_end <= it.group).count();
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
    if is_late || is_foreign || copies.len() < unlogged {
        keep(directory, session, file.filled_bytes())?;
    }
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

/// Returns whether a process has run after `session`, and may have reused the indexes of its
/// copies. An interrupted recovery writes only entries of topics.
fn has_run_since(session: u32, kept: &[Found]) -> bool {
    let groups = kept.iter().filter_map(|found| found.item.group());
    let later = groups.filter(|group| group.header.session > session);
    let mut rows = later.flat_map(|it| rows_in(&it.header, &it.table).unwrap_or_default());
    rows.any(|(row, _)| row.kind != Kind::Entry || row.stream.is_internal())
}

/// Stores the write buffer of `session` under a name that no start replays or removes.
fn keep(directory: &mut dyn Directory, session: u32, bytes: &[u8]) -> Result<(), DiskError> {
    let mut file = FileId::kept_write_buffer(session);
    // Another journal's buffer may have the name.
    while (directory.read(file, Position(0), WRITE_BUFFER_BYTES))
        .is_ok_and(|kept| !kept.filled_bytes().starts_with(bytes))
    {
        file.0 += 1;
    }
    let length = bytes.len().next_multiple_of(UNIT);
    let mut block = BlockPool::default().take(ByteCount(length as u64));
    block.append(bytes);
    block.append(&[0; UNIT][..length - bytes.len()]);
    directory.write(file, Position(0), &block.freeze())?;
    directory.flush(file)?;
    thalweg_base::warn!(
        file = file.name(),
        "the write buffer does not continue the journal, so relaxed topics may lack their last \
         records; it is kept in this file, which is neither served nor deleted"
    );
    Ok(())
}

/// Returns the consecutive copies at the start of each slot. Anything after them is stale.
fn copies_in<'a>(file: &'a [u8], settings: &Settings) -> Vec<(CopyHeader, &'a [u8])> {
    let slot_bytes = slot_bytes(settings.segment_bytes);
    let mut copies = Vec::new();
    let mut start = 0;
    while start < file.len() {
        let (mut at, mut previous) = (start, None);
        while let Some((header, payload)) = CopyHeader::decode(&file[at..], settings.incarnation)
            && previous.is_none_or(|number| number + 1 == header.number)
        {
            copies.push((header, payload));
            previous = Some(header.number);
            at += COPY_HEADER_BYTES + payload.len();
        }
        start = at.max(start + 1).next_multiple_of(slot_bytes);
    }
    copies
}

/// Returns the last surviving write group of `session`. An interrupted recovery may have reused the
/// following numbers for its own groups.
fn last_group_of(session: u32, items: &[Found], verdict: &Verdict) -> Sequence {
    let kept = items[..verdict.kept].iter();
    let mut headers = kept.filter_map(|found| Some(found.item.group()?.header));
    let newer = headers.find(|header| header.session > session);
    newer.map_or(verdict.last, |first| Sequence(first.sequence.0 - 1))
}
