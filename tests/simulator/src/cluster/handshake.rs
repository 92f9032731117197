//! Connects to a node's peer port, and exchanges frames of the handshake.

use bytes::Bytes;

use super::{ClientSocket, Cluster, PEER_PORT};
use thalweg_shard::testing::Hello;

impl Cluster {
    pub fn connect_as_peer(&mut self, node: usize) -> ClientSocket {
        let socket = self.net.world(node).connect_at(PEER_PORT);
        (node, socket.expect("it listens"))
    }

    pub fn send_frame(&mut self, end: ClientSocket, frame: &[u8]) {
        let length = (frame.len() as u32).to_be_bytes();
        let frame = [&length, frame].concat();
        self.net.world(end.0).send(end.1, Bytes::from(frame));
    }

    /// Waits for the node's `Hello`, and returns it with the node's proof of the secret.
    pub fn receive_hello(&mut self, end: ClientSocket) -> (Hello, Vec<u8>) {
        let mut frame = None;
        self.until("it answers", |cluster| {
            frame = cluster.take_frame(end);
            frame.is_some()
        });
        let frame = frame.expect("it has answered");
        let (hello, proof) = Hello::decode(&frame).expect("a valid Hello");
        (hello, proof.to_vec())
    }
}
