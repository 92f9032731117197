//! The writer's use of the write buffer: which entries are acknowledged by their copies, how long
//! their group stays open, and how recovery appends the copies that the journal lacks.

use std::collections::BTreeMap;

use super::appender::Fit;
use super::buffer::{Groups, WriteBuffer};
use super::writer::{Relaxed, Writer};
use crate::entry::{Index, Sequence, StreamId};
use crate::error::JournalError;
use crate::files::next::Need;
use crate::format::group::{Kind, Row};
use crate::requests::Replay;
use thalweg_base::limits::RELAXED_LINGER;
use thalweg_base::{Position, Ticks, is_planted};
use thalweg_runtime::Directory;

impl Writer {
    pub fn enable_write_buffer(&mut self) {
        self.relaxed = Some(Relaxed {
            buffer: WriteBuffer::new(&self.settings, self.superblock.session),
            last_copy: None,
            awaited: self.newest_staged(),
            lingered: (Sequence(0), self.now),
        });
    }

    /// Notes a row that was just staged, and copies it to the write buffer if it is relaxed.
    #[inline]
    pub(super) fn buffer_row(&mut self, row: &Row, payload: [&[u8]; 2], is_relaxed: bool) {
        let (open, written) = (self.staged(), self.written());
        let Some(relaxed) = &mut self.relaxed else {
            return;
        };
        relaxed.last_copy = None;
        if matches!(row.kind, Kind::Entry | Kind::Trim | Kind::Truncate)
            && let Some(stream) = self.catalog.streams.get_mut(row.stream)
            // Later entries do not depend on a trim that leaves the stream's end where it is.
            && (row.kind != Kind::Trim || row.first >= stream.end)
        {
            let requires = stream.uncopied_in;
            let groups = Groups {
                open,
                written,
                requires,
            };
            let may_copy = is_relaxed && row.kind == Kind::Entry;
            let copy = may_copy.then(|| relaxed.buffer.copy(row, payload, groups));
            match copy.flatten() {
                None => stream.uncopied_in = open,
                Some(copy) if requires <= written || is_planted("a copy needs no predecessor") => {
                    relaxed.last_copy = Some(copy);
                    return;
                }
                // A kill could still lose an earlier entry and leave a gap before this one. Its
                // copy lets later entries be acknowledged from the buffer again.
                Some(_) => {}
            }
        }
        relaxed.awaited = open;
    }

    /// Returns whether the open group, which has rows, stays open for more.
    pub(super) fn lingers(&mut self, now: Ticks) -> bool {
        let open = self.staged();
        let Some(relaxed) = self.relaxed.as_mut().filter(|it| it.awaited < open) else {
            return false;
        };
        if relaxed.lingered.0 < open {
            relaxed.lingered = (open, now);
        }
        let lingered = now.since(relaxed.lingered.1);
        let lingers = self.lingers_until().is_some_and(|until| now < until);
        if !lingers {
            self.appender.flush_sooner(lingered);
        }
        lingers
    }

    /// Returns when the open group is to be written, if it is lingering.
    pub(super) fn lingers_until(&self) -> Option<Ticks> {
        let relaxed = self.relaxed.as_ref()?;
        let (group, since) = relaxed.lingered;
        let lingers = group == self.staged()
            && relaxed.awaited < group
            && !self.closing
            && relaxed.buffer.may_linger(self.appender.open_bytes());
        let flush_within = self.appender.flush_within().filter(|_| lingers)?;
        Some(since + flush_within.min(RELAXED_LINGER))
    }

    /// Ends lingering, so that the open group is written as soon as the device is free.
    pub fn end_linger(&mut self) {
        let newest = self.newest_staged();
        if let Some(relaxed) = &mut self.relaxed {
            relaxed.awaited = newest;
        }
    }

    /// Returns whether no acknowledgement waits for the newest groups, so their latency does not
    /// matter.
    pub(super) fn is_only_buffering(&self) -> bool {
        let relaxed = self.relaxed.as_ref();
        relaxed.is_some_and(|it| it.awaited < it.lingered.0)
    }

    /// Appends and flushes the entries that recovery found only in the write buffer. If
    /// `is_damaged`, they may follow a gap. Returns their range of indexes in each stream.
    pub fn append_recovered(
        &mut self,
        entries: &[(Row, Vec<u8>)],
        is_damaged: bool,
        directory: &mut dyn Directory,
        replay: &mut dyn Replay,
    ) -> Result<Vec<(StreamId, Index, Index)>, JournalError> {
        let mut ranges = BTreeMap::new();
        for (row, payload) in entries {
            // An interrupted recovery may already have appended this entry.
            let stream = self.catalog.streams.get(row.stream);
            let has_gap = row.first > stream.map_or(Index(0), |it| it.end);
            if stream.is_some_and(|it| !it.may_be_followed_by(row)) || has_gap && !is_damaged {
                continue;
            }
            // The entry was acknowledged, so it may use the space that is kept for removals.
            let reserve = self.catalog.index_mut(self.open_segment()).footer_reserve();
            let fit = self.appender.fit(payload.len(), reserve);
            if fit == Fit::NextSegment {
                self.files.prepare_at_boot(directory)?;
            }
            self.move_to(fit, payload.len(), Need::Data)?;
            let at = self.appender.put(row, &[], payload, None);
            self.catalog.add_row(self.open_segment(), row, at);
            replay.entry(&row.head());
            let range = (row.stream, row.first, row.end());
            ranges.entry(row.stream).or_insert(range).2 = row.end();
        }
        self.seal_open_rows();
        while let Some((group, _)) = self.appender.start_write(self.now, true) {
            let sequence = group.sequence;
            directory.write(group.file, Position(u64::from(group.at)), &group.bytes)?;
            directory.flush(group.file)?;
            self.appender.wrote(sequence);
        }
        Ok(ranges.into_values().collect())
    }
}
