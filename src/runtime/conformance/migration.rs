//! Connection migration between shards: no byte is lost, duplicated or reordered.

use bytes::Bytes;

use super::{Network, Rig, Script, Topology};
use crate::block::BlockPool;
use crate::event::{Actions, ConnectionId, DetachedSocket, Event, Receive, Send};
use crate::machine::{Boot, Machine};
use thalweg_base::{ByteCount, Now, ShardId};

pub fn run(rig: &mut impl Rig) {
    a_moving_connection_keeps_every_byte_in_order(rig);
    dropping_a_detached_socket_closes_the_connection(rig);
    detaching_returns_the_receive_block_unchanged(rig);
}

const SHARDS: u16 = 3;
const CORES: usize = 2;
const TOPOLOGY: Topology = Topology {
    shards: SHARDS,
    cores: CORES,
};

/// Bytes to echo before a connection migrates again.
const STAY_BYTES: usize = 10_000;
const BYTES: usize = 400_000;

/// A migrating socket, and the bytes received after the decision to migrate it.
type Moved = (DetachedSocket, Vec<u8>);

/// Echoes for a while, then hands its connection to the next shard.
struct MigratingEcho {
    shard: ShardId,
    echoed: usize,
    unsent: usize,
    /// Whether a migration is pending, during which no new receive is submitted.
    migrating: bool,
    /// Bytes received while the migration was pending.
    unread: Vec<u8>,
    /// Whether to drop detached sockets instead of forwarding them.
    drops: bool,
    arrivals: usize,
}

impl MigratingEcho {
    fn new(boot: &Boot<'_>, drops: bool) -> Self {
        Self {
            shard: boot.shard,
            echoed: 0,
            unsent: 0,
            migrating: false,
            unread: Vec::new(),
            drops,
            arrivals: 0,
        }
    }

    fn next(&self) -> ShardId {
        ShardId((self.shard.0 + 1) % SHARDS)
    }

    fn received(&mut self, id: ConnectionId, bytes: Bytes, actions: &mut Actions<Moved>) {
        if self.migrating {
            return self.unread.extend(&bytes);
        }
        self.echo(id, bytes, actions);
        self.migrating = self.echoed >= STAY_BYTES;
        if !self.migrating {
            self.receive(id, actions);
        }
    }

    fn echo(&mut self, connection: ConnectionId, bytes: Bytes, actions: &mut Actions<Moved>) {
        self.unsent += 1;
        self.echoed += bytes.len();
        let pieces = vec![bytes];
        actions.send.push(Send { connection, pieces });
    }

    fn receive(&self, connection: ConnectionId, actions: &mut Actions<Moved>) {
        actions.receive.push(Receive {
            connection,
            into: None,
            want: ByteCount::kib(4),
        });
    }

    fn on_connected(&mut self, id: ConnectionId, actions: &mut Actions<Moved>) {
        self.echoed = 0;
        self.migrating = false;
        let unread = std::mem::take(&mut self.unread);
        if !unread.is_empty() {
            self.echo(id, unread.into(), actions);
        }
        self.receive(id, actions);
    }
}

impl Machine for MigratingEcho {
    type Message = Moved;

    fn handle(&mut self, _: Now, event: Event<Moved>, actions: &mut Actions<Moved>) {
        match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => self.on_connected(connection, actions),
            Event::Attached { connection } => {
                self.arrivals += 1;
                self.on_connected(connection, actions);
            }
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
                let bytes = block.share(block.filled() - count..block.filled());
                self.received(connection, bytes, actions);
            }
            Event::Sent { connection } => {
                self.unsent -= 1;
                if self.migrating && self.unsent == 0 {
                    // Every other migration has a pending receive, which the driver must cancel.
                    if self.arrivals % 2 == 1 {
                        self.receive(connection, actions);
                    }
                    actions.detach.push(connection);
                }
            }
            Event::Detached { socket, block, .. } => {
                assert!(block.is_none(), "no block was supplied");
                if !self.drops {
                    let unread = std::mem::take(&mut self.unread);
                    actions.mesh.push((self.next(), (socket, unread)));
                }
            }
            Event::Mesh { message, .. } => {
                self.unread = message.1;
                actions.attach.push(message.0);
            }
            Event::Closed { .. } => {}
            Event::Stop => actions.stopped = Some(0),
            other => panic!("unexpected {other:?}"),
        }
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<Moved>) {}
}

/// Sends chunks smaller than `STAY_BYTES`, first one at a time and then pipelined.
fn talkative_client(network: &mut dyn Network) {
    let mut sent = vec![0; BYTES];
    thalweg_base::random::Random::with_seed(11).fill(&mut sent);
    {
        let mut peer = network.connect();
        for piece in sent.chunks(STAY_BYTES / 2) {
            peer.send(piece);
            let back = peer.read(piece.len());
            assert!(back == piece, "what came back is not what was sent");
        }
        // Now without waiting for the echo.
        for piece in sent.chunks(STAY_BYTES / 3) {
            peer.send(piece);
        }
        let back = peer.read(BYTES);
        assert_eq!(back.len(), BYTES, "what came back has another length");
        assert!(back == sent, "what came back is not what was sent");
    }
    network.stop();
}

fn a_moving_connection_keeps_every_byte_in_order(rig: &mut impl Rig) {
    let make = |boot: Boot<'_>| MigratingEcho::new(&boot, false);

    let code = rig.run(TOPOLOGY, make, talkative_client);

    assert_eq!(code, 0);
}

fn abandoned_client(network: &mut dyn Network) {
    {
        let mut peer = network.connect();
        let sent = [7; STAY_BYTES];
        peer.send(&sent);
        let back = peer.read(STAY_BYTES + 1);
        assert!(back.len() <= STAY_BYTES, "the end came, or a reset");
    }
    network.stop();
}

fn dropping_a_detached_socket_closes_the_connection(rig: &mut impl Rig) {
    let make = |boot: Boot<'_>| MigratingEcho::new(&boot, true);

    let code = rig.run(TOPOLOGY, make, abandoned_client);

    assert_eq!(code, 0);
}

const PARTIAL_FRAME: &[u8] = b"half a frame";

fn patient_client(network: &mut dyn Network) {
    {
        let mut peer = network.connect();
        // Send only after the connection has been attached again.
        assert_eq!(peer.read(PARTIAL_FRAME.len()), PARTIAL_FRAME);
        peer.send(b"x");
        assert_eq!(peer.read(2), b"x");
    }
    network.stop();
}

fn detaching_returns_the_receive_block_unchanged(rig: &mut impl Rig) {
    let make = |_: Boot<'_>| {
        let mut closed = false;
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => {
                let mut block = BlockPool::default().take(ByteCount::kib(4));
                block.append(PARTIAL_FRAME);
                let want = ByteCount::kib(4);
                actions.receive.push(Receive {
                    connection,
                    into: Some(block),
                    want,
                });
                actions.detach.push(connection);
            }
            Event::Detached { socket, block, .. } => {
                let block = block.expect("the supplied block");
                assert_eq!(block.filled_bytes(), PARTIAL_FRAME);
                actions.attach.push(socket);
            }
            Event::Attached { connection } => {
                let pieces = vec![Bytes::from_static(PARTIAL_FRAME)];
                actions.send.push(Send { connection, pieces });
                actions.receive.push(Receive {
                    connection,
                    into: None,
                    want: ByteCount::kib(4),
                });
            }
            Event::Received {
                connection, block, ..
            } => {
                let pieces = vec![block.share(0..block.filled())];
                actions.send.push(Send { connection, pieces });
                actions.close.push((connection, false));
            }
            Event::Sent { .. } => {}
            Event::Closed { .. } => closed = true,
            Event::Stop => {
                assert!(closed, "the close was not reported");
                actions.stopped = Some(0);
            }
            other => panic!("unexpected {other:?}"),
        })
    };

    let code = rig.run(Topology::ONE, make, patient_client);

    assert_eq!(code, 0);
}
