//! Tests of the log lines and broker configs for transactions, groups and compaction.

use super::configs::{BROKER, SET};
use super::consumer_groups::{heartbeat, join_request};
use super::transactions::{Producer, id, start};
use super::*;
use thalweg_admin::{BrokerConfig, BrokerKey};
use thalweg_runtime::sim::{logged, logged_at};
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::NewRecord;

fn init_producer(broker: &mut Broker, timeout_ms: i32) -> (SocketId, InitProducerIdResponse) {
    let socket = broker.connect();
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(timeout_ms);
    let initialized = call_when_loaded(broker, socket, &request, 4, |it| it.error_code);
    (socket, initialized)
}

#[test]
fn a_long_open_transaction_is_logged_once() {
    let mut broker = start(2);
    let (socket, initialized) = init_producer(&mut broker, 600_000);
    let mut producer = Producer {
        socket,
        id: initialized.producer_id.0,
        epoch: initialized.producer_epoch,
        next: 0,
    };

    let lines = logged(|| {
        assert_eq!(producer.add(&mut broker, &[0, 1]), [0, 0]);
        assert_eq!(producer.send(&mut broker, 0, b"x"), 0);
        broker.advance(Span::seconds(60));
    });

    let matching: Vec<&String> = lines
        .iter()
        .filter(|it| it.contains("long-running transaction"))
        .collect();
    let [matching] = matching[..] else {
        panic!("{lines:#?}")
    };
    for expected in [
        "id=\"tx\"",
        "client=\"test at",
        "partitions=\"t-0, t-1\"",
        "began=2025-10-09T",
    ] {
        assert!(matching.contains(expected), "no {expected}: {matching}");
    }
}

#[test]
fn a_rebalance_is_logged_in_one_line() {
    let mut broker = Broker::start(2);
    groups::find_coordinator(&mut broker);
    broker.create_topic("t", 2);
    let socket = broker.connect();

    let lines = logged(|| {
        assert_eq!(
            heartbeat(&mut broker, socket, &join_request("a")).error_code,
            0
        );
    });

    let matching: Vec<&String> = lines
        .iter()
        .filter(|it| it.contains("rebalanced"))
        .collect();
    let [matching] = matching[..] else {
        panic!("{lines:#?}")
    };
    assert!(
        matching.contains("member 'a' (client 'test' at "),
        "{matching}"
    );
    assert!(
        matching.contains("joined; it has 1 members in generation 1"),
        "{matching}"
    );
}

/// Starts a broker with `__transaction_state`, a short maximum timeout and a short id expiration.
fn start_with_short_timeouts() -> Broker {
    let mut broker = Broker::start_with(1, |config| {
        let mut broker = BrokerConfig::default();
        for (name, value) in [
            ("transaction.max.timeout.ms", "20000"),
            ("transactional.id.expiration.ms", "60000"),
        ] {
            let key = BrokerKey::find(name).expect("a key");
            broker.set(key, value).expect("a value");
        }
        config.apply(Arc::new(broker));
    });
    let socket = broker.connect();
    let request = FindCoordinatorRequest::default()
        .with_key_type(1)
        .with_key(text("tx"));
    assert_eq!(broker.call(socket, &request, 2).error_code, 0);
    broker
}

#[test]
fn a_transaction_timeout_above_the_maximum_is_rejected() {
    let mut broker = start_with_short_timeouts();
    let refused = ErrorCode::InvalidTransactionTimeout.code();

    for (timeout_ms, code) in [(20_001, refused), (0, refused), (20_000, 0)] {
        let (_, initialized) = init_producer(&mut broker, timeout_ms);
        assert_eq!(initialized.error_code, code, "{timeout_ms} ms");
    }
}

#[test]
fn an_idle_transactional_id_expires_after_the_configured_time() {
    let mut broker = start_with_short_timeouts();
    let (socket, initialized) = init_producer(&mut broker, 20_000);
    assert_eq!(initialized.error_code, 0);
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
    let mut found = |span| {
        broker.advance(span);
        broker.call(socket, &request, 0).transaction_states[0].error_code
    };

    assert_eq!(found(Span::seconds(50)), 0);
    let gone = ErrorCode::TransactionalIdNotFound.code();
    assert_eq!(found(Span::seconds(60)), gone);
}

/// Compacts 40,000 keys with this dedupe buffer size, and returns each round's end offset.
fn rounds(memory: &str) -> Vec<u64> {
    let mut broker = Broker::start(1);
    let edits = [("log.cleaner.dedupe.buffer.size", SET, Some(memory))];
    assert_eq!(broker.edit(BROKER, "", &edits), (0, String::new()));
    let configs = [
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "1000"),
    ];
    broker.create_topic_with("t", 1, &configs);
    let socket = broker.connect();
    for number in 0..40_u64 {
        let mut batch = BatchBuilder::new();
        for key in number * 1_000..(number + 1) * 1_000 {
            batch.push(NewRecord {
                timestamp: 1_760_000_000_000,
                key: Some(&key.to_be_bytes()),
                value: Some(b"x"),
                headers: &[],
            });
        }
        let response = broker.call(socket, &produce_of("t", 0, -1, batch.build()), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    let lines = logged_at(tracing::Level::DEBUG, || broker.advance(Span::seconds(60)));

    assert!(
        lines.iter().all(|it| !it.contains(" INFO ")),
        "routine work: {lines:#?}"
    );
    let of_partition = lines.iter().filter(|it| it.contains("partition=\"t-0\""));
    let until = of_partition.filter_map(|it| it.split("until=").nth(1)?.split(' ').next());
    until.map(|it| it.parse().expect("an offset")).collect()
}

#[test]
fn the_dedupe_buffer_size_limits_the_keys_per_compaction_round() {
    assert_eq!(rounds("134217728"), [40_000]);
    assert_eq!(rounds("1048576"), [28_000, 40_000]);
}

#[test]
fn a_request_that_is_too_old_is_logged_with_its_api_its_client_and_the_remedy() {
    let mut broker = Broker::start(1);
    let fetch_3 = &b"\0\0\0\x12\0\x01\0\x03\0\0\0\x07\0\x08Telegraf"[..];
    // With acks=1 and no topics. It is answered with an error, and the connection stays open.
    let produce_2 = b"\0\0\0\x1a\0\0\0\x02\0\0\0\x07\0\x06sarama\0\x01\0\0\0\0\0\0\0\0";

    for (frame, expected, remedy) in [
        (fetch_3, "'Telegraf' sent Fetch version 3", "kafka_version"),
        (
            produce_2,
            "'sarama' sent Produce version 2",
            "Config.Version",
        ),
    ] {
        let socket = broker.connect();
        let lines = logged(|| {
            broker.world.send(socket, Bytes::from(frame.repeat(3)));
            broker.advance(Span::seconds(1));
        });

        let [line] = &lines[..] else {
            panic!("{lines:#?}")
        };
        assert!(line.contains(expected) && line.contains(remedy), "{line}");
    }
}
