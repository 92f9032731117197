//! Creates, writes and checks a compacted topic.

use bytes::Bytes;

use super::{Cluster, NODES, create_topic_request};
use crate::broker::{fetch_of, produce_of};
use thalweg_wire::batch::{BatchBuilder, BatchHeader, NewRecord, records};
use thalweg_wire::messages::ProduceResponse;

pub const TOPIC: &str = "latest";
pub const KEYS: usize = 5;

/// Offset and value of a record.
pub type Found = (i64, String);

impl Cluster {
    pub fn leads(&mut self) -> usize {
        let mut found = None;
        self.until("somebody leads", |cluster| {
            let known = (0..NODES).find(|node| cluster.is_up(*node));
            found = known.and_then(|node| cluster.leader(node, TOPIC, 0));
            found.is_some_and(|node| cluster.is_up(node))
        });
        found.expect("a leader")
    }

    pub fn create_compacted(&mut self, retention_ms: &str) {
        self.create_compacted_on(3, retention_ms);
    }

    pub fn create_compacted_on(&mut self, nodes: i16, retention_ms: &str) {
        let configs = [
            ("cleanup.policy", "compact"),
            ("max.compaction.lag.ms", "1000"),
            ("delete.retention.ms", retention_ms),
        ];
        let mut request = create_topic_request(TOPIC, 1, &configs);
        request.topics[0].replication_factor = nodes;
        let created = self.call(0, &request, 7);
        assert_eq!(created.topics[0].error_code, 0);
    }

    /// Wipes each follower and lets it catch up, then kills the leader.
    pub fn replace_all(&mut self) {
        let leader = self.leads();
        for victim in (0..NODES).filter(|node| *node != leader) {
            self.kill(victim);
            self.wipe(victim);
            self.boot(victim);
            self.until("the replica has caught up", Cluster::is_healthy);
        }
        self.kill(leader);
    }

    /// Produces a batch, and returns its base offset.
    pub fn send(&mut self, batch: &Bytes) -> i64 {
        let leader = self.leads();
        let request = produce_of(TOPIC, 0, -1, batch.clone());
        let reply: ProduceResponse = self.call(leader, &request, 9);
        let part = &reply.responses[0].partition_responses[0];
        assert_eq!(part.error_code, 0, "{part:?}");
        part.base_offset
    }

    pub fn write(&mut self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            let key = format!("key {}", number % KEYS);
            self.write_one(&key, Some(&number.to_string()));
        }
    }

    /// Produces one record, which is a tombstone if `value` is `None`.
    pub fn write_one(&mut self, key: &str, value: Option<&str>) {
        let record = NewRecord {
            timestamp: 1_000,
            key: Some(key.as_bytes()),
            value: value.map(str::as_bytes),
            headers: &[],
        };
        self.send(&BatchBuilder::new().record(record).build());
    }

    #[track_caller]
    pub fn check_one_record_per_key(&mut self) {
        let stream = self.place(TOPIC, 0).stream;
        for node in 0..NODES {
            assert_eq!(self.values_on_disk(node, stream).len(), KEYS, "node {node}");
        }
    }

    /// Consumes the whole partition from its leader.
    pub fn consume(&mut self) -> Vec<Found> {
        let leader = self.leads();
        let (mut found, mut from) = (Vec::new(), 0);
        loop {
            let reply = self.call(leader, &fetch_of(&[(TOPIC, 0, from)], 0, 0), 11);
            let part = &reply.responses[0].partitions[0];
            assert_eq!(part.error_code, 0, "from {from}");
            let mut rest = part.records.clone().unwrap_or_default();
            if rest.is_empty() {
                assert_eq!(from, part.high_watermark, "a consumer gets to the end");
                return found;
            }
            while !rest.is_empty() {
                let header = BatchHeader::parse(&rest).expect("a header");
                let batch = rest.split_to(header.size().expect("a size"));
                for record in records(&batch, 1 << 20).expect("a batch") {
                    let record = record.expect("a whole record");
                    let value = record.value.unwrap_or_default();
                    found.push((record.offset, String::from_utf8_lossy(&value).into_owned()));
                }
                from = header.last_offset() + 1;
            }
        }
    }
}
