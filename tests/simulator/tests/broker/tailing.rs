//! A consumer at the end of another shard's partition gets its batches without a further read.
//!
//! `kept_fetches` and `sessions_random` compare such responses with those of the plain path.

use super::*;

const WAIT_MS: i32 = 3_600_000;

struct Tail {
    broker: Broker,
    producer: SocketId,
    consumer: SocketId,
    /// A partition of the consumer's shard, without which its connection would migrate.
    near: i32,
    far: i32,
    /// The session's id and epoch.
    session: (i32, i32),
    position: i64,
    end: i64,
}

impl Tail {
    fn start(has_session: bool) -> Self {
        let mut broker = Broker::start(2);
        broker.create_topic("t", 2);
        let mut tail = Self {
            producer: broker.connect_to(1),
            consumer: broker.connect_to(0),
            near: broker.partition_on("t", 0),
            far: broker.partition_on("t", 1),
            broker,
            session: (0, if has_session { 0 } else { -1 }),
            position: 0,
            end: 0,
        };
        tail.wait_for_one();
        tail
    }

    fn produce(&mut self) {
        let value = self.end.to_be_bytes();
        let response = self.broker.produce(self.producer, "t", self.far, &value);
        assert_eq!(response.error_code, 0);
        self.end += 1;
        self.broker.advance(Span::millis(1));
    }

    fn request(&mut self) {
        let parts = [("t", self.near, 0), ("t", self.far, self.position)];
        let request = fetch_of(&parts, WAIT_MS, 1).with_session_id(self.session.0);
        let request = request.with_session_epoch(self.session.1);
        self.broker.send(self.consumer, &request, 11);
        self.broker.advance(Span::millis(1));
    }

    fn receive(&mut self) {
        let (_, response) = self.broker.reply::<FetchRequest>(self.consumer, 11);
        if response.session_id != 0 {
            self.session = (response.session_id, self.session.1 + 1);
        }
        let parts = response.responses.iter().flat_map(|it| &it.partitions);
        for value in parts.flat_map(|it| values_in(it.records.as_ref())) {
            assert_eq!(value[..], self.position.to_be_bytes());
            self.position += 1;
        }
        assert_eq!(self.position, self.end);
    }

    fn wait_for_one(&mut self) {
        self.request();
        self.produce();
        self.receive();
    }

    fn fetch_after(&mut self, appends: usize) {
        (0..appends).for_each(|_| self.produce());
        self.request();
        self.receive();
    }

    /// Returns the reads that the far shard has been asked for, and the partitions that it watches.
    fn owner_counts(&self) -> (usize, usize) {
        let owner = self.broker.world.machine(ShardId(1)).expect("it is up");
        let replicas = owner.parts().replicas;
        let watched = replicas.partitions.watched_count();
        (replicas.fetch_counts.partitions, watched)
    }
}

#[test]
fn a_tailing_fetch_takes_one_message_whether_it_waits_or_comes_a_little_later() {
    for has_session in [false, true] {
        let mut tail = Tail::start(has_session);
        let before = tail.owner_counts();

        for appends in 1..10 {
            tail.wait_for_one();
            tail.fetch_after(appends);
        }

        assert_eq!(tail.owner_counts(), before);
    }
}

#[test]
fn a_consumer_that_stops_tailing_is_sent_no_more_batches_and_misses_none() {
    for has_session in [false, true] {
        let mut tail = Tail::start(has_session);
        let (reads, _) = tail.owner_counts();

        (0..20).for_each(|_| tail.produce());
        assert_eq!(tail.owner_counts(), (reads, 0));
        tail.fetch_after(0);
        tail.produce();
        assert_eq!(tail.owner_counts(), (reads + 1, 0));

        tail.fetch_after(0);
        tail.wait_for_one();
    }
}
