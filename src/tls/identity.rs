//! Our own key and certificate chain.

use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use yasna::Tag;

use crate::asn1;
use crate::certificate::Certificate;
use crate::error::TlsError;
use crate::settings::Source;

pub struct Identity {
    key: Arc<dyn SigningKey>,
    /// The key's certificate, then its issuers.
    pub chain: Vec<Certificate>,
}

impl Identity {
    /// Loads the first key that has a certificate, in its own store or in `chain`.
    pub fn load(source: &Source, chain: Option<&Source>) -> Result<Self, TlsError> {
        let mut store = source.load()?;
        let keys = std::mem::take(&mut store.keys);
        if keys.is_empty() {
            let cause = "it has no private key. Is it the trust store, or only the certificate?";
            return Err(TlsError::new(source, cause));
        }
        if let Some(chain) = chain {
            store = chain.load()?;
        }
        let entries = store.certificates.into_iter();
        let mut certificates: Vec<_> = entries.map(|entry| entry.certificate).collect();
        let Some(first) = certificates.first() else {
            let cause = "it has no certificate. Append the chain to the key, or set \
                         ssl.keystore.certificate.chain";
            return Err(TlsError::new(chain.unwrap_or(source), cause));
        };
        let Some((key, index)) = keys.iter().find_map(|key| find_owner(key, &certificates)) else {
            return Err(TlsError::new(source, describe_mismatch(&keys[0], first)));
        };
        let mut chain = vec![certificates.remove(index)];
        if store.is_chain {
            chain.append(&mut certificates);
        }
        while let Some(last) = chain.last().filter(|last| last.issuer != last.subject)
            && let Some(index) = certificates.iter().position(|it| it.subject == last.issuer)
        {
            chain.push(certificates.remove(index));
        }
        Ok(Self { key, chain })
    }

    pub fn resolver(&self) -> Arc<SingleCertAndKey> {
        let chain = self.chain.iter().map(|it| it.der.clone()).collect();
        Arc::new(CertifiedKey::new(chain, self.key.clone()).into())
    }
}

/// Returns the usable form of `key`, and the index of its certificate.
fn find_owner(
    key: &PrivateKeyDer<'_>,
    certificates: &[Certificate],
) -> Option<(Arc<dyn SigningKey>, usize)> {
    let complete = any_supported_type(key).ok();
    let mut candidates = certificates.iter().enumerate();
    candidates.find_map(|(index, certificate)| {
        let completed = || any_supported_type(&with_public_key(key, certificate)?).ok();
        let key = complete.clone().or_else(completed)?;
        let is_match = key.public_key()?.as_ref() == certificate.public_key;
        is_match.then_some((key, index))
    })
}

/// Adds the certificate's public key to an elliptic curve key. Java leaves it out, but ring needs
/// it, and checks that it belongs to the private key.
fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificate: &Certificate,
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = asn1::octets(asn1::sequence(key.secret_der())?.get(2)?)?;
    let private_key = asn1::sequence(&sec1)?.into_iter().nth(1)?;
    let public_key = asn1::sequence(&certificate.public_key)?.pop()?;
    let sec1 = yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_u8(1);
            fields.next().write_der(&private_key);
            let tag = Tag::context(1);
            fields
                .next()
                .write_tagged(tag, |it| it.write_der(&public_key));
        });
    });
    Some(PrivateKeyDer::Sec1(sec1.into()))
}

fn describe_mismatch(key: &PrivateKeyDer<'_>, certificate: &Certificate) -> String {
    let name = certificate.name();
    if any_supported_type(key).is_ok() {
        format!(
            "the key does not match the certificate {name}. Use the key for which it was issued"
        )
    } else {
        format!(
            "the key is of an unsupported type, or does not match the certificate {name}. Use RSA \
             with 2048 to 4096 bits, P-256, P-384 or Ed25519"
        )
    }
}
