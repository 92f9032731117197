//! Encryption by password: PBES2 (RFC 8018), and the older schemes of PKCS12 that Java 8 and
//! OpenSSL 1 write by default.

use std::num::NonZeroU32;

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt, KeyInit, KeyIvInit};
use ring::{digest, pbkdf2};

use super::{OrDamaged, StoreError, utf16};
use crate::asn1;

const PBES2: &str = "1.2.840.113549.1.5.13";
const PBKDF2: &str = "1.2.840.113549.1.5.12";
/// Java's limit. It bounds the time that a damaged file can take.
const ITERATIONS_MAX: u32 = 5_000_000;

/// Decrypts data with a key and an IV, or returns `None` if the padding is wrong.
type Cipher = fn(&[u8], &[u8], Vec<u8>) -> Option<Vec<u8>>;

/// The key derivation of RFC 7292, appendix B.
pub struct Pkcs12Kdf {
    hash: &'static digest::Algorithm,
    /// The salt and the password, each repeated to whole blocks of the hash.
    input: Vec<u8>,
    iterations: NonZeroU32,
}

#[derive(Clone, Copy)]
pub enum Purpose {
    Key = 1,
    Iv = 2,
    Mac = 3,
}

/// Decrypts an EncryptedPrivateKeyInfo into a PKCS#8 key.
pub fn decrypt_key(encrypted: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let [algorithm, data] = &asn1::sequence(encrypted).or_damaged()?[..] else {
        return Err(StoreError::Damaged);
    };
    let data = asn1::octets(data).or_damaged()?;
    decrypt(algorithm, data, password)?.ok_or(StoreError::KeyPassword)
}

/// Decrypts a SEQUENCE, or returns `None` if the password is wrong.
pub fn decrypt(
    algorithm: &[u8],
    data: Vec<u8>,
    password: &str,
) -> Result<Option<Vec<u8>>, StoreError> {
    let (scheme, parameters) = asn1::identified(algorithm).or_damaged()?;
    let parameters = parameters.first().and_then(|it| asn1::sequence(it));
    let [first, second] = &parameters.or_damaged()?[..] else {
        return Err(StoreError::Damaged);
    };
    let plaintext = if scheme == PBES2 {
        let (cipher, iv) = asn1::identified(second).or_damaged()?;
        let (cipher, key_bytes): (Cipher, _) = match cipher.as_str() {
            "2.16.840.1.101.3.4.1.2" => (decrypt_cbc::<aes::Aes128Dec>, 16),
            "2.16.840.1.101.3.4.1.22" => (decrypt_cbc::<aes::Aes192Dec>, 24),
            "2.16.840.1.101.3.4.1.42" => (decrypt_cbc::<aes::Aes256Dec>, 32),
            "1.2.840.113549.3.7" => (decrypt_cbc::<des::TdesEde3>, 24),
            other => return Err(unsupported(other)),
        };
        let iv = iv.first().and_then(|it| asn1::octets(it)).or_damaged()?;
        cipher(&derive_pbkdf2(first, password, key_bytes)?, &iv, data)
    } else {
        let (cipher, key_bytes): (Cipher, _) = match scheme.as_str() {
            "1.2.840.113549.1.12.1.3" => (decrypt_cbc::<des::TdesEde3>, 24),
            "1.2.840.113549.1.12.1.5" => (decrypt_cbc::<rc2::Rc2>, 16),
            "1.2.840.113549.1.12.1.6" => (decrypt_cbc::<rc2::Rc2>, 5),
            other => return Err(unsupported(other)),
        };
        let hash = &digest::SHA1_FOR_LEGACY_USE_ONLY;
        let kdf = Pkcs12Kdf::new(hash, password, first, Some(second))?;
        let key = kdf.derive(Purpose::Key, key_bytes);
        cipher(&key, &kdf.derive(Purpose::Iv, 8), data)
    };
    // One wrong password in 256 gives a valid padding.
    Ok(plaintext.filter(|it| asn1::sequence(it).is_some()))
}

pub fn unsupported(oid: &str) -> StoreError {
    StoreError::Unsupported(format!(
        "it is protected by the algorithm {oid}, which is not supported. Write it again with the \
         defaults of a current keytool or openssl"
    ))
}

fn decrypt_cbc<C>(key: &[u8], iv: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>>
where
    C: BlockCipherDecrypt + KeyInit,
{
    let cipher = cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?;
    let length = cipher.decrypt_padded::<Pkcs7>(&mut data).ok()?.len();
    data.truncate(length);
    Some(data)
}

fn derive_pbkdf2(kdf: &[u8], password: &str, length: usize) -> Result<Vec<u8>, StoreError> {
    let (name, parameters) = asn1::identified(kdf).or_damaged()?;
    if name != PBKDF2 {
        return Err(unsupported(&name));
    }
    let parameters = parameters.first().and_then(|it| asn1::sequence(it));
    let [salt, iterations, optional @ ..] = &parameters.or_damaged()?[..] else {
        return Err(StoreError::Damaged);
    };
    let hash = optional.iter().find_map(|it| asn1::identified(it));
    let hash = match hash.as_ref().map(|(oid, _)| oid.as_str()) {
        None | Some("1.2.840.113549.2.7") => pbkdf2::PBKDF2_HMAC_SHA1,
        Some("1.2.840.113549.2.9") => pbkdf2::PBKDF2_HMAC_SHA256,
        Some("1.2.840.113549.2.10") => pbkdf2::PBKDF2_HMAC_SHA384,
        Some("1.2.840.113549.2.11") => pbkdf2::PBKDF2_HMAC_SHA512,
        Some(other) => return Err(unsupported(other)),
    };
    let salt = asn1::octets(salt).or_damaged()?;
    let iterations = iteration_count(iterations)?;
    let mut key = vec![0; length];
    pbkdf2::derive(hash, iterations, &salt, password.as_bytes(), &mut key);
    Ok(key)
}

fn iteration_count(encoded: &[u8]) -> Result<NonZeroU32, StoreError> {
    let count = asn1::integer(encoded).filter(|count| *count <= ITERATIONS_MAX);
    count.and_then(NonZeroU32::new).or_damaged()
}

impl Pkcs12Kdf {
    /// Takes the salt and the iteration count as they are encoded.
    pub fn new(
        hash: &'static digest::Algorithm,
        password: &str,
        salt: &[u8],
        iterations: Option<&Vec<u8>>,
    ) -> Result<Self, StoreError> {
        let mut input = Vec::new();
        for part in [
            asn1::octets(salt).or_damaged()?,
            utf16(&format!("{password}\0")),
        ] {
            let length = part.len().next_multiple_of(hash.block_len());
            input.extend(part.iter().cycle().take(length));
        }
        let iterations = iterations.map_or(Ok(NonZeroU32::MIN), |it| iteration_count(it))?;
        Ok(Self {
            hash,
            input,
            iterations,
        })
    }

    pub fn derive(&self, purpose: Purpose, length: usize) -> Vec<u8> {
        let block_bytes = self.hash.block_len();
        let mut message = [vec![purpose as u8; block_bytes], self.input.clone()].concat();
        let mut output = Vec::new();
        while output.len() < length {
            let mut hash = digest::digest(self.hash, &message);
            for _ in 1..self.iterations.get() {
                hash = digest::digest(self.hash, hash.as_ref());
            }
            let hash = hash.as_ref();
            output.extend_from_slice(hash);
            // Each block of the input, as a big-endian number, grows by the repeated hash plus 1.
            for block in message.chunks_mut(block_bytes).skip(1) {
                let mut carry = 1;
                for (index, byte) in block.iter_mut().enumerate().rev() {
                    let sum = u16::from(*byte) + u16::from(hash[index % hash.len()]) + carry;
                    *byte = sum.to_le_bytes()[0];
                    carry = sum >> 8;
                }
            }
        }
        output.truncate(length);
        output
    }
}
