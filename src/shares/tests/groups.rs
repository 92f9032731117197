//! The coordinator: members, and what is kept of share partitions.

use bytes::Bytes;
use uuid::Uuid;

use super::*;
use crate::base::limits::GROUP_BATCH_BYTES;
use crate::base::{Now, ShardId, Span, WallMs};
use crate::shares::ask::{Beat, Beaten, GroupState};

const TOPIC: Uuid = Uuid::from_u128(7);

struct Seat {
    groups: ShareGroups,
    now: Now,
    /// The partition count of topic `t`.
    partitions: u32,
    /// All records that were written.
    log: Vec<super::super::records::Record>,
}

impl Seat {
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
        }
    }

    fn ask(&mut self, ask: Ask) -> Answer {
        let caller = Caller {
            shard: ShardId(0),
            token: 1,
            part: 0,
        };
        let partitions = self.partitions;
        let topics = |name: &str| (name == "t").then_some((TOPIC, partitions));
        let mut out = Effects::default();
        self.groups.ask(caller, 3, ask, &topics, self.now, &mut out);
        for write in std::mem::take(&mut out.writes) {
            assert!(out.answers.is_empty(), "answered before it was durable");
            let sizes = write.records.iter();
            let sizes = sizes.map(|it| it.key.len() + it.value.as_ref().map_or(0, Bytes::len));
            assert!(sizes.sum::<usize>() <= GROUP_BATCH_BYTES.as_usize());
            self.log.extend(write.records);
            self.groups.written(write.id, Ok(()), &mut out);
        }
        out.answers.pop().expect("an answer").1
    }

    fn beat(&mut self, member: &str, epoch: i32) -> Result<Beaten, ShareError> {
        let answer = self.ask(Ask::Beat(Beat {
            group: "g".into(),
            member: member.into(),
            epoch,
            rack: None,
            topics: (epoch == 0).then(|| vec!["t".into(), "none".into()]),
            client_id: "c".into(),
            client_host: "/h".into(),
        }));
        match answer {
            Answer::Beaten(beaten) => beaten,
            other => panic!("{other:?}"),
        }
    }

    fn read(&mut self, leader_epoch: i32) -> Result<(i32, Saved), ShareError> {
        let answer = self.ask(Ask::Read {
            group: "g".into(),
            place: (TOPIC, 1),
            leader_epoch,
        });
        match answer {
            Answer::Read(read) => read,
            other => panic!("{other:?}"),
        }
    }

    fn write(&mut self, leader_epoch: i32, state_epoch: i32, start: i64) -> Answer {
        self.ask(Ask::Write {
            group: "g".into(),
            place: (TOPIC, 1),
            leader_epoch,
            state_epoch,
            saved: saved(start),
        })
    }

    /// The start offset of each share partition of the group.
    fn start_offsets(&mut self) -> Vec<i64> {
        let answer = self.ask(Ask::Offsets {
            group: "g".into(),
            counts: false,
        });
        match answer {
            Answer::Offsets(Ok(reached)) => reached.iter().map(|it| it.1).collect(),
            other => panic!("{other:?}"),
        }
    }

    /// Another coordinator, which reads what this one wrote.
    fn successor(self) -> Self {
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

fn given(beaten: &Beaten) -> Vec<i32> {
    let assignment = beaten.assignment.clone().expect("told");
    assignment.into_iter().flat_map(|(_, own)| own).collect()
}

/// Nodes of older versions ask and answer without counts.
#[test]
fn a_coordinator_counts_what_is_done_with_for_who_knows_of_that() {
    let mut seat = Seat::new();
    assert_eq!(seat.read(5).expect("it may begin").0, 0);
    let saved = Saved {
        start: 10,
        runs: vec![
            SavedRun(10, 10, 0, 1),
            SavedRun(11, 13, 2, 0),
            SavedRun(14, 14, 3, 5),
            SavedRun(15, 15, 4, 0),
        ],
    };
    seat.ask(Ask::Write {
        group: "g".into(),
        place: (TOPIC, 1),
        leader_epoch: 5,
        state_epoch: 0,
        saved,
    });
    let older: Ask = serde_json::from_str(r#"{"Offsets":{"group":"g"}}"#).expect("it is known");

    let plain = seat.ask(older);
    let counted = seat.ask(Ask::Offsets {
        group: "g".into(),
        counts: true,
    });

    let reached = |done| Answer::Offsets(Ok(vec![Reached((TOPIC, 1), 10, 5, done)]));
    assert_eq!((&plain, &counted), (&reached(None), &reached(Some(4))));
    let wire = serde_json::to_string(&plain).expect("it is plain data");
    let topic = TOPIC.to_string();
    assert_eq!(
        wire,
        format!(r#"{{"Offsets":{{"Ok":[[["{topic}",1],10,5]]}}}}"#)
    );
    assert_eq!(
        serde_json::from_str::<Answer>(&wire).expect("its own"),
        plain
    );
}

#[test]
fn the_lag_is_known_where_a_group_has_begun_and_never_below_0() {
    let lag = |start, done, end| Reached((TOPIC, 0), start, 1, done).lag(end);

    assert_eq!(lag(10, Some(4), 20), Some(6));
    assert_eq!(lag(10, Some(4), 12), Some(0));
    assert_eq!(lag(-1, Some(0), 20), None);
    assert_eq!(lag(10, None, 20), None);
}

#[test]
fn members_divide_a_topic_and_take_over_from_who_falls_silent() {
    let mut seat = Seat::new();

    let first = seat.beat("a", 0).expect("it joins");
    assert_eq!((given(&first), first.epoch), (vec![0, 1, 2, 3], 1));
    let second = seat.beat("b", 0).expect("it joins");
    let again = seat.beat("a", 1).expect("it is known");
    let mut all = [given(&second), given(&again)].concat();
    all.sort_unstable();

    assert_eq!(all, [0, 1, 2, 3]);
    assert_eq!((given(&second).len(), again.epoch), (2, 3));
    assert_eq!(seat.beat("a", 3).expect("known").assignment, None);

    seat.now.ticks = Ticks(0) + Span::seconds(44);
    seat.beat("a", 3).expect("known");
    seat.now.ticks = Ticks(0) + Span::seconds(46);
    seat.groups.wake(seat.now.ticks);
    let alone = seat.beat("a", 3).expect("known");
    assert_eq!(given(&alone), [0, 1, 2, 3]);
    assert_eq!(seat.beat("b", 2), Err(ShareError::UnknownMember));
}

#[test]
fn a_member_of_another_epoch_is_fenced_unless_the_last_reply_was_lost() {
    let mut seat = Seat::new();
    seat.beat("a", 0).expect("it joins");
    seat.beat("b", 0).expect("it joins");
    let told = seat.beat("a", 1).expect("known");

    assert_eq!(seat.beat("a", 9), Err(ShareError::FencedMember));
    let again = seat.beat("a", 1).expect("the reply was lost");
    assert_eq!(again, told);
    assert_eq!(seat.beat("a", -1).expect("it leaves").epoch, -1);
    assert_eq!(seat.beat("a", -1), Err(ShareError::UnknownMember));
}

#[test]
fn what_a_leader_has_written_is_there_for_the_next_and_shuts_out_the_last() {
    let mut seat = Seat::new();
    assert_eq!(seat.read(5), Ok((0, saved(-1))));
    assert_eq!(seat.write(5, 0, 40), Answer::Done(Ok(())));

    let mut seat = seat.successor();
    assert_eq!(seat.read(4), Err(ShareError::Fenced));
    assert_eq!(seat.read(6), Ok((0, saved(40))));

    let mut seat = seat.successor();
    assert_eq!(seat.write(5, 0, 50), Answer::Done(Err(ShareError::Fenced)));
    assert_eq!(seat.write(6, 0, 60), Answer::Done(Ok(())));
}

#[test]
fn a_group_without_members_may_begin_elsewhere_or_be_deleted() {
    let mut seat = Seat::new();
    seat.beat("a", 0).expect("it joins");
    seat.read(5).expect("new");
    let reset = Ask::Reset {
        group: "g".into(),
        offsets: vec![((TOPIC, 1), 3)],
    };

    assert_eq!(
        seat.ask(reset.clone()),
        Answer::Done(Err(ShareError::NotEmpty))
    );
    seat.beat("a", -1).expect("it leaves");
    assert_eq!(seat.ask(reset), Answer::Done(Ok(())));

    assert_eq!(seat.write(5, 0, 50), Answer::Done(Err(ShareError::Fenced)));
    assert_eq!(seat.read(5), Ok((1, saved(3))));
    let delete = Ask::Delete {
        group: "g".into(),
        topics: None,
    };
    assert_eq!(seat.ask(delete.clone()), Answer::Done(Ok(())));
    let mut seat = seat.successor();
    assert_eq!(
        seat.ask(delete),
        Answer::Done(Err(ShareError::GroupNotFound))
    );
    assert_eq!(seat.ask(Ask::List), Answer::Listed(Ok(Vec::new())));
    seat.beat("a", 0).expect("it joins");
    let Answer::Listed(Ok(listed)) = seat.ask(Ask::List) else {
        panic!("not listed");
    };
    assert_eq!(listed[0].state, GroupState::Stable);
}

#[test]
fn added_partitions_start_at_offset_0_and_those_of_a_new_topic_are_undecided() {
    let mut seat = Seat::new();
    seat.partitions = 2;
    let joined = seat.beat("a", 0).expect("it joins");
    assert_eq!(seat.start_offsets(), [-1, -1]);

    seat.partitions = 3;
    seat.beat("a", joined.epoch).expect("known");
    assert_eq!(seat.start_offsets(), [-1, -1, 0]);

    // The topic grows while the group has neither a member nor a coordinator.
    let mut seat = seat.successor();
    seat.partitions = 5;
    seat.beat("b", 0).expect("it joins");
    assert_eq!(seat.start_offsets(), [-1, -1, 0, 0, 0]);
}

#[test]
fn an_added_partition_starts_at_offset_0_if_its_leader_asks_before_any_heartbeat() {
    let mut seat = Seat::new();
    seat.partitions = 1;
    seat.beat("a", 0).expect("it joins");

    let mut seat = seat.successor();

    assert_eq!(seat.read(0), Ok((0, saved(0))));
    assert_eq!(seat.successor().start_offsets(), [-1, 0]);
}

#[test]
fn a_group_that_a_reset_created_outlives_its_topic() {
    let mut seat = Seat::new();
    seat.ask(Ask::Reset {
        group: "g".into(),
        offsets: vec![((TOPIC, 1), 3)],
    });

    seat.groups.topic_deleted(TOPIC, &mut Effects::default());

    assert_eq!(seat.log.len(), 2, "the group and its offset are stored");
    let delete = Ask::Delete {
        group: "g".into(),
        topics: None,
    };
    assert_eq!(seat.ask(delete), Answer::Done(Ok(())));
}

#[test]
fn a_topic_is_new_to_a_group_again_after_its_offsets_were_deleted() {
    let mut seat = Seat::new();
    seat.beat("a", 0).expect("it joins");
    seat.beat("a", -1).expect("it leaves");
    seat.ask(Ask::Delete {
        group: "g".into(),
        topics: Some(vec![TOPIC]),
    });

    seat.partitions = 5;
    seat.beat("a", 0).expect("it joins");

    assert_eq!(seat.start_offsets(), [-1; 5]);
}

#[test]
fn a_topic_with_many_partitions_is_initialized_in_several_batches_and_only_once() {
    let mut seat = Seat::new();
    seat.partitions = 5_000;

    let joined = seat.beat("a", 0).expect("it joins");
    seat.beat("a", joined.epoch).expect("known");

    assert_eq!(seat.log.len(), 1 + 5_000);
    assert_eq!(seat.successor().start_offsets(), vec![-1; 5_000]);
}
