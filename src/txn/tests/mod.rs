//! The coordinator alone: what it writes, marks and answers, and in which order.

mod renewals;
mod timeouts;

use super::ask::BeginAsk;
use super::transaction::State;
use super::*;
use crate::base::{Now, ShardId, Span, Ticks, WallMs};

const START: WallMs = WallMs(1_000_000);

/// A coordinator whose log keeps what is written, and may lose power.
struct World {
    transactions: Transactions,
    log: Vec<records::Record>,
    out: Effects,
    now: Now,
    token: u64,
    answers: Vec<(u64, Answer)>,
    marks: Vec<Mark>,
}

impl World {
    fn start() -> Self {
        let mut world = Self {
            transactions: Transactions::new(TxnConfig::default()),
            log: Vec::new(),
            out: Effects::default(),
            now: Now {
                ticks: Ticks(1),
                wall: START,
            },
            token: 0,
            answers: Vec::new(),
            marks: Vec::new(),
        };
        world.boot();
        world
    }

    /// The process starts, with the log as it is.
    fn boot(&mut self) {
        self.transactions = Transactions::new(TxnConfig::default());
        self.out = Effects::default();
        self.marks.clear();
        self.transactions.open(0);
        for record in &self.log {
            assert!(
                self.transactions
                    .replay(0, &record.key, record.value.clone())
            );
        }
        self.transactions.loaded(0, self.now, &mut self.out);
        self.take();
    }

    fn take(&mut self) {
        let answers = self.out.answers.drain(..);
        self.answers
            .extend(answers.map(|(caller, answer)| (caller.token, answer)));
        self.marks.append(&mut self.out.marks);
    }

    fn send(&mut self, ask: Ask) -> u64 {
        self.token += 1;
        let caller = Caller {
            shard: ShardId(0),
            token: self.token,
            part: 0,
        };
        self.transactions
            .ask(caller, 0, ask, self.now, &mut self.out);
        self.take();
        self.token
    }

    /// Everything written becomes durable, and what follows from it.
    fn flush(&mut self) {
        while !self.out.writes.is_empty() {
            for write in std::mem::take(&mut self.out.writes) {
                self.log.extend(write.records);
                self.transactions
                    .written(write.id, Ok(()), self.now, &mut self.out);
            }
            self.take();
        }
    }

    /// All partitions confirm their markers.
    fn mark(&mut self) {
        for mark in std::mem::take(&mut self.marks) {
            self.transactions.marked(&mark, self.now, &mut self.out);
        }
        self.take();
        self.flush();
    }

    fn pass(&mut self, span: Span) {
        self.now.ticks = self.now.ticks + span;
        self.now.wall.0 += (span.0 / 1_000_000) as i64;
        self.transactions.wake(self.now, &mut self.out);
        self.take();
    }

    fn answer(&self, token: u64) -> Option<&Answer> {
        let mut answers = self.answers.iter();
        answers
            .find(|(of, _)| *of == token)
            .map(|(_, answer)| answer)
    }

    fn ask(&mut self, ask: Ask) -> Answer {
        let token = self.send(ask);
        self.flush();
        self.answer(token).expect("an answer").clone()
    }

    fn begin(&mut self, known: Option<Producer>) -> Result<Producer, TxnError> {
        match self.ask(begin_of(known, 100 + self.token as i64)) {
            Answer::Begun(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn add(&mut self, producer: Producer, partitions: &[i32]) -> Answer {
        self.ask(add_of(producer, partitions))
    }

    fn end(&mut self, producer: Producer, commits: bool) -> Result<Producer, TxnError> {
        self.ended(end_of(producer, commits))
    }

    /// As a client ends that goes on with the next epoch.
    fn renew(&mut self, producer: Producer, commits: bool) -> Result<Producer, TxnError> {
        self.ended(renewal_of(producer, commits))
    }

    fn ended(&mut self, ask: Ask) -> Result<Producer, TxnError> {
        match self.ask(ask) {
            Answer::Ended(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn state(&mut self) -> State {
        match self.ask(Ask::Describe { id: "tx".into() }) {
            Answer::Described(Ok(described)) => described.state,
            other => panic!("{other:?}"),
        }
    }

    /// The partitions that were told of an end, and which.
    fn told(&self) -> Vec<(i32, i16, bool)> {
        let marks = self.marks.iter();
        marks
            .map(|mark| (mark.place.1, mark.producer.epoch, mark.commits))
            .collect()
    }
}

fn begin_of(known: Option<Producer>, fresh: i64) -> Ask {
    Ask::Begin(BeginAsk {
        id: "tx".into(),
        timeout_ms: 10_000,
        known,
        fresh,
        client: "a-client".into(),
    })
}

fn add_of(producer: Producer, partitions: &[i32]) -> Ask {
    let places = partitions.iter().map(|partition| ("t".into(), *partition));
    Ask::Add {
        id: "tx".into(),
        producer,
        places: places.collect(),
    }
}

fn end_of(producer: Producer, commits: bool) -> Ask {
    Ask::End {
        id: "tx".into(),
        producer,
        commits,
        then: Then::SameEpoch,
    }
}

/// The id that a producer gets when its epochs are used up.
const FRESH: i64 = 777;

fn renewal_of(producer: Producer, commits: bool) -> Ask {
    Ask::End {
        id: "tx".into(),
        producer,
        commits,
        then: Then::NextEpoch { fresh: FRESH },
    }
}

fn later(producer: Producer, steps: i16) -> Producer {
    let epoch = producer.epoch + steps;
    Producer { epoch, ..producer }
}

const DONE: Answer = Answer::Done(Ok(()));

fn refused(error: TxnError) -> Answer {
    Answer::Done(Err(error))
}

#[test]
fn a_transaction_is_answered_after_its_decision_is_durable_and_complete_after_all_markers() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    assert_eq!(world.add(producer, &[0, 1]), DONE);

    let end = world.send(end_of(producer, true));
    assert_eq!(world.answer(end), None, "nothing is durable yet");
    assert!(
        world.marks.is_empty(),
        "marked before the decision was durable"
    );
    world.flush();

    assert_eq!(world.answer(end), Some(&Answer::Ended(Ok(producer))));
    assert_eq!(world.told(), [(0, 0, true), (1, 0, true)]);
    let last = world.marks.pop().expect("two");
    world.mark();
    assert_eq!(world.state(), State::PrepareCommit);
    world.marks.push(last);
    world.mark();
    assert_eq!(world.state(), State::CompleteCommit);
}

#[test]
fn a_crash_between_decision_and_markers_is_followed_by_the_same_markers() {
    for commits in [false, true] {
        let mut world = World::start();
        let producer = world.begin(None).expect("it is new");
        world.add(producer, &[3, 4]);
        world.end(producer, commits).expect("it ends");
        world.marks.pop();
        world.mark();

        world.boot();

        assert_eq!(world.told(), [(3, 0, commits), (4, 0, commits)]);
        world.mark();
        let complete = [State::CompleteAbort, State::CompleteCommit];
        assert_eq!(world.state(), complete[usize::from(commits)]);
    }
}

#[test]
fn the_next_transaction_waits_for_the_markers_of_the_last() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    world.add(producer, &[0]);
    world.end(producer, true).expect("it ends");

    let next = world.send(add_of(producer, &[5]));
    world.flush();
    assert_eq!(world.answer(next), None);
    world.mark();
    assert_eq!(world.answer(next), Some(&DONE));

    world.end(producer, false).expect("it ends");
    assert_eq!(world.told(), [(5, 0, false)]);
}

#[test]
fn who_waits_for_a_partition_without_a_leader_is_told_to_try_again_and_markers_are_sent_again() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    world.add(producer, &[0]);
    world.end(producer, true).expect("it ends");
    let next = world.send(add_of(producer, &[5]));
    world.marks.clear();

    world.pass(Span::seconds(1));

    assert_eq!(world.answer(next), Some(&refused(TxnError::Concurrent)));
    assert_eq!(world.told(), [(0, 0, true)]);
}

#[test]
fn operators_are_told_once_of_a_transaction_that_is_open_for_ten_seconds_and_of_no_other() {
    let mut world = World::start();
    let Ask::Begin(mut ask) = begin_of(None, 100) else {
        unreachable!()
    };
    ask.timeout_ms = 60_000;
    let Answer::Begun(Ok(producer)) = world.ask(Ask::Begin(ask)) else {
        panic!("it is new")
    };
    world.add(producer, &[0]);
    world.pass(Span::seconds(9));
    world.end(producer, true).expect("it ends");
    world.mark();
    world.pass(Span::seconds(5));
    assert_eq!(world.transactions.oldest(), None);

    let began = world.now.wall;
    world.add(producer, &[1]);
    world.pass(Span::seconds(9));
    assert_eq!(world.out.held_up, [], "not yet");
    world.add(producer, &[2]);
    assert_eq!(world.transactions.oldest(), Some(began));
    world.pass(Span::seconds(1));
    world.pass(Span::seconds(30));
    world.add(producer, &[3]);

    let [told] = &world.out.held_up[..] else {
        panic!("{:?}", world.out.held_up)
    };
    assert_eq!((&*told.id, &*told.client), ("tx", "a-client"));
    assert_eq!((told.since, told.seconds), (began, 10));
    assert_eq!((&*told.partitions, told.is_over), ("t-1, t-2", false));
    world.pass(Span::seconds(20));
    let last = world.out.held_up.last().expect("its time is over");
    assert!(last.is_over && world.out.held_up.len() == 2);
}

#[test]
fn a_new_producer_aborts_the_transaction_of_the_last_and_shuts_it_out() {
    let mut world = World::start();
    let old = world.begin(None).expect("it is new");
    world.add(old, &[0]);

    let begun = world.send(begin_of(None, 999));
    world.flush();
    assert_eq!(
        world.told(),
        [(0, 2, false)],
        "the marker shuts out epoch 0"
    );
    assert_eq!(world.answer(begun), None);
    world.mark();

    let new = later(old, 3);
    assert_eq!(world.answer(begun), Some(&Answer::Begun(Ok(new))));
    assert_eq!(world.add(old, &[0]), refused(TxnError::Fenced));
    assert_eq!(world.end(old, true), Err(TxnError::Fenced));
    assert_eq!(world.add(new, &[0]), DONE);
}

#[test]
fn a_transaction_over_its_time_is_aborted_also_after_a_restart() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    world.add(producer, &[0]);

    world.pass(Span::seconds(9));
    world.flush();
    assert_eq!(world.state(), State::Ongoing);
    world.boot();
    world.pass(Span::seconds(2));
    world.flush();

    assert_eq!(world.told(), [(0, 1, false)]);
    world.mark();
    assert_eq!(world.state(), State::CompleteAbort);
}

#[test]
fn only_partitions_of_the_transaction_under_way_are_verified() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    let verify = |producer, partition| Ask::Verify {
        id: "tx".into(),
        producer,
        place: ("t".into(), partition),
    };
    world.add(producer, &[0]);

    assert_eq!(world.ask(verify(producer, 0)), DONE);
    assert_eq!(
        world.ask(verify(producer, 1)),
        refused(TxnError::InvalidState)
    );
    let old = Producer {
        epoch: -1,
        ..producer
    };
    assert_eq!(world.ask(verify(old, 0)), refused(TxnError::Fenced));
    world.end(producer, true).expect("it ends");
    assert_eq!(
        world.ask(verify(producer, 0)),
        refused(TxnError::InvalidState)
    );
}

#[test]
fn an_end_may_be_asked_for_again_but_not_turned_round() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    assert_eq!(world.end(producer, true), Err(TxnError::InvalidState));
    world.add(producer, &[0]);
    world.end(producer, true).expect("it ends");
    assert_eq!(world.end(producer, false), Err(TxnError::InvalidState));
    let again = world.send(end_of(producer, true));
    world.mark();

    assert_eq!(world.answer(again), Some(&Answer::Ended(Ok(producer))));
    assert_eq!(world.end(producer, true), Ok(producer));
    assert_eq!(world.end(producer, false), Err(TxnError::InvalidState));
    let other = Producer {
        id: producer.id + 1,
        ..producer
    };
    assert_eq!(world.end(other, true), Err(TxnError::InvalidMapping));
}

#[test]
fn a_client_that_goes_on_gets_the_next_epoch_once_and_an_older_one_is_refused() {
    let mut world = World::start();
    let first = world.begin(None).expect("it is new");

    let second = world.begin(Some(first)).expect("it goes on");
    let again = world
        .begin(Some(first))
        .expect("it did not hear the answer");

    assert_eq!((second.epoch, again), (1, second));
    let third = world.begin(None).expect("another client");
    assert_eq!(third.epoch, 2);
    assert_eq!(world.begin(Some(second)), Err(TxnError::Fenced));
}

#[test]
fn a_producer_whose_epochs_are_used_up_gets_another_id() {
    let mut world = World::start();
    let mut producer = world.begin(None).expect("it is new");
    for _ in 0..i16::MAX - 1 {
        producer = world.begin(None).expect("the next");
    }
    assert_eq!(producer.epoch, i16::MAX - 1);

    let next = world.begin(None).expect("with another id");

    assert_ne!(next.id, producer.id);
    assert_eq!(next.epoch, 0);
    assert_eq!(world.add(producer, &[0]), refused(TxnError::InvalidMapping));
}

#[test]
fn a_decision_that_can_not_be_written_is_no_decision() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    world.add(producer, &[0]);

    let end = world.send(end_of(producer, true));
    let write = world.out.writes.pop().expect("the decision");
    let failed = Err(TxnError::NotAvailable);
    (world.transactions).written(write.id, failed, world.now, &mut world.out);
    world.take();

    let failed = Answer::Ended(Err(TxnError::NotAvailable));
    assert_eq!(world.answer(end), Some(&failed));
    assert!(world.marks.is_empty());
    world.pass(Span::seconds(2));
    assert_eq!(world.state(), State::Ongoing, "its time is not over");
    assert_eq!(world.end(producer, false), Ok(producer));
}

/// Without an answer the client would wait for its own time-out, and a node that stops for it.
#[test]
fn a_client_whose_decision_is_being_written_is_answered_when_another_node_takes_over() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    world.add(producer, &[0]);

    let end = world.send(end_of(producer, true));
    let write = world.out.writes.pop().expect("the decision");
    world.transactions.close(0, &mut world.out);
    let deposed = Err(TxnError::NotCoordinator);
    (world.transactions).written(write.id, deposed, world.now, &mut world.out);
    world.take();

    let sent_away = Answer::Ended(Err(TxnError::NotCoordinator));
    assert_eq!(world.answer(end), Some(&sent_away));
    assert!(world.marks.is_empty());
}

#[test]
fn ids_that_nobody_uses_are_forgotten_and_those_under_way_are_not() {
    let mut world = World::start();
    let producer = world.begin(None).expect("it is new");
    world.add(producer, &[0]);
    let week = WallMs(START.0 + TxnConfig::default().expiration_ms);

    world.transactions.tick(week, &mut world.out);
    world.flush();
    assert_eq!(world.state(), State::Ongoing);
    world.end(producer, true).expect("it ends");
    world.mark();
    world.transactions.tick(week, &mut world.out);
    world.flush();

    let described = world.ask(Ask::Describe { id: "tx".into() });
    assert_eq!(described, Answer::Described(Err(TxnError::NotFound)));
    world.boot();
    assert_eq!(world.end(producer, true), Err(TxnError::InvalidMapping));
}

#[test]
fn a_client_that_makes_ever_new_ids_does_not_take_all_memory() {
    let mut world = World::start();
    let long = "x".repeat(30_000);
    let mut refused = None;
    for number in 0..10_000 {
        let Ask::Begin(mut ask) = begin_of(None, number) else {
            unreachable!()
        };
        ask.id = format!("{number}{long}").into();
        if let Answer::Begun(Err(error)) = world.ask(Ask::Begin(ask)) {
            refused = Some(error);
            break;
        }
        // What is on disk is no memory.
        world.log.clear();
    }

    assert_eq!(refused, Some(TxnError::Full));
}
