//! A handshake probe, which checks whether a node has the same secret. The prober disconnects
//! before sending its proof, so no link results.
//!
//! A probe may also request the node's peer list. The request follows the hello's purpose.
//! It consists of a proof over the hello alone, so that only holders of
//! the secret learn the addresses. That proof is not valid for a link, which covers the hellos of
//! two different nodes.

use crate::config::Peer;
use crate::connection::framed;
use crate::hello::{Hello, Proof, Purpose, is_proven, level_after_purpose, prove, split_response};
use thalweg_base::NodeId;
use thalweg_cluster::MetadataVersion;
use thalweg_cluster::quorum::{In, Out};

/// The length of an encoded `Purpose::Link`.
const PURPOSE_BYTES: usize = 1;

/// A single hello, sent with the id of a node that the target expects.
#[derive(Clone, Debug)]
pub struct HandshakeProbe {
    hello: Hello,
}

/// The result of a handshake probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The expected node responded and has the same secret.
    Known,
    /// The node has a different secret.
    OtherSecret,
    /// The response is not from the expected Thalweg node.
    Foreign,
}

impl HandshakeProbe {
    /// Creates a probe. `number` must be a fresh nonce, so that old responses cannot be replayed.
    pub fn new(from: NodeId, to: NodeId, number: u128) -> Self {
        let hello = Hello {
            from,
            to,
            shard: 0,
            process: 0,
            number,
            has_quorum: false,
            cluster: String::new(),
            generation: 0,
        };
        Self { hello }
    }

    /// Returns the frame to send. The response also has a four-byte big-endian length prefix.
    pub fn frame(&self) -> Vec<u8> {
        framed(&self.hello.encode())
    }

    /// Like `frame`, but also requests the node's peer list.
    pub fn frame_for_peers(&self, secret: &[u8]) -> Vec<u8> {
        let mut greeting = self.hello.encode();
        Purpose::Link.append_to(&mut greeting);
        greeting.extend_from_slice(&prove(secret, &self.hello, &self.hello));
        framed(&greeting)
    }

    /// Like `frame`, but also requests the node's level of `MetadataVersion`.
    pub fn frame_for_level(&self) -> Vec<u8> {
        let mut greeting = self.hello.encode();
        Purpose::Link.append_to(&mut greeting);
        greeting.extend(MetadataVersion::LATEST.level().to_le_bytes());
        framed(&greeting)
    }

    /// Decodes the level in a response to `frame_for_level`. Releases up to 0.5.0 send none.
    pub fn level_in(response: &[u8]) -> Option<u16> {
        level_after_purpose(split_response(Hello::decode(response)?.1).1)
    }

    /// Decodes the peer list in a response. Returns `None` if the node has another secret.
    pub fn peers_in(response: &[u8]) -> Option<Vec<Peer>> {
        let (_, rest) = Hello::decode(response)?;
        let mut list = In(rest.get(size_of::<Proof>() + PURPOSE_BYTES..)?);
        let count = list.u16()?;
        let peer = |_| {
            let (node, port) = (NodeId(list.u16()?), list.u16()?);
            let host = String::from_utf8(list.bytes()?.to_vec()).ok()?;
            Some(Peer { node, host, port })
        };
        (0..count).map(peer).collect()
    }

    /// Verifies a response, given without its length prefix.
    pub fn verify(&self, secret: &[u8], response: &[u8]) -> ProbeResult {
        match Hello::decode(response) {
            Some((other, _)) if (other.from, other.to) != (self.hello.to, self.hello.from) => {
                ProbeResult::Foreign
            }
            Some((other, rest))
                if is_proven(secret, &other, &self.hello, split_response(rest).0) =>
            {
                ProbeResult::Known
            }
            Some(_) => ProbeResult::OtherSecret,
            None => ProbeResult::Foreign,
        }
    }
}

/// Returns the proof of a peer list request, if `rest`, the bytes after a `Hello`, contains one.
pub(crate) fn request_for_peers(rest: &[u8]) -> Option<&[u8]> {
    let proof = rest
        .get(PURPOSE_BYTES..)
        .filter(|it| it.len() == size_of::<Proof>());
    proof.filter(|_| Purpose::decode(rest) == Some(Purpose::Link))
}

/// Encodes the list that `HandshakeProbe::peers_in` decodes.
pub(crate) fn encode_peers(peers: &[Peer]) -> Vec<u8> {
    let mut out = Out::default();
    out.u16(peers.len() as u16);
    for peer in peers {
        out.u16(peer.node.0);
        out.u16(peer.port);
        out.bytes(peer.host.as_bytes());
    }
    out.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_succeeds_only_for_the_expected_node_with_the_same_secret() {
        let probe = HandshakeProbe::new(NodeId(1), NodeId(2), 5);
        let response = |from: u16, to: u16, number: u128, secret: &[u8]| {
            let received = HandshakeProbe::new(NodeId(1), NodeId(2), number).hello;
            let hello = HandshakeProbe::new(NodeId(from), NodeId(to), 9).hello;
            let mut response = hello.encode();
            response.extend_from_slice(&prove(secret, &hello, &received));
            probe.verify(b"secret", &response)
        };

        assert_eq!(response(2, 1, 5, b"secret"), ProbeResult::Known);
        assert_eq!(response(2, 1, 5, b"other"), ProbeResult::OtherSecret);
        assert_eq!(
            response(2, 1, 4, b"secret"),
            ProbeResult::OtherSecret,
            "replayed"
        );
        assert_eq!(response(3, 1, 5, b"secret"), ProbeResult::Foreign);
        assert_eq!(
            probe.verify(b"secret", b"HTTP/1.1 400"),
            ProbeResult::Foreign
        );
    }

    #[test]
    fn the_peer_list_is_requested_with_the_secret_and_read_from_the_response() {
        let probe = HandshakeProbe::new(NodeId(1), NodeId(2), 5);
        let frame = probe.frame_for_peers(b"secret");
        let (requester, rest) = Hello::decode(&frame[4..]).expect("a greeting");
        let proof = request_for_peers(rest).expect("it asks");
        assert!(is_proven(b"secret", &requester, &requester, proof));
        assert!(!is_proven(b"other", &requester, &requester, proof));

        let hello = HandshakeProbe::new(NodeId(2), NodeId(1), 9).hello;
        let mut response = hello.encode();
        response.extend_from_slice(&prove(b"secret", &hello, &requester));
        assert_eq!(HandshakeProbe::peers_in(&response), None, "no purpose");
        Purpose::Link.append_to(&mut response);
        assert_eq!(HandshakeProbe::peers_in(&response), None, "another secret");
        let (node, host, port) = (NodeId(3), "c".to_owned(), 9192);
        let peers = vec![Peer { node, host, port }];
        response.extend(encode_peers(&peers));

        assert_eq!(HandshakeProbe::peers_in(&response), Some(peers));
        assert_eq!(probe.verify(b"secret", &response), ProbeResult::Known);
    }
}
