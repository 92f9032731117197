//! Mutual challenge-response authentication: each node proves the shared secret with an HMAC over
//! both nonces. This rejects unknown nodes, but does not protect against an on-path attacker.

use hmac::{Hmac, Mac};
use sha2::Sha256;

use crate::config::cluster::ClusterConfig;
use thalweg_base::NodeId;
use thalweg_base::limits::GREETING_BYTES_MAX;
use thalweg_cluster::quorum::{In, Out};

/// The first bytes of a hello, which include the peer protocol version.
const MAGIC: u32 = 0x4857_4701;
/// The maximum length of a cluster id.
const NAME_BYTES_MAX: usize = 64;
// The fixed fields of a greeting, its proof and its purpose take less than 128 bytes.
const _: () = assert!(NAME_BYTES_MAX + 128 <= GREETING_BYTES_MAX.as_usize());

/// An HMAC-SHA256 proof of the shared secret.
pub type Proof = [u8; 32];

/// Describes why these bytes are not a valid hello.
pub fn invalid_hello_reason(bytes: &[u8]) -> &'static str {
    match In(bytes).u32() {
        Some(magic) if magic != MAGIC && magic >> 8 == MAGIC >> 8 => {
            "it runs a version of Thalweg that uses an incompatible peer protocol: run versions \
             that follow each other, and update one node at a time"
        }
        _ => "it does not use the peer protocol",
    }
}

/// The first handshake message, with which each side identifies itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub from: NodeId,
    pub to: NodeId,
    pub shard: u16,
    pub process: u64,
    /// A random nonce for this connection.
    pub number: u128,
    /// Whether the sender has the cluster's metadata. If not, it may be admitted as a new member.
    pub has_quorum: bool,
    /// The sender's cluster id, or empty if it has none.
    pub cluster: String,
}

impl Hello {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Out::default();
        out.u32(MAGIC);
        out.u16(self.from.0);
        out.u16(self.to.0);
        out.u16(self.shard);
        out.u64(self.process);
        out.u64(self.number as u64);
        out.u64((self.number >> 64) as u64);
        out.u8(u8::from(self.has_quorum));
        out.bytes(self.cluster.as_bytes());
        out.0
    }

    /// Decodes a hello and returns it with the remaining bytes, or `None` if it is invalid.
    pub fn decode(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let mut bytes = In(bytes);
        if bytes.u32()? != MAGIC {
            return None;
        }
        let (from, to, shard) = (bytes.u16()?, bytes.u16()?, bytes.u16()?);
        let process = bytes.u64()?;
        let number = u128::from(bytes.u64()?) | u128::from(bytes.u64()?) << 64;
        let has_quorum = bytes.u8()? != 0;
        let cluster = bytes.bytes()?;
        let cluster = std::str::from_utf8(cluster).ok()?.to_owned();
        let hello = Self {
            from: NodeId(from),
            to: NodeId(to),
            shard,
            process,
            number,
            has_quorum,
            cluster,
        };
        (hello.cluster.len() <= NAME_BYTES_MAX).then_some((hello, bytes.0))
    }
}

/// The purpose of a connection. It follows the dialler's `Hello`, where a legacy node ignores it. A
/// node that understands it appends `Link` to the proof in its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// No bytes. The sender is a probe, or a release that has one connection for each link, knows
    /// no fragments, and answers from whichever shard accepted the connection.
    Legacy,
    /// The first connection of a link.
    Link,
    /// The records connection of the link whose first hello had this nonce.
    Records { link: u128 },
}

impl Purpose {
    pub fn append_to(self, frame: &mut Vec<u8>) {
        match self {
            Self::Legacy => {}
            Self::Link => frame.push(1),
            Self::Records { link } => {
                frame.push(2);
                frame.extend_from_slice(&link.to_le_bytes());
            }
        }
    }

    /// Decodes a purpose, or returns `None` if it is malformed. Trailing bytes are ignored for
    /// forward compatibility.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first() {
            None => Some(Self::Legacy),
            Some((1, _)) => Some(Self::Link),
            Some((2, rest)) => {
                let link = u128::from_le_bytes(*rest.first_chunk()?);
                Some(Self::Records { link })
            }
            Some(_) => None,
        }
    }
}

/// Splits the bytes after a response's `Hello` into the proof, and `Link` or `Legacy`.
pub fn split_response(bytes: &[u8]) -> (&[u8], Purpose) {
    match bytes.split_at_checked(size_of::<Proof>()) {
        Some((proof, [1, ..])) => (proof, Purpose::Link),
        _ => (bytes, Purpose::Legacy),
    }
}

/// Computes the proof that `prover` knows the secret: an HMAC over both hellos.
pub fn prove(secret: &[u8], prover: &Hello, other: &Hello) -> Proof {
    mac(secret, prover, other).finalize().into_bytes().into()
}

/// Verifies a proof in constant time.
pub fn is_proven(secret: &[u8], prover: &Hello, other: &Hello, proof: &[u8]) -> bool {
    // A node uses its secret file verbatim, so either side may include a byte order mark.
    let mark = ClusterConfig::BYTE_ORDER_MARK;
    let plain = secret.strip_prefix(mark).unwrap_or(secret);
    let proves = |secret: &[u8]| mac(secret, prover, other).verify_slice(proof).is_ok();
    proves(plain) || proves(&[mark, plain].concat())
}

fn mac(secret: &[u8], prover: &Hello, other: &Hello) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("a key of any length will do");
    mac.update(&prover.encode());
    mac.update(&other.encode());
    mac
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(from: u16, number: u128) -> Hello {
        Hello {
            from: NodeId(from),
            to: NodeId(3 - from),
            shard: 0,
            process: 7,
            number,
            has_quorum: true,
            cluster: "c".to_owned(),
        }
    }

    #[test]
    fn a_byte_order_mark_does_not_make_another_secret() {
        let (one, two) = (hello(1, 5), hello(2, 6));
        let is_accepted = |proven: &str, local: &str| {
            let proof = prove(proven.as_bytes(), &one, &two);
            is_proven(local.as_bytes(), &one, &two, &proof)
        };

        assert!(is_accepted("\u{feff}secret", "secret"));
        assert!(is_accepted("secret", "\u{feff}secret"));
        assert!(is_accepted("\u{feff}secret", "\u{feff}secret"));
        assert!(!is_accepted("\u{feff}other", "secret"));
        assert!(!is_accepted("", "\u{feff}secret"));
    }

    #[test]
    fn a_proof_is_valid_only_for_its_prover_nonces_and_secret() {
        let (one, two) = (hello(1, 5), hello(2, 6));
        let proof = prove(b"secret", &one, &two);

        assert!(is_proven(b"secret", &one, &two, &proof));
        assert!(!is_proven(b"other", &one, &two, &proof));
        assert!(
            !is_proven(b"secret", &two, &one, &proof),
            "sent back to who gave it"
        );
        assert!(
            !is_proven(b"secret", &hello(1, 9), &two, &proof),
            "an older link's"
        );
        assert!(!is_proven(b"secret", &one, &two, &proof[..31]));
    }

    #[test]
    fn a_version_mismatch_is_distinguished_from_a_foreign_protocol() {
        let mut greeting = hello(1, 5).encode();
        let newer = greeting.first_chunk_mut().expect("it is long enough");
        *newer = (MAGIC + 1).to_le_bytes();

        assert_eq!(Hello::decode(&greeting), None);
        assert!(invalid_hello_reason(&greeting).contains("version"));
        assert!(!invalid_hello_reason(b"GET / HTTP/1.1").contains("version"));
    }

    #[test]
    fn a_purpose_round_trips_and_a_response_without_one_is_legacy() {
        let records = Purpose::Records { link: 7 << 100 };
        for purpose in [Purpose::Legacy, Purpose::Link, records] {
            let mut bytes = Vec::new();
            purpose.append_to(&mut bytes);
            assert_eq!(Purpose::decode(&bytes), Some(purpose));
        }
        assert_eq!(Purpose::decode(&[2, 0]), None);

        assert_eq!(split_response(&[1; 32]), (&[1; 32][..], Purpose::Legacy));
        assert_eq!(split_response(&[1; 33]), (&[1; 32][..], Purpose::Link));
    }

    #[test]
    fn a_hello_round_trips_and_a_truncated_one_is_rejected() {
        let bytes = hello(1, u128::MAX - 3).encode();

        assert_eq!(
            Hello::decode(&bytes),
            Some((hello(1, u128::MAX - 3), &[][..]))
        );
        assert!((0..bytes.len()).all(|end| Hello::decode(&bytes[..end]).is_none()));
    }
}
