//! Stored SCRAM credentials, and the key derivation of RFC 5802.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256, Sha512};
use subtle::ConstantTimeEq;

use crate::secret::Secret;

/// The PBKDF2 iteration counts that Kafka accepts. The lowest is the default.
pub const ITERATIONS: RangeInclusive<u32> = 4_096..=16_384;

/// Thalweg's tagged field in an upsertion of AlterUserScramCredentials. It is empty, and says that
/// the client sets the same password for the other mechanism too. Kafka ignores it.
pub const BOTH_MECHANISMS_TAG: i32 = 10_030;

/// The length of the salts that Thalweg's commands and initial users have had in every release.
const OWN_SALT_BYTES: usize = 32;

/// The credentials of all users, by name. No user is without one.
pub type Users = BTreeMap<Arc<str>, BTreeMap<ScramMechanism, Arc<ScramCredential>>>;

/// The hash function of a SCRAM mechanism, with its code in Kafka's requests (KIP-554).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

impl ScramMechanism {
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    pub fn of_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.code() == code)
    }

    pub fn code(self) -> i8 {
        self as i8
    }

    /// Derives the salted password by PBKDF2. This takes 1 to 16 ms, so shards must not call it.
    pub fn salted_password(self, password: &Secret, salt: &[u8], iterations: u32) -> Vec<u8> {
        let password = password.expose().as_bytes();
        match self {
            Self::Sha256 => pbkdf2::<Hmac<Sha256>>(password, salt, iterations),
            Self::Sha512 => pbkdf2::<Hmac<Sha512>>(password, salt, iterations),
        }
    }

    pub(super) fn hmac(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => sign(keyed::<Hmac<Sha256>>(key), message),
            Self::Sha512 => sign(keyed::<Hmac<Sha512>>(key), message),
        }
    }

    pub(super) fn hash(self, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(bytes).to_vec(),
            Self::Sha512 => Sha512::digest(bytes).to_vec(),
        }
    }

    pub(super) fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }
}

fn keyed<M: Mac + KeyInit>(key: &[u8]) -> M {
    <M as KeyInit>::new_from_slice(key).expect("HMAC takes a key of any length")
}

fn sign<M: Mac>(mac: M, message: &[u8]) -> Vec<u8> {
    mac.chain_update(message).finalize().into_bytes().to_vec()
}

/// Computes the first block of PBKDF2, which is the function `Hi` of RFC 5802.
fn pbkdf2<M: Mac + KeyInit + Clone>(password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
    let mac = keyed::<M>(password);
    let first = mac.clone().chain_update(salt).chain_update([0, 0, 0, 1]);
    let mut block = first.finalize().into_bytes();
    let mut result = block.to_vec();
    for _ in 1..iterations {
        block = mac.clone().chain_update(&block).finalize().into_bytes();
        xor(&mut result, &block);
    }
    result
}

pub(super) fn xor(into: &mut [u8], other: &[u8]) {
    let pairs = into.iter_mut().zip(other);
    pairs.for_each(|(byte, other)| *byte ^= other);
}

/// The mechanisms for which the administrator has set a credential's password.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PasswordScope {
    /// A release that does not record the scope has stored the credential.
    #[default]
    Unknown,
    /// Such a release has stored the credential beside one that has since been changed or deleted.
    UnknownOfPair,
    /// The administrator has named no mechanism, and Thalweg has derived a credential for each.
    BothMechanisms,
    /// The administrator has named this mechanism.
    OneMechanism,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What the broker stores of a password. It suffices to verify a login, but not to perform one.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    pub iterations: u32,
    #[serde(with = "base64_text")]
    pub(crate) salt: Vec<u8>,
    #[serde(with = "base64_text")]
    pub(super) stored_key: Vec<u8>,
    #[serde(with = "base64_text")]
    pub(super) server_key: Vec<u8>,
    /// Earlier releases ignore this field and the next, so they need no metadata version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) scope: PasswordScope,
    /// Of a user's two credentials, the one that was set later has the higher revision.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) revision: u64,
}

impl ScramCredential {
    /// Derives the credential from a salted password, as AlterUserScramCredentials brings it.
    pub fn new(
        mechanism: ScramMechanism,
        salt: &[u8],
        iterations: u32,
        salted_password: &[u8],
    ) -> Self {
        Self {
            iterations,
            salt: salt.to_vec(),
            stored_key: mechanism.hash(&mechanism.client_key(salted_password)),
            server_key: mechanism.hmac(salted_password, b"Server Key"),
            scope: PasswordScope::Unknown,
            revision: 0,
        }
    }

    /// Records for which mechanisms the password was set.
    pub fn with_scope(self, scope: PasswordScope) -> Self {
        Self { scope, ..self }
    }

    /// Derives the credential from a password, with the default iteration count. This is slow.
    pub fn of_password(mechanism: ScramMechanism, password: &Secret, salt: &[u8]) -> Self {
        let iterations = *ITERATIONS.start();
        let salted = mechanism.salted_password(password, salt, iterations);
        Self::new(mechanism, salt, iterations, &salted)
    }

    /// Returns whether the salt shows that another tool, such as `kafka-configs`, has set this.
    pub(super) fn is_of_another_tool(&self) -> bool {
        self.salt.len() != OWN_SALT_BYTES
    }

    /// Returns whether `client_key` belongs to this credential, in constant time.
    pub(super) fn accepts(&self, mechanism: ScramMechanism, client_key: &[u8]) -> bool {
        mechanism.hash(client_key).ct_eq(&self.stored_key).into()
    }
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ScramCredential({} iterations)", self.iterations)
    }
}

mod base64_text {
    use base64::prelude::{BASE64_STANDARD, Engine};
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(from)?;
        BASE64_STANDARD.decode(text).map_err(D::Error::custom)
    }
}
