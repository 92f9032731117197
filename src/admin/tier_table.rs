//! The broker config keys of tiered storage (KIP-405). The options of the store's client may be
//! secrets, so `security_keys` holds them.

use thalweg_log::config_table::ConfigKind::{Boolean, Long, String};
use thalweg_log::config_table::LONG_MAX;

use super::broker_key::{BrokerKey, key, optional};

pub const COPY_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
pub const FETCH_RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
pub const METADATA_CREDENTIALS: &str = "remote.log.storage.metadata.credentials.enable";
/// The prefix of the keys that go to the store's client, without its final dot.
pub const STORE_OPTION: &str = "remote.log.storage.option";
pub const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
pub const STORE_URL: &str = "remote.log.storage.url";

/// The keys, sorted by name.
pub(super) const TIER_CONFIGS: &[BrokerKey] = &[
    key(COPY_RATE, Long, LONG_MAX)
        .at_least(1)
        .dynamic()
        .doc("The maximum rate at which this node uploads records to tiered storage."),
    key(FETCH_RATE, Long, LONG_MAX)
        .at_least(1)
        .dynamic()
        .doc("The maximum rate at which this node reads records from tiered storage."),
    key(METADATA_CREDENTIALS, Boolean, "false").not_in_kafka().doc(
        "Without other credentials, ask the metadata service of the cloud machine or container.",
    ),
    key(SYSTEM_ENABLE, Boolean, "false")
        .doc("Tiered storage. remote.log.storage.url turns it on, unless this is set to false."),
    optional(STORE_URL, String).not_in_kafka().doc(
        "The bucket of tiered storage, with an optional prefix: s3://BUCKET/PREFIX, gs://..., \
         az://CONTAINER/PREFIX, or file:///DIRECTORY for a trial. Keys of the form \
         remote.log.storage.option.NAME set the endpoint, region or credentials, and are never \
         shown.",
    ),
];

/// Returns whether a store's URL has user info, a query or a fragment, where credentials may be. A
/// secret may contain slashes, so an `@` counts anywhere, except in the path of a directory.
pub fn may_hold_credentials(url: &str) -> bool {
    url.contains(['?', '#']) || (url.contains('@') && !url.starts_with("file:///"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::description::describe_broker;
    use crate::{BrokerConfig, InForce, Named, SecurityKey};

    #[test]
    fn a_url_with_credentials_is_refused_without_being_repeated() {
        let key = BrokerKey::find(STORE_URL).expect("a key");
        let mut config = BrokerConfig::default();

        for url in [
            "s3://id:hunter2@bucket",
            "s3://id:hunter2/x@bucket",
            "az://container/prefix?sig=hunter2",
            "gs://bucket#hunter2",
        ] {
            let error = config.set(key, url).expect_err(url);

            let shown = format!("{error} {error:?}");
            assert!(shown.contains("remote.log.storage.option."), "{shown}");
            assert!(!shown.contains("hunter2"), "{shown}");
        }
        assert_eq!(config.set(key, "file:///mnt/a@b/tier"), Ok(()));
    }

    #[test]
    fn an_option_is_a_secret_with_one_name_in_all_spellings() {
        let mut config = BrokerConfig::default();

        for name in [
            "remote.log.storage.option.secret_access_key",
            "remote.log.storage.option.secret.access.key",
            "remote-log-storage-option-SECRET-ACCESS-KEY",
        ] {
            let Named::Security(key) = BrokerKey::look_up(name) else {
                panic!("{name} is not a security key");
            };
            assert!(key.is_secret());
            config.security.set(&key, "hunter2").expect("any text");
        }

        let options = Vec::from_iter(config.security.store_options());
        assert_eq!(options, [("secret_access_key", "hunter2")]);
        let described: Vec<_> = describe_broker(InForce::fixed(&config), None).collect();
        assert!(!format!("{config:?} {described:?}").contains("hunter2"));
        assert_eq!(SecurityKey::read("remote.log.storage.option."), None);
    }
}
