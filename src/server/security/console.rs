//! Chooses the listener through which the console reaches the brokers.
//!
//! The console must not be an easier way in than the strictest listener. So if any listener
//! authenticates its clients, the console needs a login, even if another listener is PLAINTEXT: a
//! firewall may guard that one. The console never presents the broker's certificate as its own.

use std::sync::{Arc, Mutex};

use thalweg_access::acl::AuthorizerConfig;
use thalweg_access::sasl::{Mechanism, ScramMechanism};
use thalweg_console::TlsSource;
use thalweg_shard::Listener;
use thalweg_tls::ServerTls;
use thalweg_tls::rustls::ClientConfig;

use super::Security;
use super::certificates::Certificates;

/// The listener that the console uses, and how.
pub struct ConsoleListener {
    pub listener: Listener,
    /// The mechanisms to try, in order. Empty if there is no login.
    pub mechanisms: Vec<ScramMechanism>,
    pub authorizer: Option<AuthorizerConfig>,
    certificates: Option<Arc<Certificates>>,
    /// The last result of `client_tls`, with the certificate that it trusts.
    client: Mutex<Option<(Arc<ServerTls>, Arc<ClientConfig>)>>,
}

impl Security {
    /// Chooses among the bound `listeners`.
    ///
    /// # Errors
    /// Why none is suitable.
    pub fn console_listener(&self, listeners: &[Listener]) -> Result<ConsoleListener, String> {
        if listeners.is_empty() {
            return Err("a separate controller has no listener for clients".to_owned());
        }
        let sasl = |name: &str| self.config.listeners.get(name)?.sasl.as_ref();
        let certificates = |name: &str| self.certificates.iter().find(|it| it.listener == name);
        let mechanisms = |name: &str| {
            let mut all = vec![ScramMechanism::Sha512, ScramMechanism::Sha256];
            let offered = sasl(name).map(|it| &it.mechanisms);
            all.retain(|it| offered.is_some_and(|all| all.contains_key(&Mechanism::Scram(*it))));
            all
        };
        let authenticates = |name| sasl(name).is_some() || self.requires_certificate(name);
        let needs_login = listeners.iter().any(|it| authenticates(&it.name));
        let suitable = listeners.iter().filter(|it| {
            !needs_login
                || !(mechanisms(&it.name).is_empty() || self.requires_certificate(&it.name))
        });
        let chosen = suitable.min_by_key(|it| {
            // An advertised `localhost` is for the containers' host, and leads to no other node.
            let host = it.advertised.as_ref().map(|it| it.host.to_string());
            let is_for_host = matches!(host.as_deref(), Some("localhost" | "127.0.0.1"));
            (certificates(&it.name).is_some() != needs_login, is_for_host)
        });
        let chosen = chosen.ok_or(
            "clients must authenticate, so it needs a login, and for that a listener with \
             SCRAM-SHA-512 or SCRAM-SHA-256 that requires no client certificate",
        )?;
        Ok(ConsoleListener {
            listener: chosen.clone(),
            mechanisms: mechanisms(&chosen.name),
            authorizer: self.config.authorizer.clone(),
            certificates: certificates(&chosen.name).cloned(),
            client: Mutex::default(),
        })
    }
}

impl ConsoleListener {
    /// Returns the listener's certificates for HTTPS, if it has TLS.
    pub fn server_tls(&self) -> Option<TlsSource> {
        let certificates = self.certificates.clone()?;
        Some(Arc::new(move || certificates.current().config.clone()))
    }

    /// Returns the TLS configuration for connections to the listener, which follows reloads.
    pub fn client_tls(&self) -> Result<Option<Arc<ClientConfig>>, String> {
        let Some(certificates) = &self.certificates else {
            return Ok(None);
        };
        let current = certificates.current();
        let mut cached = self.client.lock().expect("no holder panics");
        if !cached
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(&it.0, &current))
        {
            let client = certificates
                .settings
                .client_of_listener(&current.certificate);
            *cached = Some((current, client.map_err(|error| error.to_string())?));
        }
        Ok(cached.as_ref().map(|it| it.1.clone()))
    }
}
