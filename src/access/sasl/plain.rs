//! The broker's side of PLAIN (RFC 4616).

use std::cmp::Reverse;
use std::sync::Arc;

use super::credential::{ScramCredential, ScramMechanism, Users};
use super::exchange::{Authenticator, Failure, Identity, SlowCheck, Step, Work};
use super::{Mechanism, SaslConfig};
use crate::secret::Secret;

pub(super) const WRONG_PASSWORD: &str = "the password is wrong";
pub(super) const UNKNOWN_USER: &str = "the user has no credential for this mechanism";
pub(super) const OTHER_AUTHORIZATION_ID: &str = "the authorization id is not the user's name";

/// A password to verify against a stored SCRAM credential.
#[derive(Debug)]
pub(super) struct PasswordCheck {
    identity: Identity,
    password: Secret,
    mechanism: ScramMechanism,
    credential: Arc<ScramCredential>,
    is_known: bool,
    pub fingerprint: [u8; 32],
}

/// Handles the only message: `[authorization id] NUL user NUL password`.
pub(super) fn start(
    message: &str,
    config: &SaslConfig,
    users: &Users,
    shared: &Authenticator,
) -> Result<Step, Failure> {
    let fields: Vec<&str> = message.splitn(4, '\0').collect();
    let [authorization_id, user, password] = fields[..] else {
        return Err(Failure::new(None, "the message does not have three fields"));
    };
    let fail = |why| Err(Failure::new(Some(user), why));
    if user.is_empty() || password.is_empty() {
        return fail("the user name or the password is empty");
    }
    if !authorization_id.is_empty() && authorization_id != user {
        return fail(OTHER_AUTHORIZATION_ID);
    }
    let password = Secret::new(password);
    let mut identity = Identity {
        user: user.to_owned(),
        credential: None,
        expires: None,
    };
    if !config.plain_users.is_empty() {
        let expected = config.plain_users.get(user);
        let is_equal = password.matches(expected.unwrap_or(&Secret::default()));
        return match expected {
            Some(_) if is_equal => Ok(Step::Authenticated(identity, Vec::new())),
            Some(_) => fail(WRONG_PASSWORD),
            None => fail("the user is not in the JAAS configuration"),
        };
    }
    let stored = current_credential(user, config, users);
    let (mechanism, credential) = match stored {
        Some((mechanism, credential)) => (*mechanism, credential.clone()),
        // An unknown user costs as much time as a wrong password.
        None => (
            ScramMechanism::Sha256,
            shared.decoy(ScramMechanism::Sha256, user),
        ),
    };
    identity.credential = Some(mechanism);
    let fingerprint = shared.fingerprint(&credential, &password);
    if shared.is_verified(&fingerprint) {
        return Ok(Step::Authenticated(identity, Vec::new()));
    }
    Ok(Step::Check(SlowCheck(Work::Password(PasswordCheck {
        identity,
        password,
        mechanism,
        credential,
        is_known: stored.is_some(),
        fingerprint,
    }))))
}

/// Returns the credential that was set last.
///
/// Earlier releases did not record the order. Their PLAIN checked SHA-256, so the other credential
/// was in use only if its mechanism is enabled, and an upgrade must not put it to use. Among those
/// in use, one from another tool is the later one, because Thalweg sets both by default. Otherwise
/// the administrator maintains that of an enabled mechanism. The last resort is SHA-256.
fn current_credential<'a>(
    user: &str,
    config: &SaslConfig,
    users: &'a Users,
) -> Option<(&'a ScramMechanism, &'a Arc<ScramCredential>)> {
    let credentials = users.get(user)?.iter();
    credentials.max_by_key(|(mechanism, credential)| {
        let is_enabled = (config.mechanisms).contains_key(&Mechanism::Scram(**mechanism));
        let was_in_use = is_enabled || **mechanism == ScramMechanism::Sha256;
        let guess = (was_in_use, credential.is_of_another_tool(), is_enabled);
        (credential.revision, guess, Reverse(**mechanism))
    })
}

impl PasswordCheck {
    pub fn run(self) -> Result<Identity, Failure> {
        let (mechanism, stored) = (self.mechanism, &self.credential);
        let salted = mechanism.salted_password(&self.password, &stored.salt, stored.iterations);
        let is_right = stored.accepts(mechanism, &mechanism.client_key(&salted));
        match (self.is_known, is_right) {
            (true, true) => Ok(self.identity),
            (true, false) => Err(Failure::new(Some(&self.identity.user), WRONG_PASSWORD)),
            (false, _) => Err(Failure::new(Some(&self.identity.user), UNKNOWN_USER)),
        }
    }
}
