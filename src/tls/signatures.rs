//! The algorithms that verify signatures: those of ring, and ECDSA with P-521, which ring lacks.

use std::sync::OnceLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::ecdsa::{Signature, VerifyingKey};
use ring::digest;
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};

/// ECDSA with a P-521 key and one hash.
#[derive(Debug)]
struct P521 {
    hash: &'static digest::Algorithm,
    id: AlgorithmIdentifier,
}

static P521_SHA256: P521 = P521 {
    hash: &digest::SHA256,
    id: alg_id::ECDSA_SHA256,
};
static P521_SHA384: P521 = P521 {
    hash: &digest::SHA384,
    id: alg_id::ECDSA_SHA384,
};
static P521_SHA512: P521 = P521 {
    hash: &digest::SHA512,
    id: alg_id::ECDSA_SHA512,
};

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Adds P-521 to the algorithms of ring, which are the same in every call.
pub(crate) fn with_p521(of_ring: WebPkiSupportedAlgorithms) -> WebPkiSupportedAlgorithms {
    static ALL: OnceLock<WebPkiSupportedAlgorithms> = OnceLock::new();
    *ALL.get_or_init(|| {
        // In TLS 1.2 a scheme names only the hash. TLS 1.3 uses only a scheme's first algorithm.
        let extended = of_ring.mapping.iter().map(|&(scheme, known)| match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => (scheme, joined(known, &[&P521_SHA256])),
            SignatureScheme::ECDSA_NISTP384_SHA384 => (scheme, joined(known, &[&P521_SHA384])),
            _ => (scheme, known),
        });
        let mut mapping: Vec<_> = extended.collect();
        // The last place keeps TLS 1.2 from choosing SHA-512 for a curve for which ring lacks it.
        let only_p521 = joined(&[], &[&P521_SHA512]);
        mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, only_p521));
        WebPkiSupportedAlgorithms {
            all: joined(of_ring.all, &[&P521_SHA256, &P521_SHA384, &P521_SHA512]),
            mapping: mapping.leak(),
        }
    })
}

fn joined(first: &[Algorithm], last: &[Algorithm]) -> &'static [Algorithm] {
    let all: Vec<Algorithm> = [first, last].concat();
    all.leak()
}

impl SignatureVerificationAlgorithm for P521 {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(public_key).map_err(|_| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_| InvalidSignature)?;
        let hash = digest::digest(self.hash, message);
        (key.verify_prehash(hash.as_ref(), &signature)).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}
