//! The simulated `FileId::WRITE_BUFFER`: a file in the page cache that is never flushed.

use super::file::SECTOR_BYTES;
use thalweg_base::Position;
use thalweg_base::random::Random;

/// The kernel writes the file back before one write in this many.
const WRITES_PER_WRITEBACK: u64 = 50;

#[derive(Clone, Debug)]
pub(super) struct CachedFile {
    pub cached: Vec<u8>,
    /// The content at the last writeback.
    stored: Vec<u8>,
    /// How much of the file has ever been written.
    touched: usize,
}

impl CachedFile {
    pub fn zeroed(length: usize) -> Self {
        Self {
            cached: vec![0; length],
            stored: vec![0; length],
            touched: 0,
        }
    }

    pub fn write(&mut self, at: Position, data: &[u8], random: &mut Random) {
        if random.one_in(WRITES_PER_WRITEBACK) {
            self.stored[..self.touched].copy_from_slice(&self.cached[..self.touched]);
        }
        let range = at.0 as usize..at.0 as usize + data.len();
        self.touched = self.touched.max(range.end);
        if range.end > self.cached.len() {
            self.cached.resize(range.end, 0);
            self.stored.resize(range.end, 0);
        }
        self.cached[range].copy_from_slice(data);
    }

    /// Reverts all, half or a few of the sectors to their content at the last writeback.
    pub fn cut_power(&mut self, random: &mut Random) {
        let one_in = [1, 2, 30][random.below(3) as usize];
        let sectors = self.cached[..self.touched].chunks_mut(SECTOR_BYTES as usize);
        for (cached, stored) in sectors.zip(self.stored.chunks(SECTOR_BYTES as usize)) {
            if random.one_in(one_in) {
                cached.copy_from_slice(&stored[..cached.len()]);
            }
        }
        self.stored.clone_from(&self.cached);
    }
}
