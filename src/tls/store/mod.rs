//! Reads keys and certificates from PEM, PKCS12 and JKS.
//!
//! The format is recognised by the first bytes, and `ssl.keystore.type` is ignored: Kafka's default
//! type is JKS, while `keytool` has written PKCS12 into `.jks` files since Java 9.

mod encryption;
mod jks;
mod pem;
mod pkcs12;

use rustls::pki_types::PrivateKeyDer;

use crate::certificate::Certificate;

pub use pem::encode as encode_pem;

/// The content of a store, in the order of the file.
#[derive(Default)]
pub struct Store {
    pub keys: Vec<PrivateKeyDer<'static>>,
    pub certificates: Vec<Entry>,
    /// Whether the certificates are a chain as the operator wrote it, rather than a collection.
    pub is_chain: bool,
}

pub struct Entry {
    pub certificate: Certificate,
    /// Whether Java trusts it when the store is a trust store. That excludes the issuers in the
    /// chain of a key.
    pub is_trusted: bool,
}

#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// The password of the store. Without it, the store's checksum is not verified, as in Java.
    pub store: Option<&'a str>,
    /// The password of the keys, or `None` to skip them.
    pub key: Option<&'a str>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum StoreError {
    UnknownFormat,
    Damaged,
    StorePassword,
    KeyPassword,
    /// A format or algorithm that is not implemented, with the remedy.
    Unsupported(String),
}

pub fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    match bytes {
        [0xfe, 0xed, 0xfe, 0xed, ..] => jks::read(bytes, passwords),
        [0xce, 0xce, 0xce, 0xce, ..] => Err(StoreError::Unsupported(
            "the format JCEKS is not supported. Convert it with: keytool -importkeystore \
             -srckeystore OLD -destkeystore NEW -deststoretype PKCS12"
                .to_owned(),
        )),
        // A SEQUENCE with a long length, which no text starts with.
        [0x30, 0x80..=0x84, ..] if Certificate::parse(bytes).is_some() => {
            let mut store = Store::default();
            store.add_certificate(bytes, true)?;
            Ok(store)
        }
        [0x30, 0x80..=0x84, ..] => pkcs12::read(bytes, passwords),
        _ => pem::read(&thalweg_files::text::lossy(bytes), passwords),
    }
}

impl Store {
    fn add_certificate(&mut self, der: &[u8], is_trusted: bool) -> Result<(), StoreError> {
        let certificate = Certificate::parse(der).or_damaged()?;
        self.certificates.push(Entry {
            certificate,
            is_trusted,
        });
        Ok(())
    }

    fn add_pkcs8(&mut self, der: Vec<u8>) {
        self.keys.push(PrivateKeyDer::Pkcs8(der.into()));
    }
}

trait OrDamaged<T> {
    fn or_damaged(self) -> Result<T, StoreError>;
}

impl<T> OrDamaged<T> for Option<T> {
    fn or_damaged(self) -> Result<T, StoreError> {
        self.ok_or(StoreError::Damaged)
    }
}

/// Encodes a password as JKS and PKCS12 hash it.
fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}
