//! Reclaiming the trimmed front of a stream's oldest part.
//!
//! A part keeps its space until all of it is trimmed. That costs about a segment if the streams
//! were written side by side. But a replica is copied one stream after the other, so a single part
//! can hold a stream's whole history, and no trim frees anything. The rest of such a part is
//! relocated, as in `merging`, which leaves all of the old part dead.

use crate::entry::StreamId;
use crate::files::next::Need;
use crate::write::pressure::DeadLimit;
use crate::write::writer::Writer;

use super::cleaner::{Cleaner, Context};
use super::phase::{Merge, MergeMode};

/// Relocation waits for the sorter while the dead bytes exceed their limit by 1/16 of the payload.
const DEAD_AHEAD_SHARE: u64 = 16;

impl Cleaner {
    /// Starts to relocate the next partly trimmed part, if there is space.
    pub fn relocate_trimmed(&mut self, context: &mut Context<'_>) {
        while !self.trimmed.is_empty()
            && has_space(context.writer)
            && let Some(stream) = self.trimmed.pop()
        {
            if let Some(merge) = self.rest_of_oldest_part(stream, context.writer) {
                return self.merge(merge, context);
            }
        }
    }

    fn rest_of_oldest_part(&self, id: StreamId, writer: &Writer) -> Option<Merge> {
        let stream = writer.catalog.streams.get(id)?;
        let part = stream.parts.first()?;
        let is_due = part.first < stream.first
            && part.older.is_none()
            && self.is_settled(part, writer.replay_from())
            && !self.exempt.contains(&id);
        Merge::of(id, &stream.parts[..1], MergeMode::Relocate).filter(|_| is_due)
    }
}

fn has_space(writer: &Writer) -> bool {
    let payload_bytes = writer.catalog.totals.live.payload_bytes();
    let ahead = (payload_bytes / DEAD_AHEAD_SHARE).max(writer.settings.segment_bytes.0);
    let dead_max = DeadLimit::tolerated_bytes(payload_bytes, writer.may_sort) + ahead;
    // Without pressure, nothing would reclaim the dead bytes, and they do no harm.
    let awaits_sorter = writer.exceeded_limit().is_some() && writer.sealed_dead_bytes() > dead_max;
    writer.files.has_prepared(Need::Data) && !writer.files.is_space_low() && !awaits_sorter
}
