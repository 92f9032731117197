//! Sends mirror appends to a single node, and reads what it has stored.

use super::transactions::committed;
use super::*;
use crate::clients::copied::*;
use crate::clients::fetched::{self, Offsets};
use thalweg_wire::mirror::MirrorAppend;

impl Broker {
    /// Sends a mirror append to "t"-0, and returns the error code and the offset.
    pub fn mirror(&mut self, append: MirrorAppend, batches: &[Bytes]) -> (i16, i64) {
        let socket = self.connect();
        outcome(&self.call(socket, &append_of("t", append, batches), 9))
    }

    pub fn copy(&mut self, expected_end: i64, batches: &[Bytes]) -> (i16, i64) {
        self.mirror(MirrorAppend::new(expected_end, -1), batches)
    }

    pub fn lose_power(&mut self) {
        self.world.crash(true);
        self.boot(usize::from(self.shards));
    }

    /// Returns what a `read_committed` consumer of "t"-0 gets, as `offset:value`.
    pub fn read_committed(&mut self, mut from: i64) -> Vec<String> {
        let mut found = Vec::new();
        loop {
            let data = committed(self, 0, from);
            assert_eq!(data.error_code, 0, "from {from}");
            let fetched = fetched::read(&data, from, Offsets::WithGaps).unwrap();
            if fetched.next == from {
                return found;
            }
            let records = fetched.records.iter();
            for record in records.filter(|it| !it.is_aborted && it.offset >= from) {
                let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
                found.push(format!("{}:{value}", record.offset));
            }
            from = fetched.next;
        }
    }

    /// Returns the log start, the last stable offset and the high watermark of "t"-0.
    pub fn mirrored_offsets(&mut self) -> [i64; 3] {
        let shard = self.world.machine(ShardId::ZERO).expect("it is up");
        let place = shard.known_metadata().and_then(|it| it.partition("t", 0));
        let place = place.expect("the topic exists");
        let owner = self.world.machine(place.shard).unwrap().parts().replicas;
        let facts = owner
            .partitions
            .facts(&owner.journal, place.stream)
            .unwrap();
        [
            facts.log_start.0,
            facts.stable_end.0,
            facts.high_watermark.0,
        ]
    }
}
