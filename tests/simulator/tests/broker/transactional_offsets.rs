//! Tests that transactional offset commits take effect exactly when their transaction commits.

use super::groups::commit;
use super::transactions::{Producer, id, offset, start};
use super::*;
pub use simulator::broker::transactional_offsets::*;
use thalweg_groups::partition_of;
use thalweg_wire::ErrorCode;

const UNSTABLE: i16 = ErrorCode::UnstableOffsetCommit.code();

/// Adds group `g` to the producer's transaction.
fn add_group(producer: &Producer, broker: &mut Broker) {
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch)
        .with_group_id(GroupId(text("g")));
    assert_eq!(broker.call(producer.socket, &request, 3).error_code, 0);
}

fn commit_in_transaction(producer: &Producer, broker: &mut Broker, offset: i64) {
    add_group(producer, broker);
    let request = commit_of((producer.id, producer.epoch), "t", offset);
    let kept = broker.call(producer.socket, &request, 3);
    assert_eq!(kept.topics[0].partitions[0].error_code, 0, "{kept:?}");
}

#[test]
fn offsets_are_committed_with_the_transaction_or_not_at_all() {
    for commits in [false, true] {
        let mut broker = start(2);
        let producer = Producer::init(&mut broker);
        commit_in_transaction(&producer, &mut broker, 42);
        commit_in_transaction(&producer, &mut broker, 42);

        assert_eq!(offset(&mut broker), (-1, UNSTABLE));
        assert_eq!(producer.end(&mut broker, commits), 0);
        broker.advance(Span::millis(50));

        let expected = if commits { 42 } else { -1 };
        assert_eq!(offset(&mut broker), (expected, 0));
        broker.world.crash(true);
        broker.boot(2);
        assert_eq!(offset(&mut broker), (expected, 0), "after a restart");
    }
}

/// After a restart, the next append to `__consumer_offsets` also reports transactions that ended
/// earlier. Those must not complete the pending offsets.
#[test]
fn pending_offsets_follow_the_transaction_that_was_open_at_a_restart() {
    for commits in [false, true] {
        let mut broker = start(2);
        let mut producer = Producer::init(&mut broker);
        commit_in_transaction(&producer, &mut broker, 7);
        assert_eq!(producer.end(&mut broker, !commits), 0);
        broker.advance(Span::millis(50));
        commit_in_transaction(&producer, &mut broker, 42);
        broker.world.crash(true);
        broker.boot(2);

        assert_eq!(offset(&mut broker), (-1, UNSTABLE));
        let mut names = (0..).map(|number| format!("other-{number}"));
        let beside = names.find(|it| partition_of(it, 50) == partition_of("g", 50));
        let socket = broker.connect();
        let beside = beside.expect("one of them has the same partition");
        commit(&mut broker, socket, &beside, "t", 3);
        broker.advance(Span::millis(50));

        assert_eq!(offset(&mut broker), (-1, UNSTABLE));
        producer.socket = socket;
        assert_eq!(producer.end(&mut broker, commits), 0);
        broker.advance(Span::millis(50));
        let expected = if commits { 42 } else { 7 };
        assert_eq!(offset(&mut broker), (expected, 0));
    }
}

/// The offset and the end of its transaction may reach the disk together.
#[test]
fn offsets_of_a_fenced_producer_do_not_stay_pending() {
    for micros in (0..3_000).step_by(200) {
        let mut broker = start(3);
        let producer = Producer::init(&mut broker);
        add_group(&producer, &mut broker);
        let request = commit_of((producer.id, producer.epoch), "t", 42);
        broker.send(producer.socket, &request, 3);
        broker.advance(Span::micros(micros));

        Producer::init(&mut broker);
        broker.advance(Span::millis(50));

        assert_eq!(offset(&mut broker), (-1, 0), "after {micros} us");
    }
}
