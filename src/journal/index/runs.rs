//! Run tracking for a segment that is indexed from its rows alone, in staging order.

use std::collections::HashMap;

use crate::entry::StreamId;
use crate::format::group::{Kind, Row};
use thalweg_base::is_planted;

use super::parts::NONE;
use super::segment::SegmentIndex;

/// The newest run of each stream in a segment, separately for moved and original entries.
#[derive(Debug, Default)]
pub struct Runs {
    last: HashMap<(StreamId, bool), u32>,
}

impl Runs {
    /// Indexes a row whose payload starts at `at`. Returns its run, like `SegmentIndex::push`.
    pub fn push(&mut self, index: &mut SegmentIndex, row: &Row, at: u32) -> u32 {
        if row.kind == Kind::Truncate {
            for is_moved in [false, true] {
                if let Some(last) = self.last.get_mut(&(row.stream, is_moved)) {
                    *last = if is_planted("run not shortened") {
                        NONE
                    } else {
                        index.truncate(*last, row.first)
                    };
                }
            }
        }
        let key = (row.stream, row.kind == Kind::Moved);
        let before = self.last.get(&key).copied().unwrap_or(NONE);
        let run = index.push(*row, at, before);
        if run != NONE {
            self.last.insert(key, run);
        }
        run
    }
}
