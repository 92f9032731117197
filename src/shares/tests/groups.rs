//! Tests of the share coordinator: membership and persisted state.

use bytes::Bytes;
use uuid::Uuid;

use super::*;
use crate::request::{GroupState, HeartbeatResult, ShareHeartbeat};
use thalweg_base::limits::GROUP_BATCH_BYTES;
use thalweg_base::{Now, ShardId, Span, WallMs};

const TOPIC: Uuid = Uuid::from_u128(7);

struct Fixture {
    groups: ShareGroups,
    now: Now,
    /// The partition count of topic `t`.
    partitions: u32,
    /// All records that were written.
    log: Vec<super::super::records::Record>,
    /// The result of each write.
    write_result: Result<(), ShareError>,
}

impl Fixture {
    fn new() -> Self {
        let mut groups = ShareGroups::new(ShareConfig::default());
        groups.open(3);
        groups.loaded(3);
        Self {
            groups,
            now: Now {
                ticks: Ticks(0),
                wall: WallMs(1),
            },
            partitions: 4,
            log: Vec::new(),
            write_result: Ok(()),
        }
    }

    fn send(&mut self, request: ShareRequest) -> ShareResponse {
        let caller = Caller {
            shard: ShardId(0),
            token: 1,
            part: 0,
        };
        let partitions = self.partitions;
        let topics = |name: &str| (name == "t").then_some((TOPIC, partitions));
        let mut out = Effects::default();
        self.groups
            .handle(caller, 3, request, &topics, self.now, &mut out);
        for write in std::mem::take(&mut out.writes) {
            assert!(out.answers.is_empty(), "answered before it was durable");
            let sizes = write.records.iter();
            let sizes = sizes.map(|it| it.key.len() + it.value.as_ref().map_or(0, Bytes::len));
            assert!(sizes.sum::<usize>() <= GROUP_BATCH_BYTES.as_usize());
            if self.write_result.is_ok() {
                self.log.extend(write.records);
            }
            self.groups.written(write.id, self.write_result, &mut out);
        }
        out.answers.pop().expect("an answer").1
    }

    fn heartbeat(&mut self, member: &str, epoch: i32) -> Result<HeartbeatResult, ShareError> {
        let response = self.send(ShareRequest::Beat(ShareHeartbeat {
            group: "g".into(),
            member: member.into(),
            epoch,
            rack: None,
            topics: (epoch == 0).then(|| vec!["t".into(), "none".into()]),
            client_id: "c".into(),
            client_host: "/h".into(),
        }));
        match response {
            ShareResponse::Beaten(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn read(&mut self, leader_epoch: i32) -> Result<(i32, Saved), ShareError> {
        let response = self.send(ShareRequest::Read {
            group: "g".into(),
            place: (TOPIC, 1),
            leader_epoch,
        });
        match response {
            ShareResponse::Read(read) => read,
            other => panic!("{other:?}"),
        }
    }

    fn write(&mut self, leader_epoch: i32, state_epoch: i32, start: i64) -> ShareResponse {
        self.send(ShareRequest::Write {
            group: "g".into(),
            place: (TOPIC, 1),
            leader_epoch,
            state_epoch,
            saved: saved(start),
        })
    }

    /// Returns the start offset of each share partition of the group.
    fn start_offsets(&mut self) -> Vec<i64> {
        let response = self.send(ShareRequest::Offsets {
            group: "g".into(),
            counts: false,
        });
        match response {
            ShareResponse::Offsets(Ok(reached)) => reached.iter().map(|it| it.1).collect(),
            other => panic!("{other:?}"),
        }
    }

    /// Returns a new coordinator that has replayed this one's log.
    fn fail_over(self) -> Self {
        let mut next = Self::new();
        next.groups.open(3);
        for record in self.log {
            assert!(next.groups.replay(3, &record.key, record.value.clone()));
            next.log.push(record);
        }
        next.groups.loaded(3);
        next
    }
}

fn saved(start: i64) -> Saved {
    Saved {
        start,
        runs: Vec::new(),
    }
}

fn assigned(result: &HeartbeatResult) -> Vec<i32> {
    let assignment = result.assignment.clone().expect("an assignment");
    assignment
        .into_iter()
        .flat_map(|(_, partitions)| partitions)
        .collect()
}

/// Older nodes send requests and responses without the count.
#[test]
fn the_delivery_complete_count_is_returned_only_on_request() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.read(5).expect("it may begin").0, 0);
    let saved = Saved {
        start: 10,
        runs: vec![
            SavedRun(10, 10, 0, 1),
            SavedRun(11, 13, 2, 0),
            SavedRun(14, 14, 3, 5),
            SavedRun(15, 15, 4, 0),
        ],
    };
    fixture.send(ShareRequest::Write {
        group: "g".into(),
        place: (TOPIC, 1),
        leader_epoch: 5,
        state_epoch: 0,
        saved,
    });
    let older: ShareRequest =
        serde_json::from_str(r#"{"Offsets":{"group":"g"}}"#).expect("it is known");

    let plain = fixture.send(older);
    let counted = fixture.send(ShareRequest::Offsets {
        group: "g".into(),
        counts: true,
    });

    let reached = |done| ShareResponse::Offsets(Ok(vec![ShareProgress((TOPIC, 1), 10, 5, done)]));
    assert_eq!((&plain, &counted), (&reached(None), &reached(Some(4))));
    let wire = serde_json::to_string(&plain).expect("it is plain data");
    let topic = TOPIC.to_string();
    assert_eq!(
        wire,
        format!(r#"{{"Offsets":{{"Ok":[[["{topic}",1],10,5]]}}}}"#)
    );
    assert_eq!(
        serde_json::from_str::<ShareResponse>(&wire).expect("its own"),
        plain
    );
}

#[test]
fn lag_requires_a_start_offset_and_is_never_negative() {
    let lag = |start, done, end| ShareProgress((TOPIC, 0), start, 1, done).lag(end);

    assert_eq!(lag(10, Some(4), 20), Some(6));
    assert_eq!(lag(10, Some(4), 12), Some(0));
    assert_eq!(lag(-1, Some(0), 20), None);
    assert_eq!(lag(10, None, 20), None);
}

#[test]
fn members_divide_a_topic_and_take_over_after_a_session_expires() {
    let mut fixture = Fixture::new();

    let first = fixture.heartbeat("a", 0).expect("it joins");
    assert_eq!((assigned(&first), first.epoch), (vec![0, 1, 2, 3], 1));
    let second = fixture.heartbeat("b", 0).expect("it joins");
    let again = fixture.heartbeat("a", 1).expect("it is known");
    let mut all = [assigned(&second), assigned(&again)].concat();
    all.sort_unstable();

    assert_eq!(all, [0, 1, 2, 3]);
    assert_eq!((assigned(&second).len(), again.epoch), (2, 3));
    assert_eq!(fixture.heartbeat("a", 3).expect("known").assignment, None);

    fixture.now.ticks = Ticks(0) + Span::seconds(44);
    fixture.heartbeat("a", 3).expect("known");
    fixture.now.ticks = Ticks(0) + Span::seconds(46);
    fixture.groups.wake(fixture.now.ticks);
    let alone = fixture.heartbeat("a", 3).expect("known");
    assert_eq!(assigned(&alone), [0, 1, 2, 3]);
    assert_eq!(fixture.heartbeat("b", 2), Err(ShareError::UnknownMember));
}

#[test]
fn a_member_of_another_epoch_is_fenced_unless_the_last_reply_was_lost() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0).expect("it joins");
    fixture.heartbeat("b", 0).expect("it joins");
    let first = fixture.heartbeat("a", 1).expect("known");

    assert_eq!(fixture.heartbeat("a", 9), Err(ShareError::FencedMember));
    let again = fixture.heartbeat("a", 1).expect("the reply was lost");
    assert_eq!(again, first);
    assert_eq!(fixture.heartbeat("a", -1).expect("it leaves").epoch, -1);
    assert_eq!(fixture.heartbeat("a", -1), Err(ShareError::UnknownMember));
}

#[test]
fn a_new_leader_reads_the_persisted_state_and_fences_the_old_one() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.read(5), Ok((0, saved(-1))));
    assert_eq!(fixture.write(5, 0, 40), ShareResponse::Done(Ok(())));

    let mut fixture = fixture.fail_over();
    assert_eq!(fixture.read(4), Err(ShareError::Fenced));
    assert_eq!(fixture.read(6), Ok((0, saved(40))));

    let mut fixture = fixture.fail_over();
    assert_eq!(
        fixture.write(5, 0, 50),
        ShareResponse::Done(Err(ShareError::Fenced))
    );
    assert_eq!(fixture.write(6, 0, 60), ShareResponse::Done(Ok(())));
}

#[test]
fn an_empty_group_can_be_reset_or_deleted() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0).expect("it joins");
    fixture.read(5).expect("new");
    let reset = ShareRequest::Reset {
        group: "g".into(),
        offsets: vec![((TOPIC, 1), 3)],
    };

    assert_eq!(
        fixture.send(reset.clone()),
        ShareResponse::Done(Err(ShareError::NotEmpty))
    );
    fixture.heartbeat("a", -1).expect("it leaves");
    assert_eq!(fixture.send(reset), ShareResponse::Done(Ok(())));

    assert_eq!(
        fixture.write(5, 0, 50),
        ShareResponse::Done(Err(ShareError::Fenced))
    );
    assert_eq!(fixture.read(5), Ok((1, saved(3))));
    let delete = ShareRequest::Delete {
        group: "g".into(),
        topics: None,
    };
    assert_eq!(fixture.send(delete.clone()), ShareResponse::Done(Ok(())));
    let mut fixture = fixture.fail_over();
    assert_eq!(
        fixture.send(delete),
        ShareResponse::Done(Err(ShareError::GroupNotFound))
    );
    assert_eq!(
        fixture.send(ShareRequest::List),
        ShareResponse::Listed(Ok(Vec::new()))
    );
    fixture.heartbeat("a", 0).expect("it joins");
    let ShareResponse::Listed(Ok(listed)) = fixture.send(ShareRequest::List) else {
        panic!("not listed");
    };
    assert_eq!(listed[0].state, GroupState::Stable);
}

#[test]
fn added_partitions_start_at_0_and_those_of_a_new_topic_are_uninitialized() {
    let mut fixture = Fixture::new();
    fixture.partitions = 2;
    let joined = fixture.heartbeat("a", 0).expect("it joins");
    assert_eq!(fixture.start_offsets(), [-1, -1]);

    fixture.partitions = 3;
    fixture.heartbeat("a", joined.epoch).expect("known");
    assert_eq!(fixture.start_offsets(), [-1, -1, 0]);

    // The topic grows while the group has neither a member nor a coordinator.
    let mut fixture = fixture.fail_over();
    fixture.partitions = 5;
    fixture.heartbeat("b", 0).expect("it joins");
    assert_eq!(fixture.start_offsets(), [-1, -1, 0, 0, 0]);
}

#[test]
fn an_added_partition_starts_at_0_if_read_before_any_heartbeat() {
    let mut fixture = Fixture::new();
    fixture.partitions = 1;
    fixture.heartbeat("a", 0).expect("it joins");

    let mut fixture = fixture.fail_over();

    assert_eq!(fixture.read(0), Ok((0, saved(0))));
    assert_eq!(fixture.fail_over().start_offsets(), [-1, 0]);
}

#[test]
fn a_group_that_a_reset_created_outlives_its_topic() {
    let mut fixture = Fixture::new();
    fixture.send(ShareRequest::Reset {
        group: "g".into(),
        offsets: vec![((TOPIC, 1), 3)],
    });

    fixture.groups.topic_deleted(TOPIC, &mut Effects::default());

    assert_eq!(fixture.log.len(), 2, "the group and its offset are stored");
    let delete = ShareRequest::Delete {
        group: "g".into(),
        topics: None,
    };
    assert_eq!(fixture.send(delete), ShareResponse::Done(Ok(())));
}

#[test]
fn a_topic_is_new_to_a_group_again_after_its_offsets_were_deleted() {
    let mut fixture = Fixture::new();
    fixture.heartbeat("a", 0).expect("it joins");
    fixture.heartbeat("a", -1).expect("it leaves");
    fixture.send(ShareRequest::Delete {
        group: "g".into(),
        topics: Some(vec![TOPIC]),
    });

    fixture.partitions = 5;
    fixture.heartbeat("a", 0).expect("it joins");

    assert_eq!(fixture.start_offsets(), [-1; 5]);
}

#[test]
fn a_topic_with_many_partitions_is_initialized_in_several_batches_and_only_once() {
    let mut fixture = Fixture::new();
    fixture.partitions = 5_000;

    let joined = fixture.heartbeat("a", 0).expect("it joins");
    fixture.heartbeat("a", joined.epoch).expect("known");

    assert_eq!(fixture.log.len(), 1 + 5_000);
    assert_eq!(fixture.fail_over().start_offsets(), vec![-1; 5_000]);
}

#[test]
fn a_heartbeat_fails_with_its_write_and_the_next_one_writes_the_records_again() {
    let mut expected = Fixture::new();
    let joined = expected.heartbeat("a", 0);
    let mut fixture = Fixture::new();

    fixture.write_result = Err(ShareError::NotAvailable);
    let failed = [fixture.heartbeat("a", 0), fixture.heartbeat("a", 0)];
    fixture.write_result = Ok(());
    let retried = [fixture.heartbeat("a", 0), fixture.heartbeat("a", 0)];

    assert_eq!(fixture.log, expected.log);
    assert_eq!(failed.map(Result::err), [Some(ShareError::NotAvailable); 2]);
    assert_eq!(retried, [joined.clone(), joined]);
    assert_eq!(fixture.fail_over().start_offsets(), [-1; 4]);
}

#[test]
fn a_stored_group_beyond_the_memory_gets_members_and_a_new_group_does_not() {
    let (mut empty, mut before) = (Fixture::new(), Fixture::new());
    before.heartbeat("a", 0).expect("it joins");
    let mut stored = before.fail_over();
    for fixture in [&mut empty, &mut stored] {
        fixture.groups.memory = thalweg_base::ByteCount(1);
    }

    let (new, existing) = (empty.heartbeat("a", 0), stored.heartbeat("a", 0));

    assert_eq!(new, Err(ShareError::GroupIsFull));
    assert!(empty.groups.has_refused);
    assert!(existing.is_ok() && !stored.groups.has_refused);
}
