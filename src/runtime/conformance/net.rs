//! Connections: bytes stay in order however they are split, and closes are reported.

use super::{Network, Rig, Script, Topology, stops_on_request};
use crate::event::{Actions, CloseReason, ConnectionId, Event, Receive, Send};
use crate::machine::Boot;
use thalweg_base::ByteCount;

const BYTES: usize = 300_000;

pub fn run(rig: &mut impl Rig) {
    an_echo_returns_every_byte_in_order(rig);
    a_graceful_close_sends_the_queued_bytes_first(rig);
    a_peer_that_still_sends_reads_all_that_was_sent_before_the_finish(rig);
}

pub(super) fn noise() -> Vec<u8> {
    let mut bytes = vec![0; BYTES];
    thalweg_base::random::Random::with_seed(9).fill(&mut bytes);
    bytes
}

pub(super) fn receive_request(connection: ConnectionId) -> Receive {
    Receive {
        connection,
        into: None,
        want: ByteCount::kib(4),
    }
}

/// Sends everything, half-closes, and reads everything back.
fn echo_client(network: &mut dyn Network) {
    let sent = noise();
    {
        let mut peer = network.connect();
        for piece in sent.chunks(10_000) {
            peer.send(piece);
        }
        peer.finish_sending();
        let back = peer.read(BYTES + 1);
        assert_eq!(back.len(), BYTES, "what came back has another length");
        assert!(back == sent, "what came back is not what was sent");
    }
    network.stop();
}

fn an_echo_returns_every_byte_in_order(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut unsent = 0;
        let mut closed = false;
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received {
                connection,
                count: 0,
                ..
            } => actions.close.push((connection, false)),
            Event::Received {
                connection,
                block,
                count,
            } => {
                assert!(count <= block.filled());
                let from = block.filled() - count;
                let piece = block.share(from..block.filled());
                let pieces = vec![piece.slice(..count / 2), piece.slice(count / 2..)];
                actions.send.push(Send { connection, pieces });
                unsent += 1;
                // Reuse the block until it is full.
                let has_space = block.filled() < block.capacity();
                actions.receive.push(Receive {
                    into: has_space.then_some(block),
                    ..receive_request(connection)
                });
            }
            Event::Sent { .. } => unsent -= 1,
            Event::Closed { reason, .. } => {
                assert_eq!(reason, CloseReason::Requested);
                assert_eq!(unsent, 0, "every send completes before the close");
                closed = true;
            }
            Event::Stop => {
                assert!(closed, "the close was not reported");
                actions.stopped = Some(0);
            }
            other => panic!("unexpected {other:?}"),
        })
    };

    let code = rig.run(Topology::ONE, make, echo_client);

    assert_eq!(code, 0);
}

/// Expects all bytes, followed by EOF.
fn reading_client(network: &mut dyn Network) {
    {
        let mut peer = network.connect();
        assert_eq!(peer.read(BYTES + 1).len(), BYTES);
    }
    stops_on_request(network);
}

fn a_graceful_close_sends_the_queued_bytes_first(rig: &mut impl Rig) {
    let topology = Topology {
        shards: 2,
        cores: 2,
    };
    let make = |_: Boot<'_>| {
        let bytes = bytes::Bytes::from(noise());
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => {
                for start in (0..BYTES).step_by(BYTES / 3) {
                    let end = (start + BYTES / 3).min(BYTES);
                    let pieces = vec![bytes.slice(start..end)];
                    actions.send.push(Send { connection, pieces });
                }
                actions.close.push((connection, false));
            }
            Event::Stop => actions.stopped = Some(0),
            _ => {}
        })
    };

    let code = rig.run(topology, make, reading_client);

    assert_eq!(code, 0);
}

const LAST_RESPONSE: &[u8] = b"last response";

/// Sends a large request, then reads until EOF.
fn talking_client(network: &mut dyn Network) {
    {
        let mut peer = network.connect();
        peer.send(&noise());
        assert_eq!(peer.read(LAST_RESPONSE.len() + 1), LAST_RESPONSE);
    }
    network.stop();
}

/// Closing a socket with unread input resets it, and the peer loses unread data. So the state
/// machine half-closes, drains the input, and then closes.
fn a_peer_that_still_sends_reads_all_that_was_sent_before_the_finish(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let (mut received, mut answered) = (0, false);
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received {
                connection,
                count: 0,
                ..
            } => actions.close.push((connection, true)),
            Event::Received {
                connection, count, ..
            } => {
                if !answered {
                    answered = true;
                    let pieces = vec![bytes::Bytes::from_static(LAST_RESPONSE)];
                    actions.send.push(Send { connection, pieces });
                    actions.finish.push(connection);
                }
                received += count;
                actions.receive.push(receive_request(connection));
            }
            Event::Stop => {
                assert!(received > 0, "nothing was received");
                actions.stopped = Some(0);
            }
            _ => {}
        })
    };

    let code = rig.run(Topology::ONE, make, talking_client);

    assert_eq!(code, 0);
}
