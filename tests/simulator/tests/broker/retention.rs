//! Tests of time-based retention and its protection against wall clock jumps.

use super::*;
use thalweg_base::WallMs;
use thalweg_wire::ErrorCode;

const DAY_MS: i64 = 86_400_000;
/// A retention longer than the time that the retention clock credits for a restart alone.
const HOUR: &[(&str, &str)] = &[("retention.ms", "3600000")];

/// Produces a record with the current time as its timestamp.
fn write(broker: &mut Broker, partition: i32) {
    let now = broker.world.clocks().wall.0;
    let batch = BatchBuilder::new().value(now, b"news").build();
    let socket = broker.connect();
    let response = broker.call(socket, &produce_of("t", partition, -1, batch), 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Returns true if the partition's first record has been deleted.
fn is_gone(broker: &mut Broker, partition: i32) -> bool {
    let socket = broker.connect();
    let reply = broker.call(socket, &fetch_of(&[("t", partition, 0)], 0, 1), 11);
    reply.responses[0].partitions[0].error_code == ErrorCode::OffsetOutOfRange.code()
}

/// Cuts the power and boots the broker `days` later.
fn off_for(broker: &mut Broker, days: i64) {
    broker.world.crash(true);
    broker.world.jump_wall_clock(days * DAY_MS);
    broker.boot(2);
}

#[test]
fn after_two_days_off_one_producer_confirms_the_clock_for_every_shard() {
    let mut broker = Broker::start(2);
    broker.create_topic_with("t", 2, HOUR);
    (0..2).for_each(|partition| write(&mut broker, partition));
    off_for(&mut broker, 2);
    broker.advance(Span::seconds(400));
    assert!(!is_gone(&mut broker, 0) && !is_gone(&mut broker, 1));
    off_for(&mut broker, 2);

    write(&mut broker, 1);
    broker.advance(Span::seconds(110));

    assert!(is_gone(&mut broker, 0) && is_gone(&mut broker, 1));
}

#[test]
fn a_jump_of_a_synchronized_clock_is_accepted_within_minutes() {
    let mut broker = Broker::start(2);
    broker.create_topic_with("t", 2, HOUR);
    (0..2).for_each(|partition| write(&mut broker, partition));
    broker.world.is_clock_synchronised = true;
    // Records are kept for at least five minutes and at most ten.
    broker.advance(Span::seconds(620));

    broker.world.jump_wall_clock(2 * DAY_MS);
    broker.advance(Span::seconds(50));
    assert!(!is_gone(&mut broker, 0) && !is_gone(&mut broker, 1));
    broker.advance(Span::seconds(150));

    assert!(is_gone(&mut broker, 0) && is_gone(&mut broker, 1));
}

#[test]
fn internal_writes_do_not_confirm_the_clock() {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 1, HOUR);
    write(&mut broker, 0);
    off_for(&mut broker, 2);

    groups::find_coordinator(&mut broker);
    broker.advance(Span::seconds(1));
    let socket = broker.connect();
    for offset in 0..20 {
        groups::commit(&mut broker, socket, "g", "t", offset);
        broker.advance(Span::seconds(10));
    }

    assert!(!is_gone(&mut broker, 0));
}

#[test]
fn expired_records_are_deleted_and_fetching_them_is_out_of_range() {
    let mut broker = Broker::start(1);
    let configs = [("retention.ms", "60000"), ("segment.ms", "1000")];
    broker.create_topic_with("short", 1, &configs);
    broker.create_topic("long", 1);
    let socket = broker.connect();
    let now = broker.world.clocks().wall.0;
    let batch = |value: &[u8]| BatchBuilder::new().value(now, value).build();
    for _ in 0..60 {
        for topic in ["short", "long"] {
            let request = produce_of(topic, 0, -1, batch(&[7; 400_000]));
            let response = broker.call(socket, &request, 9);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }

    broker.advance(Span::seconds(400));

    let gone = broker.call(socket, &fetch_of(&[("short", 0, 0)], 0, 1), 11);
    let part = &gone.responses[0].partitions[0];
    assert_eq!(part.error_code, ErrorCode::OffsetOutOfRange.code());
    assert_eq!(broker.values(socket, "long", 0).len(), 60);
}

#[test]
fn a_clock_jump_deletes_nothing_until_the_operator_accepts_it() {
    let mut broker = Broker::start(1);
    let configs = [("retention.ms", "86400000"), ("segment.ms", "1000")];
    broker.create_topic_with("t", 1, &configs);
    let socket = broker.connect();
    let now = broker.world.clocks().wall.0;
    for _ in 0..40 {
        let batch = BatchBuilder::new().value(now, &[7; 400_000]).build();
        let response = broker.call(socket, &produce_of("t", 0, -1, batch), 9);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }

    broker.world.jump_wall_clock(30 * DAY_MS);
    broker.advance(Span::seconds(400));
    broker.world.crash(true);
    broker.boot(1);
    broker.advance(Span::seconds(400));
    let socket = broker.connect();
    assert_eq!(broker.values(socket, "t", 0).len(), 40);

    broker.change = |config| config.clock_accepted = Some(WallMs(i64::MAX / 2));
    broker.world.crash(true);
    broker.boot(1);
    broker.advance(Span::seconds(400));
    let socket = broker.connect();
    let gone = broker.call(socket, &fetch_of(&[("t", 0, 0)], 0, 1), 11);
    let part = &gone.responses[0].partitions[0];
    assert_eq!(part.error_code, ErrorCode::OffsetOutOfRange.code());
}
