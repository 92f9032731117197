//! Backpressure: nothing is received without a request, and sends block while the peer does not
//! read.

use bytes::Bytes;

use super::net::receive_request;
use super::{Network, Rig, Script, Topology};
use crate::event::{Actions, CloseReason, ConnectionId, Event, Send};
use crate::machine::Boot;

const SENDS: usize = 64;
const EARLY: &[u8] = b"said before anybody listened";

pub fn run(rig: &mut impl Rig) {
    backpressure_applies_to_sends_and_receives(rig);
}

/// Reads nothing until a second connection confirms that the sends are blocked.
fn slow_client(network: &mut dyn Network) {
    {
        let mut slow = network.connect();
        slow.send(EARLY);
        let mut other = network.connect();
        other.send(b"?");
        assert_ne!(other.read(1), [0], "everything is said to have left");
        other.send(b"!");
        let mut all = Vec::new();
        loop {
            let more = slow.read(50_000);
            if more.is_empty() {
                break;
            }
            all.extend(more);
        }
        assert_eq!(all.len() % SENDS, 0);
        for (number, send) in all.chunks(all.len() / SENDS).enumerate() {
            let right = send.iter().all(|byte| usize::from(*byte) == number);
            assert!(right, "send {number} of {} bytes is not whole", send.len());
        }
        assert!(!all.is_empty(), "nothing came");
    }
    network.stop();
}

/// A state machine with one peer that does not read, and one that queries the pending sends.
struct BlockedSender {
    flood: usize,
    slow: Option<ConnectionId>,
    unsent: usize,
    /// Whether a receive was submitted for the slow peer.
    is_receiving: bool,
    received: usize,
    closed: usize,
}

impl BlockedSender {
    fn accepted(&mut self, connection: ConnectionId, actions: &mut Actions<u64>) {
        if self.slow.is_some() {
            return actions.receive.push(receive_request(connection));
        }
        self.slow = Some(connection);
        self.unsent = SENDS;
        for number in 0..SENDS {
            let bytes = Bytes::from(vec![number as u8; self.flood / SENDS]);
            // A send completes once, however many pieces it has.
            let pieces = vec![Bytes::new(), bytes.slice(..7), bytes.slice(7..)];
            actions.send.push(Send { connection, pieces });
        }
    }

    fn on_command(&mut self, connection: ConnectionId, command: u8, actions: &mut Actions<u64>) {
        if command == b'!' {
            self.is_receiving = true;
            return actions.receive.extend(self.slow.map(receive_request));
        }
        let pieces = vec![Bytes::from(vec![self.unsent as u8])];
        actions.send.push(Send { connection, pieces });
        actions.receive.push(receive_request(connection));
    }

    fn on_slow_received(
        &mut self,
        connection: ConnectionId,
        count: usize,
        actions: &mut Actions<u64>,
    ) {
        assert!(self.is_receiving, "received unasked");
        self.received += count;
        if self.received < EARLY.len() {
            actions.receive.push(receive_request(connection))
        } else {
            actions.close.push((connection, false))
        }
    }

    fn handle(&mut self, event: Event<u64>, actions: &mut Actions<u64>) {
        match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => self.accepted(connection, actions),
            Event::Received {
                connection, count, ..
            } if self.slow == Some(connection) => self.on_slow_received(connection, count, actions),
            Event::Received {
                connection,
                block,
                count: 1..,
            } => self.on_command(connection, block.filled_bytes()[0], actions),
            Event::Sent { connection } if self.slow == Some(connection) => self.unsent -= 1,
            Event::Sent { .. } => {}
            Event::Closed { connection, reason } if self.slow == Some(connection) => {
                assert_eq!(reason, CloseReason::Requested);
                assert_eq!(self.unsent, 0, "every send completes before the close");
                self.closed += 1;
            }
            Event::Received { .. } | Event::Closed { .. } => {}
            Event::Stop => {
                assert_eq!((self.closed, self.received), (1, EARLY.len()));
                actions.stopped = Some(0);
            }
            other => panic!("unexpected {other:?}"),
        }
    }
}

fn backpressure_applies_to_sends_and_receives(rig: &mut impl Rig) {
    let flood = rig.flood_bytes();
    let make = move |_: Boot<'_>| {
        let mut held = BlockedSender {
            flood,
            slow: None,
            unsent: 0,
            is_receiving: false,
            received: 0,
            closed: 0,
        };
        Script(move |_, event, actions: &mut Actions<u64>| held.handle(event, actions))
    };

    let code = rig.run(Topology::ONE, make, slow_client);

    assert_eq!(code, 0);
}
