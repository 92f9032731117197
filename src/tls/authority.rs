//! A small certificate authority with P-256 keys, for `thalweg secure` and for tests.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::pki_types::ServerName;
use thalweg_base::WallMs;

use crate::error::TlsError;
use crate::store::{self, Passwords, encode_pem};
use crate::subject::common_name;
use crate::wall_time;

const AUTHORITY_VALIDITY: Duration = Duration::from_secs(20 * 365 * 86_400);
/// Certificates start this much in the past, for machines whose clocks are behind.
const BACKDATE_MS: i64 = 3_600_000;
/// The year 9000. X.509 has four digits for the year.
const TIME_MS_MAX: i64 = 221_845_392_000_000;

/// A CA with its private key.
pub struct Authority {
    name: String,
    key: KeyPair,
    certificate: Vec<u8>,
}

/// A certificate for use by a server or a client, with its unencrypted PKCS#8 key.
#[derive(Clone)]
pub struct Issued {
    pub certificate_pem: String,
    pub key_pem: String,
}

/// Returns whether `host` is a DNS name or an address that a certificate can have.
pub fn is_valid_host(host: &str) -> bool {
    ServerName::try_from(host).is_ok()
}

impl Authority {
    /// Creates a CA with the common name `name` and a new key, valid for 20 years.
    pub fn new(name: &str) -> Self {
        let key = generate_key();
        let certificate = authority_parameters(name).self_signed(&key);
        Self {
            name: name.to_owned(),
            certificate: certificate.expect("a new key signs").der().to_vec(),
            key,
        }
    }

    /// Restores a CA from the texts of `certificate_pem` and `key_pem`.
    ///
    /// # Errors
    /// If they are damaged, do not belong together, or were not made by `new`.
    pub fn from_pem(certificate_pem: &str, key_pem: &str) -> Result<Self, TlsError> {
        let restore = || {
            let passwords = Passwords {
                store: None,
                key: Some(""),
            };
            let text = format!("{certificate_pem}{key_pem}");
            let store = store::read(text.as_bytes(), passwords).ok()?;
            let certificate = &store.certificates.first()?.certificate;
            let key = KeyPair::try_from(store.keys.first()?).ok()?;
            let name = common_name(&certificate.subject)?;
            // Certificates name their issuer as `new` encodes it.
            let again = authority_parameters(&name).self_signed(&key).ok()?;
            let again = crate::certificate::Certificate::parse(again.der())?;
            let is_same = again.subject == certificate.subject
                && key.subject_public_key_info() == certificate.public_key;
            is_same.then(|| Self {
                name,
                key,
                certificate: certificate.der.to_vec(),
            })
        };
        let cause = "its certificate and key are damaged, do not match, or are from another tool";
        restore().ok_or_else(|| TlsError::new("the CA", cause))
    }

    pub fn certificate_pem(&self) -> String {
        encode_pem("CERTIFICATE", &self.certificate)
    }

    pub fn key_pem(&self) -> String {
        encode_pem("PRIVATE KEY", self.key.serialized_der())
    }

    /// Issues a certificate for `hosts`, which are DNS names or addresses, valid from now on.
    ///
    /// # Panics
    /// If a host is not ASCII. Check input with [`is_valid_host`].
    pub fn issue(&self, common_name: &str, hosts: &[String], validity: Duration) -> Issued {
        self.issue_for_period(common_name, hosts, starting_now(validity))
    }

    /// Issues a certificate like [`Self::issue`], for a period that may be in the past.
    pub fn issue_for_period(
        &self,
        common_name: &str,
        hosts: &[String],
        period: Range<WallMs>,
    ) -> Issued {
        let mut parameters = parameters(common_name, hosts, period);
        parameters.is_ca = IsCa::ExplicitNoCa;
        parameters.use_authority_key_identifier_extension = true;
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = generate_key();
        let issuer = Issuer::new(authority_parameters(&self.name), &self.key);
        let certificate = parameters.signed_by(&key, &issuer);
        Issued {
            certificate_pem: encode_pem("CERTIFICATE", certificate.expect("the CA signs").der()),
            key_pem: encode_pem("PRIVATE KEY", key.serialized_der()),
        }
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Authority({})", self.name)
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issued")
    }
}

/// Generates a P-256 key. rcgen's default is P-384, with which handshakes take much longer.
pub(crate) fn generate_key() -> KeyPair {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    key.expect("the system has a source of randomness")
}

fn starting_now(validity: Duration) -> Range<WallMs> {
    let now = wall_time().0;
    let validity_ms = validity.as_millis().try_into().unwrap_or(i64::MAX);
    WallMs(now - BACKDATE_MS)..WallMs(now.saturating_add(validity_ms))
}

fn authority_parameters(name: &str) -> CertificateParams {
    let mut parameters = parameters(name, &[], starting_now(AUTHORITY_VALIDITY));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    parameters
}

fn parameters(common_name: &str, hosts: &[String], period: Range<WallMs>) -> CertificateParams {
    let date = |time: WallMs| {
        let seconds = time.0.clamp(0, TIME_MS_MAX).unsigned_abs() / 1000;
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds)
    };
    let mut parameters = CertificateParams::new(hosts).expect("host names are ASCII");
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, common_name);
    parameters.distinguished_name = subject;
    parameters.not_before = date(period.start);
    parameters.not_after = date(period.end);
    parameters
}
