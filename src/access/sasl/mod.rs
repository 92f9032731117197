//! SASL authentication: PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER (RFC 7628).
//!
//! `Exchange` is the broker's side of one login, and `ClientExchange` that of Thalweg's own
//! commands. Both turn the other side's message into the next one, without I/O.

mod client;
mod credential;
mod exchange;
mod oauth;
mod plain;
mod scram;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::secret::Secret;

pub use client::{ClientExchange, ClientLogin, ClientSaslError, SaltedPassword};
pub use credential::{
    BOTH_MECHANISMS_TAG, ITERATIONS, PasswordScope, ScramCredential, ScramMechanism, Users,
};
pub use exchange::{Authenticator, Exchange, Failure, Identity, SlowCheck, SlowResult, Step};
pub use oauth::{OAuthConfig, TokenVerifier};

/// A supported SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
}

impl Mechanism {
    pub const ALL: [Self; 4] = [
        Self::Plain,
        Self::Scram(ScramMechanism::Sha256),
        Self::Scram(ScramMechanism::Sha512),
        Self::OAuthBearer,
    ];

    /// Returns the mechanism with exactly this name.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name() == name)
    }

    /// Returns the name in SaslHandshake and `sasl.enabled.mechanisms`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(ScramMechanism::Sha256) => "SCRAM-SHA-256",
            Self::Scram(ScramMechanism::Sha512) => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The SASL configuration of one listener.
#[derive(Clone, Debug, Default)]
pub struct SaslConfig {
    /// `sasl.enabled.mechanisms`, each with its `connections.max.reauth.ms`; 0 means no limit.
    pub mechanisms: BTreeMap<Mechanism, u64>,
    /// PLAIN's users from JAAS. If there are none, PLAIN uses the stored SCRAM credentials.
    pub plain_users: BTreeMap<String, Secret>,
    /// The validation of tokens. Without it, every OAUTHBEARER login fails.
    pub oauth: Option<Arc<OAuthConfig>>,
}

#[cfg(test)]
mod tests;
