//! The memory budget for Fetch replies of one shard.

use thalweg_base::ByteCount;
use thalweg_base::limits::{REPLY_BYTES_MIN, REPLY_MEMORY_SHARE};

/// Bytes of batches that were read for a client and that its socket has not taken yet. The limit is
/// that of requests, `request.memory.bytes`. A slow consumer holds its reply in memory, so a fetch
/// is granted at most a share of what is free: a few slow consumers do not starve the others.
#[derive(Debug)]
pub struct ReplyMemory {
    limit: u64,
    reserved: u64,
}

impl ReplyMemory {
    pub fn new(limit: ByteCount) -> Self {
        Self {
            limit: limit.0,
            reserved: 0,
        }
    }

    /// Returns how many of `wanted` bytes a fetch may reserve. `REPLY_BYTES_MIN` is available even
    /// beyond the limit, so that every consumer makes progress.
    pub fn grant(&self, wanted: usize) -> usize {
        let share = self.limit.saturating_sub(self.reserved) / REPLY_MEMORY_SHARE;
        let share = ByteCount(share).max(REPLY_BYTES_MIN);
        wanted.min(share.as_usize())
    }

    pub fn reserve(&mut self, bytes: usize) {
        self.reserved += bytes as u64;
    }

    pub fn release(&mut self, bytes: usize) {
        assert!(self.reserved >= bytes as u64, "more released than reserved");
        self.reserved -= bytes as u64;
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn reserved(&self) -> u64 {
        self.reserved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_fetches_get_all_they_want_and_many_share_the_rest() {
        let mut memory = ReplyMemory::new(ByteCount::mib(256));
        let wanted = 50 << 20;
        let grants: Vec<usize> = (0..200)
            .map(|_| {
                let grant = memory.grant(wanted);
                memory.reserve(grant);
                grant
            })
            .collect();

        assert_eq!(grants[0], wanted);
        assert!(grants.is_sorted_by(|before, after| before >= after));
        assert_eq!(grants[199], REPLY_BYTES_MIN.as_usize());
        let bound = ByteCount::mib(256).0 + 200 * REPLY_BYTES_MIN.0;
        assert!(memory.reserved() <= bound, "{}", memory.reserved());

        grants.iter().for_each(|grant| memory.release(*grant));
        assert_eq!(memory.grant(wanted), wanted);
        assert_eq!(memory.grant(10), 10);
    }
}
