//! Errors in the settings, and the causes of failed handshakes, in words for the operator.

use std::fmt;

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

pub(crate) const VERSION_1_REMEDY: &str = "Sign it again with an extension, which makes it \
    version 3: openssl x509 -req -in CSR -CA CA_CERT -CAkey CA_KEY -days 365 -out CERT -extfile \
    <(echo subjectAltName=DNS:HOST)";

/// A setting that cannot be used. The text names the key or file, the cause and the remedy, and
/// never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsError(String);

impl TlsError {
    pub(crate) fn new(setting: impl fmt::Display, cause: impl fmt::Display) -> Self {
        Self(format!("{setting}: {cause}"))
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for TlsError {}

/// Describes why a handshake failed, with the remedy if one is known. The text suits both a client
/// and a server.
pub fn explain(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return explain_certificate(error),
        Error::AlertReceived(alert) => return explain_alert(*alert),
        Error::NoCertificatesPresented => {
            "the client sent no certificate, but ssl.client.auth is required. Set the client's \
             ssl.keystore.location (librdkafka: ssl.certificate.location and ssl.key.location) \
             to a certificate from a CA in the broker's trust store. A client also sends none if \
             its key is of a type that the broker does not support, such as Ed448: use RSA, P-256, \
             P-384, P-521 or Ed25519"
        }
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon | PeerIncompatible::NoKxGroupsInCommon,
        ) => {
            "the two sides have no cipher suite in common. Allow ECDHE with AES-GCM or ChaCha20 \
             in ssl.cipher.suites"
        }
        Error::PeerIncompatible(reason) => {
            return format!(
                "the two sides have no TLS version or algorithm in common ({}). Allow \
                 TLSv1.2 or TLSv1.3 in ssl.enabled.protocols on both",
                in_words(reason)
            );
        }
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the other side does not speak TLS. Check security.protocol and the port"
        }
        Error::InvalidMessage(what) => {
            return format!("the other side sent a corrupt message: {}", in_words(what));
        }
        Error::PeerMisbehaved(what) => {
            return format!("the other side violated the protocol: {}", in_words(what));
        }
        other => return other.to_string(),
    };
    text.to_owned()
}

pub(crate) fn explain_certificate(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::BadSignature => {
            "a signature does not verify: the certificate is from an unknown CA with the name of a \
             trusted one, or an RSA key of its chain has fewer than 2048 bits"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            "the certificate or one of its chain has an unsupported signature algorithm, such as \
             SHA-1, or RSA-PSS with a salt of another length than its hash. Sign it again with \
             SHA-256"
        }
        CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "the certificate or its CA has a key of an unsupported type, such as secp256k1, or one \
             that does not suit the signature's hash. Use RSA, P-256, P-384, P-521 or Ed25519"
        }
        CertificateError::UnknownIssuer => {
            "the certificate is from an unknown CA. Add its CA to ssl.truststore.location, or \
             complete its chain"
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the certificate or one of its chain has expired. Renew it"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the certificate is not valid yet. Check the clocks of both machines"
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            return format!(
                "{error}. Connect by a name that it has, or issue it again with this name"
            );
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the extended key usage of the certificate does not allow this use. Issue it again \
             with serverAuth for a broker, or clientAuth for a client"
        }
        // rustls has no variants for these errors of webpki.
        CertificateError::Other(other) => return explain_webpki(&in_words(&other.0)),
        other => return format!("the certificate is invalid: {}", in_words(other)),
    };
    text.to_owned()
}

fn explain_webpki(words: &str) -> String {
    let text = match words {
        "unsupported cert version" => {
            return format!("the certificate is of X.509 version 1. {VERSION_1_REMEDY}");
        }
        "ca used as end entity" => {
            "the certificate is marked as a CA (CA:TRUE), and is not itself in the trust store. \
             Add it to ssl.truststore.location, or issue it again with CA:FALSE; a client's may \
             instead have the key usage digitalSignature"
        }
        "unsupported critical extension" => {
            "the certificate or one of its chain has an unsupported critical extension, such as \
             certificatePolicies. Issue it again without marking that extension as critical"
        }
        _ => return format!("the certificate is invalid: {words}"),
    };
    text.to_owned()
}

/// Returns the name of an error's variant as lower-case words, without its fields.
fn in_words(error: &dyn fmt::Debug) -> String {
    let (name, mut words) = (format!("{error:?}"), String::new());
    for letter in name.chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}

fn explain_alert(alert: AlertDescription) -> String {
    let cause = match alert {
        AlertDescription::UnknownCA
        | AlertDescription::CertificateUnknown
        | AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::DecryptError => {
            "the other side does not trust our certificate. Add our CA to its \
             ssl.truststore.location (librdkafka: ssl.ca.location), and check that the \
             certificate is current and has the host name in use"
        }
        AlertDescription::CertificateExpired => {
            "the other side says that our certificate has expired. Renew it, or check the clocks"
        }
        AlertDescription::CertificateRequired => {
            "the broker requires a client certificate. Set ssl.keystore.location"
        }
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            "the other side refused the handshake. Compare ssl.enabled.protocols and \
             ssl.cipher.suites, and check whether it requires a client certificate"
        }
        _ => "the other side ended the handshake",
    };
    format!("{cause} (alert {alert:?})")
}
