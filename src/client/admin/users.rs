//! Users, which are SCRAM credentials (KIP-554).

use bytes::Bytes;

use super::Admin;
use crate::{Client, Failure, requests, shown, text};
use thalweg_access::Secret;
use thalweg_access::sasl::{BOTH_MECHANISMS_TAG, Mechanism, ScramMechanism};
use thalweg_tls::random_bytes;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::AlterUserScramCredentialsRequest;
use thalweg_wire::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use thalweg_wire::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};

/// The longest password, so that a wrong file or an endless input is not read to its end.
pub const PASSWORD_BYTES_MAX: usize = 1_024;

impl Admin {
    /// Returns all users by name, each with its credentials by mechanism.
    pub fn describe_users(&self) -> Result<Vec<DescribeUserScramCredentialsResult>, Failure> {
        let (_, mut reply) = self.connect()?.call(&requests::describe_users())?;
        let message = reply.error_message.as_deref();
        self.check(reply.error_code, message, "the users")?;
        (reply.results).sort_by(|left, right| left.user.cmp(&right.user));
        for user in &mut reply.results {
            let name = shown(&user.user);
            self.check(user.error_code, user.error_message.as_deref(), &name)?;
            user.credential_infos.sort_by_key(|it| it.mechanism);
        }
        Ok(reply.results)
    }

    /// Deletes all credentials of a user other than the caller.
    pub fn delete_user(&self, name: &str) -> Result<(), Failure> {
        // The caller may be the only super user, whose removal would lock out all administration.
        if self.connector.security.user() == Some(name) {
            return Err(Failure::usage(format!(
                "this command logs in as {}; remove that user as another administrator",
                shown(name)
            )));
        }
        let mut client = self.connect()?;
        let mut has_existed = false;
        for mechanism in ScramMechanism::ALL {
            let deletion = ScramCredentialDeletion::default()
                .with_name(text(name))
                .with_mechanism(mechanism.code());
            let request =
                AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
            has_existed |= alter(&mut client, &request, name)?;
        }
        let user = shown(name);
        if !has_existed {
            return Err(Failure::not_found(format!(
                "user {user}; `thalweg user list` shows the existing users"
            )));
        }
        Ok(())
    }
}

impl Client {
    /// Sets a user's password for both mechanisms, or `only` one. Returns the mechanisms' names.
    pub fn set_password(
        &mut self,
        name: &str,
        password: &Secret,
        only: Option<ScramMechanism>,
        iterations: u32,
    ) -> Result<Vec<&'static str>, Failure> {
        // The mechanism of this login comes last: when users change themselves, the broker may
        // close the connection once that credential has changed.
        let in_use = self.connector.security.mechanism();
        let mut mechanisms = ScramMechanism::ALL.to_vec();
        mechanisms.sort_by_key(|it| Some(Mechanism::Scram(*it)) == in_use);
        mechanisms.retain(|it| only.is_none_or(|wanted| wanted == *it));
        for mechanism in &mechanisms {
            let salt = random_bytes::<32>();
            let salted = mechanism.salted_password(password, &salt, iterations);
            let mut upsertion = ScramCredentialUpsertion::default()
                .with_name(text(name))
                .with_mechanism(mechanism.code())
                .with_iterations(iterations as i32)
                .with_salt(Bytes::copy_from_slice(&salt))
                .with_salted_password(salted.into());
            let tag = only.is_none().then(|| (BOTH_MECHANISMS_TAG, Bytes::new()));
            upsertion.unknown_tagged_fields.extend(tag);
            let request =
                AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
            alter(self, &request, name)?;
        }
        mechanisms.sort_unstable();
        let names = mechanisms.iter().map(|it| Mechanism::Scram(*it).name());
        Ok(names.collect())
    }
}

/// Refuses the prefix that `thalweg acl` reads as the type of the principal.
pub fn check_name(name: &str) -> Result<(), Failure> {
    if let Some(bare) = name.strip_prefix("User:") {
        let message = format!("leave out the prefix `User:`, as in {}", shown(bare));
        return Err(Failure::usage(message));
    }
    Ok(())
}

pub fn mechanism_name(credential: &CredentialInfo) -> &'static str {
    let mechanism = ScramMechanism::of_code(credential.mechanism);
    mechanism.map_or("unknown", |it| Mechanism::Scram(it).name())
}

/// Changes one credential; Kafka refuses two of a user in one request. Returns false if a
/// credential to delete does not exist.
fn alter(
    client: &mut Client,
    request: &AlterUserScramCredentialsRequest,
    name: &str,
) -> Result<bool, Failure> {
    let what = format!("user {}", shown(name));
    let (_, reply) = client.call(request)?;
    for result in &reply.results {
        if result.error_code == ErrorCode::ResourceNotFound.code() {
            return Ok(false);
        }
        client.check(result.error_code, result.error_message.as_deref(), &what)?;
    }
    Ok(true)
}
