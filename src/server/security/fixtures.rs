//! Helpers of the tests of this module.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use thalweg_admin::BrokerConfig;
use thalweg_admin::listeners::static_listeners;
use thalweg_tls::authority::Authority;

use super::Security;
use crate::config_file;

pub const DAY: Duration = Duration::from_secs(86_400);

/// A temporary directory that is removed on drop.
pub struct Scratch(TempDir);

impl Scratch {
    pub fn new(name: &str) -> Self {
        Self(TempDir::with_prefix(format!("thalweg-{name}-")).expect("a scratch directory"))
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Writes a file that only its owner can read, and returns its path.
    pub fn write(&self, name: &str, content: &str) -> String {
        let path = self.path(name);
        std::fs::write(&path, content).expect("a file");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).expect("ours");
        path
    }

    /// Writes a key store for `localhost` and a trust store, and returns the lines that name them.
    pub fn stores(&self) -> String {
        let authority = Authority::new("test CA");
        let issued = authority.issue("first", &["localhost".to_owned()], 100 * DAY);
        let keys = self.write("keys.pem", &(issued.key_pem + &issued.certificate_pem));
        let trusted = self.write("ca.pem", &authority.certificate_pem());
        format!("ssl.keystore.location={keys}\nssl.truststore.location={trusted}\n")
    }
}

/// Parses the text of a properties file.
pub fn broker(text: &str) -> BrokerConfig {
    let mut broker = BrokerConfig::default();
    for entry in config_file::entries_of_properties(text.as_bytes()).expect("properties") {
        config_file::set(&mut broker, &entry.key, &entry.value).expect("a valid value");
    }
    broker
}

pub fn load(text: &str) -> Result<Security, String> {
    let broker = broker(text);
    let listeners = static_listeners(&broker).expect("valid listeners");
    Security::of_config(&broker, &listeners, false)
}

pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < Duration::from_secs(30), "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}
