use super::*;
use crate::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use crate::messages::{ProduceRequest, ProduceResponse, TopicName};
use crate::{ApiKey, StrBytes, client};

const APPENDED: PartitionReply<'static> = PartitionReply {
    index: 2,
    error: ErrorCode::None,
    base_offset: 1 << 40,
    log_append_time: 1_760_000_000_000,
    log_start_offset: 7,
    blamed_record: None,
    message: None,
};

const REFUSED: PartitionReply<'static> = PartitionReply {
    index: 3,
    error: ErrorCode::InvalidRecord,
    base_offset: -1,
    log_append_time: -1,
    log_start_offset: -1,
    blamed_record: Some(5),
    message: Some("no key"),
};

type Topics = [(&'static str, Vec<PartitionReply<'static>>)];

/// Builds the equivalent `kafka-protocol` response.
fn response(topics: &Topics) -> ProduceResponse {
    let partition = |of: &PartitionReply<'static>| {
        let message = of.message.map(StrBytes::from_static_str);
        let blamed = of.blamed_record.map(|record| {
            BatchIndexAndErrorMessage::default()
                .with_batch_index(record as i32)
                .with_batch_index_error_message(message.clone())
        });
        PartitionProduceResponse::default()
            .with_index(of.index)
            .with_error_code(of.error.code())
            .with_base_offset(of.base_offset)
            .with_log_append_time_ms(of.log_append_time)
            .with_log_start_offset(of.log_start_offset)
            .with_record_errors(blamed.into_iter().collect())
            .with_error_message(message)
    };
    let topics = topics.iter().map(|(name, partitions)| {
        TopicProduceResponse::default()
            .with_name(TopicName(StrBytes::from_static_str(name)))
            .with_topic_id(uuid::Uuid::from_bytes([9; 16]))
            .with_partition_responses(partitions.iter().map(partition).collect())
    });
    ProduceResponse::default().with_responses(topics.collect())
}

fn check(topics: &Topics) {
    for version in 3..=13 {
        let to = ReplyTo {
            api: ApiKey::Produce,
            version,
            correlation_id: 42,
        };
        let replies = topics.iter().map(|(name, partitions)| TopicReply {
            name,
            id: [9; 16],
            partitions: partitions.iter().copied(),
        });

        let frame = encode(to, replies).unwrap();

        let expected = reply::encode(to, &response(topics)).unwrap();
        assert_eq!(frame, expected, "version {version}");
        let (id, back) = client::decode::<ProduceRequest>(version, frame.slice(4..)).unwrap();
        assert_eq!((id, back.responses.len()), (42, topics.len()));
    }
}

#[test]
fn every_version_matches_kafka_protocol_byte_for_byte() {
    check(&[("events", vec![APPENDED])]);
    check(&[]);
    check(&[
        ("events", vec![REFUSED, APPENDED]),
        ("none", vec![]),
        ("many", vec![APPENDED; 200]),
    ]);
}

#[test]
fn a_name_too_long_for_its_version_is_unencodable() {
    let name = "n".repeat(1 << 15);
    for (version, is_reply) in [(8, false), (9, true)] {
        let to = ReplyTo {
            api: ApiKey::Produce,
            version,
            correlation_id: 42,
        };
        let topic = TopicReply {
            name: &name,
            id: [9; 16],
            partitions: [APPENDED].into_iter(),
        };

        let frame = encode(to, [topic].into_iter());

        assert_eq!(frame.is_ok(), is_reply, "version {version}");
    }
}
