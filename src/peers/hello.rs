//! Mutual challenge-response authentication: each node proves the shared secret with an HMAC over
//! both nonces. This rejects unknown nodes. Only a proof of a `Transcript`, which also covers a TLS
//! session, protects against an on-path attacker.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::config::ClusterConfig;
use thalweg_base::NodeId;
use thalweg_base::limits::GREETING_BYTES_MAX;
use thalweg_cluster::quorum::{In, Out};

/// The first bytes of a hello, which include the peer protocol version.
const MAGIC: u32 = 0x4857_4701;
/// The highest 32 bits of the nonces of a node that can encrypt, like the downgrade sentinel of
/// TLS 1.3. A random nonce that has them by chance costs one more dial.
const TLS_MARK: u32 = u32::from_be_bytes(*b"TLS1");
/// The random bits of a marked nonce.
const MARKED_NONCE_BITS: u32 = 96;
/// The start of a `Transcript`. It differs from `MAGIC`, the start of all other proven bytes.
const TRANSCRIPT_LABEL: &[u8] = b"thalweg peer link over TLS";
/// The value of a hello's `has_quorum` byte that stands for true, followed by the generation.
const HAS_GENERATION: u8 = 2;
/// The maximum length of a cluster's name: its id, a separator and an incarnation id.
const NAME_BYTES_MAX: usize = 64 + 1 + 16;
// The fixed fields of a greeting, its proof and its purpose take less than 128 bytes.
const _: () = assert!(NAME_BYTES_MAX + 128 <= GREETING_BYTES_MAX.as_usize());

/// An HMAC-SHA256 proof of the shared secret.
pub type Proof = [u8; 32];

/// Why a handshake failed, for the log.
pub(crate) type HandshakeError = &'static str;

/// Returns whether a frame is a hello or a query of a node. No Kafka API key begins like either.
pub fn is_peer_greeting(frame: &[u8]) -> bool {
    In(frame).u32() == Some(MAGIC) || crate::discovery::query::is_query(frame)
}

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
    /// A random nonce for this connection. It also shows whether the sender can encrypt.
    pub number: u128,
    /// Whether the sender has the cluster's metadata. If not, it may be admitted as a new member.
    pub has_quorum: bool,
    /// The sender's `Metadata::cluster_name`, or empty if it has none.
    pub cluster: String,
    /// The generation of the sender's id in its metadata (`Roster::generations`). 0 is not sent.
    pub generation: u32,
}

impl Hello {
    /// Marks the nonce, to show that the sender can encrypt.
    pub fn offer_tls(&mut self) {
        let random = self.number & ((1 << MARKED_NONCE_BITS) - 1);
        self.number = u128::from(TLS_MARK) << MARKED_NONCE_BITS | random;
    }

    pub fn offers_tls(&self) -> bool {
        self.number >> MARKED_NONCE_BITS == u128::from(TLS_MARK)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Out::default();
        out.u32(MAGIC);
        out.u16(self.from.0);
        out.u16(self.to.0);
        out.u16(self.shard);
        out.u64(self.process);
        out.u64(self.number as u64);
        out.u64((self.number >> 64) as u64);
        if self.has_quorum && self.generation > 0 {
            out.u8(HAS_GENERATION);
            out.u32(self.generation);
        } else {
            out.u8(u8::from(self.has_quorum));
        }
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
        let (has_quorum, generation) = match bytes.u8()? {
            HAS_GENERATION => (true, bytes.u32()?),
            other => (other != 0, 0),
        };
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
            generation,
        };
        (hello.cluster.len() <= NAME_BYTES_MAX).then_some((hello, bytes.0))
    }
}

/// The purpose of a connection. It follows the dialler's `Hello`, and the acceptor appends `Link`
/// to the proof in its response. A level may follow either: see `level_after_purpose`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// No bytes. The sender only checks who listens, and no link results.
    Probe,
    /// The first connection of a link.
    Link,
    /// The records connection of the link whose first hello had this nonce.
    Records { link: u128 },
}

impl Purpose {
    pub fn append_to(self, frame: &mut Vec<u8>) {
        match self {
            Self::Probe => {}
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
            None => Some(Self::Probe),
            Some((1, _)) => Some(Self::Link),
            Some((2, rest)) => {
                let link = u128::from_le_bytes(*rest.first_chunk()?);
                Some(Self::Records { link })
            }
            Some(_) => None,
        }
    }
}

/// Decodes the sender's level of `MetadataVersion`, from bytes that begin with a purpose. Release
/// 0.5.0 sends no level and ignores one. A probe that requests the peers has a proof in its place.
pub(crate) fn level_after_purpose(bytes: &[u8]) -> Option<u16> {
    let mut purpose = Vec::new();
    Purpose::decode(bytes)?.append_to(&mut purpose);
    let rest = &bytes[purpose.len()..];
    In(rest).u16().filter(|_| rest.len() != size_of::<Proof>())
}

/// Splits the bytes after a response's `Hello` into the proof, and the rest from the purpose on.
pub fn split_response(bytes: &[u8]) -> (&[u8], &[u8]) {
    bytes.split_at(size_of::<Proof>().min(bytes.len()))
}

/// What the plaintext part of a handshake has exchanged.
#[derive(Debug)]
pub(crate) struct Greetings {
    pub local: Hello,
    pub remote: Hello,
    /// The purpose after the dialler's hello.
    pub purpose: Purpose,
    /// The level of `MetadataVersion` that the other node has sent.
    pub remote_level: Option<u16>,
    pub is_dialler: bool,
}

impl Greetings {
    /// Returns whether both nodes can encrypt, so that only a proof inside TLS is valid.
    pub fn require_tls(&self) -> bool {
        self.local.offers_tls() && self.remote.offers_tls()
    }

    /// Returns the hello of the node that has dialled.
    pub fn dialler(&self) -> &Hello {
        if self.is_dialler {
            &self.local
        } else {
            &self.remote
        }
    }

    /// Returns the other node if this one has dialled it.
    pub fn dialled(&self) -> Option<NodeId> {
        self.is_dialler.then_some(self.local.to)
    }

    /// Returns the transcripts of this node's proof and of the other's.
    pub fn transcripts<'a>(&'a self, exporter: &'a [u8; 32]) -> [Transcript<'a>; 2] {
        let (local, remote) = (&self.local, &self.remote);
        [(local, remote), (remote, local)].map(|(prover, other)| Transcript {
            prover,
            other,
            purpose: self.purpose,
            exporter,
        })
    }
}

/// `Secured::exporter`, which `Debug` does not show.
pub(crate) struct Exporter(pub [u8; 32]);

impl std::fmt::Debug for Exporter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Exporter")
    }
}

/// What a proof on an encrypted connection covers.
pub struct Transcript<'a> {
    pub prover: &'a Hello,
    pub other: &'a Hello,
    /// The purpose after the dialler's hello.
    pub purpose: Purpose,
    /// The TLS exporter. A relay's two sessions have different ones, so it cannot forward a proof.
    pub exporter: &'a [u8; 32],
}

impl Transcript<'_> {
    pub fn prove(&self, secret: &[u8]) -> Proof {
        sign(secret, &self.encode())
    }

    /// Verifies a proof in constant time.
    pub fn is_proven(&self, secret: &[u8], proof: &[u8]) -> bool {
        verify(secret, &self.encode(), proof)
    }

    fn encode(&self) -> Vec<u8> {
        let hellos = both(self.prover, self.other);
        let mut input = [TRANSCRIPT_LABEL, self.exporter, &hellos].concat();
        self.purpose.append_to(&mut input);
        input
    }
}

/// Computes the proof that `prover` knows the secret: an HMAC over both hellos.
pub fn prove(secret: &[u8], prover: &Hello, other: &Hello) -> Proof {
    sign(secret, &both(prover, other))
}

/// Verifies a proof in constant time.
pub fn is_proven(secret: &[u8], prover: &Hello, other: &Hello, proof: &[u8]) -> bool {
    verify(secret, &both(prover, other), proof)
}

fn both(prover: &Hello, other: &Hello) -> Vec<u8> {
    [prover.encode(), other.encode()].concat()
}

pub(crate) fn sign(secret: &[u8], input: &[u8]) -> Proof {
    mac(secret, input).finalize().into_bytes().into()
}

pub(crate) fn verify(secret: &[u8], input: &[u8], proof: &[u8]) -> bool {
    // A node uses its secret file verbatim, so either side may include a byte order mark.
    let mark = ClusterConfig::BYTE_ORDER_MARK;
    let plain = secret.strip_prefix(mark).unwrap_or(secret);
    let proves = |secret: &[u8]| mac(secret, input).verify_slice(proof).is_ok();
    proves(plain) || proves(&[mark, plain].concat())
}

fn mac(secret: &[u8], input: &[u8]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("a key of any length will do");
    mac.update(input);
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
            generation: u32::from(from) - 1,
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
    fn a_session_proof_is_valid_only_for_its_prover_purpose_and_session() {
        let (one, two) = (hello(1, 5), hello(2, 6));
        let transcript = |prover, other, purpose, exporter| Transcript {
            prover,
            other,
            purpose,
            exporter,
        };
        let right = transcript(&one, &two, Purpose::Link, &[1; 32]);
        let proof = right.prove(b"secret");

        assert!(right.is_proven(b"secret", &proof));
        assert!(!right.is_proven(b"other", &proof));
        assert!(!right.is_proven(b"secret", &prove(b"secret", &one, &two)));
        for wrong in [
            transcript(&two, &one, Purpose::Link, &[1; 32]),
            transcript(&one, &two, Purpose::Probe, &[1; 32]),
            transcript(&one, &two, Purpose::Link, &[2; 32]),
        ] {
            assert!(!wrong.is_proven(b"secret", &proof));
        }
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
    fn a_purpose_round_trips_with_and_without_a_level() {
        let records = Purpose::Records { link: 7 << 100 };
        for purpose in [Purpose::Probe, Purpose::Link, records] {
            let mut bytes = Vec::new();
            purpose.append_to(&mut bytes);
            assert_eq!(Purpose::decode(&bytes), Some(purpose));
            assert_eq!(level_after_purpose(&bytes), None);
            if purpose != Purpose::Probe {
                bytes.extend(17_u16.to_le_bytes());
                assert_eq!(Purpose::decode(&bytes), Some(purpose));
                assert_eq!(level_after_purpose(&bytes), Some(17));
            }
        }
        assert_eq!(Purpose::decode(&[2, 0]), None);
        assert_eq!(
            level_after_purpose(&[1; 33]),
            None,
            "a request for the peers"
        );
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
