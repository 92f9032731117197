//! Verifies the signatures of JSON Web Tokens (RFC 7515) with a JSON Web Key Set (RFC 7517).
//!
//! Only asymmetric algorithms exist here, so a token cannot choose `none`, or an HMAC whose secret
//! is the public key. Keys that a token carries or links to are never used.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

static RSA_ALGORITHMS: [(&str, &RsaParameters); 6] = [
    ("RS256", &signature::RSA_PKCS1_2048_8192_SHA256),
    ("RS384", &signature::RSA_PKCS1_2048_8192_SHA384),
    ("RS512", &signature::RSA_PKCS1_2048_8192_SHA512),
    ("PS256", &signature::RSA_PSS_2048_8192_SHA256),
    ("PS384", &signature::RSA_PSS_2048_8192_SHA384),
    ("PS512", &signature::RSA_PSS_2048_8192_SHA512),
];
const CURVE_ALGORITHMS: [&str; 3] = ["ES256", "ES384", "EdDSA"];

/// The public keys of an identity provider.
#[derive(Clone, Debug)]
pub struct KeySet {
    keys: Vec<Key>,
}

/// The reason why a token is refused. It contains nothing of the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JwtError {
    Malformed,
    /// The token is unsigned, or its algorithm is symmetric or unknown.
    Algorithm,
    /// No key has the token's key id. A newer key set may have one.
    UnknownKey,
    BadSignature,
}

#[derive(Clone, Debug)]
struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the provider names one.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Clone, Debug)]
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A key for the one algorithm that its curve has.
    Curve(&'static str, UnparsedPublicKey<Vec<u8>>),
}

impl KeySet {
    /// Parses a key set. Keys of other types, and keys for encryption, are skipped.
    ///
    /// # Errors
    /// The cause, if this is no key set or no key is left.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let set = Self::parse_possibly_empty(json)?;
        if set.is_empty() {
            return Err("the key set has no RSA, P-256, P-384 or Ed25519 signature key".to_owned());
        }
        Ok(set)
    }

    /// Parses a key set whose provider may have withdrawn all keys.
    ///
    /// # Errors
    /// The cause, if this is no key set.
    pub fn parse_possibly_empty(json: &[u8]) -> Result<Self, String> {
        let set: Value = serde_json::from_slice(json)
            .map_err(|error| format!("the key set is not JSON: {error}"))?;
        let listed = set["keys"].as_array();
        let listed = listed.ok_or("the key set has no list named \"keys\"")?;
        let keys: Vec<Key> = listed.iter().filter_map(Key::parse).collect();
        Ok(Self { keys })
    }

    /// Returns whether the set has no usable key, and so refuses every token.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Verifies the signature and returns the claims, a JSON object. The caller must check the
    /// times, the issuer and the audience.
    ///
    /// # Errors
    /// See [`JwtError`].
    pub fn verify(&self, token: &str) -> Result<Value, JwtError> {
        let (signed, signature) = token.rsplit_once('.').ok_or(JwtError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(JwtError::Malformed)?;
        let header = decode_object(header)?;
        let algorithm = header["alg"].as_str().unwrap_or_default();
        let is_rsa = RSA_ALGORITHMS.iter().any(|(name, _)| *name == algorithm);
        if !is_rsa && !CURVE_ALGORITHMS.contains(&algorithm) {
            return Err(JwtError::Algorithm);
        }
        // "crit" lists extensions that must be understood, and none is.
        if header.get("crit").is_some() {
            return Err(JwtError::Malformed);
        }
        let signature = decode(signature).ok_or(JwtError::Malformed)?;
        let id = header["kid"].as_str();
        let has_id = |key: &&Key| id.is_none() || key.id.as_deref() == id;
        let mut keys = self.keys.iter().filter(has_id).peekable();
        keys.peek().ok_or(JwtError::UnknownKey)?;
        if !keys.any(|key| key.verifies(algorithm, signed.as_bytes(), &signature)) {
            return Err(JwtError::BadSignature);
        }
        decode_object(claims)
    }
}

impl Key {
    fn parse(key: &Value) -> Option<Self> {
        if key["use"].as_str().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let bytes = |name: &str| decode(key[name].as_str()?.trim_end_matches('='));
        // Some providers keep the sign byte of Java's BigInteger, which ring refuses.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|it| *it == 0).collect());
        let point = || Some([vec![4], bytes("x")?, bytes("y")?].concat());
        let curve = |name, algorithm: &'static dyn signature::VerificationAlgorithm, point| {
            Material::Curve(name, UnparsedPublicKey::new(algorithm, point))
        };
        let material = match (key["kty"].as_str()?, key["crv"].as_str()) {
            ("RSA", _) => Material::Rsa(RsaPublicKeyComponents {
                n: number("n")?,
                e: number("e")?,
            }),
            ("EC", Some("P-256")) => curve("ES256", &signature::ECDSA_P256_SHA256_FIXED, point()?),
            ("EC", Some("P-384")) => curve("ES384", &signature::ECDSA_P384_SHA384_FIXED, point()?),
            ("OKP", Some("Ed25519")) => curve("EdDSA", &signature::ED25519, bytes("x")?),
            _ => return None,
        };
        Some(Self {
            id: key["kid"].as_str().map(str::to_owned),
            algorithm: key["alg"].as_str().map(str::to_owned),
            material,
        })
    }

    fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        if self.algorithm.as_ref().is_some_and(|it| it != algorithm) {
            return false;
        }
        match &self.material {
            Material::Rsa(key) => RSA_ALGORITHMS.iter().any(|(name, parameters)| {
                *name == algorithm && key.verify(parameters, message, signature).is_ok()
            }),
            Material::Curve(name, key) => {
                *name == algorithm && key.verify(message, signature).is_ok()
            }
        }
    }
}

impl fmt::Display for JwtError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Malformed => "the token is not a well-formed JWT",
            Self::Algorithm => {
                "the token is unsigned, or not signed with RSA, ES256, ES384 or EdDSA"
            }
            Self::UnknownKey => "the token's key id is not in the key set",
            Self::BadSignature => "the token's signature is wrong",
        })
    }
}

impl std::error::Error for JwtError {}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text).ok()
}

fn decode_object(text: &str) -> Result<Value, JwtError> {
    let value = decode(text).and_then(|json| serde_json::from_slice(&json).ok());
    value.filter(Value::is_object).ok_or(JwtError::Malformed)
}
