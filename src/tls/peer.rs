//! TLS for the links between nodes, which needs no certificates from the operator.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::PrivateKeyDer;
use rustls::version::TLS13;
use rustls::{ClientConfig, ServerConfig};

use crate::authority::generate_key;
use crate::error::TlsError;
use crate::settings::provider;
use crate::trust::AnyServer;

/// Builds both ends of a peer link: TLS 1.3 with a key that lives as long as the process.
///
/// TLS does not authenticate either end here. The caller must prove the peer secret over the
/// session's exporter value, which a man in the middle cannot make equal on both sides.
///
/// # Errors
/// If no key can be generated.
pub fn peer_link() -> Result<(Arc<ServerConfig>, Arc<ClientConfig>), TlsError> {
    let key = generate_key();
    let certificate = rcgen::CertificateParams::default().self_signed(&key);
    let certificate = certificate.map_err(|error| TlsError::new("the key of peer links", error))?;
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let provider = Arc::new(provider());
    let algorithms = provider.signature_verification_algorithms;
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key)?;
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyServer { algorithms }))
        .with_no_client_auth();
    client.resumption = Resumption::disabled();
    Ok((Arc::new(server), Arc::new(client)))
}
