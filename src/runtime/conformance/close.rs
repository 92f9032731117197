//! Closing connections: by peer EOF, by reset, on request, and at process exit.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::net::receive_request;
use super::{Network, Peer, Rig, Script, Topology, stops_on_request};
use crate::event::{Actions, CloseReason, ConnectionId, Event, Send};
use crate::machine::Boot;

pub fn run(rig: &mut impl Rig) {
    a_reset_is_reported_and_affects_no_other_connection(rig);
    an_immediate_close_drops_queued_sends_and_is_reported_once(rig);
    sending_continues_after_the_peer_half_closes(rig);
    stopping_to_listen_keeps_old_connections_and_refuses_new_ones(rig);
    process_exit_closes_the_remaining_connections(rig);
}

fn send(connection: ConnectionId, bytes: impl Into<Bytes>) -> Send {
    let pieces = vec![bytes.into()];
    Send { connection, pieces }
}

/// Polls the process until it responds with `response`.
fn await_response(peer: &mut dyn Peer, response: u8) {
    const POLLS_MAX: usize = 1_000_000;
    for _ in 0..POLLS_MAX {
        peer.send(b"?");
        if peer.read(1) == [response] {
            return;
        }
    }
    panic!("{response} was never the answer");
}

fn resetting_client(network: &mut dyn Network) {
    {
        let mut healthy = network.connect();
        for _ in 0..3 {
            let mut other = network.connect();
            other.send(b"?");
            assert_eq!(other.read(1).len(), 1);
            other.reset();
        }
        await_response(&mut *healthy, 3);
        healthy.finish_sending();
        assert_eq!(healthy.read(1), b"");
    }
    network.stop();
}

/// The state machine responds to each request with the number of resets so far.
fn a_reset_is_reported_and_affects_no_other_connection(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut resets = 0;
        let mut ended = BTreeSet::new();
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received {
                connection,
                count: 0,
                ..
            } => actions.close.push((connection, false)),
            Event::Received { connection, .. } => {
                assert!(!ended.contains(&connection), "received after the close");
                actions.send.push(send(connection, vec![resets]));
                actions.receive.push(receive_request(connection));
            }
            Event::Sent { connection } => assert!(!ended.contains(&connection)),
            Event::Closed { connection, reason } => {
                assert!(ended.insert(connection), "ended twice");
                let expected = match resets {
                    3 => CloseReason::Requested,
                    _ => CloseReason::Reset,
                };
                assert_eq!(reason, expected);
                resets += u8::from(reason == CloseReason::Reset);
            }
            Event::Stop => {
                assert_eq!(ended.len(), 4);
                actions.stopped = Some(0);
            }
            other => panic!("unexpected {other:?}"),
        })
    };

    let code = rig.run(Topology::ONE, make, resetting_client);

    assert_eq!(code, 0);
}

/// Bytes queued before the immediate close: more than one system call sends.
const QUEUED: usize = 4 << 20;

fn cut_off_client(network: &mut dyn Network) {
    {
        let mut peer = network.connect();
        assert!(peer.read(QUEUED).len() < QUEUED, "all of it came");
        // This connection is served after all actions on the first one.
        let mut other = network.connect();
        other.send(b"?");
        assert_eq!(other.read(2), b"!");
    }
    network.stop();
}

fn an_immediate_close_drops_queued_sends_and_is_reported_once(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut first: Option<ConnectionId> = None;
        let mut closed = Vec::new();
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } if first.is_none() => {
                first = Some(connection);
                let bytes = Bytes::from(vec![7; QUEUED / 4]);
                let queued = (0..4).map(|_| send(connection, bytes.clone()));
                actions.send.extend(queued);
                actions.close.push((connection, true));
            }
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received { connection, .. } => {
                actions.send.push(send(connection, &b"!"[..]));
                actions.close.push((connection, false));
            }
            Event::Sent { connection } => assert!(!closed.contains(&connection)),
            Event::Closed { connection, reason } => {
                assert!(!closed.contains(&connection), "closed twice");
                assert_eq!(reason, CloseReason::Requested);
                closed.push(connection);
                // Actions on a closed connection are ignored.
                actions.receive.push(receive_request(connection));
                actions.send.push(send(connection, &b"late"[..]));
                actions.finish.push(connection);
                actions.detach.push(connection);
                actions.close.push((connection, true));
            }
            Event::Stop => {
                assert_eq!(closed.len(), 2);
                actions.stopped = Some(0);
            }
            other => panic!("unexpected {other:?}"),
        })
    };

    let code = rig.run(Topology::ONE, make, cut_off_client);

    assert_eq!(code, 0);
}

const RESPONSES: usize = 40;
const RESPONSE_BYTES: usize = 5_000;

fn finished_client(network: &mut dyn Network) {
    {
        let mut peer = network.connect();
        peer.send(b"?");
        peer.finish_sending();
        let responses = peer.read(RESPONSES * RESPONSE_BYTES + 1);
        assert_eq!(responses.len(), RESPONSES * RESPONSE_BYTES);
        for (number, response) in responses.chunks(RESPONSE_BYTES).enumerate() {
            assert!(response.iter().all(|byte| usize::from(*byte) == number));
        }
    }
    network.stop();
}

fn sending_continues_after_the_peer_half_closes(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut responses = 0;
        let mut received = 0;
        let mut closed = false;
        let mut respond = move |connection, actions: &mut Actions<u64>| {
            if responses == RESPONSES {
                return actions.close.push((connection, false));
            }
            actions
                .send
                .push(send(connection, vec![responses as u8; RESPONSE_BYTES]));
            responses += 1;
        };
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received {
                connection,
                count: 0,
                ..
            } => {
                assert_eq!(received, 1, "the end comes last");
                respond(connection, actions);
            }
            Event::Received {
                connection, count, ..
            } => {
                received += count;
                actions.receive.push(receive_request(connection));
            }
            Event::Sent { connection } => respond(connection, actions),
            Event::Closed { reason, .. } => {
                assert_eq!(reason, CloseReason::Requested);
                closed = true;
            }
            Event::Stop => {
                assert!(closed, "the close was not reported");
                actions.stopped = Some(0);
            }
            other => panic!("unexpected {other:?}"),
        })
    };

    let code = rig.run(Topology::ONE, make, finished_client);

    assert_eq!(code, 0);
}

fn old_client(network: &mut dyn Network) {
    {
        let mut old = network.connect();
        old.send(b"1");
        assert_eq!(old.read(1), b"1");
        assert!(network.is_refused(), "a new one was let in");
        old.send(b"2");
        assert_eq!(old.read(1), b"2");
    }
    network.stop();
}

fn stopping_to_listen_keeps_old_connections_and_refuses_new_ones(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let (mut accepted, mut messages) = (0, 0);
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => {
                accepted += 1;
                actions.receive.push(receive_request(connection));
            }
            Event::Received {
                connection,
                block,
                count: 1..,
            } => {
                actions.stop_listening = messages == 0;
                messages += 1;
                let bytes = block.share(0..block.filled());
                actions.send.push(send(connection, bytes));
                actions.receive.push(receive_request(connection));
            }
            Event::Stop => {
                assert_eq!(accepted, 1);
                actions.stopped = Some(0);
            }
            _ => {}
        })
    };

    let code = rig.run(Topology::ONE, make, old_client);

    assert_eq!(code, 0);
}

fn left_client(network: &mut dyn Network) {
    let mut first = network.connect();
    let mut second = network.connect();
    for peer in [&mut first, &mut second] {
        peer.send(b"?");
        assert_eq!(peer.read(1), b"!");
    }
    stops_on_request(network);
    assert_eq!(first.read(1), b"");
    assert_eq!(second.read(1), b"");
}

fn process_exit_closes_the_remaining_connections(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut served = 0;
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received { connection, .. } => {
                actions.send.push(send(connection, &b"!"[..]));
                // Only the first connection has a pending receive.
                if served == 0 {
                    actions.receive.push(receive_request(connection));
                }
                served += 1;
            }
            Event::Stop => actions.stopped = Some(0),
            _ => {}
        })
    };

    let code = rig.run(Topology::ONE, make, left_client);

    assert_eq!(code, 0);
}
