use super::*;

fn committed() -> Committed {
    Committed {
        offset: 42,
        leader_epoch: 7,
        metadata: Some("m".into()),
        at: WallMs(1_000),
        expires: None,
    }
}

fn group() -> GroupRecord {
    let member = |id: &str, instance: Option<&str>| MemberRecord {
        member: id.into(),
        instance: instance.map(Arc::from),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: 300_000,
        session_timeout_ms: 45_000,
        subscription: Bytes::from_static(b"sub"),
        assignment: Bytes::from_static(b"all"),
    };
    GroupRecord {
        protocol_type: Some("consumer".into()),
        generation: 3,
        protocol: Some("range".into()),
        leader: Some("a".into()),
        since: Some(WallMs(5)),
        members: vec![member("a", None), member("b", Some("one"))],
    }
}

#[test]
fn an_offset_is_written_as_kafka_writes_it() {
    let change = Change::Offset {
        group: "g".into(),
        place: ("t".into(), 5),
        value: Some(committed()),
    };

    let record = change.encode();

    assert_eq!(&record.key[..], b"\0\x01\0\x01g\0\x01t\0\0\0\x05");
    let value = b"\0\x03\0\0\0\0\0\0\0\x2a\0\0\0\x07\0\x01m\0\0\0\0\0\0\x03\xe8";
    assert_eq!(record.value.as_deref(), Some(&value[..]));
    assert_eq!(Change::decode(&record.key, record.value), Some(change));
}

#[test]
fn an_offset_with_its_topic_id_is_of_version_4() {
    let id = Uuid::from_bytes(*b"0123456789abcdef");

    let bytes = committed().encode(Some(id));

    let fields = b"\0\x04\0\0\0\0\0\0\0\x2a\0\0\0\x07\x02m\0\0\0\0\0\0\x03\xe8";
    assert_eq!(bytes, [&fields[..], b"\x01\0\x100123456789abcdef"].concat());
    let read = Committed::decode(&mut Reader::new(&bytes));
    assert_eq!((read, topic_id_in(&bytes)), (Some(committed()), Some(id)));
    assert_eq!(topic_id_in(&committed().encode(None)), None);
}

#[test]
fn an_offset_with_explicit_expiry_uses_version_1_and_has_no_epoch() {
    let value = Committed {
        expires: Some(WallMs(9)),
        ..committed()
    };

    let bytes = value.encode(Some(Uuid::max()));

    assert_eq!(&bytes[..2], b"\0\x01");
    let read = Committed::decode(&mut Reader::new(&bytes)).expect("readable");
    assert_eq!((read.expires, read.leader_epoch), (Some(WallMs(9)), -1));
}

#[test]
fn group_records_and_tombstones_round_trip() {
    let value = group().encode();
    assert_eq!(GroupRecord::decode(&value), Some(group()));
    let empty = GroupRecord::default();
    assert_eq!(GroupRecord::decode(&empty.encode()), Some(empty));

    for value in [Some(value), None] {
        let group = "g".into();
        let change = Change::Group { group, value };
        let record = change.encode();
        assert_eq!(&record.key[..], b"\0\x02\0\x01g");
        assert_eq!(Change::decode(&record.key, record.value), Some(change));
    }
}

#[test]
fn older_and_newer_kafka_record_versions_are_decoded() {
    // OffsetCommitValue 4: flexible.
    let flexible = b"\0\x04\0\0\0\0\0\0\0\x2a\0\0\0\x07\x02m\0\0\0\0\0\0\x03\xe8\0";
    let read = Committed::decode(&mut Reader::new(flexible));
    assert_eq!((read, topic_id_in(flexible)), (Some(committed()), None));
    // GroupMetadataValue 0: no rebalance timeout, state timestamp or instance id.
    let old = b"\0\0\0\x01c\0\0\0\x02\0\x01r\0\x01a\0\0\0\x01\
        \0\x01a\0\x01i\0\x01h\0\0\0\x0a\0\0\0\0\0\0\0\x01z";
    let read = GroupRecord::decode(old).expect("readable");
    assert_eq!(read.members[0].rebalance_timeout_ms, 10);
    assert_eq!(&read.members[0].assignment[..], b"z");
    assert_eq!(read.since, None);
}

#[test]
fn a_share_group_id_is_stored_in_kafkas_format() {
    let claim = |exists| Change::Claim {
        group: "g".into(),
        is_there: exists,
    };

    let record = claim(true).encode();

    assert_eq!(&record.key[..], b"\0\x0b\0\x01g");
    assert_eq!(record.value.as_deref(), Some(&[0; 15][..]));
    assert_eq!(Change::decode(&record.key, record.value), Some(claim(true)));
    assert_eq!(Change::decode(&record.key, None), Some(claim(false)));
}

#[test]
fn truncated_and_unknown_records_are_not_decoded() {
    let value = group().encode();
    for length in 0..value.len() {
        assert_eq!(GroupRecord::decode(&value[..length]), None, "{length}");
    }
    // A share group assignment record type.
    assert_eq!(Change::decode(b"\0\x0c\0\x01g", None), None);
    assert_eq!(Change::decode(b"", None), None);
}
