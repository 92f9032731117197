//! Records of injected corruption, so that a checker can excuse its effects.

use std::ops::Range;

use bytes::Bytes;

use super::file::SimFile;
use crate::disk::FileId;
use thalweg_base::Position;

/// An injected corruption of stored bytes.
#[derive(Clone, Debug)]
pub struct Corruption {
    pub file: FileId,
    /// The corrupted byte range.
    pub range: Range<u64>,
    /// For a misdirected write, its intended position and its data.
    pub strayed: Option<(Position, Bytes)>,
    before: SimFile,
}

impl Corruption {
    /// Records a corruption, before it is applied to `known`.
    pub(super) fn of(known: &SimFile, file: FileId, range: Range<u64>) -> Self {
        Self {
            file,
            range,
            strayed: None,
            before: known.clone(),
        }
    }

    /// Returns the file's contents before the corruption.
    pub fn image_before(&self) -> Vec<u8> {
        self.before.image()
    }
}
