//! Tests that each start bumps the leader epoch, so that consumers detect truncation by a power
//! cut.

use super::*;
pub use simulator::broker::epochs::*;
use thalweg_wire::ErrorCode;

/// Returns the leader epoch of each partition from a Metadata response.
fn leader_epochs(broker: &mut Broker, socket: SocketId) -> Vec<i32> {
    let all = broker.call(socket, &MetadataRequest::default().with_topics(None), 12);
    let partitions = all.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|one| one.leader_epoch).collect()
}

/// Returns the leader epoch in which a record of "t" was written.
fn batch_epoch(broker: &mut Broker, socket: SocketId, partition: i32, offset: i64) -> i32 {
    let request = fetch_of(&[("t", partition, offset)], 0, 0);
    let reply = broker.call(socket, &request, 11);
    let part = &reply.responses[0].partitions[0];
    let batch = part.records.as_ref().expect("a batch");
    i32::from_be_bytes(*batch[12..].first_chunk().expect("a whole head"))
}

fn end_of(broker: &mut Broker, socket: SocketId, topic: &str, epoch: i32) -> (i32, i64) {
    epoch_end_in(&broker.call(socket, &epoch_end_request(topic, epoch), 4))
}

#[test]
fn each_start_bumps_the_leader_epoch_in_metadata_and_new_batches() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    for start in 0..3 {
        let socket = broker.connect();
        assert_eq!(leader_epochs(&mut broker, socket), [start, start]);
        for partition in 0..2 {
            let produced = broker.produce(socket, "t", partition, b"x");
            assert_eq!(produced.error_code, 0);
        }
        broker.world.crash(start == 1);
        broker.boot(2);
    }

    let socket = broker.connect();
    for partition in 0..2 {
        let found = [0, 1, 2].map(|at| batch_epoch(&mut broker, socket, partition, at));
        assert_eq!(found, [0, 1, 2], "partition {partition}");
    }
    let mut outdated = fetch_of(&[("t", 0, 0)], 0, 0);
    outdated.topics[0].partitions[0].current_leader_epoch = 2;
    let reply = broker.call(socket, &outdated, 11);
    let fenced = ErrorCode::FencedLeaderEpoch.code();
    assert_eq!(reply.responses[0].partitions[0].error_code, fenced);
}

#[test]
fn a_consumer_of_a_relaxed_topic_detects_truncation_by_a_power_cut() {
    const SENT: i64 = 20;
    let mut broker = Broker::start(1);
    broker.create_topic_with("relaxed", 1, &[("flush.messages", "1000000")]);
    let socket = broker.connect();
    for _ in 0..SENT {
        let produced = broker.produce(socket, "relaxed", 0, &[7; 3_000]);
        assert_eq!(produced.error_code, 0);
    }

    broker.world.crash(true);
    broker.boot(1);

    let socket = broker.connect();
    let kept = broker.produce(socket, "relaxed", 0, b"new").base_offset;
    assert!(kept < SENT, "the power cut took nothing");
    for _ in kept..SENT {
        broker.produce(socket, "relaxed", 0, b"new");
    }
    assert_eq!(end_of(&mut broker, socket, "relaxed", 0), (0, kept));
    assert_eq!(end_of(&mut broker, socket, "relaxed", 1), (1, SENT + 1));
}
