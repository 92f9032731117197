//! A consumer whose responses pass the interface of the partition's leader.

use super::load::TOPIC;
use simulator::broker::fetch_of;
use simulator::cluster::{ClientSocket, Cluster, Reply, SentRequest};
use thalweg_base::{Span, Ticks};
use thalweg_wire::messages::FetchRequest;

const FETCH_BYTES: i32 = 128 << 10;
const FETCH_WAIT_MS: i32 = 100;
/// The time that a consumer takes for a response, and its wait after an error.
const PAUSE: Span = Span::millis(10);
/// The size of a batch's offset and length, which the length does not count.
const BATCH_PREFIX_BYTES: usize = 12;

pub struct Consumer {
    pub partition: i32,
    /// Whether it starts again when it has reached the end, instead of waiting for new records.
    replays: bool,
    offset: i64,
    connection: Option<ClientSocket>,
    in_flight: Option<SentRequest>,
    fetch_at: Ticks,
    pub fetched_bytes: usize,
}

/// Returns the number of batches, each of which has one record.
fn count_batches(mut bytes: &[u8]) -> i64 {
    let mut count = 0;
    while let Some([.., a, b, c, d]) = bytes.first_chunk::<BATCH_PREFIX_BYTES>()
        && let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize
        && let Some(rest) = bytes.get(BATCH_PREFIX_BYTES + length..)
    {
        (bytes, count) = (rest, count + 1);
    }
    count
}

impl Consumer {
    pub fn new(partition: i32, offset: i64, replays: bool) -> Self {
        Self {
            partition,
            replays,
            offset,
            connection: None,
            in_flight: None,
            fetch_at: Ticks(0),
            fetched_bytes: 0,
        }
    }

    pub fn step(&mut self, cluster: &mut Cluster, leader: Option<usize>) {
        if let Some(sent) = self.in_flight {
            return self.receive(cluster, sent);
        }
        let Some(leader) = leader.filter(|_| cluster.net.now() >= self.fetch_at) else {
            return;
        };
        let mut request = fetch_of(&[(TOPIC, self.partition, self.offset)], FETCH_WAIT_MS, 1);
        request.topics[0].partitions[0].partition_max_bytes = FETCH_BYTES;
        self.in_flight = match self.connection {
            Some(end) => Some(cluster.send_on(end, &request, 11)),
            None => cluster.send_request(leader, &request, 11),
        };
        self.connection = self.in_flight.map(|it| it.end);
    }

    fn receive(&mut self, cluster: &mut Cluster, sent: SentRequest) {
        let part = match cluster.reply::<FetchRequest>(sent) {
            Reply::Pending => return,
            Reply::Received(mut it) => it.responses.pop().and_then(|mut it| it.partitions.pop()),
            Reply::Lost => None,
        };
        let ((node, _), now) = (sent.end, cluster.net.now());
        (self.in_flight, self.fetch_at) = (None, now + PAUSE);
        let Some(part) = part.filter(|it| it.error_code == 0) else {
            self.connection = None;
            return cluster.disconnect(sent.end);
        };
        let records = part.records.unwrap_or_default();
        self.fetched_bytes += records.len();
        self.offset += count_batches(&records);
        if self.replays && self.offset >= part.high_watermark {
            self.offset = 0;
        }
        if let Some(interface) = cluster.net.interfaces.get_mut(&node) {
            self.fetch_at = self.fetch_at.max(interface.send(records.len(), now));
        }
    }
}
