//! The memory of responses other than those to fetches.

use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::describe_configs_request::DescribeConfigsResource;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;

/// Starts a broker whose responses may take 3 MiB.
fn small_broker() -> Broker {
    let mut broker = Broker::start_with(1, |config| config.request_memory = ByteCount::mib(2));
    broker.create_topic("wide", 2_000);
    broker.create_topic("t", 1);
    broker
}

/// Returns the reserved memory of responses and of requests.
fn reserved(broker: &Broker) -> (ByteCount, ByteCount) {
    let machine = broker.world.machine(ShardId(0)).expect("it is up");
    let connections = &machine.parts().clients.connections;
    let (responses, requests) = (&connections.reply_memory, &connections.request_memory);
    (
        ByteCount(responses.reserved()),
        ByteCount(requests.reserved()),
    )
}

/// Describes the configs of `count` groups, with their documentation.
fn describe_groups(count: usize) -> DescribeConfigsRequest {
    let resources = (0..count).map(|number| {
        DescribeConfigsResource::default()
            .with_resource_type(32)
            .with_resource_name(text(&format!("group-{number}")))
            .with_configuration_keys(None)
    });
    let request = DescribeConfigsRequest::default().with_include_documentation(true);
    request.with_resources(resources.collect())
}

fn metadata_of(topic: &str) -> MetadataRequest {
    let topic = MetadataRequestTopic::default().with_name(Some(name(topic)));
    MetadataRequest::default().with_topics(Some(vec![topic]))
}

/// Opens `count` connections that each send a request `times` times and read nothing.
fn stall<R: Message>(
    broker: &mut Broker,
    count: usize,
    (request, version): (&R, i16),
    times: usize,
) {
    let frame = client::encode(request, version, 1, "stalled").expect("it encodes");
    for _ in 0..count {
        let socket = broker.connect();
        broker.world.stall(socket, true);
        broker.world.send(socket, frame.repeat(times).into());
    }
}

/// Checks that stalled clients stay within the budget, delay no producer, and are closed.
fn check_stalled<R: Message>(request: (&R, i16), times: usize) {
    let mut broker = small_broker();
    let (writer, admin) = (broker.connect(), broker.connect());
    stall(&mut broker, 12, request, times);

    broker.advance(Span::millis(1_500));

    let (responses, _) = reserved(&broker);
    let full = ByteCount::mib(3)..ByteCount::mib(5);
    assert!(full.contains(&responses), "they hold {responses}");
    let began = broker.world.now();
    assert_eq!(broker.call(writer, &metadata_of("t"), 9).topics.len(), 1);
    assert_eq!(broker.produce(writer, "t", 0, &[7; 500_000]).error_code, 0);
    broker.call(writer, &HeartbeatRequest::default(), 4);
    assert!(broker.world.now().since(began) < Span::millis(200));
    assert_eq!(broker.call(admin, &describe_groups(4), 4).results.len(), 4);
    assert!(!broker.closed.is_empty());
    broker.advance(Span::seconds(130));
    assert_eq!(reserved(&broker).0, ByteCount(0));
}

#[test]
fn unread_configs_stay_within_the_budget() {
    check_stalled((&describe_groups(200), 4), 8);
}

#[test]
fn unread_metadata_of_all_topics_stays_within_the_budget() {
    check_stalled((&MetadataRequest::default().with_topics(None), 9), 80);
}

#[test]
fn unread_responses_that_other_shards_assemble_stay_within_the_budget() {
    check_stalled(
        (&DescribeLogDirsRequest::default().with_topics(None), 4),
        80,
    );
}

#[test]
fn unread_small_responses_stay_within_the_budget() {
    check_stalled((&describe_groups(3), 4), 400);
}

#[test]
fn clients_that_read_get_all_their_large_responses_in_order() {
    let mut broker = small_broker();
    let sockets: Vec<SocketId> = (0..20).map(|_| broker.connect()).collect();
    let mut sent = Vec::new();
    for socket in &sockets {
        sent.push((*socket, broker.send(*socket, &describe_groups(200), 4)));
        sent.push((*socket, broker.send(*socket, &metadata_of("wide"), 9)));
        sent.push((*socket, broker.send(*socket, &metadata_of("t"), 9)));
    }

    for (socket, id) in sent {
        let frame = broker.frame_within(socket, TIMEOUT).expect("a response");
        assert_eq!(client::correlation_id(&frame), Some(id));
    }

    broker.advance(Span::seconds(1));
    assert_eq!(reserved(&broker), (ByteCount(0), ByteCount(0)));
}

#[test]
fn held_requests_leave_half_of_the_request_memory_to_producers() {
    let mut broker = small_broker();
    stall(&mut broker, 200, (&describe_groups(900), 4), 1);

    broker.advance(Span::seconds(1));

    let (_, requests) = reserved(&broker);
    assert!(requests <= ByteCount::mib(1), "they hold {requests}");
    let writer = broker.connect();
    assert_eq!(broker.produce(writer, "t", 0, &[7; 500_000]).error_code, 0);
}

#[test]
fn resources_beyond_the_size_of_a_response_get_an_error_in_every_version() {
    let mut broker = small_broker();
    let socket = broker.connect();
    for version in 1..=4 {
        let request = describe_groups(5_000).with_include_documentation(version >= 3);

        let results = broker.call(socket, &request, version).results;

        let errors = (results[0].error_code, results[4_999].error_code);
        assert_eq!(errors, (0, ErrorCode::InvalidRequest.code()), "{version}");
    }
}
