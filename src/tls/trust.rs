//! Decides whether the other side's certificate is trusted.
//!
//! rustls verifies chains and signatures. This adds what Java also accepts: a certificate that is
//! itself in the trust store, a client's certificate that is marked as a CA, and a host that is
//! named only by the common name.

use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor as verify_server_chain;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use thalweg_base::WallMs;

use crate::certificate::Certificate;
use crate::error::{TlsError, explain};
use crate::marked_as_ca;
use crate::sessions::TicketSuspension;
use crate::settings::{Source, provider};
use crate::subject::format_name;

#[derive(Debug)]
pub struct Trust {
    certificates: Vec<Certificate>,
    /// Those of `certificates` that may issue others.
    authorities: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Verifies servers, for a client.
#[derive(Debug)]
pub struct ServerVerifier {
    pub trust: Trust,
    pub verifies_host: bool,
    /// A certificate that is accepted under any name: that of a listener of this process.
    pub pinned: Option<CertificateDer<'static>>,
}

/// Verifies clients, for a server.
#[derive(Debug)]
pub struct ClientVerifier {
    trust: Trust,
    /// `None` if the trust store has no CA.
    chains: Option<Arc<dyn ClientCertVerifier>>,
    /// The names by which a client chooses among its certificates.
    hints: Vec<DistinguishedName>,
    is_required: bool,
    pub suspension: Arc<TicketSuspension>,
}

impl Trust {
    pub fn load(source: &Source) -> Result<Self, TlsError> {
        let trust = Self::load_possibly_empty(source)?;
        if trust.certificates.is_empty() {
            let cause = "it has no certificate. Add that of the CA";
            return Err(TlsError::new(source, cause));
        }
        Ok(trust)
    }

    pub fn load_possibly_empty(source: &Source) -> Result<Self, TlsError> {
        let entries = source.load()?.certificates.into_iter();
        let trusted = entries.filter(|entry| entry.is_trusted);
        Ok(Self::new(trusted.map(|entry| entry.certificate).collect()))
    }

    /// Loads the system's CAs. There may be none.
    pub fn of_system() -> Self {
        let found = rustls_native_certs::load_native_certs().certs;
        let parsed = found.iter().filter_map(|der| Certificate::parse(der));
        Self::new(parsed.collect())
    }

    /// Trusts `more` too.
    pub fn with(self, more: &[Certificate]) -> Self {
        Self::new([&self.certificates[..], more].concat())
    }

    fn new(certificates: Vec<Certificate>) -> Self {
        let mut authorities = RootCertStore::empty();
        let issuers = certificates.iter().filter(|it| it.is_authority);
        authorities.add_parsable_certificates(issuers.map(|it| it.der.clone()));
        Self {
            certificates,
            authorities: Arc::new(authorities),
            algorithms: provider().signature_verification_algorithms,
        }
    }

    /// Returns whether the certificate is itself in the trust store, and fails if it is there but
    /// not valid at `now`.
    fn lists(&self, der: &CertificateDer<'_>, now: UnixTime) -> Result<bool, Error> {
        let Some(listed) = self.certificates.iter().find(|it| it.der == *der) else {
            return Ok(false);
        };
        let now_ms = now.as_secs().cast_signed().saturating_mul(1000);
        if now_ms < listed.not_before.0 {
            return Err(CertificateError::NotValidYet.into());
        }
        if now_ms > listed.not_after.0 {
            return Err(CertificateError::Expired.into());
        }
        Ok(true)
    }

    fn with_subject(&self, name: &[u8]) -> Vec<Certificate> {
        let found = self.certificates.iter().filter(|it| it.subject == name);
        found.cloned().collect()
    }
}

/// Describes what is wrong with a server's own chain, apart from its dates. The clients' trust
/// stores are unknown, so the end of the chain is compared only with the server's own, if any.
pub fn chain_problem(chain: &[Certificate], trust: Option<&Trust>) -> Option<String> {
    let (leaf, last) = (chain.first()?, chain.last()?);
    let issuer_of = |it: &Certificate| format_name(&it.issuer).unwrap_or_default();
    if let Some([issued, next]) = chain.array_windows().find(|[a, b]| a.issuer != b.subject) {
        return Some(format!(
            "the chain has {} where the issuer {} should follow. List each certificate before its \
             issuer",
            next.name(),
            issuer_of(issued)
        ));
    }
    let mut anchors = trust.map_or(Vec::new(), |it| it.with_subject(&last.issuer));
    if trust.is_some()
        && anchors.is_empty()
        && last.issuer != last.subject
        && Trust::of_system().with_subject(&last.issuer).is_empty()
    {
        return Some(format!(
            "the chain may be incomplete: the issuer {} is neither in it nor in the trust store. \
             Append that certificate to the chain",
            issuer_of(last)
        ));
    }
    if anchors.is_empty() && chain.len() > 1 {
        anchors.push(last.clone());
    }
    if anchors.is_empty() || leaf.issuer == leaf.subject {
        return None;
    }
    let trust = Trust::new(anchors);
    let issuers: Vec<_> = chain[1..].iter().map(|it| it.der.clone()).collect();
    let start_ms = chain.iter().map(|it| it.not_before.0).max()?;
    let start = UnixTime::since_unix_epoch(Duration::from_millis(start_ms.try_into().ok()?));
    let parsed = ParsedCertificate::try_from(&leaf.der).ok()?;
    let (authorities, algorithms) = (&trust.authorities, trust.algorithms.all);
    let error = verify_server_chain(&parsed, authorities, &issuers, start, algorithms).err()?;
    Some(format!("the chain does not verify: {}", explain(&error)))
}

/// Implements the checks of handshake signatures, which both verifier traits have, with the
/// algorithms in the given field.
macro_rules! verify_signatures_with {
    ($($field:ident).+) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls12_signature(message, certificate, signature, &self.$($field).+)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            crypto::verify_tls13_signature(message, certificate, signature, &self.$($field).+)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.$($field).+.supported_schemes()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.as_ref().is_some_and(|it| it[..] == leaf[..]) {
            return Ok(ServerCertVerified::assertion());
        }
        let trust = &self.trust;
        if !trust.lists(leaf, now)? {
            let (parsed, algorithms) = (ParsedCertificate::try_from(leaf)?, trust.algorithms.all);
            verify_server_chain(&parsed, &trust.authorities, issuers, now, algorithms)?;
        }
        if self.verifies_host {
            let certificate = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
            certificate.verify_name(name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures_with!(trust.algorithms);
}

impl ClientVerifier {
    pub fn new(trust: Trust, is_required: bool) -> Self {
        let provider = Arc::new(provider());
        let chains =
            WebPkiClientVerifier::builder_with_provider(trust.authorities.clone(), provider);
        let subjects = trust.certificates.iter().map(|it| it.subject.clone());
        Self {
            chains: chains.build().ok(),
            hints: subjects.map(DistinguishedName::from).collect(),
            trust,
            is_required,
            suspension: Arc::default(),
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.trust.lists(leaf, now)? {
            let chains = self.chains.as_ref();
            let chains = chains.ok_or(CertificateError::UnknownIssuer)?;
            match chains.verify_client_cert(leaf, issuers, now) {
                Ok(_) => {}
                Err(error) if marked_as_ca::is_cause_of(&error) => {
                    let (roots, algorithms) = (&self.trust.authorities, self.trust.algorithms.all);
                    marked_as_ca::verify(leaf, issuers, roots, algorithms, now)?;
                }
                Err(error) => return Err(error),
            }
        }
        let now_ms = now.as_secs().cast_signed().saturating_mul(1000);
        let end_ms = |der: &[u8]| Certificate::parse(der).map_or(now_ms, |it| it.not_after.0);
        let ends = issuers.iter().map(|it| end_ms(it));
        let first_end_ms = ends.fold(end_ms(leaf), i64::min);
        (self.suspension).on_verified(WallMs(now_ms), WallMs(first_end_ms));
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures_with!(trust.algorithms);
}

/// Accepts every certificate whose key has signed the handshake. Only for peer links.
#[derive(Debug)]
pub struct AnyServer {
    pub algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _issuers: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures_with!(algorithms);
}
