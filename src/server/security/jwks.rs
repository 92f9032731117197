//! The keys that sign tokens (a JWKS, RFC 7517), and the thread that keeps them current.

use std::fmt;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, RwLock};
use std::time::{Duration, Instant};

use serde_json::Value;
use thalweg_access::sasl::TokenVerifier;
use thalweg_files::SETTINGS_BYTES_MAX;
use thalweg_tls::jwt::{JwtError, KeySet};

use super::http::Http;

/// How long the login that has caused a fetch waits for it. The login occupies a thread meanwhile,
/// but only one does so per `Intervals::refetch`.
const FETCH_WAIT: Duration = Duration::from_millis(500);

/// The location of a key set.
pub enum Source {
    File(PathBuf),
    Http(Box<Http>),
}

#[derive(Clone, Copy, Debug)]
pub struct Intervals {
    /// The time between regular fetches.
    pub refresh: Duration,
    /// The minimum time between fetches for unknown key ids, and the delay after a failed one.
    pub refetch: Duration,
}

/// The last key set that was loaded, if any.
type Current = RwLock<Option<Arc<KeySet>>>;

/// Verifies tokens with the current keys. Dropping it ends its thread.
pub struct SigningKeys {
    current: Arc<Current>,
    /// Requests a fetch. The thread drops the request when it is done, which wakes the requester.
    requests: SyncSender<SyncSender<()>>,
    requested_at: Mutex<Option<Instant>>,
    refetch: Duration,
}

impl SigningKeys {
    /// Loads the keys, and starts the thread that refreshes them.
    ///
    /// # Errors
    /// A file is invalid. A server that is down is only logged: it must not keep the broker from
    /// serving other clients.
    pub fn start(source: Source, intervals: Intervals) -> Result<Self, String> {
        let loaded = match (source.read().and_then(|it| KeySet::parse(&it)), &source) {
            (Ok(keys), _) => Some(Arc::new(keys)),
            (Err(why), Source::File(_)) => return Err(format!("{source}: {why}")),
            (Err(why), Source::Http(_)) => {
                thalweg_base::warn!(
                    "cannot load the keys for OAUTHBEARER from {source}: {why}; its logins fail \
                     until a retry succeeds"
                );
                None
            }
        };
        let is_failing = loaded.is_none();
        let current = Arc::new(RwLock::new(loaded));
        let (requests, received) = mpsc::sync_channel(1);
        let shared = current.clone();
        let run = move || refresh(&source, &shared, &received, intervals, is_failing);
        let thread = std::thread::Builder::new().name("jwks".to_owned());
        thread.spawn(run).map_err(|error| error.to_string())?;
        Ok(Self {
            current,
            requests,
            requested_at: Mutex::new(None),
            refetch: intervals.refetch,
        })
    }

    fn keys(&self) -> Option<Arc<KeySet>> {
        self.current.read().expect("no holder panics").clone()
    }

    /// Requests a fetch and waits briefly for it, unless another login has just done so.
    fn refetch(&self) {
        let mut requested_at = self.requested_at.lock().expect("no holder panics");
        if requested_at.is_some_and(|at| at.elapsed() < self.refetch) {
            return;
        }
        *requested_at = Some(Instant::now());
        drop(requested_at);
        let (request, done) = mpsc::sync_channel(0);
        if self.requests.try_send(request).is_ok() {
            // After a timeout the old keys decide.
            let _ = done.recv_timeout(FETCH_WAIT);
        }
    }
}

impl TokenVerifier for SigningKeys {
    fn verify(&self, token: &str) -> Result<Value, String> {
        let verify = || self.keys().map(|keys| keys.verify(token));
        let mut result = verify();
        if matches!(result, None | Some(Err(JwtError::UnknownKey))) {
            self.refetch();
            result = verify();
        }
        let result = result.ok_or("the keys for tokens have not been loaded yet")?;
        result.map_err(|error| error.to_string())
    }
}

/// Reloads the keys when they are due or requested. After a failure the old keys stay in force. A
/// key set without keys is no failure: the provider has withdrawn them.
fn refresh(
    source: &Source,
    current: &Current,
    requests: &Receiver<SyncSender<()>>,
    intervals: Intervals,
    mut is_failing: bool,
) {
    loop {
        let wait = match is_failing {
            true => intervals.refetch.min(intervals.refresh),
            false => intervals.refresh,
        };
        let request = requests.recv_timeout(wait);
        if matches!(request, Err(RecvTimeoutError::Disconnected)) {
            return;
        }
        let loaded = (source.read()).and_then(|it| KeySet::parse_possibly_empty(&it));
        match (&loaded, is_failing) {
            (Ok(_), true) => thalweg_base::info!("loaded the keys for OAUTHBEARER from {source}"),
            (Err(why), false) => thalweg_base::warn!(
                "cannot load the keys for OAUTHBEARER from {source}: {why}; the old ones stay in \
                 force until a retry succeeds"
            ),
            (Ok(_), false) | (Err(_), true) => {}
        }
        is_failing = loaded.is_err();
        if let Ok(keys) = loaded {
            let (is_empty, keys) = (keys.is_empty(), Arc::new(keys));
            let old = current.write().expect("no holder panics").replace(keys);
            if is_empty && old.is_none_or(|it| !it.is_empty()) {
                thalweg_base::warn!("{source} has no usable key, so all OAUTHBEARER logins fail");
            }
        }
        drop(request);
    }
}

impl Source {
    fn read(&self) -> Result<Vec<u8>, String> {
        match self {
            Self::File(path) => thalweg_files::read_text(path, SETTINGS_BYTES_MAX)
                .map(String::into_bytes)
                .map_err(|error| error.cause.to_string()),
            Self::Http(http) => http.get(),
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Http(http) => http.fmt(f),
        }
    }
}

impl fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKeys")
    }
}
