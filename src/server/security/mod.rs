//! Builds the shards' `SecurityConfig` from the broker's keys.
//!
//! Knows: key stores, JAAS, the keys of tokens, the audit file.
//! Must not know: connections, requests, stored ACLs.
//! May use: `config_file`, `data_dir`, `settings`.
//!
//! This module does the I/O that shards must not: it reads certificates and keeps them current,
//! fetches the keys that sign tokens, and writes the audit log, each on a thread of its own.
//!
//! Start reading at `Security::load`.

mod audit;
mod authorizer;
mod certificates;
mod console;
pub mod http;
mod jwks;
mod keys;
mod oauth;
mod peer_link;
mod sasl;
mod users;
mod warnings;

use std::path::Path;
use std::sync::Arc;

use thalweg_access::audit::AuditSink;
use thalweg_access::mapping::MappingRules;
use thalweg_admin::{BrokerConfig, ListenAt};
use thalweg_base::Reading;
use thalweg_base::failure::Failure;
use thalweg_runtime::TlsProfile;
use thalweg_shard::{ClusterConfig, ListenerSecurity, Manifest, SecurityConfig};
use thalweg_tls::wall_time;

use crate::data_dir;
use crate::settings::Settings;
use audit::AuditLog;
use certificates::Certificates;
use keys::Keys;

pub use certificates::{CertificateCheck, check_certificates};

const AUDIT_FILE: &str = "audit.log.file";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const PRINCIPAL_BUILDER: &str =
    "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";

/// The security of a broker, with the state of its threads.
#[derive(Clone, Debug, Default)]
pub struct Security {
    config: SecurityConfig,
    /// The certificates of each listener with TLS.
    certificates: Vec<Arc<Certificates>>,
    audit: Option<Arc<AuditLog>>,
    /// Remarks about settings without effect, for the startup summary.
    pub notes: Vec<String>,
}

impl Security {
    /// Validates the security settings, and reads the files that they name. Writes nothing.
    pub fn load(settings: &Settings) -> Result<Self, Failure> {
        let has_data = data_dir::has_manifest(&settings.directories[0]);
        let loaded = Self::of_config(&settings.broker, &settings.listeners, has_data);
        let mut security = loaded.map_err(Failure::config)?;
        if settings.peers.is_some() {
            security.config.peer_tls = peer_link::profiles(&settings.broker)?;
        }
        Ok(security)
    }

    fn of_config(
        broker: &BrokerConfig,
        listeners: &[ListenAt],
        has_data: bool,
    ) -> Result<Self, String> {
        let mut security = Self {
            notes: keys::without_effect(broker),
            ..Self::default()
        };
        for listener in listeners {
            let added = security.add_listener(broker, listener);
            added.map_err(|why| format!("listener {}: {why}", listener.name))?;
        }
        let notes = &mut security.notes;
        security.config.authorizer = authorizer::config(broker, notes)?;
        security.config.initial_users = Arc::new(users::initial(broker, has_data)?);
        Ok(security)
    }

    fn add_listener(&mut self, broker: &BrokerConfig, listener: &ListenAt) -> Result<(), String> {
        let keys = Keys::of_listener(broker, &listener.name);
        let protocol = keys.protocol();
        let is_secure = protocol.has_tls() || protocol.has_sasl();
        if is_secure || broker.has_authorizer() {
            keys.check_class("principal.builder.class", &[PRINCIPAL_BUILDER])?;
        }
        let mut security = ListenerSecurity::default();
        if protocol.has_tls() {
            let certificates = Arc::new(Certificates::load(keys, listener)?);
            security.tls = Some(TlsProfile::for_clients(certificates.clone()));
            let rules = MappingRules::parse(keys.get(MAPPING_RULES).unwrap_or_default());
            security.mapping_rules = rules.map_err(|why| format!("{MAPPING_RULES}: {why}"))?;
            self.notes.extend(certificates::client_auth_note(keys));
            self.certificates.push(certificates);
        }
        if protocol.has_sasl() {
            security.sasl = Some(sasl::config(keys, &mut self.notes)?);
        }
        if is_secure {
            let name = listener.name.clone();
            self.config.listeners.insert(name, Arc::new(security));
        }
        Ok(())
    }

    /// Opens the audit log and starts to watch the certificates, once the data directory exists.
    pub fn start(
        &mut self,
        broker: &BrokerConfig,
        manifest: &Manifest,
        cluster: Option<&ClusterConfig>,
    ) -> Result<(), Failure> {
        if let Some(path) = keys::value(broker, AUDIT_FILE) {
            let audit = AuditLog::open(Path::new(path))
                .map_err(|error| Failure::config(format!("{AUDIT_FILE} {path}: {error}")))?;
            let audit = Arc::new(audit);
            self.config.audit = Some(audit.clone() as Arc<dyn AuditSink>);
            self.audit = Some(audit);
        }
        if self.config.listeners.values().any(|it| it.sasl.is_some()) {
            self.config.decoy_key = users::decoy_key(manifest, cluster);
        }
        let watched = certificates::watch(&self.certificates);
        watched.map_err(|error| Failure::unavailable(format!("cannot start a thread: {error}")))
    }

    /// Returns the configuration for the shards.
    pub fn config(&self) -> Arc<SecurityConfig> {
        Arc::new(self.config.clone())
    }

    /// Returns the `security.protocol` that the clients of a listener need.
    pub fn protocol(&self, listener: &str) -> &'static str {
        let security = self.config.listeners.get(listener);
        security.map_or("PLAINTEXT", |security| security.protocol())
    }

    /// Returns whether a listener has TLS or SASL.
    pub fn is_secure(&self, listener: &str) -> bool {
        self.config.listeners.contains_key(listener)
    }

    /// Returns labelled lines for the startup summary; none if the broker has no security.
    pub fn summary(&self, listeners: &[ListenAt]) -> Vec<(&'static str, String)> {
        let secure = &self.config.listeners;
        let mut lines = Vec::new();
        for name in listeners.iter().map(|listener| &listener.name) {
            let sasl = secure.get(name).and_then(|it| it.sasl.as_ref());
            let mechanisms = sasl.iter().flat_map(|sasl| sasl.mechanisms.keys());
            let mut parts = vec![self.protocol(name)];
            parts.extend(mechanisms.map(|mechanism| mechanism.name()));
            if self.requires_certificate(name) {
                parts.push("client certificates");
            }
            let line = ("listener", format!("{name}: {}", parts.join(", ")));
            lines.extend((!secure.is_empty()).then_some(line));
        }
        lines.extend(self.config.authorizer.iter().map(|authorizer| {
            let mode = match authorizer.is_log_only {
                true => "denials are logged, but not enforced",
                false => "enforced",
            };
            ("ACLs", mode.to_owned())
        }));
        lines
    }

    fn requires_certificate(&self, listener: &str) -> bool {
        let mut all = self.certificates.iter();
        all.any(|it| it.listener == listener && it.is_required_of_clients())
    }

    /// Returns the metrics of the certificates and the audit log.
    pub fn readings(&self) -> Vec<Reading> {
        let certificates = self
            .certificates
            .iter()
            .flat_map(|it| it.readings(wall_time()));
        let audit = self.audit.iter().map(|audit| audit.reading());
        certificates.chain(audit).collect()
    }

    /// Writes the queued audit events. Called after the shards have stopped.
    pub fn finish(&self) {
        if let Some(audit) = &self.audit {
            audit.close();
        }
    }
}

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod tests;
