//! PEM (RFC 7468), as leniently as Kafka reads it: a properties file turns line ends into spaces.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;

use super::{OrDamaged, Passwords, Store, StoreError, encryption};

pub fn read(text: &str, passwords: Passwords<'_>) -> Result<Store, StoreError> {
    if !text.contains("-----BEGIN ") {
        return Err(StoreError::UnknownFormat);
    }
    let mut store = Store {
        is_chain: true,
        ..Store::default()
    };
    for section in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = section.split_once("-----").or_damaged()?;
        let (body, _) = rest.split_once("-----END ").or_damaged()?;
        match (label, passwords.key) {
            ("CERTIFICATE", _) => store.add_certificate(&decode(body)?, true)?,
            ("PRIVATE KEY", Some(_)) => store.add_pkcs8(decode(body)?),
            ("ENCRYPTED PRIVATE KEY", Some(password)) => {
                store.add_pkcs8(encryption::decrypt_key(&decode(body)?, password)?);
            }
            ("RSA PRIVATE KEY", Some(_)) => {
                store.keys.push(PrivateKeyDer::Pkcs1(decode(body)?.into()));
            }
            ("EC PRIVATE KEY", Some(_)) => {
                store.keys.push(PrivateKeyDer::Sec1(decode(body)?.into()));
            }
            _ => {}
        }
    }
    Ok(store)
}

pub fn encode(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|it| STANDARD.encode(it)).collect();
    let body = lines.join("\n");
    format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n")
}

fn decode(body: &str) -> Result<Vec<u8>, StoreError> {
    if body.contains("Proc-Type:") {
        return Err(StoreError::Unsupported(
            "the key has OpenSSL's traditional encryption. Convert it with: openssl pkcs8 -topk8 \
             -in OLD -out NEW"
                .to_owned(),
        ));
    }
    // An environment variable may have the two characters in place of a line end.
    let body: String = body.replace("\\n", "").split_whitespace().collect();
    STANDARD.decode(body).ok().or_damaged()
}
