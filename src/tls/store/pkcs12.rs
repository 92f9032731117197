//! PKCS12 (RFC 7292): lists of bags with keys and certificates, under an HMAC.

use ring::hmac;

use super::encryption::{self, Pkcs12Kdf, Purpose};
use super::{OrDamaged, Passwords, Store, StoreError};
use crate::asn1;

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const SHROUDED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
/// The attributes of a certificate that Java trusts: its own mark, and the link to a key.
const TRUST_ATTRIBUTES: [&str; 2] = ["2.16.840.1.113894.746875.1.1", "1.2.840.113549.1.9.21"];

pub fn read(bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, StoreError> {
    let [_version, content, mac @ ..] = &asn1::sequence(bytes).or_damaged()?[..] else {
        return Err(StoreError::Damaged);
    };
    let password = passwords.store.unwrap_or_default();
    let content = open(content, password)?;
    if let (Some(mac), Some(password)) = (mac.first(), passwords.store) {
        verify_mac(mac, &content, password)?;
    }
    let mut store = Store::default();
    for part in asn1::sequence(&content).or_damaged()? {
        for bag in asn1::sequence(&open(&part, password)?).or_damaged()? {
            read_bag(&bag, passwords, &mut store)?;
        }
    }
    // A trust store that OpenSSL has written has no attributes.
    if !store.certificates.iter().any(|entry| entry.is_trusted) {
        for entry in &mut store.certificates {
            entry.is_trusted = true;
        }
    }
    Ok(store)
}

/// Returns the content of a ContentInfo, decrypted if necessary.
fn open(content_info: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let (kind, fields) = asn1::identified(content_info).or_damaged()?;
    let content = fields.first().and_then(|it| asn1::explicit(it, 0));
    let content = content.or_damaged()?;
    match kind.as_str() {
        DATA => asn1::octets(&content).or_damaged(),
        ENCRYPTED_DATA => {
            let fields = asn1::sequence(&content).or_damaged()?;
            let fields = fields.get(1).and_then(|it| asn1::sequence(it));
            let [_, algorithm, data] = &fields.or_damaged()?[..] else {
                return Err(StoreError::Damaged);
            };
            let data = asn1::implicit_octets(data, 0).or_damaged()?;
            encryption::decrypt(algorithm, data, password)?.ok_or(StoreError::StorePassword)
        }
        other => Err(encryption::unsupported(other)),
    }
}

fn read_bag(bag: &[u8], passwords: Passwords<'_>, store: &mut Store) -> Result<(), StoreError> {
    let (kind, fields) = asn1::identified(bag).or_damaged()?;
    let value = fields.first().and_then(|it| asn1::explicit(it, 0));
    let value = value.or_damaged()?;
    match (kind.as_str(), passwords.key) {
        (KEY_BAG, Some(_)) => store.add_pkcs8(value),
        (SHROUDED_KEY_BAG, Some(password)) => {
            // keytool ignores -keypass for PKCS12, and uses the password of the store.
            let key = encryption::decrypt_key(&value, password)
                .or_else(|_| encryption::decrypt_key(&value, passwords.store.unwrap_or_default()));
            store.add_pkcs8(key?);
        }
        (CERTIFICATE_BAG, _) => {
            let (_, content) = asn1::identified(&value).or_damaged()?;
            let content = content.first().and_then(|it| asn1::explicit(it, 0));
            let der = content.and_then(|it| asn1::octets(&it)).or_damaged()?;
            let attributes = fields.get(1).and_then(|it| asn1::set(it));
            let attributes = attributes.iter().flatten();
            let mut names = attributes.filter_map(|it| asn1::identified(it));
            let is_trusted = names.any(|(oid, _)| TRUST_ATTRIBUTES.contains(&oid.as_str()));
            store.add_certificate(&der, is_trusted)?;
        }
        _ => {}
    }
    Ok(())
}

fn verify_mac(mac_data: &[u8], content: &[u8], password: &str) -> Result<(), StoreError> {
    let [digest_info, salt, iterations @ ..] = &asn1::sequence(mac_data).or_damaged()?[..] else {
        return Err(StoreError::Damaged);
    };
    let [algorithm, tag] = &asn1::sequence(digest_info).or_damaged()?[..] else {
        return Err(StoreError::Damaged);
    };
    let algorithm = match asn1::identified(algorithm).or_damaged()?.0.as_str() {
        "1.3.14.3.2.26" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "2.16.840.1.101.3.4.2.1" => hmac::HMAC_SHA256,
        "2.16.840.1.101.3.4.2.2" => hmac::HMAC_SHA384,
        "2.16.840.1.101.3.4.2.3" => hmac::HMAC_SHA512,
        other => return Err(encryption::unsupported(other)),
    };
    let hash = algorithm.digest_algorithm();
    let kdf = Pkcs12Kdf::new(hash, password, salt, iterations.first())?;
    let key = hmac::Key::new(algorithm, &kdf.derive(Purpose::Mac, hash.output_len()));
    let verified = hmac::verify(&key, content, &asn1::octets(tag).or_damaged()?);
    verified.map_err(|_| StoreError::StorePassword)
}
