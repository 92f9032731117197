//! The authorizer's keys.

use std::collections::BTreeSet;

use thalweg_access::acl::{ALLOW_EVERYONE, AuthorizerConfig, LOG_ONLY};
use thalweg_admin::BrokerConfig;
use thalweg_base::Quoted;

use super::keys::value;

const SUPER_USERS: &str = "super.users";

/// Returns the authorizer's configuration, or `None` if `authorizer.class.name` is not set.
pub fn config(
    broker: &BrokerConfig,
    notes: &mut Vec<String>,
) -> Result<Option<AuthorizerConfig>, String> {
    if !broker.has_authorizer() {
        let keys = [SUPER_USERS, ALLOW_EVERYONE, LOG_ONLY].into_iter();
        notes.extend(keys.filter(|key| value(broker, key).is_some()).map(|key| {
            format!("{key} has no effect: without authorizer.class.name, all requests are allowed")
        }));
        return Ok(None);
    }
    let config = AuthorizerConfig {
        super_users: super_users(value(broker, SUPER_USERS).unwrap_or_default())?,
        allows_if_no_acl: broker.security.is_on(ALLOW_EVERYONE),
        is_log_only: broker.security.is_on(LOG_ONLY),
    };
    if config.super_users.is_empty() && !config.allows_if_no_acl && !config.is_log_only {
        notes.push(format!(
            "{SUPER_USERS} is empty, so nobody can add the first ACL; set it to User:NAME"
        ));
    }
    if config.super_users.iter().any(|it| it.contains(",User:")) {
        notes.push(format!(
            "{SUPER_USERS} is separated by semicolons; a comma is part of a name"
        ));
    }
    Ok(Some(config))
}

fn super_users(list: &str) -> Result<BTreeSet<String>, String> {
    let principals = list.split(';').map(str::trim).filter(|it| !it.is_empty());
    let checked = principals.map(|principal| match principal.contains(':') {
        true => Ok(principal.to_owned()),
        false => Err(format!(
            "{SUPER_USERS}: {} is not a principal; write User:NAME, separated by semicolons",
            Quoted(principal)
        )),
    });
    checked.collect()
}
