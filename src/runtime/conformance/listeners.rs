//! Dynamic listeners: bound once for all shards, then opened and shut by each.

use std::net::SocketAddr;

use super::net::receive_request;
use super::{Network, Rig, Script, Topology};
use crate::event::{Actions, Bind, ConnectionId, Event, ListenerId, Send};
use crate::machine::Boot;
use thalweg_base::ShardId;

/// Client commands: open a listener, bind a port that is in use, or shut the newest listener.
const OPEN: u8 = b'o';
const TAKE: u8 = b't';
const SHUT: u8 = b's';

/// Mesh messages: open or shut, plus the listener id, and their acknowledgement.
const TO_OPEN: u64 = 1_000;
const TO_SHUT: u64 = 2_000;
const DONE: u64 = 0;

pub fn run(rig: &mut impl Rig) {
    for topology in [Topology::ONE, MULTI_CORE] {
        listeners_can_be_opened_and_shut_at_run_time(rig, topology);
    }
}

const MULTI_CORE: Topology = Topology {
    shards: 3,
    cores: 2,
};

/// A server that executes listener commands and echoes all other bytes.
struct Server {
    id: ShardId,
    shards: Vec<ShardId>,
    /// The waiting connection, its response, and the number of missing acknowledgements.
    pending: Option<(ConnectionId, Vec<u8>, usize)>,
    /// The last listener that this shard tried to bind.
    listener: ListenerId,
    port: u16,
}

impl Server {
    fn on_command(&mut self, connection: ConnectionId, byte: u8, actions: &mut Actions<u64>) {
        match byte {
            OPEN | TAKE => {
                // Each shard has its own range of listener ids.
                self.listener.0 += 1;
                actions.bind.push(Bind {
                    listener: self.listener,
                    host: "127.0.0.1".to_owned(),
                    port: if byte == OPEN { 0 } else { self.port },
                });
                self.pending = Some((connection, Vec::new(), 0));
            }
            SHUT => self.broadcast(connection, TO_SHUT, vec![SHUT], actions),
            other => respond(connection, vec![other], actions),
        }
    }

    fn bound(&mut self, at: &[SocketAddr], actions: &mut Actions<u64>) {
        let (connection, _, _) = self.pending.take().expect("a waiting client");
        self.port = at[0].port();
        let port = self.port.to_be_bytes().to_vec();
        self.broadcast(connection, TO_OPEN, port, actions);
    }

    fn broadcast(
        &mut self,
        connection: ConnectionId,
        what: u64,
        response: Vec<u8>,
        actions: &mut Actions<u64>,
    ) {
        self.pending = Some((connection, response, self.shards.len()));
        let message = what + u64::from(self.listener.0);
        for shard in self.shards.clone() {
            if shard == self.id {
                self.on_message(shard, message, actions);
            } else {
                actions.mesh.push((shard, message));
            }
        }
    }

    fn on_message(&mut self, from: ShardId, message: u64, actions: &mut Actions<u64>) {
        if message == DONE {
            return self.done(actions);
        }
        let number = ListenerId((message % 1_000) as u32);
        if message >= TO_SHUT {
            actions.shut.push(number)
        } else {
            actions.open.push(number)
        }
        if from == self.id {
            self.done(actions);
        } else {
            actions.mesh.push((from, DONE));
        }
    }

    fn done(&mut self, actions: &mut Actions<u64>) {
        let (connection, response, left) = self.pending.as_mut().expect("a waiting client");
        *left -= 1;
        if *left == 0 {
            respond(*connection, std::mem::take(response), actions);
        }
    }
}

fn respond(connection: ConnectionId, response: Vec<u8>, actions: &mut Actions<u64>) {
    let pieces = vec![response.into()];
    actions.send.push(Send { connection, pieces });
}

fn client(network: &mut dyn Network) {
    let mut main = network.connect();
    let mut call = |byte: u8, length: usize| {
        main.send(&[byte]);
        let response = main.read(length);
        assert_eq!(response.len(), length, "no answer");
        response
    };
    let echoes = |peer: &mut dyn super::Peer| {
        peer.send(b"x");
        peer.read(1) == b"x"
    };

    let port = u16::from_be_bytes(*call(OPEN, 2).first_chunk().expect("a port"));
    let many: Vec<_> = (0..20).map(|_| network.connect_at(port)).collect();
    let mut many: Vec<_> = many.into_iter().flatten().collect();
    assert_eq!(
        many.len(),
        20,
        "a listener that is open is open on every core"
    );
    assert!(many.iter_mut().all(|peer| echoes(&mut **peer)));
    assert_eq!(call(TAKE, 1), [TAKE], "two have one port");
    assert!(network.connect_at(port).is_some(), "what was there stays");

    // The last bind failed, so this shuts nothing.
    call(SHUT, 1);
    assert!(network.connect_at(port).is_some(), "another one was shut");
    let other = u16::from_be_bytes(*call(OPEN, 2).first_chunk().expect("a port"));
    assert!(other != port && network.connect_at(other).is_some());
    call(SHUT, 1);
    assert!(network.connect_at(other).is_none(), "it was shut");
    assert!(network.connect_at(port).is_some(), "another one was shut");
    assert!(many.iter_mut().all(|peer| echoes(&mut **peer)));
    network.stop();
}

fn listeners_can_be_opened_and_shut_at_run_time(rig: &mut impl Rig, topology: Topology) {
    let make = |boot: Boot<'_>| {
        let mut server = Server {
            id: boot.shard,
            shards: boot.shards.to_vec(),
            pending: None,
            listener: ListenerId(10 * u32::from(boot.shard.0)),
            port: 0,
        };
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => actions.listen = true,
            Event::Accepted { connection, .. } => actions.receive.push(receive_request(connection)),
            Event::Received {
                connection,
                block,
                count: 1..,
            } => {
                let byte = block.filled_bytes()[0];
                server.on_command(connection, byte, actions);
                actions.receive.push(receive_request(connection));
            }
            Event::Bound(Ok(all)) => server.bound(&all[0], actions),
            Event::Bound(Err(refused)) => {
                assert_eq!(refused.listener, server.listener);
                let (connection, _, _) = server.pending.take().expect("a waiting client");
                respond(connection, vec![TAKE], actions);
            }
            Event::Mesh { from, message } => server.on_message(from, message, actions),
            Event::Stop => actions.stopped = Some(0),
            _ => {}
        })
    };

    let code = rig.run(topology, make, client);

    assert_eq!(code, 0);
}
