//! A query and its response: one frame each, on a connection of their own to the peer port.
//!
//! A frame has `MAGIC`, an HMAC, and JSON that is parsed only if the HMAC is right. A response's
//! HMAC covers the query's, and so its nonce. A query can be replayed, but that only repeats a
//! candidate address, or the reservation of an id that is taken. Neither frame is encrypted.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::Peer;
use crate::hello::{Proof, sign, verify};
use thalweg_base::NodeId;
use thalweg_cluster::roster::{Admission, JoinRequest};

/// The first bytes of both frames. They differ from the start of all other proven bytes.
const MAGIC: &[u8] = b"TWQ1";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub nonce: u64,
    pub kind: QueryKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryKind {
    Announce(Announcement),
    Join(JoinRequest),
}

/// A node's identity and address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    pub from: NodeId,
    pub to: NodeId,
    pub process: u64,
    /// The sender's cluster id, or empty if it has none.
    pub cluster: String,
    pub address: String,
    /// How long the sender has been running, in nanoseconds. Only an empty node sends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uptime: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Response {
    /// The responder's incarnation id.
    pub process: u64,
    pub cluster: String,
    /// The ids and addresses of the members, including the responder.
    pub members: Vec<(NodeId, String)>,
    pub removed: Vec<NodeId>,
    /// As in `Roster::generations`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub generations: Vec<(NodeId, u32)>,
    /// Whether another live process has the announced node id.
    pub is_duplicate: bool,
    /// The decision on a join.
    pub admission: Option<Admission>,
}

impl Response {
    pub fn peers(&self) -> impl Iterator<Item = Peer> + '_ {
        let members = self.members.iter();
        members.filter_map(|(node, address)| Peer::at(*node, address))
    }
}

pub fn is_query(frame: &[u8]) -> bool {
    frame.starts_with(MAGIC)
}

/// Encodes a query, or the response to the query with the proof `answers`. Returns the frame
/// without a length prefix, and its proof.
pub fn seal(body: &impl Serialize, answers: Option<&Proof>, secret: &[u8]) -> (Vec<u8>, Proof) {
    let json = serde_json::to_vec(body).expect("serializing to memory cannot fail");
    let proof = sign(secret, &proven(&json, answers));
    ([MAGIC, &proof[..], &json].concat(), proof)
}

/// Decodes what `seal` has encoded with one of the `secrets`.
pub fn open<'a, T: DeserializeOwned>(
    frame: &[u8],
    answers: Option<&Proof>,
    mut secrets: impl Iterator<Item = &'a [u8]>,
) -> Option<(T, Proof)> {
    let (proof, json): (&Proof, _) = frame.strip_prefix(MAGIC)?.split_first_chunk()?;
    let input = proven(json, answers);
    secrets.find(|secret| verify(secret, &input, proof))?;
    Some((serde_json::from_slice(json).ok()?, *proof))
}

fn proven(json: &[u8], answers: Option<&Proof>) -> Vec<u8> {
    let role = [u8::from(answers.is_some())];
    let query = answers.map_or(&[][..], |proof| &proof[..]);
    [MAGIC, &role, query, json].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::limits::GREETING_BYTES_MAX;

    fn opened(frame: &[u8], answers: Option<&Proof>, secret: &[u8]) -> Option<u64> {
        open(frame, answers, [secret].into_iter()).map(|(body, _)| body)
    }

    #[test]
    fn a_frame_opens_only_unchanged_with_its_secret_and_for_its_query() {
        let (query, proof) = seal(&1, None, b"secret");
        let (response, other_proof) = seal(&2, Some(&proof), b"secret");

        assert_eq!(opened(&query, None, b"secret"), Some(1));
        assert_eq!(opened(&response, Some(&proof), b"secret"), Some(2));
        assert_eq!(opened(&query, None, b"other"), None);
        assert_eq!(opened(&query, Some(&proof), b"secret"), None, "reflected");
        assert_eq!(opened(&response, Some(&other_proof), b"secret"), None);
        assert_eq!(opened(&[&query[..], b"0"].concat(), None, b"secret"), None);
        assert!((0..query.len()).all(|end| opened(&query[..end], None, b"secret").is_none()));
    }

    #[test]
    fn an_announcement_with_the_longest_host_name_fits_in_a_greeting() {
        let of_member = Announcement {
            from: NodeId(u16::MAX),
            to: NodeId(u16::MAX),
            process: u64::MAX,
            cluster: "c".repeat(64),
            address: format!("{}:65535", "h".repeat(253)),
            uptime: None,
        };
        let of_empty_node = Announcement {
            cluster: String::new(),
            uptime: Some(u64::MAX),
            ..of_member.clone()
        };
        let nonce = u64::MAX;

        for kind in [of_member, of_empty_node].map(QueryKind::Announce) {
            let (frame, _) = seal(&Query { nonce, kind }, None, b"secret");

            assert!(frame.len() <= GREETING_BYTES_MAX.as_usize());
        }
    }
}
