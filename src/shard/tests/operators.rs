//! What the log tells operators of transactions, groups and compaction, and what they may set.

use super::configs::{BROKER, SET};
use super::consumer_groups::{beat, joining};
use super::transactions::{Producer, id, start};
use super::*;
use crate::admin::{BrokerConfig, BrokerKey};
use crate::runtime::sim::{logged, logged_at};
use crate::wire::ErrorCode;
use crate::wire::batch::NewRecord;

fn begin(broker: &mut Broker, timeout_ms: i32) -> (SocketId, InitProducerIdResponse) {
    let socket = broker.connect();
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(timeout_ms);
    let begun = patiently(broker, socket, &request, 4, |it| it.error_code);
    (socket, begun)
}

#[test]
fn who_holds_up_consumers_of_committed_records_is_named_once() {
    let mut broker = start(2);
    let (socket, begun) = begin(&mut broker, 600_000);
    let mut producer = Producer {
        socket,
        id: begun.producer_id.0,
        epoch: begun.producer_epoch,
        next: 0,
    };

    let lines = logged(|| {
        assert_eq!(producer.add(&mut broker, &[0, 1]), [0, 0]);
        assert_eq!(producer.send(&mut broker, 0, b"x"), 0);
        broker.pass(Span::seconds(60));
    });

    let told: Vec<&String> = lines
        .iter()
        .filter(|it| it.contains("is open for"))
        .collect();
    let [told] = told[..] else {
        panic!("{lines:#?}")
    };
    for words in [
        "id=\"tx\"",
        "client=\"test at",
        "partitions=\"t-0, t-1\"",
        "began=2025-10-09T",
    ] {
        assert!(told.contains(words), "no {words}: {told}");
    }
}

#[test]
fn a_rebalance_is_told_in_one_line() {
    let mut broker = Broker::start(2);
    groups::find(&mut broker);
    broker.create_topic("t", 2);
    let socket = broker.connect();

    let lines = logged(|| {
        assert_eq!(beat(&mut broker, socket, &joining("a")).error_code, 0);
    });

    let told: Vec<&String> = lines
        .iter()
        .filter(|it| it.contains("rebalanced"))
        .collect();
    let [told] = told[..] else {
        panic!("{lines:#?}")
    };
    assert!(told.contains("member 'a' (client 'test' at "), "{told}");
    assert!(
        told.contains("joined; it has 1 members in generation 1"),
        "{told}"
    );
}

/// A broker with `__transaction_state` and short times for it.
fn start_set() -> Broker {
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
    assert_eq!(broker.ask(socket, &request, 2).error_code, 0);
    broker
}

#[test]
fn transactions_get_no_more_time_than_is_set() {
    let mut broker = start_set();
    let refused = ErrorCode::InvalidTransactionTimeout.code();

    for (timeout_ms, code) in [(20_001, refused), (0, refused), (20_000, 0)] {
        let (_, begun) = begin(&mut broker, timeout_ms);
        assert_eq!(begun.error_code, code, "{timeout_ms} ms");
    }
}

#[test]
fn an_idle_transactional_id_is_forgotten_after_the_time_that_is_set() {
    let mut broker = start_set();
    let (socket, begun) = begin(&mut broker, 20_000);
    assert_eq!(begun.error_code, 0);
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
    let mut found = |span| {
        broker.pass(span);
        broker.ask(socket, &request, 0).transaction_states[0].error_code
    };

    assert_eq!(found(Span::seconds(50)), 0);
    let gone = ErrorCode::TransactionalIdNotFound.code();
    assert_eq!(found(Span::seconds(60)), gone);
}

/// Up to which offset each round over a partition of 40,000 keys came.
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
        let response = broker.ask(socket, &produce_of("t", 0, -1, batch.build()), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    let lines = logged_at(tracing::Level::DEBUG, || broker.pass(Span::seconds(60)));

    assert!(
        lines.iter().all(|it| !it.contains(" INFO ")),
        "routine work: {lines:#?}"
    );
    let own = lines.iter().filter(|it| it.contains("partition=\"t-0\""));
    let until = own.filter_map(|it| it.split("until=").nth(1)?.split(' ').next());
    until.map(|it| it.parse().expect("an offset")).collect()
}

#[test]
fn compaction_remembers_as_many_keys_as_fit_into_the_memory_that_is_set() {
    assert_eq!(rounds("134217728"), [40_000]);
    assert_eq!(rounds("1048576"), [28_000, 40_000]);
}

#[test]
fn a_request_that_is_too_old_is_logged_with_its_api_its_client_and_the_remedy() {
    let mut broker = Broker::start(1);
    let fetch_3 = &b"\0\0\0\x12\0\x01\0\x03\0\0\0\x07\0\x08Telegraf"[..];
    // With acks=1 and no topics. It is answered with an error, and the connection stays open.
    let produce_2 = b"\0\0\0\x1a\0\0\0\x02\0\0\0\x07\0\x06sarama\0\x01\0\0\0\0\0\0\0\0";

    for (frame, words, remedy) in [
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
            broker.pass(Span::seconds(1));
        });

        let [line] = &lines[..] else {
            panic!("{lines:#?}")
        };
        assert!(line.contains(words) && line.contains(remedy), "{line}");
    }
}
