//! Verifies a client's certificate that is marked as a CA (`CA:TRUE`).
//!
//! RFC 5280 and Java allow such a certificate at the end of a chain. webpki refuses it, and has no
//! option for that. So webpki verifies a copy in which only this flag is cleared, while the
//! issuer's signature is checked against the original. All other checks are webpki's usual ones.

use std::sync::Arc;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm, UnixTime,
};
use rustls::{CertificateError, Error, OtherError, RootCertStore};
use webpki::{EndEntityCert, KeyUsage};

use crate::asn1;
use crate::certificate::Certificate;

/// An algorithm that checks the signature of the copy against the original.
#[derive(Debug)]
struct OfOriginal<'a> {
    inner: &'a dyn SignatureVerificationAlgorithm,
    /// The signed parts of both certificates.
    copy: &'a [u8],
    original: &'a [u8],
}

/// Returns whether a chain was refused because its first certificate is marked as a CA.
pub(crate) fn is_cause_of(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(other)) = error else {
        return false;
    };
    let cause = other.0.downcast_ref::<webpki::Error>();
    matches!(cause, Some(webpki::Error::CaUsedAsEndEntity))
}

/// Verifies the chain of a client's certificate that is marked as a CA.
pub(crate) fn verify(
    leaf: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    authorities: &RootCertStore,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    now: UnixTime,
) -> Result<(), Error> {
    let parsed = Certificate::parse(leaf).ok_or(CertificateError::BadEncoding)?;
    // Java refuses this too. It is the usual certificate of a real CA.
    if !parsed.may_sign_handshakes {
        return Err(to_rustls(webpki::Error::CaUsedAsEndEntity));
    }
    let unmarked = without_flag(&parsed).ok_or(CertificateError::BadEncoding)?;
    let signed_part = |der: &[u8]| asn1::sequence(der)?.into_iter().next();
    let parts = signed_part(&unmarked).zip(signed_part(leaf));
    let (copy, original) = &parts.ok_or(CertificateError::BadEncoding)?;
    let wrapped = Vec::from_iter(algorithms.iter().map(|&inner| OfOriginal {
        inner,
        copy,
        original,
    }));
    let algorithms = wrapped
        .iter()
        .map(|it| it as &dyn SignatureVerificationAlgorithm);
    let algorithms: Vec<_> = algorithms.collect();
    let (roots, usage) = (&authorities.roots, KeyUsage::client_auth());
    let leaf = EndEntityCert::try_from(&unmarked).map_err(to_rustls)?;
    let path = leaf.verify_for_usage(&algorithms, roots, issuers, now, usage, None, None);
    path.map(|_| ()).map_err(to_rustls)
}

/// Returns the certificate with FALSE as the first field of its basic constraints. If those bytes
/// also occur earlier, the flag stays set, and webpki refuses the copy too.
fn without_flag(certificate: &Certificate) -> Option<CertificateDer<'static>> {
    const TRUE: [u8; 3] = [0x01, 0x01, 0xff];
    let extension = certificate.basic_constraints.as_deref()?;
    let mut der = certificate.der.to_vec();
    let start = der
        .windows(extension.len())
        .position(|it| it == extension)?;
    // An earlier TRUE marks the extension as critical.
    let flag = extension.windows(TRUE.len()).rposition(|it| it == TRUE)?;
    der[start + flag + TRUE.len() - 1] = 0;
    Some(der.into())
}

/// Converts the errors that `explain` has a remedy for. rustls does not export its conversion.
fn to_rustls(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

impl SignatureVerificationAlgorithm for OfOriginal<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        // No issuer can equal the copy, which is not marked as a CA.
        let is_copy = message == self.copy;
        let signed = if is_copy { self.original } else { message };
        self.inner.verify_signature(public_key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}
