//! Reclaiming the trimmed front of a stream's oldest part.
//!
//! A part keeps its space until all of it is trimmed. That costs about a segment if the streams
//! were written side by side. But a replica is copied one stream after the other, so a single part
//! can hold a stream's whole history, and no trim frees anything. The rest of such a part is
//! relocated by `merging`, which leaves all of the old part dead.

use crate::entry::StreamId;
use crate::files::next::Need;
use crate::write::pressure::DeadLimit;
use crate::write::writer::Writer;
use thalweg_base::{Span, Ticks};

/// Relocation waits for the sorter while the dead bytes exceed their limit by 1/16 of the payload.
const DEAD_AHEAD_SHARE: u64 = 16;
/// The dead bytes that are left after this wait count as those that the sorter cannot reclaim.
const SORTER_WAIT: Span = Span::seconds(20);

/// The state of the reclaiming of trimmed fronts.
#[derive(Debug, Default)]
pub struct Trimmed {
    pub streams: Vec<StreamId>,
    /// The least dead bytes since the last wait for the sorter has run out.
    lasting_dead_bytes: u64,
    waits_since: Option<Ticks>,
}

impl Trimmed {
    pub fn has_space(&mut self, writer: &Writer) -> bool {
        let payload_bytes = writer.catalog.totals.live.payload_bytes();
        let ahead = (payload_bytes / DEAD_AHEAD_SHARE).max(writer.settings.segment_bytes.0);
        let tolerated = DeadLimit::tolerated_bytes(payload_bytes, writer.may_sort);
        let dead = writer.sealed_dead_bytes();
        let has_waited = (self.waits_since).is_some_and(|it| writer.now.since(it) >= SORTER_WAIT);
        if has_waited || dead < self.lasting_dead_bytes {
            self.lasting_dead_bytes = dead;
        }
        // Without pressure, nothing would reclaim the dead bytes, and they do no harm.
        let waits = writer.exceeded_limit().is_some()
            && dead > tolerated.max(self.lasting_dead_bytes) + ahead;
        self.waits_since = waits.then(|| self.waits_since.unwrap_or(writer.now));
        writer.files.has_prepared(Need::Data) && !waits
    }
}
