//! Warnings at the start about settings that work, but protect less than they seem to.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;

use thalweg_access::sasl::Mechanism;
use thalweg_admin::BrokerConfig;
use thalweg_base::address::HostPort;
use thalweg_shard::Listener;
use thalweg_tls::wall_time;

use super::keys::{Keys, value};
use super::users::USERS_FILE;
use super::{Security, oauth};
use crate::config_file::image_security::JAAS_FILE;

/// The keys that name a file with a private key or passwords.
const SECRET_FILES: [&str; 4] = [
    "ssl.keystore.location",
    "ssl.key.location",
    JAAS_FILE,
    USERS_FILE,
];

impl Security {
    /// Logs the warnings about the bound `listeners` and the files.
    pub fn warn(&self, broker: &BrokerConfig, listeners: &[Listener]) {
        let of_listeners = listeners.iter().flat_map(|it| self.warnings(broker, it));
        for warning in of_listeners.chain(readable_files(broker)) {
            thalweg_base::warn!("{warning}");
        }
        for certificates in &self.certificates {
            certificates.warn_of_problems(wall_time());
        }
    }

    pub(super) fn warnings(&self, broker: &BrokerConfig, listener: &Listener) -> Vec<String> {
        let name = &listener.name;
        let security = self.config.listeners.get(name);
        let Some(sasl) = security.and_then(|it| it.sasl.as_ref()) else {
            let is_open = !self.requires_certificate(name);
            let reachable = listener.bound.iter().filter(|ip| !ip.is_loopback());
            let open = reachable.filter(|_| is_open);
            let addresses = open.map(|ip| SocketAddr::new(*ip, listener.port));
            return addresses.map(|it| unauthenticated(it, listener)).collect();
        };
        let mut warnings = Vec::new();
        let has_tls = security.is_some_and(|it| it.tls.is_some());
        for (mechanism, secrets) in [
            (Mechanism::Plain, "passwords"),
            (Mechanism::OAuthBearer, "tokens"),
        ] {
            if !has_tls && sasl.mechanisms.contains_key(&mechanism) {
                warnings.push(format!(
                    "listener {name}: {mechanism} on SASL_PLAINTEXT sends {secrets} unencrypted; \
                     use SASL_SSL"
                ));
            }
        }
        let keys = Keys::of_listener(broker, name).of_mechanism(Mechanism::OAuthBearer);
        let url = keys.get(oauth::URL).filter(|_| sasl.oauth.is_some());
        if url.is_some_and(|url| url.to_ascii_lowercase().starts_with("http:")) {
            warnings.push(format!(
                "listener {name}: whoever can change the response of {} can log in as any user; \
                 use https:",
                oauth::URL
            ));
        }
        warnings
    }
}

fn unauthenticated(address: SocketAddr, listener: &Listener) -> String {
    let advertised = listener.advertised.as_ref().map(|it| it.host.to_string());
    let host = advertised.or_else(|| HostPort::concrete_host(&listener.at));
    format!(
        "{address} is reachable from other machines without authentication; to close it, run \
         `thalweg secure init --hosts {}` and start with the files that it writes",
        host.as_deref().unwrap_or("HOST")
    )
}

/// Returns a warning for each file with secrets that all users of the machine can read. Access by
/// the group is usual for mounted secrets.
pub(super) fn readable_files(broker: &BrokerConfig) -> Vec<String> {
    let keys = broker.security.keys();
    let keys = keys.filter(|key| SECRET_FILES.contains(&key.key));
    let paths: BTreeSet<&str> = keys.filter_map(|key| value(broker, &key.name())).collect();
    let is_readable = |path: &&str| {
        std::fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o004 != 0)
    };
    let readable = paths.into_iter().filter(is_readable);
    let warn = |path| format!("{path} has secrets that all users can read; run `chmod o-r {path}`");
    readable.map(warn).collect()
}
