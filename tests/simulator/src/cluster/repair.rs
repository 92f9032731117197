//! Damages stored batches, and waits for their repair.

use bytes::Bytes;

use super::scripted::TOPIC;
use super::{Cluster, NODES};
use crate::broker::{LEADER_ONLY_FETCH, fetch_of, values_in};
use thalweg_base::{ReadingValue, ShardId, Span};
use thalweg_journal::{Index, StreamId};
use thalweg_runtime::Machine;

impl Cluster {
    pub fn stored_batches(&mut self, node: usize, stream: StreamId) -> Vec<Bytes> {
        self.with_journal(node, |journal, directory| {
            let slices = journal.read_at_boot(directory, stream, Index(0));
            slices.into_iter().flatten().map(|it| it.payload).collect()
        })
    }

    pub fn flip_bit(&mut self, node: usize, needle: &[u8], at: u64) {
        let disk = self.net.world(node).disk(ShardId::ZERO);
        assert!(disk.rot_page_of(needle, at), "node {node} lacks the bytes");
    }

    /// Appends a metadata change. A node that loses a write group header after its last metadata
    /// change discards its metadata, and a majority must not do that at once.
    pub fn write_metadata(&mut self) {
        self.advance(Span::millis(300));
        self.create_topic(0, "later", 1);
        self.advance(Span::millis(300));
    }

    pub fn kill_all(&mut self) {
        (0..NODES).for_each(|node| self.kill(node));
    }

    pub fn boot_all(&mut self) {
        (0..NODES).for_each(|node| self.boot(node));
    }

    pub fn metric_of(&mut self, node: usize, name: &str) -> u64 {
        let mut all = Vec::new();
        let machine = self.net.world(node).machine(ShardId::ZERO);
        machine.iter().for_each(|it| it.readings(&mut all));
        match all.iter().find(|it| it.metric.name == name) {
            Some(reading) => match reading.value {
                ReadingValue::Whole(value) => value,
                _ => panic!("{name} is not a whole number"),
            },
            None => 0,
        }
    }

    pub fn until_repaired(&mut self) {
        self.until_healthy();
        self.advance(Span::seconds(1));
        self.until("no damage is left", |cluster| {
            (0..NODES).all(|node| cluster.metric_of(node, "thalweg_damaged_ranges") == 0)
        });
        self.until_healthy();
        self.advance(Span::millis(200));
    }

    /// Fetches from the leader that `node` reports, and returns the error code and values.
    pub fn fetch_from_leader(&mut self, node: usize, offset: i64) -> Option<(i16, Vec<Vec<u8>>)> {
        let leader = self.leader(node, TOPIC, 0)?;
        let request = fetch_of(&[(TOPIC, 0, offset)], 0, 0);
        let response = self.call_within(Span::seconds(1), leader, &request, LEADER_ONLY_FETCH)?;
        let part = &response.responses[0].partitions[0];
        Some((part.error_code, values_in(part.records.as_ref())))
    }
}
