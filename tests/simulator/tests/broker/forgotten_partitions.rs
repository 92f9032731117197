//! A fetch that has just dropped a partition from its session, as those of Java before 4.0 do.

use super::sessions::{Client, all};
use super::*;
use thalweg_wire::messages::fetch_request::ForgottenTopic;

const WAIT_MS: i32 = 20_000;
const SOON: Span = Span::millis(200);

/// A consumer of four partitions, two on the shard of its connection and two on the other.
struct Consumer {
    broker: Broker,
    client: Client,
    writer: SocketId,
}

impl Consumer {
    fn start() -> Self {
        let mut broker = Broker::start(2);
        broker.create_topic("t", 4);
        let (client, _) = Client::open(&mut broker, &all(4));
        let writer = broker.connect_to(1);
        Self {
            broker,
            client,
            writer,
        }
    }

    fn produce(&mut self, partition: i32) {
        self.broker.produce(self.writer, "t", partition, b"news");
    }

    fn fetch_without(&mut self, partitions: &[i32], min_bytes: i32) {
        let topic = ForgottenTopic::default().with_topic(name("t"));
        let request = (self.client.request(&[], WAIT_MS))
            .with_min_bytes(min_bytes)
            .with_forgotten_topics_data(vec![topic.with_partitions(partitions.to_vec())]);
        self.broker.send(self.client.socket, &request, 11);
    }

    /// Returns the number of records in the response, if that comes soon.
    fn receive(&mut self) -> Option<usize> {
        let frame = self.broker.frame_within(self.client.socket, SOON)?;
        let (_, response) = client::decode::<FetchRequest>(11, frame).expect("it decodes");
        assert_eq!(response.error_code, 0);
        let parts = response.responses.iter().flat_map(|it| &it.partitions);
        Some(parts.map(|it| values_in(it.records.as_ref()).len()).sum())
    }
}

#[test]
fn a_fetch_is_answered_when_the_partition_that_it_has_dropped_gets_records() {
    for partition in 0..4 {
        let mut consumer = Consumer::start();
        consumer.fetch_without(&[partition], 1);
        assert_eq!(consumer.receive(), None);

        consumer.produce(partition);

        assert_eq!(consumer.receive(), Some(0));
    }
}

#[test]
fn a_fetch_does_not_wait_if_the_partition_that_it_drops_has_records_already() {
    for (partition, is_cut_off) in [(0, false), (1, false), (0, true), (1, true)] {
        let mut consumer = Consumer::start();
        (0..2).for_each(|_| consumer.produce(partition));
        if is_cut_off {
            let request = consumer.client.request(&[], WAIT_MS).with_max_bytes(1);
            consumer.broker.send(consumer.client.socket, &request, 11);
            assert_eq!(consumer.receive(), Some(1));
        }

        consumer.fetch_without(&[partition], 1);

        assert_eq!(consumer.receive(), Some(0));
    }
}

#[test]
fn a_fetch_waits_if_the_partition_that_it_drops_was_sent_whole() {
    let mut consumer = Consumer::start();
    consumer.produce(1);
    consumer.fetch_without(&[], 1);
    assert_eq!(consumer.receive(), Some(1));

    consumer.fetch_without(&[1], 1);

    assert_eq!(consumer.receive(), None);
}

#[test]
fn a_paused_partition_costs_one_empty_response() {
    for partition in 0..2 {
        let mut consumer = Consumer::start();
        consumer.fetch_without(&[partition], 1);
        let mut responses = 0;

        for _ in 0..20 {
            consumer.produce(partition);
            if consumer.receive().is_some() {
                responses += 1;
                consumer.fetch_without(&[], 1);
            }
        }

        assert_eq!(responses, 1);
    }
}

#[test]
fn a_fetch_that_waits_for_more_bytes_ignores_the_partition_that_it_has_dropped() {
    let mut consumer = Consumer::start();
    consumer.fetch_without(&[1], 2);

    consumer.produce(1);

    assert_eq!(consumer.receive(), None);
}
