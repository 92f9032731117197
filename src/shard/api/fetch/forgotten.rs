//! The partitions that a fetch session has forgotten, but whose records still end its wait.
//!
//! Java's consumer before 4.0 (KAFKA-17182) sends its next fetch while the application still works
//! on the last response, and leaves the partitions of that response out. It cannot ask for them
//! again until this fetch is answered. If a producer without keys writes only to those partitions,
//! the fetch would wait for all of `fetch.max.wait.ms`, although records are ready.
//!
//! So the owner's watch of a forgotten partition stays. Once that partition has records, a fetch
//! that would wait gets an empty response, and the client asks again. This happens once for each
//! time that a partition is forgotten, so a paused consumer never gets into a loop.

use std::collections::VecDeque;

use thalweg_base::ShardId;
use thalweg_journal::StreamId;

/// A session keeps this many. A consumer that has left out more has enough work in its buffer.
const PARTITIONS_MAX: usize = 64;

/// The shard and the stream that a partition was last read from.
pub type Location = (ShardId, StreamId);

/// The forgotten partitions of one session, oldest first.
#[derive(Debug, Default)]
pub struct ForgottenPartitions(VecDeque<Forgotten>);

#[derive(Debug)]
struct Forgotten {
    location: Location,
    /// Whether the partition has records that the client was not sent.
    has_records: bool,
}

impl ForgottenPartitions {
    /// Adds a partition. Returns the one that it displaces, whose watch the caller must end.
    pub fn add(&mut self, location: Location, has_records: bool) -> Option<Location> {
        let is_full = self.0.len() >= PARTITIONS_MAX;
        let displaced = self.0.pop_front_if(|_| is_full);
        self.0.push_back(Forgotten {
            location,
            has_records,
        });
        displaced.map(|it| it.location)
    }

    /// Removes a partition that the session reads again.
    pub fn remove(&mut self, location: Location) {
        if let Some(index) = self.0.iter().position(|it| it.location == location) {
            self.0.remove(index);
        }
    }

    pub fn on_changed(&mut self, location: Location) {
        if let Some(found) = self.0.iter_mut().find(|it| it.location == location) {
            found.has_records = true;
        }
    }

    /// Removes the partitions that have records, and returns them. The caller must end their
    /// watches.
    pub fn take_ready(&mut self) -> Vec<Location> {
        let ready = self.0.iter().filter(|it| it.has_records);
        let ready = Vec::from_iter(ready.map(|it| it.location));
        self.0.retain(|it| !it.has_records);
        ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(stream: usize) -> Location {
        (ShardId(1), StreamId(stream as u64))
    }

    #[test]
    fn a_partition_is_ready_once_and_not_after_it_is_read_again() {
        let mut forgotten = ForgottenPartitions::default();
        (0..4).for_each(|it| _ = forgotten.add(location(it), it == 0));

        forgotten.remove(location(2));
        (1..3).for_each(|it| forgotten.on_changed(location(it)));

        assert_eq!(forgotten.take_ready(), [location(0), location(1)]);
        forgotten.on_changed(location(1));
        assert_eq!(forgotten.take_ready(), []);
    }

    #[test]
    fn the_oldest_partition_is_displaced_at_the_limit() {
        let mut forgotten = ForgottenPartitions::default();

        let displaced = (0..PARTITIONS_MAX + 2).filter_map(|it| forgotten.add(location(it), true));

        assert_eq!(Vec::from_iter(displaced), [location(0), location(1)]);
        assert_eq!(forgotten.take_ready().len(), PARTITIONS_MAX);
    }
}
