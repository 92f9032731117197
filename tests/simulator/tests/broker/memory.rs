//! The limits that a small memory budget sets on ShareFetch and on the state of clients.

use super::shares::{ACCEPT, Member};
use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::create_topics_request::CreatableTopicConfig;
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;

/// Returns the reserved response memory, and the number of waits for it that have expired.
fn response_memory(broker: &Broker) -> (u64, u64) {
    let machine = broker.world.machine(ShardId(0)).expect("it is up");
    let memory = &machine.parts().clients.connections.reply_memory;
    (memory.reserved(), memory.expired_waits)
}

#[test]
fn share_fetches_wait_for_response_memory_and_their_acknowledgements_do_not() {
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(8));
    broker.create_topic_with("t", 1, &[("max.message.bytes", "2100000")]);
    let (writer, mut honest) = (broker.connect(), Member::join(&mut broker, "honest"));
    assert!(honest.values(&mut broker, &[]).is_empty());
    for _ in 0..24 {
        broker.produce(writer, "t", 0, &vec![7; 2_000_000]);
    }
    assert_eq!(honest.values(&mut broker, &[]).len(), 1);
    for _ in 0..20 {
        let mut stalled = Member::join(&mut broker, "stalled");
        broker.world.stall(stalled.socket, true);
        broker.send(stalled.socket, &stalled.reader.fetch(500, &[]), 1);
    }

    broker.advance(Span::millis(700));

    let (reserved, expired_waits) = response_memory(&broker);
    assert!(reserved < ByteCount::mib(15).0, "they hold {reserved}");
    assert!(expired_waits > 0);
    let began = broker.world.now();
    assert!(honest.values(&mut broker, &[(0, 0, ACCEPT)]).is_empty());
    assert!(broker.world.now().since(began) < Span::millis(100));
    broker.advance(Span::seconds(2));
    assert_eq!(honest.values(&mut broker, &[]).len(), 1);
    broker.advance(Span::seconds(130));
    assert_eq!(response_memory(&broker).0, 0);
}

#[test]
fn a_verification_gets_an_error_where_a_consumer_gets_no_records_for_lack_of_memory() {
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(8));
    broker.create_topic_with("t", 1, &[("max.message.bytes", "2100000")]);
    let (socket, fetch) = (broker.connect(), fetch_of(&[("t", 0, 0)], 0, 0));
    broker.produce(socket, "t", 0, &vec![7; 2_000_000]);
    for _ in 0..20 {
        let stalled = broker.connect();
        broker.world.stall(stalled, true);
        broker.send(stalled, &fetch, 12);
    }
    broker.advance(Span::millis(100));

    let codes = [-1, DEBUGGING_REPLICA_ID].map(|id| {
        let response = broker.call(socket, &fetch.clone().with_replica_id(id.into()), 12);
        let data = &response.responses[0].partitions[0];
        assert!(values_in(data.records.as_ref()).is_empty());
        data.error_code
    });

    assert_eq!(codes, [0, ErrorCode::OffsetNotAvailable.code()]);
}

#[test]
fn a_share_session_beyond_the_limit_is_refused_until_another_ends() {
    let mut broker = Broker::start_with(1, |config| config.defaults.memory.share_partitions = 3);
    broker.create_topic("t", 1);
    let mut first = Member::join(&mut broker, "first");
    let mut second = Member::join(&mut broker, "second");
    first.values(&mut broker, &[]);
    let opening = second.reader.fetch(0, &[]);

    let refused = broker.call(second.socket, &opening, 1);

    let limit_reached = ErrorCode::ShareSessionLimitReached.code();
    assert_eq!(refused.error_code, limit_reached);
    first.values(&mut broker, &[]);
    broker.world.finish_sending(first.socket);
    broker.advance(Span::seconds(1));
    assert_eq!(broker.call(second.socket, &opening, 1).error_code, 0);
}

#[test]
fn topics_beyond_the_memory_are_refused_by_each_request_that_creates_them() {
    // Two topics of two partitions take 16 KiB.
    let limit = |config: &mut ShardConfig| config.defaults.memory.topics = ByteCount::kib(17);
    let mut broker = Broker::start_with(1, limit);
    let socket = broker.connect();
    let topics = ["a", "b", "c"].map(|topic| {
        let topic = CreatableTopic::default().with_name(name(topic));
        topic.with_num_partitions(2).with_replication_factor(1)
    });
    let create = CreateTopicsRequest::default().with_topics(topics.to_vec());
    let more = CreatePartitionsTopic::default().with_name(name("a"));
    let more = more.with_count(3).with_assignments(None);
    let grow = CreatePartitionsRequest::default().with_topics(vec![more]);
    let unknown = MetadataRequestTopic::default().with_name(Some(name("d")));
    let auto_create = MetadataRequest::default().with_topics(Some(vec![unknown]));

    let created = broker.call(socket, &create, 5).topics;
    let grown = broker.call(socket, &grow, 2).results;
    let listed = broker.call(socket, &auto_create, 9).topics;

    let refused = ErrorCode::PolicyViolation.code();
    let errors = Vec::from_iter(created.iter().map(|it| it.error_code));
    assert_eq!(errors, [0, 0, refused]);
    assert_eq!(grown[0].error_code, refused);
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    assert_eq!(listed[0].error_code, unknown);
}

#[test]
fn pipelined_requests_for_topics_and_configs_share_the_free_memory() {
    let mut broker = Broker::start_with(1, |config| {
        config.defaults.memory.topics = ByteCount::kib(9);
        config.defaults.memory.configs = ByteCount::kib(2);
    });
    let (creator, editor) = (broker.connect(), broker.connect());

    for subject in ["a", "a", "b"] {
        let topic = CreatableTopic::default().with_name(name(subject));
        let topic = topic.with_num_partitions(2).with_replication_factor(1);
        let request = CreateTopicsRequest::default().with_topics(vec![topic]);
        broker.send(creator, &request, 2);
    }
    for group in ["a", "b"] {
        let config = AlterableConfig::default().with_name(text("share.auto.offset.reset"));
        let resource = AlterConfigsResource::default()
            .with_resource_type(32)
            .with_resource_name(text(group))
            .with_configs(vec![config.with_value(Some(text("earliest")))]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        broker.send(editor, &request, 1);
    }

    for expected in [
        ErrorCode::None,
        ErrorCode::TopicAlreadyExists,
        ErrorCode::PolicyViolation,
    ] {
        let (_, response) = broker.reply::<CreateTopicsRequest>(creator, 2);
        assert_eq!(response.topics[0].error_code, expected.code());
    }
    for expected in [ErrorCode::None, ErrorCode::InvalidRequest] {
        let (_, response) = broker.reply::<IncrementalAlterConfigsRequest>(editor, 1);
        assert_eq!(response.responses[0].error_code, expected.code());
    }
}

#[test]
fn configs_of_further_groups_beyond_the_memory_are_refused_and_existing_ones_change() {
    let mut broker = Broker::start_with(1, |config| {
        config.defaults.memory.configs = ByteCount::kib(3)
    });
    let socket = broker.connect();

    for value in ["earliest", "latest"] {
        let config = AlterableConfig::default().with_name(text("share.auto.offset.reset"));
        let resource = AlterConfigsResource::default()
            .with_resource_type(32)
            .with_configs(vec![config.with_value(Some(text(value)))]);
        let groups = ["a", "b", "c"].map(|it| resource.clone().with_resource_name(text(it)));
        let request = IncrementalAlterConfigsRequest::default().with_resources(groups.to_vec());
        let responses = broker.call(socket, &request, 1).responses;

        let errors = Vec::from_iter(responses.iter().map(|it| it.error_code));
        assert_eq!(errors, [0, 0, ErrorCode::InvalidRequest.code()]);
    }
}

#[test]
fn long_topic_configs_beyond_the_memory_are_refused_until_others_shrink() {
    const KEY: &str = "leader.replication.throttled.replicas";
    let limit = |config: &mut ShardConfig| config.defaults.memory.configs = ByteCount::kib(30);
    let mut broker = Broker::start_with(1, limit);
    let long = vec!["0:1"; 5_000].join(",");
    broker.create_topic_with("a", 1, &[(KEY, &long)]);
    broker.create_topic("b", 1);
    let socket = broker.connect();
    let config = CreatableTopicConfig::default().with_name(text(KEY));
    let topic = CreatableTopic::default()
        .with_name(name("c"))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(vec![config.with_value(Some(text(&long)))]);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]);
    let refused = ErrorCode::InvalidRequest.code();

    assert_eq!(
        broker.call(socket, &create, 5).topics[0].error_code,
        refused
    );
    for (topic, key, value, expected) in [
        ("b", KEY, long.as_str(), refused),
        ("b", "retention.ms", "1000", 0),
        ("a", KEY, "*", 0),
        ("b", KEY, long.as_str(), 0),
    ] {
        let config = AlterableConfig::default().with_name(text(key));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(topic))
            .with_configs(vec![config.with_value(Some(text(value)))]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let responses = broker.call(socket, &request, 1).responses;

        assert_eq!(responses[0].error_code, expected, "{key} of {topic}");
    }
}
