//! Freeing the segments that no stream and no restart needs.

use crate::read::reads::Reads;
use crate::write::writer::Writer;

use super::cleaner::Cleaner;

impl Cleaner {
    /// Frees unneeded segments. The write group that emptied a segment must be durable first, or a
    /// crash would bring back streams without their data.
    #[inline]
    pub fn sweep(&mut self, writer: &mut Writer, reads: &mut Reads) {
        if self.sweep.is_active() || std::mem::take(&mut writer.catalog.sweep_due) {
            self.find_emptied(writer);
        }
        if !self.emptied.is_empty() {
            self.emptied.retain(|number| !free(*number, writer, reads));
        }
    }

    #[cold]
    fn find_emptied(&mut self, writer: &mut Writer) {
        let staged = writer.newest_staged();
        let replay_from = writer.replay_from();
        let slice = self.sweep.next_slice(&mut writer.catalog);
        for (number, segment) in writer.catalog.segments.range_mut(slice) {
            if *number < replay_from && segment.parts == 0 && segment.emptied.is_none() {
                segment.emptied = Some(staged);
                self.emptied.push(*number);
            }
        }
        // A segment may have become empty behind the scan.
        if !self.sweep.is_active() && std::mem::take(&mut writer.catalog.sweep_due) {
            self.sweep.restart();
        }
    }
}

/// Turns a segment's file into a spare if nothing still uses it. Returns true if the segment is
/// gone.
fn free(number: u32, writer: &mut Writer, reads: &mut Reads) -> bool {
    let Some(segment) = writer.catalog.segments.get(&number) else {
        return true;
    };
    let emptied = segment.emptied;
    let durable = emptied.is_some_and(|group| group <= writer.flushed());
    if !durable || segment.readers > 0 {
        return false;
    }
    assert_eq!(segment.parts, 0, "segment {number} is still needed");
    assert_eq!(segment.saved, 0, "segment {number} is needed by a restart");
    if !writer.free_segment(number) {
        return false;
    }
    reads.forget_segment(number);
    true
}
