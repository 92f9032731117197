//! Log events and metrics of repairs.

use super::repairer::Repairer;
use thalweg_base::{Metric, NodeId, Reading};
use thalweg_journal::StreamId;
use thalweg_log::{DamagedRange, Offset, Partitions};

static REPAIRED: Metric = Metric::counter(
    "thalweg_repaired_ranges_total",
    "Ranges of offsets that this disk had lost, and that were copied from another replica.",
);
static DAMAGED: Metric = Metric::gauge(
    "thalweg_damaged_ranges",
    "Ranges of offsets that this disk has lost, and that another replica may still have.",
);
static GAPS: Metric = Metric::gauge(
    "thalweg_gap_ranges",
    "Ranges of offsets that this disk has lost, and that no replica has.",
);

/// The outcome of a repair. Each is reported once per start of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairEvent {
    /// The offsets `first..end` were copied from `source`.
    Repaired {
        stream: StreamId,
        first: Offset,
        end: Offset,
        source: NodeId,
    },
    /// No reachable replica has the records from `first` on, but the unreachable ones in `silent`
    /// may.
    Waiting {
        stream: StreamId,
        first: Offset,
        silent: Vec<NodeId>,
    },
    /// No replica has the range.
    Gap {
        stream: StreamId,
        range: DamagedRange,
    },
    /// The partition ends at `end` now, and no replica can confirm that it had no more records.
    EndUnconfirmed { stream: StreamId, end: Offset },
}

/// The repair events that are not yet logged, and the count of repaired ranges.
#[derive(Debug, Default)]
pub struct Report {
    events: Vec<RepairEvent>,
    repaired: u64,
}

impl Report {
    /// Adds an event. A range that takes several requests becomes one event.
    pub fn add(&mut self, event: RepairEvent) {
        if let RepairEvent::Repaired {
            stream, first, end, ..
        } = event
        {
            if let Some(RepairEvent::Repaired {
                stream: before,
                end: reached,
                ..
            }) = self.events.last_mut()
                && (*before, *reached) == (stream, first)
            {
                *reached = end;
                return;
            }
            self.repaired += 1;
        }
        self.events.push(event);
    }
}

impl Repairer {
    /// Returns the new events, except for a last one that the repair in progress may extend.
    pub fn take_events(&mut self) -> Vec<RepairEvent> {
        let kept = usize::from(self.is_busy());
        let events = &mut self.report.events;
        events.drain(..events.len().saturating_sub(kept)).collect()
    }

    pub fn readings(&self, partitions: &Partitions, out: &mut Vec<Reading>) {
        let (damaged, gaps) = partitions.damage_counts();
        out.push(Reading::whole(&REPAIRED, self.report.repaired));
        out.push(Reading::whole(&DAMAGED, damaged as u64));
        out.push(Reading::whole(&GAPS, gaps as u64));
    }
}
