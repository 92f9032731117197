//! Loading the segment table, which tells the segments of the log from those that were freed.

use std::collections::BTreeMap;

use crate::entry::Sequence;
use crate::error::JournalError;
use crate::format::group::{Kind, rows};
use crate::format::superblock::Superblock;
use crate::index::catalog::Quarantined;
use crate::index::saved::{SavedSegment, freed_file_max, read_quarantined, read_table, saved_from};

use super::recover::Recovery;
use super::scan::{Reader, group_at};

impl Recovery<'_> {
    /// Reads the table that the superblock names. A segment older than the newest in it and not
    /// named by it was freed; its file may be used again.
    pub(super) fn load_table(&mut self, superblock: &mut Superblock) -> Result<(), JournalError> {
        let Some((segment, at)) = superblock.table else {
            return Ok(());
        };
        self.table_segment = segment;
        let others = self.displaced.iter().filter(|it| it.0 == segment);
        let files = self.segments.get(&segment).into_iter();
        for file in files.chain(others.map(|it| &it.1)) {
            let mut reader = Reader::new(self.directory, *file);
            (
                self.table,
                self.saved_from,
                self.quarantined,
                self.freed_file_max,
            ) = table_at(&mut reader, at, self.settings.incarnation)?;
            if !self.table.is_empty() {
                break;
            }
        }
        let Some(newest) = self.table.keys().next_back().copied() else {
            thalweg_base::error!(
                segment,
                at,
                "the table of segments cannot be read; scanning all"
            );
            superblock.table = None;
            superblock.replay_from = 0;
            return Ok(());
        };
        let table = &self.table;
        // Of several files with one segment, the log continues from the one that the table lists.
        for (number, found) in &mut self.displaced {
            let is_listed = table.get(number).is_some_and(|it| it.file == found.file);
            if let Some(chosen) = self.segments.get_mut(number).filter(|_| is_listed) {
                std::mem::swap(chosen, found);
            }
        }
        let (spare, unlisted) = (&mut self.spare, &mut self.unlisted);
        self.segments.retain(|number, found| {
            let is_newer = *number > newest && !self.quarantined.contains_key(&found.file);
            // The original of a sorted segment may outlast it as a spare, partly overwritten.
            let is_sorted = self.sorted.contains_key(&found.file);
            let live = is_newer
                || table
                    .get(number)
                    .is_some_and(|it| is_sorted || !it.is_sorted());
            if !live {
                spare.push(found.file);
                unlisted.push((*number, found.file));
            }
            live
        });
        Ok(())
    }
}

/// A segment table, the group since which every stream has been checkpointed, the quarantine, and
/// `Catalog::freed_file_max`.
type Table = (
    BTreeMap<u32, SavedSegment>,
    Sequence,
    Quarantined,
    Option<u32>,
);

/// Reads the segment table in the group at `at`. Returns an empty table if it is unreadable.
pub(super) fn table_at(
    reader: &mut Reader<'_>,
    at: u32,
    incarnation: u64,
) -> Result<Table, JournalError> {
    let at = u64::from(at);
    let Some(group) = group_at(reader, at, incarnation)? else {
        return Ok(Table::default());
    };
    let Some(bytes) = reader.view(at, group.header.length as usize)? else {
        return Ok(Table::default());
    };
    let rows = rows(&group.header, bytes).unwrap_or_default();
    let table = rows
        .iter()
        .rev()
        .find(|(row, _)| row.kind == Kind::Segments);
    let table = table.and_then(|(row, at)| {
        let payload = bytes.get(*at as usize..(*at + row.length) as usize)?;
        let fits = row.matches(payload);
        fits.then(|| {
            (
                read_table(payload),
                saved_from(row),
                read_quarantined(payload),
                freed_file_max(row),
            )
        })
    });
    Ok(table.unwrap_or_default())
}
