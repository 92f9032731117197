//! Relaxed topics are acknowledged and read from the write buffer, without waiting for the disk.

use super::{Broker, batch_of, fetch_of, produce_of, values_in};
use thalweg_base::{ReadingValue, ShardId, Span};
use thalweg_runtime::Machine;
use thalweg_runtime::sim::{DiskFaults, SocketId};
use thalweg_wire::messages::{FetchRequest, ProduceRequest};

/// Starts a broker whose topic `relaxed` has one record, so that the write buffer exists.
fn start(configs: &[(&str, &str)]) -> (Broker, SocketId) {
    let mut broker = Broker::start(1);
    broker.create_topic("flushed", 1);
    broker.create_topic_with("relaxed", 1, configs);
    let socket = broker.connect();
    broker.produce(socket, "relaxed", 0, b"first");
    broker.advance(Span::seconds(1));
    (broker, socket)
}

fn stall_disk(broker: &mut Broker) {
    broker.world.disk(ShardId(0)).set_faults(DiskFaults {
        latency_max: Span::seconds(1_000_000),
        ..DiskFaults::NONE
    });
}

fn counter(broker: &mut Broker, name: &str) -> u64 {
    let mut readings = Vec::new();
    let shard = broker.world.machine(ShardId(0)).expect("it runs");
    shard.readings(&mut readings);
    match readings
        .iter()
        .find(|it| it.metric.name == name)
        .map(|it| &it.value)
    {
        Some(ReadingValue::Whole(value)) => *value,
        other => panic!("{name} is {other:?}"),
    }
}

#[test]
fn records_are_acknowledged_read_and_kept_while_a_flushed_topic_waits_for_the_disk() {
    let (mut broker, socket) = start(&[("flush.ms", "1000")]);
    let [consumer, waiting] = [(); 2].map(|()| broker.connect());
    stall_disk(&mut broker);

    for offset in 1..=20 {
        broker.send(waiting, &produce_of("flushed", 0, -1, batch_of(b"x")), 9);
        broker.send(
            consumer,
            &fetch_of(&[("relaxed", 0, offset)], 30_000, 1),
            11,
        );
        let produced = broker.produce(socket, "relaxed", 0, &[offset as u8]);
        let (_, fetched) = broker.reply::<FetchRequest>(consumer, 11);

        assert_eq!((produced.error_code, produced.base_offset), (0, offset));
        let records = fetched.responses[0].partitions[0].records.as_ref();
        assert_eq!(values_in(records), [[offset as u8]]);
    }
    assert!(broker.frame_within(waiting, Span::millis(1)).is_none());
    broker.world.crash(false);
    broker.world.disk(ShardId(0)).set_faults(DiskFaults::NONE);
    broker.boot(1);

    let socket = broker.connect();
    assert_eq!(broker.values(socket, "relaxed", 0).len(), 21);
}

#[test]
fn the_record_that_reaches_flush_messages_waits_for_the_disk() {
    let (mut broker, socket) = start(&[("flush.messages", "3")]);
    stall_disk(&mut broker);

    assert_eq!(
        broker.produce(socket, "relaxed", 0, b"second").error_code,
        0
    );
    broker.send(socket, &produce_of("relaxed", 0, -1, batch_of(b"third")), 9);

    assert!(broker.frame_within(socket, Span::seconds(1)).is_none());
}

#[test]
fn small_batches_reach_the_disk_in_few_large_groups() {
    const NAMES: [&str; 4] = [
        "thalweg_journal_groups_total",
        "thalweg_journal_flushes_total",
        "thalweg_journal_staged_bytes_total",
        "thalweg_journal_written_bytes_total",
    ];
    let (mut broker, socket) = start(&[("flush.ms", "1000")]);
    let before = NAMES.map(|name| counter(&mut broker, name));

    let request = produce_of("relaxed", 0, -1, batch_of(&[7; 900]));
    for _ in 0..5_000 {
        broker.send(socket, &request, 9);
        broker.advance(Span::micros(200));
    }
    (0..5_000).for_each(|_| _ = broker.reply::<ProduceRequest>(socket, 9));
    broker.advance(Span::seconds(1));

    let [groups, flushes, staged, written] =
        std::array::from_fn(|it| counter(&mut broker, NAMES[it]) - before[it]);
    assert!(groups + flushes < 70, "{groups} writes, {flushes} flushes");
    assert!(written < staged * 11 / 10, "{written} bytes for {staged}");
}

#[test]
fn a_power_cut_loses_nothing_older_than_flush_ms() {
    let (mut broker, socket) = start(&[("flush.ms", "30")]);

    broker.produce(socket, "relaxed", 0, b"second");
    let flushes = counter(&mut broker, "thalweg_journal_flushes_total");
    broker.advance(Span::millis(33));

    assert!(counter(&mut broker, "thalweg_journal_flushes_total") > flushes);
    broker.world.crash(true);
    broker.boot(1);
    let socket = broker.connect();
    assert_eq!(broker.values(socket, "relaxed", 0).len(), 2);
}
