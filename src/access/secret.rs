//! Values that must not be logged, and random numbers that must not be guessed.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// A password or token. It has no `Display`, and `Debug` hides it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text, which the caller must keep out of logs and errors.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Compares with `other` in a time that reveals neither content nor length.
    pub fn matches(&self, other: &Self) -> bool {
        let digest = |secret: &Self| Sha256::digest(secret.0.as_bytes());
        digest(self).ct_eq(&digest(other)).into()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// A generator of nonces and session ids: HMAC-SHA256 of a counter, under a key from the system's
/// randomness. The simulator supplies a seeded key instead.
#[derive(Clone)]
pub struct SecureRandom {
    key: [u8; 32],
    counter: u64,
}

impl SecureRandom {
    pub fn new(key: [u8; 32]) -> Self {
        Self { key, counter: 0 }
    }

    /// Returns `N` unpredictable bytes, at most 32.
    pub fn bytes<const N: usize>(&mut self) -> [u8; N] {
        const { assert!(N <= 32) };
        self.counter += 1;
        let block = keyed_hash(&self.key, &[&self.counter.to_le_bytes()]);
        std::array::from_fn(|index| block[index])
    }
}

impl fmt::Debug for SecureRandom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecureRandom")
    }
}

/// Computes HMAC-SHA256 over `parts`. Each part is prefixed with its length, so that different
/// lists never give the same input.
pub(crate) fn keyed_hash(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    for part in parts {
        mac.update(&(part.len() as u64).to_le_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_contains_no_secret() {
        let shown = format!("{:?} {:?}", Secret::new("s3"), SecureRandom::new([77; 32]));

        assert!(!shown.contains("s3") && !shown.contains("77"), "{shown}");
    }

    #[test]
    fn random_bytes_depend_on_the_key_and_never_repeat() {
        let draw = |key| {
            let mut random = SecureRandom::new([key; 32]);
            [random.bytes::<16>(), random.bytes::<16>()]
        };

        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1)[0], draw(1)[1]);
        assert_ne!(draw(1)[0], draw(2)[0]);
    }
}
