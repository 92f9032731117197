//! Greets a node as another would, only to hear its answer: whether it knows the secret. Who knocks
//! goes before it has proven anything itself, so no link comes of it.
//!
//! A knock may also ask for the node's list of peers. The request follows the greeting's purpose,
//! where releases that do not know it ignore it. It is a proof of the secret over the greeting
//! alone, so that strangers do not learn the addresses. It is no valid proof for a link, which
//! covers the greetings of two different nodes.

use super::handshake::{Hello, Proof, Purpose, is_proven, prove, split_answer};
use crate::base::NodeId;
use crate::cluster::quorum::{In, Out};
use crate::shard::config::cluster::Peer;

/// The length of an encoded `Purpose::Link`.
const PURPOSE_BYTES: usize = 1;

/// One greeting, in the name of a node that the other expects.
#[derive(Clone, Debug)]
pub struct Knock {
    own: Hello,
}

/// What an answer shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// It is the node that was meant, and has the same secret.
    Known,
    /// It is a node, and has another secret.
    OtherSecret,
    /// No node of this kind speaks there.
    Foreign,
}

impl Knock {
    /// `number` is drawn for this greeting alone: an older answer must not pass for this one's.
    pub fn new(from: NodeId, to: NodeId, number: u128) -> Self {
        let own = Hello {
            from,
            to,
            shard: 0,
            process: 0,
            number,
            has_quorum: false,
            cluster: String::new(),
        };
        Self { own }
    }

    /// The frame to send. The answer is a frame as well: its length, four bytes big-endian, and so
    /// many bytes.
    pub fn frame(&self) -> Vec<u8> {
        framed(&self.own.encode())
    }

    /// As `frame`, and asks for the node's list of peers.
    pub fn frame_for_peers(&self, secret: &[u8]) -> Vec<u8> {
        let mut greeting = self.own.encode();
        Purpose::Link.append_to(&mut greeting);
        greeting.extend_from_slice(&prove(secret, &self.own, &self.own));
        framed(&greeting)
    }

    /// Reads the list of peers in an answer. Returns None if the node has another secret, or runs
    /// a release that sends no list.
    pub fn peers_in(answer: &[u8]) -> Option<Vec<Peer>> {
        let (_, rest) = Hello::decode(answer)?;
        let mut list = In(rest.get(size_of::<Proof>() + PURPOSE_BYTES..)?);
        let count = list.u16()?;
        let peer = |_| {
            let (node, port) = (NodeId(list.u16()?), list.u16()?);
            let host = String::from_utf8(list.bytes()?.to_vec()).ok()?;
            Some(Peer { node, host, port })
        };
        (0..count).map(peer).collect()
    }

    /// Judges the bytes of the answer, without their length.
    pub fn judge(&self, secret: &[u8], answer: &[u8]) -> Answer {
        match Hello::decode(answer) {
            Some((other, _)) if (other.from, other.to) != (self.own.to, self.own.from) => {
                Answer::Foreign
            }
            Some((other, rest)) if is_proven(secret, &other, &self.own, split_answer(rest).0) => {
                Answer::Known
            }
            Some(_) => Answer::OtherSecret,
            None => Answer::Foreign,
        }
    }
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes(), body].concat()
}

/// Returns the proof with which a greeting asks for the list of peers, if it does. `rest` is what
/// follows its `Hello`.
pub(super) fn request_for_peers(rest: &[u8]) -> Option<&[u8]> {
    let proof = rest.get(PURPOSE_BYTES..).filter(|proof| !proof.is_empty());
    proof.filter(|_| Purpose::decode(rest) == Some(Purpose::Link))
}

/// Encodes the list that `Knock::peers_in` reads.
pub(super) fn encode_peers(peers: &[Peer]) -> Vec<u8> {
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
    fn only_the_node_that_was_meant_with_the_same_secret_is_known() {
        let knock = Knock::new(NodeId(1), NodeId(2), 5);
        let answer = |from: u16, to: u16, number: u128, secret: &[u8]| {
            let heard = Knock::new(NodeId(1), NodeId(2), number).own;
            let own = Knock::new(NodeId(from), NodeId(to), 9).own;
            let mut answer = own.encode();
            answer.extend_from_slice(&prove(secret, &own, &heard));
            knock.judge(b"secret", &answer)
        };

        assert_eq!(answer(2, 1, 5, b"secret"), Answer::Known);
        assert_eq!(answer(2, 1, 5, b"other"), Answer::OtherSecret);
        assert_eq!(answer(2, 1, 4, b"secret"), Answer::OtherSecret, "replayed");
        assert_eq!(answer(3, 1, 5, b"secret"), Answer::Foreign);
        assert_eq!(knock.judge(b"secret", b"HTTP/1.1 400"), Answer::Foreign);
    }

    #[test]
    fn a_list_of_peers_is_asked_for_with_the_secret_and_read_from_the_answer() {
        let knock = Knock::new(NodeId(1), NodeId(2), 5);
        let frame = knock.frame_for_peers(b"secret");
        let (asker, rest) = Hello::decode(&frame[4..]).expect("a greeting");
        let proof = request_for_peers(rest).expect("it asks");
        assert!(is_proven(b"secret", &asker, &asker, proof));
        assert!(!is_proven(b"other", &asker, &asker, proof));

        let own = Knock::new(NodeId(2), NodeId(1), 9).own;
        let mut answer = own.encode();
        answer.extend_from_slice(&prove(b"secret", &own, &asker));
        assert_eq!(Knock::peers_in(&answer), None, "an earlier release");
        Purpose::Link.append_to(&mut answer);
        assert_eq!(Knock::peers_in(&answer), None, "another secret");
        let (node, host, port) = (NodeId(3), "c".to_owned(), 9192);
        let peers = vec![Peer { node, host, port }];
        answer.extend(encode_peers(&peers));

        assert_eq!(Knock::peers_in(&answer), Some(peers));
        assert_eq!(knock.judge(b"secret", &answer), Answer::Known);
    }
}
