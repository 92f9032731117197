//! Compares the encoding with the bytes that Kafka 4.4.0 writes for the same values.

use super::*;

fn task(subtopology: &str, number: i32) -> Task {
    (subtopology.into(), number)
}

/// Asserts that a record encodes to `expected`, round-trips, and is rejected when truncated.
fn check(part: StreamsRecord, expected: &str) {
    let record = part.encode(&"g".into());
    let value = record.value.expect("a value");
    let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, expected, "{part:?}");

    let mut key = Reader::new(&record.key);
    let kind = key.i16().expect("a kind");
    assert!(StreamsRecord::is_of(kind));
    let found = StreamsRecord::decode(kind, &mut key, Some(&value));
    assert_eq!(found, Some(("g".into(), part)));
    for length in 0..value.len() {
        let mut key = Reader::new(&record.key[2..]);
        assert_eq!(
            StreamsRecord::decode(kind, &mut key, Some(&value[..length])),
            None
        );
    }
}

#[test]
fn epochs_are_written_as_kafka_writes_them() {
    let group = GroupEpoch {
        epoch: 7,
        topics: 0x0102_0304_0506_0708,
        validated: 3,
        standbys: 1,
    };
    check(
        StreamsRecord::Group(Some(group)),
        "0000000000070102030405060708020004000000030119\
         02156e756d2e7374616e6462792e7265706c69636173023100",
    );
    let new = GroupEpoch {
        epoch: 7,
        ..GroupEpoch::default()
    };
    check(
        StreamsRecord::Group(Some(new)),
        "000000000007000000000000000000",
    );
    let target = |at| StreamsRecord::TargetEpoch(Some(TargetEpoch { epoch: 7, at }));
    check(
        target(0x0102_0304_0506_0708),
        "0000000000070100080102030405060708",
    );
    check(target(0), "00000000000700");
}

#[test]
fn tasks_are_written_as_kafka_writes_them() {
    let tasks = TaskSet {
        active: [task("0", 0), task("0", 2)].into(),
        standby: [task("1", 1)].into(),
    };
    check(
        StreamsRecord::Target("m".into(), Some(tasks.clone())),
        "0000020230030000000000000002000202310200000001000100",
    );
    let current = Current {
        epoch: 7,
        previous_epoch: 6,
        is_unconfirmed: false,
        progress: MemberState::Unrevoked,
        assigned: OwnedTasks {
            active: [(task("0", 0), 3), (task("0", 2), 7)].into(),
            standby: tasks.standby,
        },
        revoking: OwnedTasks {
            active: [(task("0", 1), 3)].into(),
            standby: Tasks::new(),
        },
    };
    check(
        StreamsRecord::Current("m".into(), Some(current)),
        "0000000000070000000602020230030000000000000002010009030000000300000007\
         0202310200000001000102023002000000010100050200000003010100",
    );
}

#[test]
fn members_and_topologies_are_written_as_kafka_writes_them() {
    let member = |profile| StreamsRecord::Member("m".into(), Some(Arc::new(profile)));
    let profile = Profile {
        instance: Some("one".into()),
        rack: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        rebalance_timeout_ms: 1_000,
        topology_epoch: 3,
        process: "p".into(),
        endpoint: Some(("me".into(), 65_000)),
        tags: [("zone".into(), "a".into())].into(),
    };
    check(
        member(profile.clone()),
        "0000046f6e65000263032f68000003e800000003027001036d65fde80002057a6f6e6502610000",
    );
    let plain = Profile {
        instance: None,
        rack: Some("r".into()),
        endpoint: None,
        tags: BTreeMap::new(),
        ..profile
    };
    check(
        member(plain),
        "00000002720263032f68000003e8000000030270ff0100",
    );
    let subtopology = Subtopology {
        sources: vec!["in".into()],
        changelogs: vec![InternalTopic {
            name: "log".into(),
            ..InternalTopic::default()
        }],
        sinks: vec!["out".into()],
        repartitions: vec![InternalTopic {
            name: "rep".into(),
            partitions: 4,
            replicas: 2,
            configs: vec![("k".into(), "v".into())],
        }],
        copartitioned: vec![Copartitioned {
            sources: vec![0],
            repartitions: vec![0],
        }],
    };
    let topology = Topology {
        epoch: 3,
        subtopologies: [("0".into(), subtopology)].into(),
    };
    check(
        StreamsRecord::Topology(Some(Arc::new(topology))),
        "0000000000030202300203696e0102046c6f67000000000000010002046f7574020472657000000004\
         000202026b027600000202000001020000000000",
    );
}
