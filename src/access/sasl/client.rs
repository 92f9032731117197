//! The client's side of a login, for Thalweg's commands and load generator.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::Mechanism;
use super::credential::{ITERATIONS, ScramCredential, ScramMechanism, xor};
use super::scram::escape;
use crate::secret::Secret;
use thalweg_base::Quoted;

/// A client's credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientLogin {
    pub mechanism: Mechanism,
    /// The user name, which OAUTHBEARER ignores.
    pub user: String,
    /// The password, or the token.
    pub secret: Secret,
}

/// A message of the broker that ends the login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSaslError(pub String);

impl fmt::Display for ClientSaslError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for ClientSaslError {}

/// The result of SCRAM's PBKDF2, with the salt and iteration count that it was derived for.
#[derive(Clone)]
pub struct SaltedPassword {
    salt: Vec<u8>,
    iterations: u32,
    key: Vec<u8>,
}

impl fmt::Debug for SaltedPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// One login in progress.
pub struct ClientExchange {
    /// Set by a SCRAM login. A caller may copy it to the next login with the same mechanism and
    /// password, which then skips PBKDF2 (RFC 5802, section 5.1).
    pub salted: Option<SaltedPassword>,
    login: ClientLogin,
    nonce: String,
    /// The last message that a broker with the SCRAM credential sends, once the proof is sent.
    expected: Option<String>,
}

impl ClientExchange {
    /// Starts a login, and returns the first message. `nonce` must be unpredictable.
    pub fn start(login: ClientLogin, nonce: [u8; 16]) -> (Self, Vec<u8>) {
        let exchange = Self {
            salted: None,
            login,
            nonce: format!("{:032x}", u128::from_le_bytes(nonce)),
            expected: None,
        };
        let (user, secret) = (&exchange.login.user, exchange.login.secret.expose());
        let first = match exchange.login.mechanism {
            Mechanism::Plain => format!("\0{user}\0{secret}"),
            Mechanism::Scram(_) => format!("n,,{}", exchange.first_bare()),
            Mechanism::OAuthBearer => format!("n,,\x01auth=Bearer {secret}\x01\x01"),
        };
        (exchange, first.into_bytes())
    }

    /// Handles the broker's message. Returns the next one, or `None` if the login is complete.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, ClientSaslError> {
        let message = String::from_utf8_lossy(message);
        let fail = |why: String| Err(ClientSaslError(why));
        match (self.login.mechanism, &self.expected) {
            (Mechanism::Scram(mechanism), None) => self.prove(mechanism, &message).map(Some),
            (Mechanism::Scram(_), Some(expected))
                if message.split(',').next() != Some(expected) =>
            {
                fail("the broker has not proven that it knows the SCRAM credential".to_owned())
            }
            (Mechanism::OAuthBearer, _) if !message.is_empty() => {
                fail(format!("the token was rejected: {}", Quoted(&message)))
            }
            _ => Ok(None),
        }
    }

    fn salted_password(
        &mut self,
        mechanism: ScramMechanism,
        salt: &[u8],
        iterations: u32,
    ) -> Vec<u8> {
        (self.salted).take_if(|it| it.salt != salt || it.iterations != iterations);
        let salted = self.salted.get_or_insert_with(|| SaltedPassword {
            salt: salt.to_vec(),
            iterations,
            key: mechanism.salted_password(&self.login.secret, salt, iterations),
        });
        salted.key.clone()
    }

    fn first_bare(&self) -> String {
        format!("n={},r={}", escape(&self.login.user), self.nonce)
    }

    fn prove(
        &mut self,
        mechanism: ScramMechanism,
        first: &str,
    ) -> Result<Vec<u8>, ClientSaslError> {
        let field = |prefix| first.split(',').find_map(|it| it.strip_prefix(prefix));
        let nonce = field("r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = field("s=").and_then(|salt| BASE64_STANDARD.decode(salt).ok());
        let iterations = field("i=").and_then(|count| count.parse().ok());
        // A low count would weaken the proof, and a very high one would hang the client.
        let iterations = iterations.filter(|count| ITERATIONS.contains(count));
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            let why = "the broker's SCRAM message has an invalid nonce, salt or iteration count";
            return Err(ClientSaslError(why.to_owned()));
        };
        let salted = self.salted_password(mechanism, &salt, iterations);
        let credential = ScramCredential::new(mechanism, &salt, iterations, &salted);
        let unproven = format!("c=biws,r={nonce}");
        let signed = format!("{},{first},{unproven}", self.first_bare());
        let sign = |key| mechanism.hmac(key, signed.as_bytes());
        let mut proof = mechanism.client_key(&salted);
        xor(&mut proof, &sign(&credential.stored_key));
        let verifier = BASE64_STANDARD.encode(sign(&credential.server_key));
        self.expected = Some(format!("v={verifier}"));
        Ok(format!("{unproven},p={}", BASE64_STANDARD.encode(proof)).into_bytes())
    }
}
