//! The broker's side of one login, for any mechanism.

use std::collections::HashSet;
use std::sync::Arc;

use super::credential::{ITERATIONS, PasswordScope, ScramCredential, ScramMechanism, Users};
use super::oauth::{self, OAuthConfig};
use super::scram::{self, Challenged};
use super::{Mechanism, SaslConfig, plain};
use crate::secret::{Secret, SecureRandom, keyed_hash};
use thalweg_base::WallMs;

/// The number of verified PLAIN passwords that a shard remembers. The cache is then cleared.
const VERIFIED_MAX: usize = 10_000;

/// The state that the logins of one shard share.
pub struct Authenticator {
    pub(super) random: SecureRandom,
    /// The key of the decoy salts, which is the same on all shards of a process.
    decoy_key: [u8; 32],
    /// Keyed hashes of verified PLAIN passwords, so that a reconnect costs no PBKDF2.
    verified: HashSet<[u8; 32]>,
    verified_key: [u8; 32],
}

impl std::fmt::Debug for Authenticator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Authenticator")
    }
}

impl Authenticator {
    pub fn new(mut random: SecureRandom, decoy_key: [u8; 32]) -> Self {
        Self {
            verified_key: random.bytes(),
            random,
            decoy_key,
            verified: HashSet::new(),
        }
    }

    /// Returns a credential for an unknown user that no password matches. Its salt is stable, so
    /// that the exchange does not reveal whether the user exists.
    pub(super) fn decoy(&self, mechanism: ScramMechanism, user: &str) -> Arc<ScramCredential> {
        let salt = keyed_hash(&self.decoy_key, &[&[mechanism as u8], user.as_bytes()]);
        let key = mechanism.hmac(&self.verified_key, &salt);
        Arc::new(ScramCredential {
            iterations: *ITERATIONS.start(),
            salt: salt.to_vec(),
            stored_key: key.clone(),
            server_key: key,
            scope: PasswordScope::Unknown,
            revision: 0,
        })
    }

    /// Returns the cache key of a password. It covers the credential, so a change invalidates it.
    pub(super) fn fingerprint(&self, credential: &ScramCredential, password: &Secret) -> [u8; 32] {
        let parts = [&credential.stored_key[..], password.expose().as_bytes()];
        keyed_hash(&self.verified_key, &parts)
    }

    pub(super) fn is_verified(&self, fingerprint: &[u8; 32]) -> bool {
        self.verified.contains(fingerprint)
    }

    fn remember(&mut self, fingerprint: [u8; 32]) {
        if self.verified.len() >= VERIFIED_MAX {
            self.verified.clear();
        }
        self.verified.insert(fingerprint);
    }
}

/// The result of a successful login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    pub user: String,
    /// The stored credential that was used. Deleting it closes the connection.
    pub credential: Option<ScramMechanism>,
    /// When the token expires.
    pub expires: Option<WallMs>,
}

impl Identity {
    /// Returns false if the login relied on a stored credential that no longer exists.
    pub fn is_valid(&self, users: &Users) -> bool {
        self.credential.is_none_or(|mechanism| {
            let credentials = users.get(self.user.as_str());
            credentials.is_some_and(|it| it.contains_key(&mechanism))
        })
    }
}

/// The cause of a failed login. It is for the broker's log; the client gets no details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The user that the client claimed to be, if the exchange got that far.
    pub user: Option<String>,
    pub why: String,
}

impl Failure {
    pub(super) fn new(user: Option<&str>, why: impl Into<String>) -> Self {
        Self {
            user: user.map(str::to_owned),
            why: why.into(),
        }
    }
}

/// What the broker does after a client's message.
#[derive(Debug)]
pub enum Step {
    /// Sends this challenge, and waits for the next message.
    Challenge(Vec<u8>),
    /// Runs the check on another thread, and passes its result to `Exchange::resume`.
    Check(SlowCheck),
    /// Sends this last message; the client is authenticated.
    Authenticated(Identity, Vec<u8>),
    Failed(Failure),
}

/// A verification that takes too long for a shard: PBKDF2, or the signature of a token.
#[derive(Debug)]
pub struct SlowCheck(pub(super) Work);

#[derive(Debug)]
pub(super) enum Work {
    Password(plain::PasswordCheck),
    Token(Arc<OAuthConfig>, oauth::Presented, WallMs),
}

/// The result of a `SlowCheck`.
#[derive(Debug)]
pub struct SlowResult {
    outcome: Result<Identity, Failure>,
    fingerprint: Option<[u8; 32]>,
}

impl SlowCheck {
    pub fn run(self) -> SlowResult {
        match self.0 {
            Work::Password(check) => SlowResult {
                fingerprint: Some(check.fingerprint),
                outcome: check.run(),
            },
            Work::Token(config, presented, now) => SlowResult {
                fingerprint: None,
                outcome: config.validate(&presented, now),
            },
        }
    }
}

/// One login in progress.
#[derive(Debug)]
pub struct Exchange {
    mechanism: Mechanism,
    state: State,
}

#[derive(Debug)]
enum State {
    Start,
    Scram(Box<Challenged>),
    /// OAUTHBEARER has sent its error, and fails after the client's acknowledgement.
    Rejected(Failure),
    /// A `SlowCheck` is running, or the exchange is over.
    Closed,
}

impl Exchange {
    pub fn new(mechanism: Mechanism) -> Self {
        let state = State::Start;
        Self { mechanism, state }
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }

    /// Handles the client's next message.
    pub fn step(
        &mut self,
        message: &[u8],
        (config, users): (&SaslConfig, &Users),
        shared: &mut Authenticator,
        now: WallMs,
    ) -> Step {
        let state = std::mem::replace(&mut self.state, State::Closed);
        let step = match (state, std::str::from_utf8(message)) {
            (State::Rejected(failure), _) => Err(failure),
            (State::Closed, _) => Err(Failure::new(None, "the message is out of turn")),
            (_, Err(_)) => Err(Failure::new(None, "the message is not UTF-8")),
            (State::Scram(challenged), Ok(text)) => challenged.finish(text, users),
            (State::Start, Ok(text)) => match self.mechanism {
                Mechanism::Plain => plain::start(text, config, users, shared),
                Mechanism::OAuthBearer => oauth::start(text, config, now),
                Mechanism::Scram(mechanism) => {
                    scram::start(mechanism, text, users, shared).map(|(challenged, first)| {
                        self.state = State::Scram(Box::new(challenged));
                        Step::Challenge(first.into_bytes())
                    })
                }
            },
        };
        step.unwrap_or_else(Step::Failed)
    }

    /// Continues with the result of a `SlowCheck`.
    pub fn resume(
        &mut self,
        result: SlowResult,
        users: &Users,
        shared: &mut Authenticator,
    ) -> Step {
        match result.outcome {
            Ok(identity) if !identity.is_valid(users) => {
                Step::Failed(Failure::new(Some(&identity.user), "the user was removed"))
            }
            Ok(identity) => {
                if let Some(fingerprint) = result.fingerprint {
                    shared.remember(fingerprint);
                }
                Step::Authenticated(identity, Vec::new())
            }
            Err(failure) if self.mechanism == Mechanism::OAuthBearer => {
                self.state = State::Rejected(failure);
                Step::Challenge(oauth::INVALID_TOKEN.to_vec())
            }
            Err(failure) => Step::Failed(failure),
        }
    }
}
