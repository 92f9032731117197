//! Tests of the faults that a single node reports to `thalweg cluster status`.

use super::damage::{IN_BATCH, IN_HEADER, fetch, start_corrupted};
use super::*;
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::DISK_USE;
use thalweg_wire::disk_use::DiskReport;

fn report(broker: &mut Broker) -> DiskReport {
    let request =
        DescribeLogDirsRequest::default().with_unknown_tagged_field(DISK_USE, Bytes::new());
    let socket = broker.connect();
    let response = broker.call(socket, &request, 4);
    serde_json::from_slice(&response.unknown_tagged_fields[&DISK_USE]).expect("a report")
}

/// Returns the message of each fault.
fn faults(broker: &mut Broker) -> Vec<String> {
    Vec::from_iter(report(broker).faults.into_iter().map(|it| it.message))
}

#[test]
fn damage_is_reported_with_its_offsets_until_its_records_are_deleted() {
    for at in [IN_HEADER, IN_BATCH] {
        let (mut broker, socket) = start_corrupted(b"the second", at);
        let corrupt = ErrorCode::CorruptMessage.code();
        assert_eq!(fetch(&mut broker, socket, 1).0, corrupt);

        for deleted in [0, 1] {
            assert_eq!(broker.delete("t", 0, deleted).error_code, 0);
            let expected = ["has damaged records in t-0 at 1 to 1"];
            assert_eq!(faults(&mut broker), expected, "{at}");
        }
        assert_eq!(broker.delete("t", 0, 2).error_code, 0);
        assert_eq!(faults(&mut broker), [""; 0], "{at}");
    }
}

#[test]
fn a_failed_and_a_hung_disk_are_reported_and_an_idle_one_is_not() {
    let failing = DiskFaults {
        write_error: 1,
        ..DiskFaults::NONE
    };
    let hanging = DiskFaults {
        latency_max: Span::seconds(360_000),
        ..DiskFaults::NONE
    };
    for (disk, expected) in [
        (DiskFaults::NONE, &[][..]),
        (failing, &["has a failed disk"]),
        (hanging, &["has a disk that completes no writes"]),
    ] {
        let mut broker = Broker::start(2);
        broker.create_topic("t", 2);
        broker.world.disk(ShardId(1)).set_faults(disk);

        for partition in 0..2 {
            let socket = broker.connect();
            broker.send(socket, &produce_of("t", partition, -1, batch_of(b"x")), 9);
        }
        broker.advance(Span::seconds(11));

        assert_eq!(faults(&mut broker), expected);
    }
}

#[test]
fn a_disk_below_its_reserve_is_full_before_any_producer_is_refused() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    assert!(!report(&mut broker).is_full);
    broker.world.crash(false);
    broker.change = |config| config.journal.reserve_bytes = ByteCount(u64::MAX / 2);

    broker.boot(1);

    assert!(report(&mut broker).is_full);
    let socket = broker.connect();
    let refused = ErrorCode::KafkaStorageError.code();
    assert_eq!(broker.produce(socket, "t", 0, b"x").error_code, refused);
}

#[test]
fn a_producer_that_is_refused_for_lack_of_memory_is_reported_for_a_minute() {
    let mut broker = Broker::start_with(1, |config| config.defaults.memory.producers = 2);
    broker.create_topic("t", 1);
    let socket = broker.connect();

    let is_refused = (0..100).any(|id| {
        assert_eq!(faults(&mut broker), [""; 0]);
        let batch = BatchBuilder::new()
            .producer(id, 0, 0)
            .value(0, b"x")
            .build();
        let response = broker.call(socket, &produce_of("t", 0, -1, batch), 9);
        response.responses[0].partition_responses[0].error_code != 0
    });

    assert!(is_refused);
    let expected = "refuses new producers or transactions for lack of memory";
    assert_eq!(faults(&mut broker), [expected]);
    broker.advance(Span::seconds(60));
    assert_eq!(faults(&mut broker), [""; 0]);
}
