//! Finds the user of a request, and what the broker currently allows that user.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
use hyper::HeaderMap;
use tokio::sync::OwnedMutexGuard;

use thalweg_access::Secret;
use thalweg_access::sasl::ScramMechanism;
use thalweg_tls::random_bytes;

use super::sessions::{SessionKey, Sessions};
use super::throttle::{Attempt, Throttle};
use super::workers::{QUEUE_TIMEOUT, Workers, busy};
use super::{Backend, Grant, guards, lock, login_required};
use crate::api::{ApiError, Caller};

/// The age at which a grant is renewed in the background, so that an open page never waits.
const GRANT_RENEWAL: Duration = Duration::from_secs(5);
/// The age at which a grant is no longer used: how long a revoked right can last.
const GRANT_LIFETIME: Duration = Duration::from_secs(10);
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);
/// With the broker's delay of a failed login, this bounds the guesses over all names.
const LOGIN_WORKERS: usize = 2;
const RENEWAL_WORKERS: usize = 4;
const CREDENTIAL_BYTES_MAX: usize = 1_024;

pub(super) struct Gate {
    pub backend: Arc<dyn Backend>,
    /// The session of all requests, if there is no login.
    anonymous: Option<Arc<Session>>,
    sessions: Mutex<Sessions<Arc<Session>>>,
    /// The key of the hashes in `sessions`.
    salt: [u8; 32],
    throttle: Mutex<Throttle>,
    /// Counts the changes made through this server. Each ends all grants.
    changes: AtomicU64,
    logins: Workers,
    renewals: Workers,
}

struct Session {
    key: SessionKey,
    /// Locked during a renewal, so that there is one at a time.
    caller: Arc<tokio::sync::Mutex<Caller>>,
    /// The last grant, with its time and the value of `Gate::changes` before it.
    grant: Mutex<Option<(Grant, Instant, u64)>>,
}

impl Session {
    fn new(key: SessionKey, caller: Caller) -> Arc<Self> {
        Arc::new(Self {
            key,
            caller: Arc::new(caller.into()),
            grant: Mutex::default(),
        })
    }
}

impl Gate {
    pub fn new(backend: Arc<dyn Backend>) -> Arc<Self> {
        Arc::new(Self {
            anonymous: backend.anonymous().map(|it| Session::new(Vec::new(), it)),
            backend,
            sessions: Mutex::new(Sessions::new()),
            salt: random_bytes(),
            throttle: Mutex::default(),
            changes: AtomicU64::new(0),
            logins: Workers::new(LOGIN_WORKERS),
            renewals: Workers::new(RENEWAL_WORKERS),
        })
    }

    pub fn requires_login(&self) -> bool {
        self.anonymous.is_none()
    }

    /// Returns the grant of a request's user. `Basic` logs in if it has no session yet.
    pub async fn admit(
        self: &Arc<Self>,
        headers: &HeaderMap,
        from: IpAddr,
    ) -> Result<Grant, ApiError> {
        if let Some(session) = self.anonymous.clone() {
            return self.grant(session).await;
        }
        let find = |key: &SessionKey| lock(&self.sessions).get(key, Instant::now());
        let (scheme, credentials) = authorization(headers)?.ok_or_else(login_required)?;
        if !scheme.eq_ignore_ascii_case("basic") {
            let session = find(&self.token_key(credentials)).ok_or_else(login_required)?;
            return self.grant(session).await;
        }
        let (user, password) = basic(credentials).ok_or_else(login_required)?;
        // A program's session must not confirm guesses that the throttle would refuse.
        self.check_throttle(&(from, user.clone()))?;
        let key = self.key(&format!("Basic {from} {credentials}"));
        let session = match find(&key) {
            Some(session) => session,
            None => self.start_session(key, user, password, from).await?,
        };
        self.grant(session).await
    }

    /// Logs in, and returns the token of the new session.
    pub async fn login(
        self: &Arc<Self>,
        user: String,
        password: Secret,
        from: IpAddr,
    ) -> Result<String, ApiError> {
        let token = BASE64_URL_SAFE_NO_PAD.encode(random_bytes::<32>());
        let key = self.token_key(&token);
        self.start_session(key, user, password, from).await?;
        Ok(token)
    }

    /// Ends the session of a request, if it has one.
    pub fn logout(&self, headers: &HeaderMap) {
        if let Ok(Some((_, credentials))) = authorization(headers) {
            lock(&self.sessions).remove(&self.token_key(credentials));
        }
    }

    /// Ends all grants, because users, ACLs, topics or groups may have changed.
    pub fn note_change(&self) {
        self.changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Releases expired sessions and the backend's idle connections, for ever.
    pub async fn release_loop(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RELEASE_INTERVAL).await;
            lock(&self.sessions).remove_expired(Instant::now());
            self.backend.release_idle();
        }
    }

    /// Hashes a token or password with HMAC, so that memory holds neither, and the time of a lookup
    /// reveals nothing.
    fn key(&self, credentials: &str) -> SessionKey {
        ScramMechanism::Sha256.salted_password(&Secret::new(credentials), &self.salt, 1)
    }

    fn token_key(&self, token: &str) -> SessionKey {
        self.key(&format!("Bearer {token}"))
    }

    fn check_throttle(&self, attempt: &Attempt) -> Result<(), ApiError> {
        let Some(wait) = lock(&self.throttle).wait(attempt, Instant::now()) else {
            return Ok(());
        };
        let seconds = wait.as_secs() + 1;
        let message = format!("too many failed logins; try again in {seconds} s");
        Err(ApiError::new(429, "too_many_logins", message))
    }

    async fn start_session(
        self: &Arc<Self>,
        key: SessionKey,
        user: String,
        password: Secret,
        from: IpAddr,
    ) -> Result<Arc<Session>, ApiError> {
        let lengths = [user.len(), password.expose().len()];
        if (lengths.iter()).any(|it| !(1..=CREDENTIAL_BYTES_MAX).contains(it)) {
            return Err(ApiError::bad_request(format!(
                "the user and the password must have 1 to {CREDENTIAL_BYTES_MAX} bytes"
            )));
        }
        let gate = self.clone();
        // All of it runs on the worker, so that a client cannot escape the count by disconnecting.
        let login = move || {
            let attempt = (from, user);
            gate.check_throttle(&attempt)?;
            let caller = gate.backend.login(&attempt.1, password);
            if caller.as_ref().is_err_and(|it| it.status == 401) {
                lock(&gate.throttle).failed(attempt, Instant::now());
                let message = "the user or the password is wrong";
                return Err(ApiError::new(401, "login_required", message));
            }
            let session = Session::new(key.clone(), caller?);
            lock(&gate.throttle).succeeded(&attempt);
            lock(&gate.sessions).insert(key, &attempt.1, session.clone(), Instant::now());
            Ok(session)
        };
        self.logins.acquire().await?.run(login).await
    }

    async fn grant(self: &Arc<Self>, session: Arc<Session>) -> Result<Grant, ApiError> {
        if let Some((grant, age)) = self.valid_grant(&session) {
            if age >= GRANT_RENEWAL
                && let Ok(caller) = session.caller.clone().try_lock_owned()
            {
                tokio::spawn(self.clone().renew(session, caller));
            }
            return Ok(grant);
        }
        let caller = tokio::time::timeout(QUEUE_TIMEOUT, session.caller.clone().lock_owned());
        let caller = caller.await.map_err(|_| busy())?;
        match self.valid_grant(&session) {
            Some((grant, _)) => Ok(grant),
            None => self.clone().renew(session, caller).await,
        }
    }

    fn valid_grant(&self, session: &Session) -> Option<(Grant, Duration)> {
        let (grant, at, changes) = lock(&session.grant).clone()?;
        let is_current = changes == self.changes.load(Ordering::Relaxed);
        Some((grant, at.elapsed())).filter(|(_, age)| is_current && *age < GRANT_LIFETIME)
    }

    async fn renew(
        self: Arc<Self>,
        session: Arc<Session>,
        mut caller: OwnedMutexGuard<Caller>,
    ) -> Result<Grant, ApiError> {
        let worker = self.renewals.acquire().await?;
        let renew = move || {
            let changes = self.changes.load(Ordering::Relaxed);
            let result = self.backend.authorize(caller.clone());
            match &result {
                Ok(grant) => {
                    *caller = grant.caller.clone();
                    *lock(&session.grant) = Some((grant.clone(), Instant::now(), changes));
                }
                Err(error) if error.status == 401 => {
                    *lock(&session.grant) = None;
                    lock(&self.sessions).remove(&session.key);
                }
                Err(_) => {}
            }
            result
        };
        worker.run(renew).await
    }
}

/// Returns the scheme and the credentials of `Authorization`.
fn authorization(headers: &HeaderMap) -> Result<Option<(&str, &str)>, ApiError> {
    let parts = guards::single(headers, "authorization")?.and_then(|it| it.split_once(' '));
    Ok(parts.map(|(scheme, credentials)| (scheme, credentials.trim())))
}

/// Decodes the user and password of the scheme `Basic` (RFC 7617).
pub(super) fn basic(credentials: &str) -> Option<(String, Secret)> {
    let text = String::from_utf8(BASE64_STANDARD.decode(credentials).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), Secret::new(password)))
}
