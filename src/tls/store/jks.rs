//! Java's JKS: a list of entries, followed by a SHA-1 checksum that includes the password.

use ring::digest::{self, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};

use super::{OrDamaged, Passwords, Store, StoreError, utf16};
use crate::asn1;

const KEY_ENTRY: usize = 1;
const TRUSTED_ENTRY: usize = 2;
/// The constant that Java hashes between the password and the entries.
const CHECKSUM_TEXT: &[u8] = b"Mighty Aphrodite";

struct Reader<'a> {
    rest: &'a [u8],
    /// From version 2 on, each certificate is preceded by the name of its type.
    has_types: bool,
}

pub fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    let (content, checksum) = bytes.split_last_chunk::<SHA1_OUTPUT_LEN>().or_damaged()?;
    if let Some(password) = passwords.store
        && sha1(&[&utf16(password), CHECKSUM_TEXT, content]).as_ref() != checksum
    {
        return Err(StoreError::StorePassword);
    }
    let mut reader = Reader {
        rest: content,
        has_types: false,
    };
    let _magic = reader.number(4)?;
    reader.has_types = reader.number(4)? >= 2;
    let mut store = Store::default();
    let mut key_error = None;
    for _ in 0..reader.number(4)? {
        let kind = reader.number(4)?;
        let (_alias, _created) = (reader.prefixed(2)?, reader.take(8)?);
        match kind {
            KEY_ENTRY => {
                let key = reader.prefixed(4)?;
                match passwords.key.map(|password| decrypt_key(key, password)) {
                    Some(Ok(key)) => store.add_pkcs8(key),
                    Some(Err(error)) => key_error = Some(error),
                    None => {}
                }
                for index in 0..reader.number(4)? {
                    store.add_certificate(reader.certificate()?, index == 0)?;
                }
            }
            TRUSTED_ENTRY => store.add_certificate(reader.certificate()?, true)?,
            _ => return Err(StoreError::Damaged),
        }
    }
    // Each key may have a password of its own, and one key is enough.
    match key_error {
        Some(error) if store.keys.is_empty() => Err(error),
        _ => Ok(store),
    }
}

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], StoreError> {
        self.rest.split_off(..length).or_damaged()
    }

    fn number(&mut self, width: usize) -> Result<usize, StoreError> {
        let bytes = self.take(width)?.iter();
        Ok(bytes.fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    fn prefixed(&mut self, width: usize) -> Result<&'a [u8], StoreError> {
        let length = self.number(width)?;
        self.take(length)
    }

    fn certificate(&mut self) -> Result<&'a [u8], StoreError> {
        if self.has_types {
            self.prefixed(2)?;
        }
        self.prefixed(4)
    }
}

/// Reverses Java's `KeyProtector`: a salt, the key XORed with a chain of hashes, and a checksum.
fn decrypt_key(protected: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let fields = asn1::sequence(protected).or_damaged()?;
    let data = fields.last().and_then(|it| asn1::octets(it)).or_damaged()?;
    let (salt, data) = data.split_first_chunk::<SHA1_OUTPUT_LEN>().or_damaged()?;
    let (data, checksum) = data.split_last_chunk::<SHA1_OUTPUT_LEN>().or_damaged()?;
    let password = utf16(password);
    let mut key = Vec::with_capacity(data.len());
    let mut mask = sha1(&[&password, salt]);
    for chunk in data.chunks(SHA1_OUTPUT_LEN) {
        key.extend(chunk.iter().zip(mask.as_ref()).map(|(a, b)| a ^ b));
        mask = sha1(&[&password, mask.as_ref()]);
    }
    if sha1(&[&password, &key]).as_ref() != checksum {
        return Err(StoreError::KeyPassword);
    }
    Ok(key)
}

fn sha1(parts: &[&[u8]]) -> Digest {
    digest::digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat())
}
