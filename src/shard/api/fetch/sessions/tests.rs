use super::*;
use thalweg_base::Span;

const SECOND: Span = Span::seconds(1);

fn topic(name: &str) -> Arc<SessionTopic> {
    Arc::new(SessionTopic {
        name: name.into(),
        id: Uuid::nil(),
    })
}

const AT_0: Position = Position {
    offset: 0,
    leader_epoch: -1,
    bytes_max: 1_000,
};

fn session_of(parts: i32) -> Session {
    let mut session = Session::new(false, Ticks(0), &ReservedTotal::default());
    for index in 0..parts {
        assert!(session.put(&topic("t"), index, AT_0));
    }
    session
}

fn slot(slot: u32) -> PartId {
    PartId {
        slot,
        generation: 0,
    }
}

fn due(session: &Session) -> Vec<u32> {
    session
        .due(0, 100)
        .0
        .into_iter()
        .map(|part| part.slot)
        .collect()
}

const NOTHING: PartitionSummary = PartitionSummary {
    failed: false,
    sent: 0,
    more: false,
    high_watermark: 0,
    log_start: 0,
};

#[test]
fn an_unchanged_partition_is_neither_read_nor_reported_again() {
    let mut session = session_of(3);

    let first: Vec<bool> = (0..3)
        .map(|part| session.record_result(slot(part), NOTHING))
        .collect();

    assert_eq!(first, [true; 3], "all are new to the client");
    assert_eq!(due(&session), [0; 0]);
    assert!(!session.record_result(slot(1), NOTHING));
    let moved = PartitionSummary {
        high_watermark: 5,
        ..NOTHING
    };
    assert!(session.record_result(slot(1), moved));
    assert!(!session.record_result(slot(1), moved));
    let trimmed = PartitionSummary {
        log_start: 2,
        ..moved
    };
    assert!(session.record_result(slot(1), trimmed));
}

#[test]
fn partitions_that_sent_records_queue_behind_those_that_did_not_fit() {
    let mut session = session_of(4);
    let sent = PartitionSummary {
        sent: 10,
        ..NOTHING
    };
    let did_not_fit = PartitionSummary {
        more: true,
        ..NOTHING
    };

    assert!(session.record_result(slot(0), sent));
    session.record_result(slot(1), sent);
    session.record_result(slot(2), did_not_fit);
    session.record_result(slot(3), NOTHING);

    assert_eq!(due(&session), [2, 0, 1]);
}

#[test]
fn an_error_is_reported_every_time_and_so_is_the_recovery() {
    let mut session = session_of(1);
    let failed = PartitionSummary {
        failed: true,
        high_watermark: -1,
        log_start: -1,
        ..NOTHING
    };
    session.record_result(slot(0), NOTHING);
    session.touch(slot(0));

    assert!(session.record_result(slot(0), failed));
    assert!(session.record_result(slot(0), failed));
    assert_eq!(due(&session), [0]);
    assert!(session.record_result(slot(0), NOTHING));
    assert_eq!(due(&session), [0; 0]);
}

#[test]
fn a_change_requeues_a_partition_unless_it_was_forgotten() {
    let mut session = session_of(2);
    let location = |stream| (ShardId(1), StreamId(stream));
    for part in 0..2 {
        session.set_location(slot(part), ShardId(1), StreamId(u64::from(part)));
        session.record_result(slot(part), NOTHING);
    }

    assert_eq!(session.changed(ShardId(1), &[StreamId(1)]), [slot(1)]);
    assert_eq!(due(&session), [1]);
    assert!(session.forget(&topic("t"), 1).is_some());
    assert_eq!(session.forgotten.take_ready(), [location(1)]);
    assert_eq!(session.changed(ShardId(1), &[StreamId(1)]), []);
    assert_eq!(due(&session), [0; 0]);
    assert_eq!(session.len(), 1);
    assert_eq!(Vec::from_iter(session.watching_shards()), [ShardId(1)]);
}

#[test]
fn a_partition_that_changed_after_its_read_stays_due() {
    let mut session = session_of(1);
    let location = (ShardId(1), StreamId(0));
    session.set_location(slot(0), location.0, location.1);

    session.changed(location.0, &[location.1]);
    session.record_result(slot(0), NOTHING);
    assert_eq!(due(&session), [0]);

    session.set_location(slot(0), location.0, location.1);
    session.record_result(slot(0), NOTHING);
    assert_eq!(due(&session), [0; 0]);
}

#[test]
fn a_session_reserves_capacity_until_its_first_request_is_parsed() {
    let mut sessions = Sessions::new(2);
    let (id, all) = (SessionId(7), sessions.free_capacity());

    sessions.open(id, false, 5, Ticks(0));
    assert_eq!(sessions.free_capacity(), all - 5);

    sessions.get_mut(id).expect("open").end_reservation();
    assert_eq!(sessions.free_capacity(), all);
}

#[test]
fn a_session_resumes_only_with_matching_id_epoch_and_topic_id_usage() {
    let mut sessions = Sessions::new(2);
    let id = SessionId(7);
    assert!(sessions.open(id, false, 1, Ticks(0)).0.is_some());
    let mut resume = |id, epoch, by_id| sessions.resume(id, epoch, by_id, Ticks(1)).err();

    assert_eq!(
        resume(SessionId(8), 1, false),
        Some(ErrorCode::FetchSessionIdNotFound)
    );
    assert_eq!(
        resume(id, 2, false),
        Some(ErrorCode::InvalidFetchSessionEpoch)
    );
    assert_eq!(
        resume(id, 1, true),
        Some(ErrorCode::FetchSessionTopicIdError)
    );
    assert_eq!(resume(id, 1, false), None);
    assert_eq!(
        resume(id, 1, false),
        Some(ErrorCode::InvalidFetchSessionEpoch)
    );
    assert_eq!(resume(id, 2, false), None);
    sessions.get_mut(id).expect("open").next_epoch = i32::MAX;
    assert!(sessions.resume(id, i32::MAX, false, Ticks(2)).is_ok());
    assert!(
        sessions.resume(id, 1, false, Ticks(2)).is_ok(),
        "0 is skipped"
    );
}

#[test]
fn a_full_cache_evicts_by_age_first_and_then_by_size() {
    let begin = Ticks(0);
    let mut sessions = Sessions::new(2);
    for (id, parts) in [(1, 5), (2, 3)] {
        let (session, _) = sessions.open(SessionId(id), false, parts as usize, begin);
        let session = session.expect("a free slot");
        (0..parts).for_each(|index| assert!(session.put(&topic("t"), index, AT_0)));
    }
    let ended = |sessions: &mut Sessions, id, size, now| {
        let (session, ended) = sessions.open(SessionId(id), false, size, now);
        (session.is_some(), ended.map(|(id, _)| id.0))
    };

    assert_eq!(
        ended(&mut sessions, 3, 9, begin + SECOND),
        (false, None),
        "all are young"
    );
    let later = begin + FETCH_SESSION_IDLE + SECOND;
    for id in [1, 2] {
        assert!(sessions.resume(SessionId(id), 1, false, later).is_ok());
    }
    assert_eq!(
        ended(&mut sessions, 3, 3, later),
        (false, None),
        "none is smaller"
    );
    assert_eq!(
        ended(&mut sessions, 3, 4, later),
        (true, Some(2)),
        "the smallest"
    );
    let idle = later + FETCH_SESSION_IDLE + SECOND;
    assert_eq!(
        ended(&mut sessions, 4, 1, idle),
        (true, Some(1)),
        "the one idle longest"
    );
}

#[test]
fn an_idle_session_is_evicted_and_an_active_one_is_not() {
    let mut sessions = Sessions::new(10);
    let (old, new) = (SessionId(1), SessionId(2));
    sessions.open(old, false, 1, Ticks(0));
    sessions.open(new, false, 1, Ticks(0) + FETCH_SESSION_IDLE);
    let evicted = |sessions: &mut Sessions, now| sessions.evict_idle(now).map(|it| it.0);

    assert_eq!(evicted(&mut sessions, Ticks(0) + FETCH_SESSION_IDLE), None);
    let now = Ticks(0) + FETCH_SESSION_IDLE + SECOND;
    assert_eq!(evicted(&mut sessions, now), Some(old));
    assert_eq!(evicted(&mut sessions, now), None);
    assert!(sessions.is_open(new));
}
