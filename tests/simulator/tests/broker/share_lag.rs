//! Tests of share group lag (KIP-1226) in DescribeShareGroupOffsets.

use super::shares::{ACCEPT, Member, REJECT, RELEASE, produce, start};
use super::transactions::{self, Producer};
use super::*;
pub use simulator::broker::share_lag::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_share_group_offsets_request::*;
use thalweg_wire::shares::Lag;

#[test]
fn lag_counts_unfinished_records_and_survives_a_crash() {
    for shards in [1, 3] {
        let (mut broker, mut a) = start(shards);
        assert_eq!(broker.start_and_lag(), (0, 0));
        produce(&mut broker, &["0", "1", "2", "3", "4"]);
        assert_eq!(a.values(&mut broker, &[]).len(), 5);
        assert_eq!(
            broker.start_and_lag(),
            (0, 5),
            "acquired records count as lag"
        );

        let acks = [(1, 1, ACCEPT), (2, 2, RELEASE), (3, 3, REJECT)];
        assert_eq!(a.acknowledge(&mut broker, &acks), 0);
        assert_eq!(
            broker.start_and_lag(),
            (0, 3),
            "two are finished out of order"
        );
        assert_eq!(a.acknowledge(&mut broker, &[(0, 0, ACCEPT)]), 0);
        assert_eq!(broker.start_and_lag(), (2, 2));

        broker.world.crash(true);
        broker.boot(shards.into());
        Member::join(&mut broker, "b");
        assert_eq!(broker.start_and_lag(), (2, 2));
        produce(&mut broker, &["5"]);
        assert_eq!(broker.start_and_lag(), (2, 3));
    }
}

#[test]
fn altering_offsets_on_a_new_broker_creates_the_group_at_that_offset() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    produce(&mut broker, &["0", "1", "2"]);
    let socket = broker.connect();
    let part = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(1);
    let topic = AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(name("t"))
        .with_partitions(vec![part]);
    let request = AlterShareGroupOffsetsRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(vec![topic]);

    // The internal topics are created and loaded while the client retries.
    let is_created = (0..1_000).any(|_| {
        broker.advance(Span::millis(10));
        broker.call(socket, &request, 0).error_code == 0
    });

    assert!(is_created);
    assert_eq!(broker.start_and_lag(), (1, 2));
}

#[test]
fn version_0_and_partitions_that_nobody_has_read_have_no_lag() {
    let (mut broker, _) = start(2);
    broker.create_topic("u", 1);
    produce(&mut broker, &["0"]);
    let socket = broker.connect();

    let older = broker.call(socket, &offsets_request(), 0);
    let mut request = offsets_request();
    let named = |topic| thalweg_wire::shares::TopicToDescribe {
        topic_name: text(topic),
        partitions: vec![0],
        ..Default::default()
    };
    request.groups[0].topics = Some(vec![named("u"), named("absent"), named("t")]);
    let reply = broker.call(socket, &request, 1);

    assert_eq!(starts_and_lags(older), [(0, Lag::default().0)]);
    let topics = reply.groups[0].topics.iter();
    let lags = topics.map(|topic| {
        let part = &topic.partitions[0];
        (part.start_offset, part.lag.0)
    });
    assert_eq!(lags.collect::<Vec<_>>(), [(-1, -1), (-1, -1), (0, 1)]);
}

/// No member acknowledges transaction markers or deleted records.
#[test]
fn markers_and_deleted_records_leave_no_permanent_lag() {
    let mut broker = transactions::start(2);
    let mut a = Member::join(&mut broker, "a");
    assert_eq!(a.values(&mut broker, &[]), []);
    let mut producer = Producer::init(&mut broker);
    assert_eq!(producer.add(&mut broker, &[0]), [0]);
    assert_eq!(producer.send(&mut broker, 0, b"0"), 0);
    assert_eq!(a.values(&mut broker, &[]).len(), 1);
    assert_eq!(a.acknowledge(&mut broker, &[(0, 0, ACCEPT)]), 0);
    assert_eq!(broker.start_and_lag(), (1, 0));

    assert_eq!(producer.end(&mut broker, true), 0);
    broker.advance(Span::millis(100));
    assert_eq!(
        broker.start_and_lag(),
        (1, 1),
        "the marker was not read yet"
    );
    assert_eq!(a.values(&mut broker, &[]), []);
    broker.advance(Span::millis(100));
    assert_eq!(broker.start_and_lag(), (2, 0));

    produce(&mut broker, &["1", "2"]);
    assert_eq!(broker.start_and_lag(), (2, 2));
    assert_eq!(broker.delete("t", 0, -1).low_watermark, 4);
    assert_eq!(a.values(&mut broker, &[]), []);
    broker.advance(Span::millis(100));
    assert_eq!(broker.start_and_lag(), (4, 0));
}

#[test]
fn describing_a_share_group_before_any_exists_gets_group_id_not_found() {
    let mut broker = Broker::start(1);
    let socket = broker.connect();
    let request = ShareGroupDescribeRequest::default().with_group_ids(vec![GroupId(text("g"))]);

    let reply = broker.call(socket, &request, 1);

    let code = reply.groups[0].error_code;
    assert_eq!(code, ErrorCode::GroupIdNotFound.code());
}
