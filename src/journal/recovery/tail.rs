//! Sealing the recovered log so that appends can resume and the torn tail never reappears.

use crate::entry::Sequence;
use crate::error::JournalError;
use crate::format::group::{HEADER_BYTES, Header, UNIT};
use crate::format::superblock::Superblock;
use crate::index::catalog::{Catalog, Segment, Tail};
use thalweg_base::{ByteCount, Position};
use thalweg_runtime::{Block, BlockPool, FileId};

use super::numbering::HEAD_WINDOW_BYTES;
use super::recover::{Discovery, Recovery};
use super::scan::{Item, Reader, ScannedGroup, group_at};
use super::slots;
use super::torn::{Found, Verdict};

impl Recovery<'_> {
    /// Prepares the log for appends: rewrites what may not be durable, updates the superblock,
    /// removes the torn tail, and writes a seal.
    pub(super) fn end_log(
        &mut self,
        log: &Discovery,
        catalog: &mut Catalog,
    ) -> Result<(Tail, Superblock), JournalError> {
        let before = log.superblock;
        let (kept, torn) = log.items.split_at(log.verdict.kept);
        if !before.clean {
            self.write_again(kept, log.verdict.flushed)?;
        }
        let mut superblock = next_session(before, &log.items, log.verdict.last);
        for header in catalog.segments.values().filter_map(|it| it.sorted) {
            superblock.allow_sorted_file(header.footer.is_packed());
        }
        slots::store(&superblock, self.directory, self.pool)?;
        self.remove_torn(kept, torn, catalog)?;
        if before.flushed > last_group(kept).map_or(Sequence(0), |it| it.1.header.sequence) {
            self.skip_numbers();
            // A blank file may stand for a lost segment, whose return must not replace a newer one.
            for file in std::mem::take(&mut self.spare) {
                self.directory.remove(file)?;
            }
        }
        let mut tail = self.tail(kept, &log.verdict, catalog)?;
        self.seal(&mut tail, &superblock, catalog)?;
        Ok((tail, superblock))
    }

    /// Rewrites and flushes intact groups that are not known to be flushed. The crash may have come
    /// between write and flush, and the next crash must not lose data that has been served.
    fn write_again(&mut self, kept: &[Found], flushed: Sequence) -> Result<(), JournalError> {
        let mut touched: Vec<FileId> = Vec::new();
        for found in kept {
            let Item::Group(group) = &found.item else {
                continue;
            };
            if group.header.sequence <= flushed || !group.intact {
                continue;
            }
            let file = self.segments[&found.segment];
            let at = Position(u64::from(group.header.at));
            let mut reader = Reader::with_window(self.directory, file, HEAD_WINDOW_BYTES);
            let block = reread_group(&mut reader, self.pool, group)?;
            let file = file.file;
            self.directory.write(file, at, &block.freeze())?;
            if touched.last() != Some(&file) {
                touched.push(file);
            }
        }
        for file in touched {
            self.directory.flush(file)?;
        }
        Ok(())
    }

    /// Deletes the segments of which nothing is kept, so that their groups are never found again.
    fn remove_torn(
        &mut self,
        kept: &[Found],
        torn: &[Found],
        catalog: &Catalog,
    ) -> Result<(), JournalError> {
        let last_kept = kept.last().map_or(0, |found| found.segment);
        let first_cut = torn.first().map_or(u32::MAX, |found| found.segment);
        for (number, file) in self.segments.range(last_kept.min(first_cut)..) {
            if !catalog.segments.contains_key(number) && !self.diverged.contains_key(&file.file) {
                self.directory.remove(file.file)?;
            }
        }
        for file in &self.superseded {
            self.directory.remove(*file)?;
        }
        Ok(())
    }

    /// Returns the append position. After a loss at the end it is unknown, so a new segment is
    /// started. The same holds if flushed groups may lie behind it.
    fn tail(
        &mut self,
        kept: &[Found],
        verdict: &Verdict,
        catalog: &mut Catalog,
    ) -> Result<Tail, JournalError> {
        let sequence = Sequence(verdict.last.0 + 1);
        match last_group(kept).filter(|_| self.diverged.is_empty()) {
            Some((segment, group)) if group.header.sequence == verdict.last => Ok(Tail {
                segment,
                file: catalog.segments[&segment].file,
                at: group.header.at + group.header.length,
                sequence,
                previous_sum: group.sum,
            }),
            _ => {
                let (segment, file) = (self.next_segment, self.fresh_file()?);
                self.next_segment += 1;
                let mut fresh = Segment::new(segment, file);
                fresh.first = sequence;
                catalog.segments.insert(segment, fresh);
                Ok(Tail {
                    segment,
                    file,
                    at: 0,
                    sequence,
                    previous_sum: 0,
                })
            }
        }
    }

    /// Prepares and returns an unused file.
    fn fresh_file(&mut self) -> Result<FileId, JournalError> {
        let file = self.spare.pop().unwrap_or_else(|| {
            self.next_file += 1;
            FileId(self.next_file - 1)
        });
        let length = self.settings.segment_bytes;
        self.directory.prepare(file, length)?;
        Ok(file)
    }

    /// Writes an empty group of the new session at the tail, if it fits. If not, nothing stale can
    /// follow the tail.
    fn seal(
        &mut self,
        tail: &mut Tail,
        superblock: &Superblock,
        catalog: &mut Catalog,
    ) -> Result<(), JournalError> {
        if tail.at as usize + UNIT > self.settings.segment_bytes.as_usize() {
            return Ok(());
        }
        let mut block = self.pool.take(ByteCount(UNIT as u64));
        let group = &mut block.spare()[..UNIT];
        group.fill(0);
        let header = Header {
            version: superblock.group_version(),
            incarnation: self.settings.incarnation,
            sequence: tail.sequence,
            flushed: superblock.flushed,
            segment: tail.segment,
            at: tail.at,
            session: superblock.session,
            length: UNIT as u32,
            table_at: HEADER_BYTES as u32,
            rows: 0,
            previous: tail.previous_sum,
        };
        tail.previous_sum = header.seal(group);
        block.advance(UNIT);
        let at = Position(u64::from(tail.at));
        self.directory.write(tail.file, at, &block.freeze())?;
        self.directory.flush(tail.file)?;
        tail.at += UNIT as u32;
        tail.sequence.0 += 1;
        if let Some(segment) = catalog.segments.get_mut(&tail.segment) {
            segment.used = tail.at;
        }
        Ok(())
    }
}

/// Returns the last group among `items`, and its segment.
fn last_group(items: &[Found]) -> Option<(u32, &ScannedGroup)> {
    let mut newest_first = items.iter().rev();
    newest_first.find_map(|found| Some((found.segment, found.item.group()?)))
}

/// Returns the superblock for the session that starts after `last`.
fn next_session(before: Superblock, items: &[Found], last: Sequence) -> Superblock {
    Superblock {
        version: version_of(&before, items),
        generation: before.generation + 1,
        clean: false,
        flushed: last,
        session: session_after(&before, items),
        ..before
    }
}

/// Returns the highest format version in use. Groups count too, in case the superblock was lost.
fn version_of(superblock: &Superblock, items: &[Found]) -> u16 {
    let groups = items.iter().filter_map(|found| found.item.group());
    groups.fold(superblock.version, |max, it| max.max(it.header.version))
}

fn session_after(superblock: &Superblock, items: &[Found]) -> u32 {
    let groups = items.iter().filter_map(|found| found.item.group());
    groups.fold(superblock.session, |max, it| max.max(it.header.session)) + 1
}

/// Rereads and verifies an intact group, because a misread byte would be written over the right
/// one.
fn reread_group(
    reader: &mut Reader<'_>,
    pool: &BlockPool,
    group: &ScannedGroup,
) -> Result<Block, JournalError> {
    let header = &group.header;
    let (file, at) = (reader.file(), u64::from(header.at));
    let found = group_at(reader, at, header.incarnation)?;
    let same = found.is_some_and(|found| found.intact && found.sum == group.sum);
    let bytes = reader.view(at, header.length as usize)?;
    let Some(bytes) = bytes.filter(|_| same) else {
        return Err(JournalError::Checksum {
            file,
            at: Position(at),
            expected: group.sum,
            found: 0,
        });
    };
    let mut block = pool.take(ByteCount(bytes.len() as u64));
    block.append(bytes);
    Ok(block)
}
