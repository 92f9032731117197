//! Opening a journal: straight-line code over a directory that may be waited for.
//!
//! In this order, so that a crash at any point finds the same log again: find out what the log is;
//! write the part of it that may be volatile once more, and flush it; say so in the superblock,
//! with a new session; remove the segments that were cut; end the log with a seal of that session,
//! so that nothing which was cut can ever be taken for its continuation.

use std::collections::BTreeMap;

use crate::journal::damage::Damage;
use crate::journal::entry::Sequence;
use crate::journal::error::JournalError;
use crate::journal::format::group::{Kind, UNIT, rows};
use crate::journal::format::superblock::{SUPERBLOCK_BYTES, SUPERBLOCK_FILE, Superblock};
use crate::journal::index::book::{Book, Tail};
use crate::journal::index::saved::{SavedSegment, read_table, saved_from};
use crate::journal::requests::{Replay, Settings};
use crate::runtime::disk::Found as FoundFile;
use crate::runtime::{BlockPool, Directory, FileId};

use super::buffered::{BufferedEntries, read_write_buffer};
use super::numbering::{number_files, number_fronts};
use super::rebuild::Rebuild;
use super::scan::{Item, Reader, Wanted, group_at, scan};
use super::slots;
use super::sources::{FooterReader, Gone, Source};
use super::torn::{Found, Known, Loss, Verdict};

/// Enough to find a file's first group.
pub const HEAD_WINDOW_BYTES: u64 = UNIT as u64;

/// A journal's state as found.
pub struct Recovered {
    pub book: Book,
    pub tail: Tail,
    pub superblock: Superblock,
    /// As in `Checkpoints`.
    pub saved_from: Sequence,
    pub damage: Vec<Damage>,
    /// As many indexes as lost write groups may have held whose rows are not known.
    pub lost_indexes: i64,
    /// Files that hold no segment.
    pub spare: Vec<FileId>,
    /// Sealed segments without a footer.
    pub footers_due: Vec<u32>,
    pub next_segment: u32,
    pub next_file: u32,
    /// What the write buffer has beyond the log. None: there is no such file.
    pub buffered: Option<BufferedEntries>,
}

/// What recovery works with.
pub struct Recovery<'a> {
    pub settings: Settings,
    pub directory: &'a mut dyn Directory,
    pub pool: &'a BlockPool,
    files: Vec<FoundFile>,
    /// The file of each segment.
    pub segments: BTreeMap<u32, FoundFile>,
    /// The newest table of segments that is durable, if there is one.
    table: BTreeMap<u32, SavedSegment>,
    /// As that table has it; see `Checkpoints`.
    pub saved_from: Sequence,
    /// Segments from this one on have never been freed.
    freed_below: u32,
    /// Higher than the number of any segment found.
    pub next_segment: u32,
    /// Higher than the number of any file found.
    pub next_file: u32,
    pub spare: Vec<FileId>,
}

/// What a look at the files shows.
pub struct Looked {
    pub superblock: Superblock,
    pub sources: Vec<Source>,
    /// In segments that were sealed, which have so many items.
    pub losses: Vec<Loss>,
    pub before_scan: usize,
    pub gone: Vec<Gone>,
    /// Of the segments that were not.
    pub items: Vec<Found>,
    pub verdict: Verdict,
}

/// What the log is, before anything is made of its rows.
pub(super) struct FoundLog {
    sources: Vec<Source>,
    losses: Vec<Loss>,
    /// Segments that the table names and the directory lacks.
    gone: Vec<Gone>,
    /// What was scanned: the segments behind those whose footers are known.
    pub items: Vec<Found>,
    pub verdict: Verdict,
}

/// What the rows of the log make up.
struct Rebuilt {
    book: Book,
    damage: Vec<Damage>,
    /// As in `Recovered`.
    lost_indexes: i64,
}

/// Finds the journal in `directory`, or makes one, and tells `replay` what there is.
pub fn recover(
    settings: Settings,
    directory: &mut dyn Directory,
    pool: &BlockPool,
    replay: &mut dyn Replay,
) -> Result<Recovered, JournalError> {
    let mut recovery = Recovery::new(settings, directory, pool)?;
    let mut superblock = recovery.superblock()?;
    let mut log = recovery.find_log(&mut superblock)?;
    let buffered = read_write_buffer(
        recovery.directory,
        settings.incarnation,
        &log.items,
        &log.verdict,
    )?;
    let Rebuilt {
        mut book,
        damage,
        lost_indexes,
    } = recovery.rebuild(&mut log, buffered.as_ref(), replay)?;
    let (tail, superblock) = recovery.end_log(&log, superblock, &mut book)?;
    Ok(Recovered {
        footers_due: footers_due(&book, &tail),
        next_segment: recovery.next_segment,
        next_file: recovery.next_file,
        spare: recovery.spare,
        book,
        tail,
        superblock,
        saved_from: recovery.saved_from,
        damage,
        lost_indexes,
        buffered,
    })
}

/// The sealed segments that a crash kept from getting a footer.
fn footers_due(book: &Book, tail: &Tail) -> Vec<u32> {
    let segments = book.segments.values();
    let sealed = segments.filter(|segment| segment.number < tail.segment);
    let due = sealed.filter(|segment| segment.footer.is_none());
    due.map(|segment| segment.number).collect()
}

impl<'a> Recovery<'a> {
    fn new(
        settings: Settings,
        directory: &'a mut dyn Directory,
        pool: &'a BlockPool,
    ) -> Result<Self, JournalError> {
        let files = directory.list()?;
        Ok(Self {
            settings,
            directory,
            pool,
            next_file: files.iter().map(|found| found.file.0).max().unwrap_or(0) + 1,
            files,
            segments: BTreeMap::new(),
            table: BTreeMap::new(),
            saved_from: Sequence(0),
            freed_below: u32::MAX,
            next_segment: 1,
            spare: Vec::new(),
        })
    }

    /// Finds out what the log is. Nothing is written.
    fn find_log(&mut self, superblock: &mut Superblock) -> Result<FoundLog, JournalError> {
        let Looked {
            superblock: looked,
            mut sources,
            mut losses,
            before_scan,
            gone,
            items,
            verdict,
        } = self.look(*superblock)?;
        *superblock = looked;
        self.add_scanned(&mut sources, &items[..verdict.kept], before_scan);
        losses.extend(verdict.losses.iter().map(|it| it.behind(before_scan)));
        Ok(FoundLog {
            sources,
            losses,
            gone,
            items,
            verdict,
        })
    }

    /// Makes the book of the log's rows again, and tells `replay`.
    fn rebuild(
        &mut self,
        log: &mut FoundLog,
        buffered: Option<&BufferedEntries>,
        replay: &mut dyn Replay,
    ) -> Result<Rebuilt, JournalError> {
        let gone = std::mem::take(&mut log.gone);
        let incarnation = self.settings.incarnation;
        let mut rebuild = Rebuild::new(self.directory, incarnation, self.saved_from, gone);
        rebuild.buffered = buffered
            .into_iter()
            .flatten()
            .map(|(row, _)| *row)
            .collect();
        rebuild.run(&mut log.sources, &log.losses, replay)?;
        rebuild.damage.iter().for_each(Damage::report);
        Ok(Rebuilt {
            lost_indexes: rebuild.lost_indexes(),
            book: rebuild.book,
            damage: rebuild.damage,
        })
    }

    /// The superblock, made if there is none: then nothing was ever acknowledged, or it is lost
    /// and the segments tell the rest.
    fn superblock(&mut self) -> Result<Superblock, JournalError> {
        let is_new = self.files.is_empty();
        let known = self.files.iter().any(|found| found.file == SUPERBLOCK_FILE);
        if !known {
            self.directory.prepare(SUPERBLOCK_FILE, SUPERBLOCK_BYTES)?;
        }
        let incarnation = self.settings.incarnation;
        match slots::load(self.directory)? {
            Some(loaded) if loaded.superblock.incarnation != incarnation => {
                Err(JournalError::Format {
                    file: SUPERBLOCK_FILE,
                    found: loaded.superblock.incarnation as u32,
                })
            }
            Some(loaded) => {
                self.freed_below = loaded.freed_below();
                Ok(loaded.superblock)
            }
            // Without it, it is not known from which segment to replay: all are, now and later.
            None => Ok(Superblock {
                replay_from: u32::from(is_new),
                ..Superblock::fresh(incarnation)
            }),
        }
    }

    /// `closed`: the journal was, so that a look at the front of each file is enough.
    pub(super) fn find_segments(&mut self, closed: bool) -> Result<(), JournalError> {
        let number = if closed { number_fronts } else { number_files };
        let numbered = number(self.directory, &self.files, self.settings.incarnation)?;
        self.segments = numbered.segments;
        self.spare = numbered.spare;
        self.next_segment = self.next_segment.max(numbered.last + 1);
        Ok(())
    }

    /// Reads the table that the superblock names. A segment older than the newest in it and not
    /// named by it was freed; its file may be used again.
    pub(super) fn load_table(&mut self, superblock: &mut Superblock) -> Result<(), JournalError> {
        let Some((segment, at)) = superblock.table else {
            return Ok(());
        };
        if let Some(file) = self.segments.get(&segment).copied() {
            let mut reader = Reader::new(self.directory, file);
            (self.table, self.saved_from) = table_at(&mut reader, at, self.settings.incarnation)?;
        }
        let Some(newest) = self.table.keys().next_back().copied() else {
            tracing::error!(
                segment,
                at,
                "the table of segments can not be read; scanning all"
            );
            superblock.table = None;
            superblock.replay_from = 0;
            return Ok(());
        };
        let table = &self.table;
        let spare = &mut self.spare;
        self.segments.retain(|number, found| {
            let known = table
                .get(number)
                .is_some_and(|saved| saved.file == found.file);
            let live = *number >= newest || known;
            if !live {
                spare.push(found.file);
            }
            live
        });
        Ok(())
    }

    /// A restart replays a segment by its footer, if all of that can be read. If not, its groups
    /// are scanned, and judged by themselves: if one of them is lost, too, that must be known, or
    /// its indexes would be given again. Returns the losses and the number of items.
    ///
    /// What follows needs the footers twice more. They are kept, in no more memory than a running
    /// journal has for them.
    pub(super) fn judge_sealed(
        &mut self,
        sources: &mut [Source],
    ) -> Result<(Vec<Loss>, usize), JournalError> {
        let (mut losses, mut items) = (Vec::new(), 0);
        let incarnation = self.settings.incarnation;
        let mut room = self.settings.index_cache_bytes.as_usize();
        for source in sources.iter_mut().filter(|source| source.replayed) {
            let Some(footer) = source.footer else {
                continue;
            };
            let mut reader = FooterReader::new(self.directory, incarnation, source, footer);
            if let Some(pages) = reader.all_pages()? {
                if pages.len() <= room {
                    room -= pages.len();
                    source.pages = pages;
                }
                continue;
            }
            let segment = source.segment;
            tracing::warn!(segment, "a footer can not be read; scanning");
            let next = self.table.range(segment + 1..).next();
            let end = next.map_or(Sequence(u64::MAX), |(_, next)| next.first);
            items = source.judge(self.directory, incarnation, items, end, &mut losses)?;
        }
        Ok((losses, items))
    }

    /// The segments that need no scan, and the last sequence before those that do.
    pub(super) fn sources(&self, superblock: &Superblock) -> (Vec<Source>, Option<Sequence>) {
        let mut sources = Vec::new();
        let first = self.segments.keys().next().copied();
        // If none was ever freed, those ahead of the first that is there are lost.
        let begins = first.unwrap_or(1) == 1 || self.freed_below == 1;
        let mut before = begins.then_some(Sequence(0));
        for (number, saved) in &self.table {
            let file = self.segments.get(number);
            let replayed = *number >= superblock.replay_from;
            let there = file.is_some() || *number >= self.freed_below;
            if there && replayed && saved.footer.is_none() {
                before = Some(Sequence(saved.first.0 - 1));
                break;
            }
            sources.extend(file.map(|file| Source::of(saved, *file, replayed)));
        }
        (sources, before)
    }

    pub(super) fn known(&self, before: Option<Sequence>, superblock: &Superblock) -> Known {
        Known {
            before,
            flushed: superblock.flushed,
            freed_below: self.freed_below,
            closed: superblock.clean,
        }
    }

    /// The segments that the table names and the directory lacks, but for those that a scan misses.
    pub(super) fn gone(&self, superblock: &Superblock) -> Vec<Gone> {
        let is_scanned = |saved: &SavedSegment| {
            saved.number >= superblock.replay_from.max(self.freed_below) && saved.footer.is_none()
        };
        let named = self.table.values().take_while(|saved| !is_scanned(saved));
        let gone = named.filter(|saved| !self.segments.contains_key(&saved.number));
        let gone = gone.map(|saved| {
            let behind = self.table.range(saved.number + 1..).next();
            let last = behind.map_or(saved.first.0, |(_, behind)| {
                behind.first.0.saturating_sub(1)
            });
            Gone {
                segment: saved.number,
                file: saved.file,
                first: saved.first,
                last: Sequence(last.max(saved.first.0)),
                needed: saved.number >= self.freed_below,
            }
        });
        gone.collect()
    }

    /// `last`: the journal was closed with this one.
    pub(super) fn scan(
        &mut self,
        from: u32,
        before: Option<Sequence>,
        last: Option<Sequence>,
    ) -> Result<Vec<Found>, JournalError> {
        let mut found = Vec::new();
        let mut wanted = Wanted {
            incarnation: self.settings.incarnation,
            segment: 0,
            after: before.unwrap_or_default(),
            session: 0,
            before: Sequence(u64::MAX),
            last,
        };
        for (number, file) in self.segments.range(from..) {
            wanted.segment = *number;
            let next = self.segments.range(number + 1..).next();
            wanted.before = first_of(self.directory, wanted.incarnation, next)?;
            let mut reader = match last {
                Some(_) => Reader::skimming(self.directory, *file),
                None => Reader::new(self.directory, *file),
            };
            let (items, _) = scan(&mut reader, wanted)?;
            for item in items {
                if let Item::Group(group) = &item {
                    wanted.after = group.header.sequence;
                    wanted.session = group.header.session;
                }
                found.push(Found {
                    segment: *number,
                    item,
                });
            }
        }
        Ok(found)
    }

    /// Adds the segments that were scanned, as far as they are kept. Their items are numbered from
    /// `before` on.
    fn add_scanned(&self, sources: &mut Vec<Source>, kept: &[Found], before: usize) {
        for (number, found) in (before..).zip(kept) {
            let Item::Group(group) = &found.item else {
                continue;
            };
            let same = sources
                .last()
                .is_some_and(|last| last.segment == found.segment);
            if !same {
                sources.push(Source {
                    segment: found.segment,
                    file: self.segments[&found.segment],
                    first: group.header.sequence,
                    // No footer may be written over a last group that only this start can not read.
                    used: self.table.get(&found.segment).map_or(0, |saved| saved.used),
                    footer: None,
                    groups: Vec::new(),
                    judged: true,
                    ends_at: None,
                    replayed: true,
                    pages: Vec::new(),
                });
            }
            if let Some(source) = sources.last_mut() {
                source.used = source.used.max(group.header.at + group.header.length);
                source.groups.push((number, group.clone()));
            }
        }
        // Nor over one behind them all that the device refuses: such a segment counts as full.
        for items in kept.chunk_by(|one, next| one.segment == next.segment) {
            if let Some(last) = items.last().filter(|last| last.item.refused() > 0)
                && let Some(source) = sources.iter_mut().find(|it| it.segment == last.segment)
            {
                source.used = self.settings.segment_bytes.0 as u32;
            }
        }
    }
}

/// The sequence with which a segment begins; beyond all if there is none, or it can not be read.
fn first_of(
    directory: &mut dyn Directory,
    incarnation: u64,
    segment: Option<(&u32, &FoundFile)>,
) -> Result<Sequence, JournalError> {
    let mut first = Sequence(u64::MAX);
    if let Some((number, file)) = segment {
        let mut reader = Reader::with_window(directory, *file, HEAD_WINDOW_BYTES);
        let group = group_at(&mut reader, 0, incarnation)?;
        if let Some(group) = group.filter(|group| group.header.segment == *number) {
            first = group.header.sequence;
        }
    }
    Ok(first)
}

/// A table of segments, and the group from which on all streams were saved.
type Table = (BTreeMap<u32, SavedSegment>, Sequence);

/// The table of segments in the group at a place; empty if there is none that can be read.
fn table_at(reader: &mut Reader<'_>, at: u32, incarnation: u64) -> Result<Table, JournalError> {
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
        let fits = row.fits(payload);
        fits.then(|| (read_table(payload), saved_from(row)))
    });
    Ok(table.unwrap_or_default())
}
