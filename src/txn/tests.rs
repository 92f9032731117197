//! Unit tests of the transaction coordinator: its writes, markers and responses, and their order.

mod epoch_bumps;
mod rollbacks;
mod timeouts;

use super::request::InitProducerId;
use super::transaction::State;
use super::*;
use thalweg_base::{Now, ShardId, Span, Ticks, WallMs};

const START: WallMs = WallMs(1_000_000);

/// A coordinator with an in-memory log, which can be crashed and restarted.
struct World {
    transactions: Transactions,
    log: Vec<records::Record>,
    out: Effects,
    now: Now,
    token: u64,
    responses: Vec<(u64, TxnResponse)>,
    markers: Vec<TxnMarker>,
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
            responses: Vec::new(),
            markers: Vec::new(),
        };
        world.boot();
        world
    }

    /// Starts a new coordinator and replays the log.
    fn boot(&mut self) {
        self.transactions = Transactions::new(TxnConfig::default());
        self.out = Effects::default();
        self.markers.clear();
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
        let responses = self.out.answers.drain(..);
        self.responses
            .extend(responses.map(|(caller, response)| (caller.token, response)));
        self.markers.append(&mut self.out.marks);
    }

    fn send(&mut self, request: TxnRequest) -> u64 {
        self.token += 1;
        let caller = Caller {
            shard: ShardId(0),
            token: self.token,
            part: 0,
        };
        self.transactions
            .handle(caller, 0, request, self.now, &mut self.out);
        self.take();
        self.token
    }

    /// Completes all pending writes successfully, including those that they trigger.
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

    /// Confirms all markers that were sent.
    fn confirm_markers(&mut self) {
        for marker in std::mem::take(&mut self.markers) {
            self.transactions
                .on_marker_written(&marker, self.now, &mut self.out);
        }
        self.take();
        self.flush();
    }

    fn advance(&mut self, span: Span) {
        self.now.ticks = self.now.ticks + span;
        self.now.wall.0 += (span.0 / 1_000_000) as i64;
        self.transactions.wake(self.now, &mut self.out);
        self.take();
    }

    fn response(&self, token: u64) -> Option<&TxnResponse> {
        let mut responses = self.responses.iter();
        responses
            .find(|(of, _)| *of == token)
            .map(|(_, response)| response)
    }

    fn call(&mut self, request: TxnRequest) -> TxnResponse {
        let token = self.send(request);
        self.flush();
        self.response(token).expect("an answer").clone()
    }

    fn init(&mut self, known: Option<Producer>) -> Result<Producer, TxnError> {
        match self.call(init_request(known, 100 + self.token as i64)) {
            TxnResponse::Begun(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn add(&mut self, producer: Producer, partitions: &[i32]) -> TxnResponse {
        self.call(add_request(producer, partitions))
    }

    fn end(&mut self, producer: Producer, commits: bool) -> Result<Producer, TxnError> {
        self.ended(end_request(producer, commits))
    }

    /// Sends EndTxn with an epoch bump (KIP-890).
    fn end_and_bump(&mut self, producer: Producer, commits: bool) -> Result<Producer, TxnError> {
        self.ended(end_v2_request(producer, commits))
    }

    fn ended(&mut self, request: TxnRequest) -> Result<Producer, TxnError> {
        match self.call(request) {
            TxnResponse::Ended(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn state(&mut self) -> State {
        match self.call(TxnRequest::Describe { id: "tx".into() }) {
            TxnResponse::Described(Ok(described)) => described.state,
            other => panic!("{other:?}"),
        }
    }

    /// Returns the partition, producer epoch and commit flag of each unconfirmed marker.
    fn sent_markers(&self) -> Vec<(i32, i16, bool)> {
        let markers = self.markers.iter();
        markers
            .map(|marker| (marker.place.1, marker.producer.epoch, marker.commits))
            .collect()
    }
}

fn init_request(known: Option<Producer>, fresh: i64) -> TxnRequest {
    TxnRequest::Begin(InitProducerId {
        id: "tx".into(),
        timeout_ms: 10_000,
        known,
        fresh,
        client: "a-client".into(),
    })
}

fn add_request(producer: Producer, partitions: &[i32]) -> TxnRequest {
    let places = partitions.iter().map(|partition| ("t".into(), *partition));
    TxnRequest::Add {
        id: "tx".into(),
        producer,
        places: places.collect(),
    }
}

fn end_request(producer: Producer, commits: bool) -> TxnRequest {
    TxnRequest::End {
        id: "tx".into(),
        producer,
        commits,
        then: EpochPolicy::SameEpoch,
    }
}

/// The producer id assigned when the epoch is exhausted.
const NEW_ID: i64 = 777;

fn end_v2_request(producer: Producer, commits: bool) -> TxnRequest {
    TxnRequest::End {
        id: "tx".into(),
        producer,
        commits,
        then: EpochPolicy::NextEpoch { fresh: NEW_ID },
    }
}

fn bumped(producer: Producer, steps: i16) -> Producer {
    let epoch = producer.epoch + steps;
    Producer { epoch, ..producer }
}

const DONE: TxnResponse = TxnResponse::Done(Ok(()));

fn refused(error: TxnError) -> TxnResponse {
    TxnResponse::Done(Err(error))
}

#[test]
fn end_txn_responds_once_the_decision_is_durable_and_completes_after_all_markers() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    assert_eq!(world.add(producer, &[0, 1]), DONE);

    let end = world.send(end_request(producer, true));
    assert_eq!(world.response(end), None, "nothing is durable yet");
    assert!(
        world.markers.is_empty(),
        "marked before the decision was durable"
    );
    world.flush();

    assert_eq!(world.response(end), Some(&TxnResponse::Ended(Ok(producer))));
    assert_eq!(world.sent_markers(), [(0, 0, true), (1, 0, true)]);
    let last = world.markers.pop().expect("two");
    world.confirm_markers();
    assert_eq!(world.state(), State::PrepareCommit);
    world.markers.push(last);
    world.confirm_markers();
    assert_eq!(world.state(), State::CompleteCommit);
}

#[test]
fn a_crash_between_decision_and_markers_is_followed_by_the_same_markers() {
    for commits in [false, true] {
        let mut world = World::start();
        let producer = world.init(None).expect("it is new");
        world.add(producer, &[3, 4]);
        world.end(producer, commits).expect("it ends");
        world.markers.pop();
        world.confirm_markers();

        world.boot();

        assert_eq!(world.sent_markers(), [(3, 0, commits), (4, 0, commits)]);
        world.confirm_markers();
        let complete = [State::CompleteAbort, State::CompleteCommit];
        assert_eq!(world.state(), complete[usize::from(commits)]);
    }
}

#[test]
fn the_next_transaction_waits_for_the_markers_of_the_last() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);
    world.end(producer, true).expect("it ends");

    let next = world.send(add_request(producer, &[5]));
    world.flush();
    assert_eq!(world.response(next), None);
    world.confirm_markers();
    assert_eq!(world.response(next), Some(&DONE));

    world.end(producer, false).expect("it ends");
    assert_eq!(world.sent_markers(), [(5, 0, false)]);
}

#[test]
fn unconfirmed_markers_are_resent_and_waiting_requests_get_a_retriable_error() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);
    world.end(producer, true).expect("it ends");
    let next = world.send(add_request(producer, &[5]));
    world.markers.clear();

    world.advance(Span::seconds(1));

    assert_eq!(world.response(next), Some(&refused(TxnError::Concurrent)));
    assert_eq!(world.sent_markers(), [(0, 0, true)]);
}

#[test]
fn only_a_transaction_open_for_ten_seconds_is_logged_and_only_once() {
    let mut world = World::start();
    let TxnRequest::Begin(mut request) = init_request(None, 100) else {
        unreachable!()
    };
    request.timeout_ms = 60_000;
    let TxnResponse::Begun(Ok(producer)) = world.call(TxnRequest::Begin(request)) else {
        panic!("it is new")
    };
    world.add(producer, &[0]);
    world.advance(Span::seconds(9));
    world.end(producer, true).expect("it ends");
    world.confirm_markers();
    world.advance(Span::seconds(5));
    assert_eq!(world.transactions.oldest(), None);

    let began = world.now.wall;
    world.add(producer, &[1]);
    world.advance(Span::seconds(9));
    assert_eq!(world.out.held_up, [], "not yet");
    world.add(producer, &[2]);
    assert_eq!(world.transactions.oldest(), Some(began));
    world.advance(Span::seconds(1));
    world.advance(Span::seconds(30));
    world.add(producer, &[3]);

    let [warning] = &world.out.held_up[..] else {
        panic!("{:?}", world.out.held_up)
    };
    assert_eq!((&*warning.id, &*warning.client), ("tx", "a-client"));
    assert_eq!((warning.since, warning.seconds), (began, 10));
    assert_eq!((&*warning.partitions, warning.is_over), ("t-1, t-2", false));
    world.advance(Span::seconds(20));
    let last = world.out.held_up.last().expect("its time is over");
    assert!(last.is_over && world.out.held_up.len() == 2);
}

#[test]
fn a_new_producer_aborts_the_open_transaction_and_fences_the_old_producer() {
    let mut world = World::start();
    let old = world.init(None).expect("it is new");
    world.add(old, &[0]);

    let begun = world.send(init_request(None, 999));
    world.flush();
    assert_eq!(
        world.sent_markers(),
        [(0, 2, false)],
        "the marker fences epoch 0"
    );
    assert_eq!(world.response(begun), None);
    world.confirm_markers();

    let new = bumped(old, 3);
    assert_eq!(world.response(begun), Some(&TxnResponse::Begun(Ok(new))));
    assert_eq!(world.add(old, &[0]), refused(TxnError::Fenced));
    assert_eq!(world.end(old, true), Err(TxnError::Fenced));
    assert_eq!(world.add(new, &[0]), DONE);
}

#[test]
fn a_timed_out_transaction_is_aborted_even_after_a_restart() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);

    world.advance(Span::seconds(9));
    world.flush();
    assert_eq!(world.state(), State::Ongoing);
    world.boot();
    world.advance(Span::seconds(2));
    world.flush();

    assert_eq!(world.sent_markers(), [(0, 1, false)]);
    world.confirm_markers();
    assert_eq!(world.state(), State::CompleteAbort);
}

#[test]
fn only_partitions_of_the_ongoing_transaction_pass_verification() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    let verify = |producer, partition| TxnRequest::Verify {
        id: "tx".into(),
        producer,
        place: ("t".into(), partition),
    };
    world.add(producer, &[0]);

    assert_eq!(world.call(verify(producer, 0)), DONE);
    assert_eq!(
        world.call(verify(producer, 1)),
        refused(TxnError::InvalidState)
    );
    let old = Producer {
        epoch: -1,
        ..producer
    };
    assert_eq!(world.call(verify(old, 0)), refused(TxnError::Fenced));
    world.end(producer, true).expect("it ends");
    assert_eq!(
        world.call(verify(producer, 0)),
        refused(TxnError::InvalidState)
    );
}

#[test]
fn end_txn_can_be_retried_but_not_reversed() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    assert_eq!(world.end(producer, true), Err(TxnError::InvalidState));
    world.add(producer, &[0]);
    world.end(producer, true).expect("it ends");
    assert_eq!(world.end(producer, false), Err(TxnError::InvalidState));
    let again = world.send(end_request(producer, true));
    world.confirm_markers();

    assert_eq!(
        world.response(again),
        Some(&TxnResponse::Ended(Ok(producer)))
    );
    assert_eq!(world.end(producer, true), Ok(producer));
    assert_eq!(world.end(producer, false), Err(TxnError::InvalidState));
    let other = Producer {
        id: producer.id + 1,
        ..producer
    };
    assert_eq!(world.end(other, true), Err(TxnError::InvalidMapping));
}

#[test]
fn reinitializing_bumps_the_epoch_once_and_an_older_epoch_is_fenced() {
    let mut world = World::start();
    let first = world.init(None).expect("it is new");

    let second = world.init(Some(first)).expect("it goes on");
    let again = world.init(Some(first)).expect("a retry");

    assert_eq!((second.epoch, again), (1, second));
    let third = world.init(None).expect("another client");
    assert_eq!(third.epoch, 2);
    assert_eq!(world.init(Some(second)), Err(TxnError::Fenced));
}

#[test]
fn a_producer_with_an_exhausted_epoch_gets_a_new_id() {
    let mut world = World::start();
    let mut producer = world.init(None).expect("it is new");
    for _ in 0..i16::MAX - 1 {
        producer = world.init(None).expect("the next");
    }
    assert_eq!(producer.epoch, i16::MAX - 1);

    let next = world.init(None).expect("with another id");

    assert_ne!(next.id, producer.id);
    assert_eq!(next.epoch, 0);
    assert_eq!(world.add(producer, &[0]), refused(TxnError::Fenced));
}

#[test]
fn a_failed_decision_write_leaves_the_transaction_ongoing() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);

    let end = world.send(end_request(producer, true));
    let write = world.out.writes.pop().expect("the decision");
    let failed = Err(TxnError::NotAvailable);
    (world.transactions).written(write.id, failed, world.now, &mut world.out);
    world.take();

    let failed = TxnResponse::Ended(Err(TxnError::NotAvailable));
    assert_eq!(world.response(end), Some(&failed));
    assert!(world.markers.is_empty());
    world.advance(Span::seconds(2));
    assert_eq!(world.state(), State::Ongoing, "its time is not over");
    assert_eq!(world.end(producer, false), Ok(producer));
}

#[test]
fn a_failed_abort_fails_the_new_producer_and_is_not_repeated_at_once() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);

    let init = world.send(init_request(None, 99));
    let write = world.out.writes.pop().expect("the abort");
    let failed = Err(TxnError::NotAvailable);
    (world.transactions).written(write.id, failed, world.now, &mut world.out);
    world.take();

    assert_eq!(world.out.writes, []);
    let failed = TxnResponse::Begun(Err(TxnError::NotAvailable));
    assert_eq!(world.response(init), Some(&failed));
    assert_eq!(world.state(), State::Ongoing);
    world.send(init_request(None, 99));
    world.flush();
    assert_eq!(world.state(), State::PrepareAbort);
}

/// Without a response, the client would wait for its timeout and delay a node's shutdown.
#[test]
fn an_end_txn_in_flight_gets_a_response_when_the_coordinator_moves() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);

    let end = world.send(end_request(producer, true));
    let write = world.out.writes.pop().expect("the decision");
    world.transactions.close(0, &mut world.out);
    let deposed = Err(TxnError::NotCoordinator);
    (world.transactions).written(write.id, deposed, world.now, &mut world.out);
    world.take();

    let expected = TxnResponse::Ended(Err(TxnError::NotCoordinator));
    assert_eq!(world.response(end), Some(&expected));
    assert!(world.markers.is_empty());
}

#[test]
fn unused_ids_expire_but_those_with_an_ongoing_transaction_do_not() {
    let mut world = World::start();
    let producer = world.init(None).expect("it is new");
    world.add(producer, &[0]);
    let week = WallMs(START.0 + TxnConfig::default().expiration_ms);

    world.transactions.tick(week, &mut world.out);
    world.flush();
    assert_eq!(world.state(), State::Ongoing);
    world.end(producer, true).expect("it ends");
    world.confirm_markers();
    world.transactions.tick(week, &mut world.out);
    world.flush();

    let described = world.call(TxnRequest::Describe { id: "tx".into() });
    assert_eq!(described, TxnResponse::Described(Err(TxnError::NotFound)));
    world.boot();
    assert_eq!(world.end(producer, true), Err(TxnError::InvalidMapping));
}

#[test]
fn new_transactional_ids_are_rejected_at_the_memory_limit() {
    let mut world = World::start();
    let long = "x".repeat(30_000);
    let mut refused = None;
    for number in 0..10_000 {
        let TxnRequest::Begin(mut request) = init_request(None, number) else {
            unreachable!()
        };
        request.id = format!("{number}{long}").into();
        if let TxnResponse::Begun(Err(error)) = world.call(TxnRequest::Begin(request)) {
            refused = Some(error);
            break;
        }
        // Keep the test's in-memory log small.
        world.log.clear();
    }

    assert_eq!(refused, Some(TxnError::Full));
}

#[test]
fn stored_ids_beyond_the_memory_limit_leave_space_for_a_quarter_more() {
    let accepted = |world: &mut World, numbers: std::ops::Range<i64>| {
        let accepted = numbers.filter(|number| {
            let TxnRequest::Begin(mut request) = init_request(None, *number) else {
                unreachable!()
            };
            request.id = number.to_string().into();
            let response = world.call(TxnRequest::Begin(request));
            matches!(response, TxnResponse::Begun(Ok(_)))
        });
        accepted.count()
    };
    let (mut before, mut world) = (World::start(), World::start());
    assert_eq!(accepted(&mut before, 100..200), 100);
    world.transactions.memory = thalweg_base::ByteCount::kib(1);

    for record in &before.log {
        let (key, value) = (&record.key, record.value.clone());
        assert!(world.transactions.replay(0, key, value));
    }

    assert_eq!(accepted(&mut world, 200..300), 25);
}
