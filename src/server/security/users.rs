//! The users that a new cluster starts with, and the key that hides which users exist.

use std::fmt::Display;
use std::io::ErrorKind;
use std::sync::Arc;

use thalweg_access::Secret;
use thalweg_access::jaas::has_placeholder;
use thalweg_access::sasl::{ITERATIONS, PasswordScope, ScramCredential, ScramMechanism, Users};
use thalweg_admin::BrokerConfig;
use thalweg_files::SETTINGS_BYTES_MAX;
use thalweg_shard::{ClusterConfig, Manifest};
use thalweg_tls::random_bytes;

use super::keys::value;
use crate::config_file;

pub const USERS_FILE: &str = "sasl.initial.users.file";

/// Reads `sasl.initial.users.file`, and derives both SCRAM credentials of each user. If the node
/// `has_data`, the file may have been deleted or emptied, as its users are stored.
pub fn initial(broker: &BrokerConfig, has_data: bool) -> Result<Users, String> {
    let mut users = Users::new();
    let Some(path) = value(broker, USERS_FILE) else {
        return Ok(users);
    };
    let without_users = |cause: &dyn Display| {
        let remedy = "remove the key if this node joins a cluster that has its users already";
        let message = format!("{USERS_FILE} {path}: {cause}; {remedy}");
        has_data.then(Users::new).ok_or(message)
    };
    let read = thalweg_files::read_bytes(path.as_ref(), SETTINGS_BYTES_MAX);
    let bytes = match read.map_err(|error| error.cause) {
        Err(error) if error.kind() == ErrorKind::NotFound => return without_users(&error),
        read => read.map_err(|error| format!("{USERS_FILE} {path}: {error}"))?,
    };
    let invalid = |line: usize, why: &str| format!("{USERS_FILE} {path}:{line}: {why}");
    let entries = config_file::entries_of_properties(&bytes);
    for entry in entries.map_err(|error| invalid(error.at.line, &error.message))? {
        let password = Secret::new(entry.value.trim());
        // The error omits the key: on a line without `=`, it may be a password.
        if entry.key.is_empty() || password.expose().is_empty() {
            return Err(invalid(entry.at.line, "write each user as NAME=PASSWORD"));
        }
        if has_placeholder(password.expose()) {
            let why = "a ${...} is not replaced in this file; write the password itself. If an \
                earlier start has stored this text as the password, also change it with 'thalweg \
                user add'";
            return Err(invalid(entry.at.line, why));
        }
        let credentials = ScramMechanism::ALL.map(|mechanism| {
            let salt = random_bytes::<32>();
            let credential = ScramCredential::of_password(mechanism, &password, &salt);
            let credential = credential.with_scope(PasswordScope::BothMechanisms);
            (mechanism, Arc::new(credential))
        });
        users.insert(entry.key.into(), credentials.into());
    }
    if users.is_empty() {
        return without_users(&"the file names no user");
    }
    Ok(users)
}

/// Derives the key of the salts that unknown users get.
///
/// Its source is the peer secret, which all nodes share, or else the random id of the first
/// journal. Both outlive restarts and new certificates, and clients see neither. A password is no
/// fit source: anyone may request a salt, and could then test guesses offline. PBKDF2 slows such
/// guesses at a weak peer secret.
pub fn decoy_key(manifest: &Manifest, cluster: Option<&ClusterConfig>) -> [u8; 32] {
    let secret = cluster.map(|cluster| {
        // With `peer.secret.stage=accept`, the secret is the second one.
        let accepted = cluster.other_secret.as_ref();
        let accepted = accepted.filter(|_| cluster.secret.is_empty());
        let secret = &accepted.unwrap_or(&cluster.secret)[..];
        let unmarked = secret.strip_prefix(ClusterConfig::BYTE_ORDER_MARK);
        unmarked.unwrap_or(secret).to_vec()
    });
    let journal = manifest.shards.first();
    let journal = journal.map(|shard| shard.incarnation.to_le_bytes().to_vec());
    let source = secret
        .or(journal)
        .unwrap_or_else(|| random_bytes::<32>().to_vec());
    let (source, salt) = (
        Secret::new(source.escape_ascii().to_string()),
        b"decoy salts",
    );
    let key = ScramMechanism::Sha256.salted_password(&source, salt, *ITERATIONS.start());
    key.try_into().expect("SHA-256 has 32 bytes")
}
