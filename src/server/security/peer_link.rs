//! The TLS profiles of the links between nodes.

use std::sync::Arc;

use thalweg_admin::BrokerConfig;
use thalweg_base::failure::Failure;
use thalweg_runtime::{TlsProfile, TlsProvider};
use thalweg_shard::PeerTls;
use thalweg_tls::rustls::pki_types::ServerName;
use thalweg_tls::rustls::{self, ClientConfig, ClientConnection, ServerConfig, ServerConnection};

const ENCRYPTION: &str = "peer.encryption.enable";

/// One end of a peer link. Its certificate proves nothing; the peer secret does.
#[derive(Debug)]
enum LinkEnd {
    Accept(Arc<ServerConfig>),
    Dial(Arc<ClientConfig>),
}

/// Returns the profiles of a cluster's node, or `None` if it does not encrypt its links.
pub fn profiles(broker: &BrokerConfig) -> Result<Option<PeerTls>, Failure> {
    if broker.peer_secret_file().is_none() || !broker.security.is_on(ENCRYPTION) {
        return Ok(None);
    }
    let (server, client) = thalweg_tls::peer_link()
        .map_err(|error| Failure::unavailable(format!("cannot encrypt peer links: {error}")))?;
    Ok(Some(PeerTls {
        accept: TlsProfile::for_peers(Arc::new(LinkEnd::Accept(server))),
        dial: TlsProfile::for_peers(Arc::new(LinkEnd::Dial(client))),
    }))
}

impl TlsProvider for LinkEnd {
    fn start(&self) -> Result<rustls::Connection, String> {
        let started = match self {
            Self::Accept(config) => ServerConnection::new(config.clone()).map(Into::into),
            Self::Dial(config) => {
                let name = ServerName::try_from("peer").expect("a valid DNS name");
                ClientConnection::new(config.clone(), name).map(Into::into)
            }
        };
        started.map_err(|error| self.explain(&error))
    }

    fn subject(&self, certificate: &[u8]) -> Option<String> {
        thalweg_tls::subject_name(certificate)
    }

    fn explain(&self, error: &rustls::Error) -> String {
        error.to_string()
    }
}
