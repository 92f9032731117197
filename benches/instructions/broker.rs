//! A simulated broker whose instructions callgrind can tell from the simulator's.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes, BytesMut};
use thalweg_base::limits::STREAM_PARTS_MAX;
use thalweg_base::{ByteCount, NodeId, Now, ShardId, Span};
use thalweg_journal::Settings;
use thalweg_runtime::sim::{DiskFaults, Notice, SocketId, World};
use thalweg_runtime::{Actions, ConnectionId, Event, Machine};
use thalweg_shard::{Addresses, Message, Shard, ShardConfig};
use thalweg_wire::client;

/// Wraps a shard. While `is_counting`, it is called through the functions that callgrind counts.
struct Counted {
    shard: Shard,
    is_counting: bool,
    last_accepted: Option<ConnectionId>,
}

#[inline(never)]
fn counted_event(shard: &mut Shard, now: Now, event: Event<Message>, out: &mut Actions<Message>) {
    shard.handle(now, event, out);
}

#[inline(never)]
fn counted_end(shard: &mut Shard, now: Now, out: &mut Actions<Message>) {
    shard.end_turn(now, out);
}

impl Machine for Counted {
    type Message = Message;

    fn handle(&mut self, now: Now, event: Event<Message>, actions: &mut Actions<Message>) {
        if let Event::Accepted { connection, .. } = event {
            self.last_accepted = Some(connection);
        }
        if self.is_counting {
            counted_event(&mut self.shard, now, event, actions);
        } else {
            self.shard.handle(now, event, actions);
        }
    }

    fn end_turn(&mut self, now: Now, actions: &mut Actions<Message>) {
        if self.is_counting {
            counted_end(&mut self.shard, now, actions);
        } else {
            self.shard.end_turn(now, actions);
        }
    }
}

pub struct Broker {
    world: World<Counted>,
    shards: Vec<ShardId>,
    received: BTreeMap<SocketId, BytesMut>,
}

impl Broker {
    /// Starts a broker that times its requests and counts their traffic, as one with a console
    /// does.
    pub fn start(shard_count: u16) -> Self {
        let shards = Vec::from_iter((0..shard_count).map(ShardId));
        let mut world = World::new(7, shard_count, DiskFaults::NONE);
        let booted = world.boot(shards.len(), None, |boot| {
            Shard::open(boot, config(shards.clone())).map(|shard| Counted {
                shard,
                is_counting: false,
                last_accepted: None,
            })
        });
        assert!(booted.is_ok(), "the shards boot");
        let mut broker = Self {
            world,
            shards,
            received: BTreeMap::new(),
        };
        broker.advance(Span::seconds(1));
        let now = broker.world.clocks();
        broker.for_each_shard(|it| _ = it.shard.take_activity(now, &mut Vec::new()));
        broker
    }

    pub fn start_counting(&mut self) {
        self.for_each_shard(|it| it.is_counting = true);
    }

    pub fn connect(&mut self) -> SocketId {
        self.world.connect().expect("the shards listen")
    }

    /// Connects until the simulated kernel has chosen this shard.
    pub fn connect_to(&mut self, shard: u16) -> SocketId {
        loop {
            let socket = self.connect();
            self.advance(Span::millis(1));
            let machine = self.world.machine(ShardId(shard)).expect("it runs");
            if machine.last_accepted == Some(ConnectionId(socket.0)) {
                return socket;
            }
        }
    }

    /// Lets time pass, in which no response may arrive.
    pub fn advance(&mut self, span: Span) {
        let notice = self.world.next(self.world.now() + span);
        assert!(notice.is_none(), "{notice:?}");
    }

    /// Sends requests in one write.
    pub fn send<R: client::Message>(&mut self, socket: SocketId, requests: &[R], version: i16) {
        let encode = |it| client::encode(it, version, 1, "bench").expect("a request");
        let frames: Vec<Bytes> = requests.iter().map(encode).collect();
        self.world.send(socket, frames.concat().into());
    }

    pub fn response<R: client::Message>(&mut self, socket: SocketId, version: i16) -> R::Response {
        let until = self.world.now() + Span::seconds(40);
        loop {
            if let Some(frame) = self.take_frame(socket) {
                return client::decode::<R>(version, frame).expect("a response").1;
            }
            let Some(Notice::Readable(from)) = self.world.next(until) else {
                panic!("no response");
            };
            let bytes = self.world.take(from);
            self.received
                .entry(from)
                .or_default()
                .extend_from_slice(&bytes);
        }
    }

    pub fn call<R: client::Message>(
        &mut self,
        socket: SocketId,
        request: R,
        version: i16,
    ) -> R::Response {
        self.send(socket, &[request], version);
        self.response::<R>(socket, version)
    }

    fn for_each_shard(&mut self, action: impl Fn(&mut Counted)) {
        for shard in &self.shards {
            action(self.world.machine_mut(*shard).expect("it runs"));
        }
    }

    fn take_frame(&mut self, socket: SocketId) -> Option<Bytes> {
        let received = self.received.get_mut(&socket)?;
        let length = u32::from_be_bytes(*received.first_chunk()?) as usize;
        if received.len() < 4 + length {
            return None;
        }
        received.advance(4);
        Some(received.split_to(length).freeze())
    }
}

fn config(shards: Vec<ShardId>) -> ShardConfig {
    let journal = Settings {
        segment_bytes: ByteCount::mib(128),
        chunk_bytes: ByteCount::mib(2),
        cache_bytes: ByteCount::mib(64),
        index_cache_bytes: ByteCount::mib(4),
        reserve_bytes: ByteCount::mib(8),
        parts_max: STREAM_PARTS_MAX,
        incarnation: 1,
    };
    let addresses = Addresses::of_one("localhost", 9092);
    ShardConfig::new(NodeId(1), "counted".into(), shards, addresses, journal)
}
