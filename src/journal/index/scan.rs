//! Scans of all segments in slices, so that no turn takes longer as the journal grows.

use std::ops::Range;

use super::catalog::Catalog;

/// The most segments that one scan visits in a turn.
pub const SEGMENTS_PER_TURN: usize = 64;

/// The position of a scan, which goes from the oldest segment to the newest.
#[derive(Debug, Default)]
pub struct SegmentScan {
    /// The lowest number that is still to be visited, or `None` between scans.
    next: Option<u32>,
}

impl SegmentScan {
    #[inline]
    pub fn is_active(&self) -> bool {
        self.next.is_some()
    }

    pub fn restart(&mut self) {
        self.next = Some(0);
    }

    /// Returns the segment numbers to visit in this turn. Starts a scan unless one is active.
    pub fn next_slice(&mut self, catalog: &mut Catalog) -> Range<u32> {
        let first = self.next.unwrap_or(0);
        let after = catalog.segments.range(first..).nth(SEGMENTS_PER_TURN);
        self.next = after.map(|(number, _)| *number);
        let slice = first..self.next.unwrap_or(u32::MAX);
        #[cfg(test)]
        {
            catalog.scanned += catalog.segments.range(slice.clone()).count();
        }
        slice
    }
}
