//! Outbound connections: each dial has one result, and the connection acts like an accepted one.

use bytes::Bytes;

use super::net::{noise, receive_request};
use super::{Network, Rig, Topology};
use crate::event::{Actions, ConnectionId, DetachedSocket, Dial, DialTicket, Event, Send};
use crate::machine::{Boot, Machine};
use thalweg_base::{Now, ShardId};

const MULTI_CORE: Topology = Topology {
    shards: 3,
    cores: 2,
};

pub fn run(rig: &mut impl Rig) {
    for (topology, moves) in [
        (Topology::ONE, false),
        (MULTI_CORE, false),
        (MULTI_CORE, true),
    ] {
        a_dial_connects_to_a_listener_and_is_otherwise_refused(rig, topology, moves);
    }
}

const BYTES: usize = 30_000;

/// The reply to the client when a dial was refused.
const REFUSED: &[u8] = b"refused";

/// Dials each two-byte port that the client sends, and echoes on the new connection.
struct DiallingEcho {
    /// The shard to migrate new connections to, or `None` to keep them.
    neighbour: Option<ShardId>,
    /// The client's connection, and the bytes of a partly received port.
    client: Option<(ConnectionId, Vec<u8>)>,
    dials: u64,
    results: u64,
}

impl DiallingEcho {
    fn new(boot: &Boot<'_>, moves: bool) -> Self {
        let next = (boot.shard.0 + 1) % boot.shards.len() as u16;
        Self {
            neighbour: moves.then_some(ShardId(next)),
            client: None,
            dials: 0,
            results: 0,
        }
    }

    fn received(&mut self, from: ConnectionId, bytes: Bytes, actions: &mut Actions<Moved>) {
        actions.receive.push(receive_request(from));
        let Some((_, port)) = self.client.as_mut().filter(|(client, _)| *client == from) else {
            return actions.send.push(send(from, bytes));
        };
        port.extend(&bytes);
        if let [high, low] = port[..] {
            port.clear();
            self.dials += 1;
            actions.dial.push(Dial {
                ticket: DialTicket(self.dials),
                host: "localhost".to_owned(),
                port: u16::from_be_bytes([high, low]),
            });
        }
    }

    fn dialled(&mut self, connection: ConnectionId, actions: &mut Actions<Moved>) {
        match self.neighbour {
            Some(_) => actions.detach.push(connection),
            None => actions.receive.push(receive_request(connection)),
        }
    }
}

type Moved = DetachedSocket;

fn send(connection: ConnectionId, bytes: Bytes) -> Send {
    let pieces = vec![bytes];
    Send { connection, pieces }
}

impl Machine for DiallingEcho {
    type Message = Moved;

    fn handle(&mut self, _: Now, event: Event<Moved>, actions: &mut Actions<Moved>) {
        match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => {
                self.client = Some((connection, Vec::new()));
                actions.receive.push(receive_request(connection));
            }
            Event::Dialled { ticket, outcome } => {
                self.results += 1;
                assert_eq!(ticket, DialTicket(self.results), "one dial at a time");
                match outcome {
                    Ok(connection) => self.dialled(connection, actions),
                    Err(refusal) => {
                        assert!(refusal.nobody_listens, "{refusal:?}");
                        let (client, _) = self.client.as_ref().expect("a waiting client");
                        let reply = Bytes::from_static(REFUSED);
                        actions.send.push(send(*client, reply));
                    }
                }
            }
            Event::Detached { socket, .. } => {
                let to = self.neighbour.expect("it moves connections");
                actions.mesh.push((to, socket));
            }
            Event::Mesh { message, .. } => actions.attach.push(message),
            Event::Attached { connection } => actions.receive.push(receive_request(connection)),
            Event::Received {
                connection,
                count: 0,
                ..
            } => actions.close.push((connection, false)),
            Event::Received {
                connection, block, ..
            } => self.received(connection, block.freeze(), actions),
            Event::Sent { .. } | Event::Closed { .. } => {}
            Event::Stop => {
                assert_eq!(self.results, self.dials, "every dial is answered once");
                actions.stopped = Some(0);
            }
            other => panic!("unexpected {other:?}"),
        }
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<Moved>) {}
}

fn dialling_client(network: &mut dyn Network) {
    let sent = &noise()[..BYTES];
    let mut client = network.connect();
    let port = network.listen();
    for _ in 0..2 {
        client.send(&port.to_be_bytes());
        let mut peer = network.accept();
        for piece in sent.chunks(1_000) {
            peer.send(piece);
        }
        peer.finish_sending();
        let back = peer.read(BYTES + 1);
        assert_eq!(back.len(), BYTES, "what came back has another length");
        assert!(back == sent, "what came back is not what was sent");
    }
    network.shut();
    client.send(&port.to_be_bytes());
    assert_eq!(client.read(REFUSED.len()), REFUSED);
    network.stop();
}

fn a_dial_connects_to_a_listener_and_is_otherwise_refused(
    rig: &mut impl Rig,
    topology: Topology,
    moves: bool,
) {
    let make = move |boot: Boot<'_>| DiallingEcho::new(&boot, moves);

    let code = rig.run(topology, make, dialling_client);

    assert_eq!(code, 0);
}
