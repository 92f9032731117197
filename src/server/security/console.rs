//! Chooses the listener through which the console reaches the brokers.
//!
//! The console must not be an easier way in than the strictest listener. So if any listener
//! authenticates its clients, the console needs a login, even if another listener is PLAINTEXT: a
//! firewall may guard that one. The console never presents the broker's certificate as its own.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use thalweg_access::sasl::{Mechanism, ScramMechanism};
use thalweg_client::address_of;
use thalweg_console::{ClientTlsSource, ConsoleListener, TlsSource};
use thalweg_shard::Listener;
use thalweg_tls::ServerTls;
use thalweg_tls::rustls::ClientConfig;

use super::Security;
use super::certificates::Certificates;

impl Security {
    /// Chooses among the bound `listeners`, each of which has `ports` consecutive ports.
    ///
    /// # Errors
    /// Why none is suitable.
    pub fn console_listener(
        &self,
        listeners: &[Listener],
        ports: u16,
    ) -> Result<ConsoleListener, String> {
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
        let mut console = addresses_of(chosen, ports);
        console.mechanisms = mechanisms(&chosen.name);
        console.authorizer = self.config.authorizer.clone();
        console.server_tls = certificates(&chosen.name).cloned().map(server_tls);
        console.client_tls = certificates(&chosen.name).cloned().map(client_tls);
        Ok(console)
    }
}

fn addresses_of(listener: &Listener, ports: u16) -> ConsoleListener {
    let local = |index| local_address(listener, index);
    let advertised = listener.advertised.iter().flat_map(|it| {
        let ports = (0..ports).zip(it.port..=u16::MAX);
        ports.map(|(index, port)| (address_of(&it.host.to_string(), port), local(index)))
    });
    let mut console = ConsoleListener::default();
    console.name = listener.name.to_string();
    console.advertised_host = listener.advertised.as_ref().map(|it| it.host.to_string());
    console.bootstrap = local(0);
    console.local_addresses = Arc::new(advertised.collect());
    console
}

/// Returns the address at which this process reaches the listener's port number `index`.
fn local_address(listener: &Listener, index: u16) -> String {
    let ip = match listener.bound.first() {
        Some(ip) if !ip.is_unspecified() => *ip,
        Some(IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
        _ => Ipv4Addr::LOCALHOST.into(),
    };
    SocketAddr::new(ip, listener.port + index).to_string()
}

fn server_tls(certificates: Arc<Certificates>) -> TlsSource {
    Arc::new(move || certificates.current().config.clone())
}

fn client_tls(certificates: Arc<Certificates>) -> ClientTlsSource {
    // The last result, with the certificate that it trusts.
    let cached = Mutex::new(None::<(Arc<ServerTls>, Arc<ClientConfig>)>);
    Box::new(move || {
        let current = certificates.current();
        let mut cached = cached.lock().expect("no holder panics");
        if let Some((_, client)) = cached.as_ref().filter(|it| Arc::ptr_eq(&it.0, &current)) {
            return Ok(Arc::clone(client));
        }
        let client = (certificates.settings).client_of_listener(&current.certificate);
        let client = client.map_err(|error| error.to_string())?;
        *cached = Some((current, Arc::clone(&client)));
        Ok(client)
    })
}
