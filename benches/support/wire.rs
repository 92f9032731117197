//! A minimal blocking Kafka client for the benchmarks.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use thalweg_wire::StrBytes;
use thalweg_wire::client::{self, Message};
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::*;

const WAIT: Duration = Duration::from_secs(60);

/// The version of the probe's Metadata request.
const SMALL_VERSION: i16 = 9;

const PIECE: usize = 64 << 10;

pub struct Wire {
    pub stream: TcpStream,
    sent: i32,
}

pub fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

impl Wire {
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the broker listens");
        stream.set_nodelay(true).expect("a TCP socket");
        stream.set_read_timeout(Some(WAIT)).expect("a TCP socket");
        Self { stream, sent: 0 }
    }

    pub fn frame<R: Message>(&mut self, request: &R, version: i16) -> Bytes {
        self.sent += 1;
        client::encode(request, version, self.sent, "stalls").expect("it encodes")
    }

    /// Sends `bytes` in chunks. With `PREEMPT_NONE`, one call for 100 MiB would occupy the probe
    /// client's core for 50 ms.
    pub fn send_bytes(&mut self, bytes: &[u8]) {
        for piece in bytes.chunks(PIECE) {
            self.stream.write_all(piece).expect("the broker reads");
        }
    }

    pub fn send<R: Message>(&mut self, request: &R, version: i16) {
        let frame = self.frame(request, version);
        self.stream.write_all(&frame).expect("the broker reads");
    }

    /// Reads the next response, without its length prefix.
    pub fn receive(&mut self) -> Bytes {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).expect("a reply");
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame).expect("a whole reply");
        Bytes::from(frame)
    }

    pub fn call<R: Message>(&mut self, request: &R, version: i16) -> R::Response {
        self.send(request, version);
        let frame = self.receive();
        client::decode::<R>(version, frame).expect("its reply").1
    }

    pub fn create(&mut self, name: &str, partitions: i32) {
        self.create_with(name, partitions, &[]);
    }

    pub fn create_with(&mut self, name: &str, partitions: i32, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(key, value)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_string((*key).to_owned()))
                .with_value(Some(StrBytes::from_string((*value).to_owned())))
        });
        let topic = CreatableTopic::default()
            .with_name(topic_name(name))
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(60_000);
        let reply = self.call(&request, 7);
        assert_eq!(reply.topics[0].error_code, 0, "{reply:?}");
    }

    pub fn delete(&mut self, name: &str) {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![topic_name(name)])
            .with_timeout_ms(60_000);
        let reply = self.call(&request, 5);
        assert_eq!(reply.responses[0].error_code, 0, "{reply:?}");
    }

    /// Sends a Metadata request for one topic.
    pub fn send_small(&mut self, topic: &str) {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        self.send(&request, SMALL_VERSION);
    }

    /// Asserts that the response to `send_small` lists one partition.
    pub fn check_small(frame: Bytes) {
        let reply = client::decode::<MetadataRequest>(SMALL_VERSION, frame);
        let (_, reply) = reply.expect("its reply");
        assert_eq!(reply.topics[0].partitions.len(), 1, "{reply:?}");
    }
}
