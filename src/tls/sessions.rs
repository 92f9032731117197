//! Builds the rustls configurations of listeners and clients from their settings.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use rustls::client::WantsClientCert;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::{NoServerSessionStorage, ProducesTickets, ResolvesServerCert};
use rustls::{ClientConfig, ConfigBuilder, ServerConfig};
use thalweg_base::WallMs;

use crate::certificate::CertificateInfo;
use crate::error::TlsError;
use crate::identity::Identity;
use crate::settings::{TlsSettings, provider};
use crate::trust::{ClientVerifier, ServerVerifier, Trust, chain_problem};

const TICKET_PERIOD_MS: i64 = 3_600_000;
/// Longer than any handshake, so that one that resumes cannot end in the next period.
const TICKET_MARGIN_MS: i64 = 120_000;

/// The values of `ssl.client.auth`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    None,
    Requested,
    Required,
}

/// The TLS configuration of a listener. All cores share it, and with it the key of the tickets.
#[derive(Clone, Debug)]
pub struct ServerTls {
    pub config: Arc<ServerConfig>,
    pub certificate: CertificateInfo,
}

/// Session tickets that all end at the full hour.
///
/// A ticket holds the client's certificate, which is not verified again, and each resumption gives
/// a new ticket. Without a fixed end, a client could use an expired certificate for ever.
#[derive(Debug)]
pub(crate) struct HourlyTickets {
    pub inner: Arc<dyn ProducesTickets>,
    pub clock: fn() -> WallMs,
    pub suspension: Arc<TicketSuspension>,
}

/// The time until which a listener accepts no ticket, because one may hold a certificate that
/// expires before the ticket does. Its clients then make full handshakes.
#[derive(Debug, Default)]
pub(crate) struct TicketSuspension(AtomicI64);

impl TicketSuspension {
    /// Records that a client's chain was accepted at `now`, and is valid until `not_after`.
    pub fn on_verified(&self, now: WallMs, not_after: WallMs) {
        let tickets_end_ms = now.0.saturating_add(TICKET_PERIOD_MS + TICKET_MARGIN_MS);
        if not_after.0 < tickets_end_ms {
            self.0.fetch_max(tickets_end_ms, Ordering::Relaxed);
        }
    }
}

impl TlsSettings {
    /// Reads the stores, and builds the configuration of a listener.
    ///
    /// # Errors
    /// If a store is missing or unreadable, or the key does not match its certificate.
    pub fn server(&self, client_auth: ClientAuth) -> Result<ServerTls, TlsError> {
        let Some(key) = &self.key else {
            let cause = "a TLS listener needs a key and a certificate. Set this to a PEM, PKCS12 \
                         or JKS file, or create them with: thalweg secure init";
            return Err(TlsError::new("ssl.keystore.location", cause));
        };
        let identity = Identity::load(key, self.chain.as_ref())?;
        let trust = self.trust.as_ref().map(Trust::load).transpose()?;
        let chain_problem = chain_problem(&identity.chain, trust.as_ref());
        let config = self.server_config(identity.resolver(), trust, client_auth)?;
        Ok(ServerTls {
            config,
            certificate: CertificateInfo::new(identity.chain, chain_problem),
        })
    }

    /// Reads only the trust store, and combines it with the key and the certificate of `old`, so
    /// that a CA can be withdrawn while the key store is invalid. If the store has no certificate
    /// left, no client's certificate is trusted.
    ///
    /// # Errors
    /// If the trust store is missing or unreadable.
    pub fn server_with_key_of(
        &self,
        old: &ServerTls,
        client_auth: ClientAuth,
    ) -> Result<ServerTls, TlsError> {
        let trust = self.trust.as_ref().map(Trust::load_possibly_empty);
        let resolver = old.config.cert_resolver.clone();
        Ok(ServerTls {
            config: self.server_config(resolver, trust.transpose()?, client_auth)?,
            certificate: old.certificate.clone(),
        })
    }

    /// Builds a configuration with a new ticket key, so that no earlier session is resumed.
    fn server_config(
        &self,
        resolver: Arc<dyn ResolvesServerCert>,
        trust: Option<Trust>,
        client_auth: ClientAuth,
    ) -> Result<Arc<ServerConfig>, TlsError> {
        let mut ticketer = ring::Ticketer::new()?;
        let builder = ServerConfig::builder_with_provider(self.provider().into());
        let builder = builder.with_protocol_versions(&self.versions)?;
        let builder = match (client_auth, trust) {
            (ClientAuth::None, _) => builder.with_no_client_auth(),
            (_, Some(trust)) => {
                let verifier = ClientVerifier::new(trust, client_auth == ClientAuth::Required);
                ticketer = Arc::new(HourlyTickets {
                    inner: ticketer,
                    clock: crate::wall_time,
                    suspension: verifier.suspension.clone(),
                });
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
            // Kafka falls back to the public CAs, whose certificates anybody can get.
            (_, None) => {
                let cause =
                    "ssl.client.auth needs a trust store. Set this to the CA of the clients";
                return Err(TlsError::new("ssl.truststore.location", cause));
            }
        };
        let mut config = builder.with_cert_resolver(resolver);
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.ticketer = ticketer;
        Ok(Arc::new(config))
    }

    /// Reads the stores, and builds the configuration of a client. Without a trust store, it trusts
    /// the system's CAs.
    ///
    /// # Errors
    /// If a store is unreadable, or the key does not match its certificate.
    pub fn client(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = self.client_builder(None)?;
        Ok(Arc::new(match &self.key {
            Some(key) => {
                let identity = Identity::load(key, self.chain.as_ref())?;
                builder.with_client_cert_resolver(identity.resolver())
            }
            None => builder.with_no_client_auth(),
        }))
    }

    /// Builds the configuration with which a broker connects to the listener of these settings, on
    /// any node. It also trusts the chain of `certificate`, which the listener has on this node. It
    /// presents no certificate, so that the connection lacks the broker's identity.
    ///
    /// # Errors
    /// If the trust store is unreadable.
    pub fn client_of_listener(
        &self,
        certificate: &CertificateInfo,
    ) -> Result<Arc<ClientConfig>, TlsError> {
        let builder = self.client_builder(Some(certificate))?;
        Ok(Arc::new(builder.with_no_client_auth()))
    }

    fn client_builder(
        &self,
        local: Option<&CertificateInfo>,
    ) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
        let trust = self.trust.as_ref().map(Trust::load).transpose()?;
        let trust = trust.unwrap_or_else(Trust::of_system);
        let verifier = ServerVerifier {
            trust: match local {
                Some(local) => trust.with(&local.chain),
                None => trust,
            },
            verifies_host: self.verifies_host,
            pinned: local.map(|it| it.chain[0].der.clone()),
        };
        let mut provider = self.provider();
        // In TLS 1.2, a server with a P-384 certificate needs this group in the client's list.
        provider.kx_groups.push(ring::kx_group::SECP384R1);
        let builder = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&self.versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(builder)
    }

    fn provider(&self) -> CryptoProvider {
        CryptoProvider {
            cipher_suites: self.suites.clone(),
            ..provider()
        }
    }
}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> Self {
        Self::new("TLS", error)
    }
}

impl ProducesTickets for HourlyTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        (TICKET_PERIOD_MS / 1000) as u32
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        let period = (self.clock)().0 / TICKET_PERIOD_MS;
        let stamped = [&period.to_be_bytes(), session].concat();
        self.inner.encrypt(&stamped)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let now_ms = (self.clock)().0;
        if now_ms < self.suspension.0.load(Ordering::Relaxed) {
            return None;
        }
        let period = (now_ms + TICKET_MARGIN_MS) / TICKET_PERIOD_MS;
        let stamped = self.inner.decrypt(ticket)?;
        Some(stamped.strip_prefix(&period.to_be_bytes())?.to_vec())
    }
}
