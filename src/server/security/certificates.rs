//! The certificates of a listener: loading, checks, and reloading without a restart.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, RwLock};
use std::time::Duration;

use sha2::{Digest, Sha256};
use thalweg_admin::{BrokerConfig, ListenAt};
use thalweg_base::failure::Failure;
use thalweg_base::{Metric, Reading, WallMs};
use thalweg_files::SETTINGS_BYTES_MAX;
use thalweg_runtime::TlsProvider;
use thalweg_tls::rustls::{self, ServerConnection};
use thalweg_tls::{CertificateInfo, ClientAuth, ServerTls, TlsSettings, wall_time};

use super::keys::Keys;
use crate::config_file::KeyPositions;
use crate::settings::listeners;

const CLIENT_AUTH: &str = "ssl.client.auth";
const ENGINE_FACTORY: &str = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory";

/// The time between two reads of the files. A change is loaded when two reads agree, so that a
/// certificate and its key may be replaced one after the other.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Refused files are tried again once a minute: their certificate may have become valid.
const POLLS_PER_RETRY: u64 = 120;
/// The problems of the certificate in force are logged again once a day.
const POLLS_PER_WARNING: u64 = 2 * 86_400;

static REMAINING: Metric = Metric::gauge(
    "thalweg_certificate_remaining_seconds",
    "Time until the listener's certificate expires; 0 after that.",
)
.by(&["listener"]);
static REFUSED: Metric = Metric::gauge(
    "thalweg_certificate_reload_failed",
    "1 while the listener's files are invalid, and older ones stay in force.",
)
.by(&["listener"]);

/// The state of one listener's certificate, for `thalweg doctor`.
#[derive(Debug)]
pub struct CertificateCheck {
    pub listener: String,
    /// The certificate, or why a broker would not start with it.
    pub certificate: Result<CertificateInfo, String>,
    /// The broker's warnings: expiry, a missing name, an incomplete chain.
    pub problems: Vec<String>,
}

/// The TLS configuration of one listener.
pub(super) struct Certificates {
    pub listener: String,
    pub settings: TlsSettings,
    client_auth: ClientAuth,
    /// The host that clients verify, if the configuration names one.
    hosts: Vec<String>,
    /// The files as they were before the first load.
    first_content: Content,
    current: RwLock<Arc<ServerTls>>,
    is_refused: AtomicBool,
}

/// A hash of the files. Times and inodes would miss a change behind Kubernetes' symbolic links.
type Content = [u8; 32];

/// What the watcher remembers of one listener.
pub(super) struct Watch {
    certificates: Arc<Certificates>,
    /// The files at the last poll, and at the last attempt to load them.
    seen: Content,
    tried: Content,
    polls: u64,
}

/// Loads and checks the certificate of each listener with TLS, as the start of a broker does.
///
/// # Errors
/// The listeners are invalid.
pub fn check_certificates(broker: &BrokerConfig) -> Result<Vec<CertificateCheck>, Failure> {
    let all = listeners::resolve(broker, &KeyPositions::default())?;
    let checks = all.iter().filter_map(|listener| {
        let keys = Keys::of_listener(broker, &listener.name);
        let has_tls = keys.protocol().has_tls();
        let loaded = has_tls.then(|| Certificates::load(keys, listener))?;
        Some(CertificateCheck {
            listener: listener.name.clone(),
            problems: loaded
                .iter()
                .flat_map(|it| it.problems(wall_time()))
                .collect(),
            certificate: loaded.map(|it| it.current().certificate.clone()),
        })
    });
    Ok(checks.collect())
}

/// Returns `ssl.client.auth`. With SASL it counts only with the listener's prefix (KIP-684).
fn client_auth(keys: Keys<'_>) -> Option<&str> {
    match keys.protocol().has_sasl() {
        true => keys.prefixed(CLIENT_AUTH),
        false => keys.get(CLIENT_AUTH),
    }
}

/// Returns a note if the general `ssl.client.auth` does not apply to this listener.
pub(super) fn client_auth_note(keys: Keys<'_>) -> Option<String> {
    let general = keys.get(CLIENT_AUTH).filter(|value| *value != "none")?;
    client_auth(keys).is_none().then(|| {
        let (listener, name) = (keys.listener, keys.name(CLIENT_AUTH));
        format!(
            "listener {listener}: as in Kafka, {CLIENT_AUTH} does not apply to SASL_SSL; for \
             client certificates, set {name}={general}"
        )
    })
}

impl Certificates {
    pub fn load(keys: Keys<'_>, listener: &ListenAt) -> Result<Self, String> {
        keys.check_class("ssl.engine.factory.class", &[ENGINE_FACTORY])?;
        let settings = TlsSettings::read(&|key| keys.get(key).map(str::to_owned));
        let settings = settings.map_err(|error| error.to_string())?;
        let client_auth = match client_auth(keys) {
            Some("required") => ClientAuth::Required,
            Some("requested") => ClientAuth::Requested,
            _ => ClientAuth::None,
        };
        let first_content = content(&settings.files());
        let server = settings.server(client_auth);
        let advertised = listener.advertised.as_ref().unwrap_or(&listener.at);
        Ok(Self {
            listener: listener.name.clone(),
            current: RwLock::new(Arc::new(server.map_err(|error| error.to_string())?)),
            hosts: advertised.concrete_host().into_iter().collect(),
            is_refused: AtomicBool::new(false),
            settings,
            client_auth,
            first_content,
        })
    }

    pub fn is_required_of_clients(&self) -> bool {
        matches!(self.client_auth, ClientAuth::Required)
    }

    pub fn current(&self) -> Arc<ServerTls> {
        self.current.read().expect("no holder panics").clone()
    }

    fn problems(&self, now: WallMs) -> Vec<String> {
        self.current().certificate.problems(&self.hosts, now)
    }

    pub fn warn_of_problems(&self, now: WallMs) {
        for problem in self.problems(now) {
            thalweg_base::warn!("listener {}: {problem}", self.listener);
        }
    }

    pub fn readings(&self, now: WallMs) -> [Reading; 2] {
        let remaining_ms = self.current().certificate.not_after.0.saturating_sub(now.0);
        let remaining = u64::try_from(remaining_ms / 1_000).unwrap_or(0);
        let is_refused = self.is_refused.load(Ordering::Relaxed);
        [(&REMAINING, remaining), (&REFUSED, is_refused.into())]
            .map(|(metric, value)| metric.whole(&self.listener, value))
    }

    /// Loads the files. If they are refused, a readable trust store still takes effect, so that a
    /// withdrawn CA does not stay trusted.
    fn reload(&self, now: WallMs) -> Result<(), String> {
        let Err(why) = self.reload_all(now) else {
            return Ok(());
        };
        let (old, client_auth) = (self.current(), self.client_auth);
        if client_auth != ClientAuth::None
            && let Ok(server) = self.settings.server_with_key_of(&old, client_auth)
        {
            *self.current.write().expect("no holder panics") = Arc::new(server);
            return Err(format!("{why}; only the trust store was reloaded"));
        }
        Err(why)
    }

    /// Loads the files, unless clients would reject the new certificate but accept the old one.
    fn reload_all(&self, now: WallMs) -> Result<(), String> {
        let server = self.settings.server(self.client_auth);
        let server = server.map_err(|error| error.to_string())?;
        let (old, new) = (&self.current().certificate, &server.certificate);
        let is_valid = |it: &CertificateInfo| (it.not_before.0..it.not_after.0).contains(&now.0);
        let loses_host = (self.hosts.iter()).any(|host| old.covers(host) && !new.covers(host));
        if is_valid(old) && (loses_host || !is_valid(new)) {
            return Err(new.problems(&self.hosts, now).join("; "));
        }
        *self.current.write().expect("no holder panics") = Arc::new(server);
        Ok(())
    }
}

impl TlsProvider for Certificates {
    fn start(&self) -> Result<rustls::Connection, String> {
        let session = ServerConnection::new(self.current().config.clone());
        session.map(Into::into).map_err(|it| self.explain(&it))
    }

    fn subject(&self, certificate: &[u8]) -> Option<String> {
        thalweg_tls::subject_name(certificate)
    }

    fn explain(&self, error: &rustls::Error) -> String {
        thalweg_tls::explain(error)
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificates({})", self.listener)
    }
}

/// Starts the thread that reloads changed files. It runs until the process exits.
pub(super) fn watch(all: &[Arc<Certificates>]) -> std::io::Result<()> {
    if all.is_empty() {
        return Ok(());
    }
    let mut watches: Vec<Watch> = all.iter().cloned().map(Watch::new).collect();
    let run = move || {
        loop {
            std::thread::sleep(POLL_INTERVAL);
            watches.iter_mut().for_each(|watch| watch.poll(wall_time()));
        }
    };
    let thread = std::thread::Builder::new().name("certificates".to_owned());
    thread.spawn(run).map(drop)
}

impl Watch {
    pub fn new(certificates: Arc<Certificates>) -> Self {
        Self {
            seen: certificates.first_content,
            tried: certificates.first_content,
            polls: 0,
            certificates,
        }
    }

    /// Reads the files, and loads them if they have changed and are no longer changing.
    pub fn poll(&mut self, now: WallMs) {
        let certificates = &self.certificates;
        self.polls += 1;
        if self.polls.is_multiple_of(POLLS_PER_WARNING) {
            certificates.warn_of_problems(now);
        }
        let content = content(&certificates.settings.files());
        let is_stable = std::mem::replace(&mut self.seen, content) == content;
        let is_changed = content != self.tried;
        let is_retry = certificates.is_refused.load(Ordering::Relaxed)
            && self.polls.is_multiple_of(POLLS_PER_RETRY);
        if !(is_stable && (is_changed || is_retry)) {
            return;
        }
        self.tried = content;
        let (reloaded, listener) = (certificates.reload(now), &certificates.listener);
        (certificates.is_refused).store(reloaded.is_err(), Ordering::Relaxed);
        match reloaded {
            Ok(()) => {
                let subject = &certificates.current().certificate.subject;
                thalweg_base::info!(
                    "listener {listener}: reloaded the certificate files; new connections get \
                     {subject}"
                );
                certificates.warn_of_problems(now);
            }
            Err(why) if is_changed => thalweg_base::error!(
                "listener {listener}: the changed certificate files are invalid, so the old ones \
                 stay in force: {why}"
            ),
            Err(_) => {}
        }
    }
}

fn content(files: &[PathBuf]) -> Content {
    let mut hash = Sha256::new();
    for path in files {
        // An unreadable file counts as empty. Loading it reports the cause.
        let bytes = thalweg_files::read_bytes(path, SETTINGS_BYTES_MAX);
        hash.update(Sha256::digest(bytes.unwrap_or_default()));
    }
    hash.finalize().into()
}
