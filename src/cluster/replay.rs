//! Replays the metadata log at startup.

use super::encode::{ChangeRecord, Logged, Unreadable, change_of, decode};
use super::metadata::Metadata;
use super::metadata_log::MetadataError;
use thalweg_journal::Slice;

/// The replayed metadata, and the byte counts that determine when the next snapshot is due.
#[derive(Default)]
pub(super) struct Replayed {
    pub metadata: Metadata,
    pub snapshot_bytes: u64,
    pub change_bytes: u64,
}

/// Loads the newest complete snapshot, then applies all newer changes.
pub(super) fn replay(slices: &[Slice]) -> Result<Replayed, MetadataError> {
    let mut logged = Vec::with_capacity(slices.len());
    for slice in slices {
        logged.push(decode(&slice.payload).map_err(|why| unreadable(slice, why))?);
    }
    let (first, parts) = newest_snapshot(&logged);
    let mut replayed = Replayed::default();
    for index in parts {
        if let Logged::Part(part) = &logged[index] {
            let restored = part.restore(&mut replayed.metadata);
            restored.map_err(|why| unreadable(&slices[index], why))?;
            replayed.snapshot_bytes += slices[index].payload.len() as u64;
        }
    }
    // If the journal was busy, changes newer than the snapshot may precede its first part.
    let snapshot = replayed.metadata.version();
    for (index, (entry, slice)) in logged.into_iter().zip(slices).enumerate() {
        if let Logged::Change(record) = entry {
            if index < first && record.version <= snapshot {
                continue;
            }
            replayed.change_bytes += slice.payload.len() as u64;
            apply_record(&mut replayed.metadata, record).map_err(|why| unreadable(slice, why))?;
        }
    }
    Ok(replayed)
}

fn unreadable(slice: &Slice, why: Unreadable) -> MetadataError {
    let at = slice.head.first;
    MetadataError::Unreadable { at, why }
}

/// Returns the position of the newest complete snapshot, and the positions of all its parts.
/// Incomplete snapshots are ignored.
fn newest_snapshot(logged: &[Logged<'_>]) -> (usize, Vec<usize>) {
    let mut complete = Vec::new();
    let mut parts: Vec<usize> = Vec::new();
    for (index, entry) in logged.iter().enumerate() {
        let Logged::Part(part) = entry else { continue };
        if part.number == 0 {
            parts.clear();
        }
        if part.number as usize != parts.len() {
            parts.clear();
            continue;
        }
        parts.push(index);
        if part.last {
            complete = std::mem::take(&mut parts);
        }
    }
    (complete.first().copied().unwrap_or(0), complete)
}

fn apply_record(metadata: &mut Metadata, record: ChangeRecord) -> Result<(), Unreadable> {
    if record.version <= metadata.version() {
        return Err("a change is older than the snapshot before it");
    }
    if record.version > metadata.version() + 1 {
        return Err("a change is missing before this one");
    }
    let change = change_of(record, metadata)?;
    metadata.apply_change(&change);
    Ok(())
}

#[cfg(test)]
mod tests;
