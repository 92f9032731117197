//! The broker's side of OAUTHBEARER (RFC 7628, KIP-768): the message and the claims of a JWT.

use std::fmt::Debug;
use std::sync::Arc;

use serde_json::Value;

use super::SaslConfig;
use super::exchange::{Failure, Identity, SlowCheck, Step, Work};
use super::plain::OTHER_AUTHORIZATION_ID;
use super::scram::split_header;
use crate::secret::Secret;
use thalweg_base::{Quoted, WallMs};

/// The challenge that reports a rejected token.
pub(super) const INVALID_TOKEN: &[u8] = br#"{"status":"invalid_token"}"#;

/// Verifies the signatures of JWTs.
pub trait TokenVerifier: Debug + Send + Sync {
    /// Returns the token's claims, if a trusted key has signed it with an asymmetric algorithm. It
    /// runs on a login thread.
    ///
    /// # Errors
    /// The cause, for the broker's log. It must not contain the token.
    fn verify(&self, token: &str) -> Result<Value, String>;
}

/// The rules for the tokens of one listener.
#[derive(Clone, Debug)]
pub struct OAuthConfig {
    pub verifier: Arc<dyn TokenVerifier>,
    /// `sasl.oauthbearer.expected.issuer`, or `None` to accept any.
    pub issuer: Option<String>,
    /// `sasl.oauthbearer.expected.audience`: a token must name one of these. Empty accepts any.
    pub audiences: Vec<String>,
    /// `sasl.oauthbearer.sub.claim.name`: the claim with the user name.
    pub subject_claim: String,
    /// `sasl.oauthbearer.clock.skew.seconds`
    pub skew_seconds: u32,
}

/// The content of the client's message.
#[derive(Debug)]
pub(super) struct Presented {
    authorization_id: Option<String>,
    token: Secret,
}

/// Handles `n,[a=ID],^Aauth=Bearer TOKEN^A[KEY=VALUE^A]^A`. Extensions are ignored.
pub(super) fn start(message: &str, config: &SaslConfig, now: WallMs) -> Result<Step, Failure> {
    let parsed = split_header(message).and_then(|(authorization_id, rest)| {
        let mut pairs = rest.strip_prefix('\x01')?.split('\x01');
        let credentials = pairs.find_map(|pair| pair.strip_prefix("auth="))?;
        let (scheme, token) = credentials.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| Presented {
            authorization_id,
            token: Secret::new(token.trim()),
        })
    });
    match (parsed, &config.oauth) {
        (None, _) => Err(Failure::new(None, "the OAUTHBEARER message is malformed")),
        (_, None) => Err(Failure::new(None, "the listener has no keys for tokens")),
        (Some(presented), Some(oauth)) => {
            let work = Work::Token(oauth.clone(), presented, now);
            Ok(Step::Check(SlowCheck(work)))
        }
    }
}

impl OAuthConfig {
    /// Verifies a token's signature and claims.
    pub(super) fn validate(&self, presented: &Presented, now: WallMs) -> Result<Identity, Failure> {
        let claims = self.verifier.verify(presented.token.expose());
        let claims = claims.map_err(|why| Failure::new(None, why))?;
        let user = claims[&self.subject_claim].as_str().map(str::trim);
        let Some(user) = user.filter(|user| !user.is_empty()) else {
            let claim = Quoted(&self.subject_claim);
            return Err(Failure::new(
                None,
                format!("the token has no claim {claim}"),
            ));
        };
        let fail = |why: &str| Err(Failure::new(Some(user), why));
        let time = |claim: &str| Some((claims[claim].as_f64()? * 1e3) as i64);
        let skew = i64::from(self.skew_seconds) * 1_000;
        let Some(expires) = time("exp") else {
            return fail("the token has no expiry time");
        };
        if now.0 >= expires.saturating_add(skew) {
            return fail("the token has expired");
        }
        if time("iat").is_none() {
            return fail("the token has no issue time (iat)");
        }
        if !claims["nbf"].is_null() && time("nbf").is_none() {
            return fail("the token's start time (nbf) is not a number");
        }
        if time("nbf").is_some_and(|start| now.0 < start.saturating_sub(skew)) {
            return fail("the token is not valid yet");
        }
        if (self.issuer.as_deref()).is_some_and(|it| claims["iss"].as_str() != Some(it)) {
            return fail("the token's issuer is not sasl.oauthbearer.expected.issuer");
        }
        if !self.has_audience(&claims["aud"]) {
            return fail("the token's audience is not in sasl.oauthbearer.expected.audience");
        }
        if (presented.authorization_id.as_deref()).is_some_and(|id| id != user) {
            return fail(OTHER_AUTHORIZATION_ID);
        }
        Ok(Identity {
            user: user.to_owned(),
            credential: None,
            expires: Some(WallMs(expires)),
        })
    }

    fn has_audience(&self, claim: &Value) -> bool {
        let named = claim.as_array();
        let named = named.map_or(std::slice::from_ref(claim), Vec::as_slice);
        let is_expected = |name: &Value| self.audiences.iter().any(|it| name == it.as_str());
        self.audiences.is_empty() || named.iter().any(is_expected)
    }
}
