//! Tests flow control and half-close between two simulated nodes.

use std::convert::Infallible;

use bytes::Bytes;

use crate::event::{Actions, ConnectionId, Dial, DialTicket, Event, Receive, Send};
use crate::machine::{Boot, Machine};
use crate::sim::{DiskFaults, Net, World};
use thalweg_base::{ByteCount, Now, ShardId, Span};

const PIECE: usize = 1 << 20;
const PIECES: usize = 8;

/// The reader's delay before it dials, and again before it reads.
const WAIT: Span = Span::millis(100);

/// A reader that dials, half-closes and reads late, or a sender that then sends and closes.
#[derive(Default)]
struct Partner {
    is_reader: bool,
    dialled: Option<ConnectionId>,
    sent: usize,
    received: usize,
    has_seen_end: bool,
    closed: usize,
}

fn receive_request(connection: ConnectionId) -> Receive {
    Receive {
        connection,
        into: None,
        want: ByteCount::kib(64),
    }
}

impl Partner {
    fn wake(&self, actions: &mut Actions<()>) {
        match self.dialled {
            Some(connection) => actions.receive.push(receive_request(connection)),
            None => actions.dial.push(Dial {
                ticket: DialTicket(0),
                host: "giver".to_owned(),
                port: 9092,
            }),
        }
    }

    fn ended(&mut self, connection: ConnectionId, actions: &mut Actions<()>) {
        self.has_seen_end = true;
        if !self.is_reader {
            for _ in 0..PIECES {
                let pieces = vec![Bytes::from(vec![7; PIECE])];
                actions.send.push(Send { connection, pieces });
            }
        }
        actions.close.push((connection, false));
    }
}

impl Machine for Partner {
    type Message = ();

    fn handle(&mut self, now: Now, event: Event<()>, actions: &mut Actions<()>) {
        match event {
            Event::Started => {
                actions.listen = true;
                actions.wake_at = self.is_reader.then_some(now.ticks + WAIT);
            }
            Event::Wake => self.wake(actions),
            Event::Dialled { outcome, .. } => {
                let connection = outcome.expect("the giver listens");
                self.dialled = Some(connection);
                actions.finish.push(connection);
                actions.wake_at = Some(now.ticks + WAIT);
            }
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received {
                connection,
                count: 0,
                ..
            } => self.ended(connection, actions),
            Event::Received {
                connection, count, ..
            } => {
                self.received += count;
                actions.receive.push(receive_request(connection));
            }
            Event::Sent { .. } => self.sent += 1,
            Event::Closed { .. } => self.closed += 1,
            other => panic!("unexpected {other:?}"),
        }
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<()>) {}
}

#[test]
fn a_half_closed_reader_still_receives_and_applies_backpressure() {
    let worlds = (0..2).map(|node| World::new(node, 1, DiskFaults::NONE));
    let mut net = Net::new(1, worlds.collect());
    net.name("giver", 1);
    for node in 0..2 {
        let make = |_: Boot<'_>| {
            Ok::<_, Infallible>(Partner {
                is_reader: node == 0,
                ..Partner::default()
            })
        };
        net.world(node).boot(1, None, make).expect("it boots");
    }

    let soon = net.now() + WAIT + Span::millis(50);
    assert!(net.next(soon).is_none());
    let sender = net.world(1).machine(ShardId(0)).expect("it is up");
    assert!(sender.has_seen_end, "the reader had finished");
    assert!((1..=4).contains(&sender.sent), "{} have left", sender.sent);
    assert_eq!(net.connections(), 1);

    let later = net.now() + Span::seconds(2);
    assert!(net.next(later).is_none());
    let sender = net.world(1).machine(ShardId(0)).expect("it is up");
    assert_eq!((sender.sent, sender.closed), (PIECES, 1));
    let reader = net.world(0).machine(ShardId(0)).expect("it is up");
    assert_eq!(reader.received, PIECES * PIECE);
    assert!(reader.has_seen_end && reader.closed == 1);
    assert_eq!(net.connections(), 0, "both sides have closed");
}
