//! How two nodes recognise each other: each proves that it knows the secret, over numbers that the
//! other has drawn. It keeps strangers out; who can change what is on the wire is not kept out.

use hmac::{Hmac, Mac};
use sha2::Sha256;

use crate::base::NodeId;
use crate::base::limits::GREETING_BYTES_MAX;
use crate::cluster::quorum::{In, Out};
use crate::shard::config::cluster::ClusterConfig;

/// The first bytes of a link, and the version of all that follows.
const MAGIC: u32 = 0x4857_4701;
/// The longest name of a cluster.
const NAME_BYTES_MAX: usize = 64;
// The fixed fields of a greeting, its proof and its purpose take less than 128 bytes.
const _: () = assert!(NAME_BYTES_MAX + 128 <= GREETING_BYTES_MAX.as_usize());

/// A proof, as long as the hash.
pub type Proof = [u8; 32];

/// Why this is no greeting, in words.
pub fn why_unknown(bytes: &[u8]) -> &'static str {
    match In(bytes).u32() {
        Some(magic) if magic != MAGIC && magic >> 8 == MAGIC >> 8 => {
            "it runs a version of Thalweg that speaks another language between nodes: run versions \
             that follow each other, and update one node at a time"
        }
        _ => "no node of a cluster speaks there",
    }
}

/// What each side says of itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub from: NodeId,
    pub to: NodeId,
    pub shard: u16,
    pub process: u64,
    /// Drawn for this link.
    pub number: u128,
    /// It has the cluster's metadata; one that has not may be taken in.
    pub has_quorum: bool,
    /// Empty if it belongs to none.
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

    /// The greeting, and what follows it. None: no node of this kind speaks.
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

/// What a connection is dialled for. It follows the dialler's `Hello`, where a legacy node ignores
/// it. A node that has understood it appends `Link` to the proof in its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// No bytes. The sender is a probe, or a release that has one connection for each link, knows
    /// no fragments, and answers from whichever shard accepted the connection.
    Legacy,
    /// The first connection of a link.
    Link,
    /// The records connection of the link whose first greeting had this number.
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

    /// None: malformed. Further bytes are ignored, so that a later release can add some.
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

/// Splits what follows the `Hello` of an answer into the proof, and `Link` or `Legacy`.
pub fn split_answer(bytes: &[u8]) -> (&[u8], Purpose) {
    match bytes.split_at_checked(size_of::<Proof>()) {
        Some((proof, [1, ..])) => (proof, Purpose::Link),
        _ => (bytes, Purpose::Legacy),
    }
}

/// That `speaker` knows the secret, given what both have said of themselves.
pub fn prove(secret: &[u8], speaker: &Hello, other: &Hello) -> Proof {
    mac(secret, speaker, other).finalize().into_bytes().into()
}

/// Compares in constant time.
pub fn is_proven(secret: &[u8], speaker: &Hello, other: &Hello, proof: &[u8]) -> bool {
    // A node proves its file as it is written, so either side may have the byte-order mark.
    let mark = ClusterConfig::BYTE_ORDER_MARK;
    let plain = secret.strip_prefix(mark).unwrap_or(secret);
    let proves = |secret: &[u8]| mac(secret, speaker, other).verify_slice(proof).is_ok();
    proves(plain) || proves(&[mark, plain].concat())
}

fn mac(secret: &[u8], speaker: &Hello, other: &Hello) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("a key of any length will do");
    mac.update(&speaker.encode());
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
        let is_accepted = |proven: &str, own: &str| {
            let proof = prove(proven.as_bytes(), &one, &two);
            is_proven(own.as_bytes(), &one, &two, &proof)
        };

        assert!(is_accepted("\u{feff}secret", "secret"));
        assert!(is_accepted("secret", "\u{feff}secret"));
        assert!(is_accepted("\u{feff}secret", "\u{feff}secret"));
        assert!(!is_accepted("\u{feff}other", "secret"));
        assert!(!is_accepted("", "\u{feff}secret"));
    }

    #[test]
    fn a_proof_holds_for_its_speaker_its_numbers_and_its_secret_only() {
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
    fn a_node_of_another_version_is_told_from_a_stranger() {
        let mut greeting = hello(1, 5).encode();
        let newer = greeting.first_chunk_mut().expect("it is long enough");
        *newer = (MAGIC + 1).to_le_bytes();

        assert_eq!(Hello::decode(&greeting), None);
        assert!(why_unknown(&greeting).contains("version"));
        assert!(!why_unknown(b"GET / HTTP/1.1").contains("version"));
    }

    #[test]
    fn a_purpose_survives_its_bytes_and_an_answer_without_one_is_of_a_legacy_node() {
        let records = Purpose::Records { link: 7 << 100 };
        for purpose in [Purpose::Legacy, Purpose::Link, records] {
            let mut bytes = Vec::new();
            purpose.append_to(&mut bytes);
            assert_eq!(Purpose::decode(&bytes), Some(purpose));
        }
        assert_eq!(Purpose::decode(&[2, 0]), None);

        assert_eq!(split_answer(&[1; 32]), (&[1; 32][..], Purpose::Legacy));
        assert_eq!(split_answer(&[1; 33]), (&[1; 32][..], Purpose::Link));
    }

    #[test]
    fn a_greeting_survives_its_bytes_and_a_part_of_one_is_none() {
        let bytes = hello(1, u128::MAX - 3).encode();

        assert_eq!(
            Hello::decode(&bytes),
            Some((hello(1, u128::MAX - 3), &[][..]))
        );
        assert!((0..bytes.len()).all(|end| Hello::decode(&bytes[..end]).is_none()));
    }
}
