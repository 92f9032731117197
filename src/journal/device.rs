//! What a journal shares with the others on its device.

use thalweg_base::Ticks;

use super::journal::Journal;
use super::requests::Reader;
use super::sharing::writers::{FastestWrite, WriterCount};

impl Journal {
    /// Shares the operations per second and the background I/O of a device among its shards,
    /// which all pass the same number as `device`. Call before the first turn.
    pub fn share_device(&mut self, device: usize) {
        self.writer.pacer.writers = WriterCount::new(self.writer.pool.counters(), device);
        self.writer.pacer.fastest = FastestWrite::new(self.writer.pool.counters(), device);
        self.writer.scheduler.share_device(device);
    }

    /// Sets the budget of small write groups per second for all shards of the device together.
    pub fn limit_flushes(&mut self, per_second: Option<u64>) {
        self.writer.pacer.budget.device_rate = per_second;
    }

    /// Returns the bytes that were read from the device for consumers and for other replicas.
    pub fn served_bytes(&self) -> u64 {
        let counts = &self.writer.scheduler.read_counts;
        let readers = [Reader::Fetch, Reader::CatchUp, Reader::Move];
        readers.iter().map(|it| counts[*it as usize].bytes).sum()
    }

    /// Returns whether any shard of the device has just written a group.
    pub fn has_producers(&self, now: Ticks) -> bool {
        self.writer.scheduler.device.has_producers(now)
    }
}
