//! Compares the encoding with the bytes that Kafka 4.1.1 writes for the same values.

use super::*;

fn topic() -> Uuid {
    Uuid::from_u128(0x1111_1111_1111_1111_2222_2222_2222_2222)
}

fn assignment(numbers: &[i32]) -> Partitions {
    [(topic(), numbers.iter().copied().collect())].into()
}

fn names(names: &[&str]) -> BTreeSet<Arc<str>> {
    names.iter().map(|name| Arc::from(*name)).collect()
}

/// Asserts that a record encodes to `expected`, round-trips, and is rejected when truncated.
fn check(part: ConsumerRecord, expected: &str) {
    let record = part.encode(&"g".into());
    let value = record.value.expect("a value");
    let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, expected, "{part:?}");

    let mut key = Reader::new(&record.key);
    let kind = key.i16().expect("a kind");
    let found = ConsumerRecord::decode(kind, &mut key, Some(&value));
    assert_eq!(found, Some(("g".into(), part)));
    for length in 0..value.len() {
        let mut key = Reader::new(&record.key[2..]);
        assert_eq!(
            ConsumerRecord::decode(kind, &mut key, Some(&value[..length])),
            None
        );
    }
}

#[test]
fn group_records_are_encoded_as_in_kafka() {
    let epoch = |topics| ConsumerRecord::Group(Some(GroupEpoch { epoch: 7, topics }));
    check(
        epoch(0x0102_0304_0506_0708),
        "0000000000070100080102030405060708",
    );
    check(epoch(0), "00000000000700");
    check(ConsumerRecord::TargetEpoch(Some(7)), "00000000000700");
    check(
        ConsumerRecord::Target("m".into(), Some(assignment(&[0, 3]))),
        "000002111111111111111122222222222222220300000000000000030000",
    );
    let current = Current {
        epoch: 7,
        previous_epoch: 6,
        is_unconfirmed: false,
        progress: MemberState::Unreleased,
        assigned: assignment(&[0]),
        revoking: Partitions::new(),
    };
    let assigned_at = |epoch| {
        let epochs = [((topic(), 0), epoch)].into();
        ConsumerRecord::Current("m".into(), Some((current.clone(), epochs)))
    };
    check(
        assigned_at(7),
        "000000000007000000060202111111111111111122222222222222220200000000000100",
    );
    // With the tagged field `AssignmentEpochs` of Kafka 4.3.
    check(
        assigned_at(3),
        "00000000000700000006020211111111111111112222222222222222020000000001000502000000030100",
    );
    check(
        ConsumerRecord::Pattern("a.*".into(), Some(names(&["ab"]))),
        "0000020361620000000000000000000000000000000000",
    );
}

#[test]
fn members_are_written_as_kafka_writes_them() {
    let member = |profile| ConsumerRecord::Member("m".into(), Some(Arc::new(profile)));
    let profile = Profile {
        instance: Some("one".into()),
        rack: None,
        client_id: "c".into(),
        client_host: "/h".into(),
        topics: names(&["t", "u"]),
        pattern: None,
        rebalance_timeout_ms: 5,
        assignor: Some("range".into()),
        classic: None,
    };
    check(
        member(profile.clone()),
        "0000046f6e65000263032f68030274027501000000050672616e676500",
    );
    let classic = Classic {
        session_timeout_ms: 9,
        protocols: vec![("range".into(), Bytes::from_static(&[1, 2]))],
    };
    let profile = Profile {
        instance: None,
        rack: Some("r".into()),
        topics: BTreeSet::new(),
        pattern: Some("a.*".into()),
        assignor: None,
        classic: Some(classic),
        ..profile
    };
    check(
        member(profile),
        "00000002720263032f680104612e2a00000005000100110100000009020672616e67650301020000",
    );
}

#[test]
fn keys_name_the_group_and_the_member_and_tombstones_have_no_value() {
    let record = ConsumerRecord::Member("m".into(), None).encode(&"g".into());

    assert_eq!(&record.key[..], b"\0\x05\0\x01g\0\x01m");
    assert_eq!(record.value, None);
    let mut key = Reader::new(&record.key[2..]);
    let found = ConsumerRecord::decode(MEMBER, &mut key, None);
    assert_eq!(
        found,
        Some(("g".into(), ConsumerRecord::Member("m".into(), None)))
    );
}
