//! The security variables of Apache Kafka's image that name files instead of setting keys.

use std::collections::BTreeMap;
use std::path::Path;

use thalweg_access::jaas::has_placeholder;
use thalweg_admin::BrokerConfig;
use thalweg_admin::listeners::ADVERTISED;
use thalweg_base::failure::Failure;
use thalweg_files::SETTINGS_BYTES_MAX;

use super::set;

/// The options of Kafka's JVM, in the image and for `kafka-server-start.sh`.
pub const JVM_OPTIONS: &str = "KAFKA_OPTS";
/// The path of the JAAS file. In Kafka it is a system property of this name.
pub const JAAS_FILE: &str = "java.security.auth.login.config";
const SECRETS_DIRECTORY: &str = "/etc/kafka/secrets";

/// Each variable names a file in the secrets directory. The key gets its path, or for a password
/// its content.
const FILES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    (
        "KAFKA_SSL_TRUSTSTORE_CREDENTIALS",
        "ssl.truststore.password",
    ),
];

/// Returns whether this module reads the variable.
pub fn reads(name: &str, value: &str) -> bool {
    FILES.iter().any(|(variable, _)| *variable == name)
        || name == JVM_OPTIONS && jaas_file(value).is_some()
}

/// Sets the keys of the stores and their passwords.
///
/// The image reads these variables only if an advertised listener contains `SSL://`, and those of
/// the trust store only with client certificates. They then override the keys, and a missing file
/// is an error. Otherwise they fill the keys that are not set, for TLS listeners of other names.
pub fn read_stores(
    variables: &BTreeMap<String, String>,
    config: &mut BrokerConfig,
) -> Result<(), Failure> {
    let has_tls = config
        .given(ADVERTISED)
        .is_some_and(|it| it.contains("SSL://"));
    let has_client_auth = (config.security.get("ssl.client.auth")).is_some_and(|it| it != "none");
    for (variable, key) in FILES {
        let Some(name) = variables.get(variable) else {
            continue;
        };
        let path = Path::new(SECRETS_DIRECTORY).join(name.trim());
        let is_password = key.ends_with(".password");
        let value = match is_password {
            true => thalweg_files::read_text(&path, SETTINGS_BYTES_MAX).map_err(|it| it.cause),
            false => path.metadata().map(|_| path.display().to_string()),
        };
        let is_required = has_tls && (has_client_auth || !key.contains("truststore"));
        let value = match value {
            Ok(value) if is_required || config.security.get(key).is_none() => value,
            // The error omits the name: some put the password itself into the variable.
            Err(error) if is_required => {
                return Err(Failure::config(format!(
                    "{variable} must name a file in {SECRETS_DIRECTORY}: {error}"
                )));
            }
            Ok(_) | Err(_) => continue,
        };
        set(config, key, &value).map_err(Failure::config)?;
    }
    Ok(())
}

/// Takes the path of the JAAS file from `KAFKA_OPTS`, unless the configuration names one.
pub fn read_jvm_options(
    variables: &[(String, String)],
    config: &mut BrokerConfig,
) -> Result<(), Failure> {
    let options = variables.iter().find(|(name, _)| name == JVM_OPTIONS);
    let path = options.and_then(|(_, options)| jaas_file(options));
    if let Some(path) = path.filter(|_| config.security.get(JAAS_FILE).is_none()) {
        set(config, JAAS_FILE, path).map_err(Failure::config)?;
    }
    Ok(())
}

/// Returns the value of the last `-DNAME=VALUE` in the JVM's options. A value that a shell or a
/// template should have processed, with a leading quote or a placeholder, counts as unset.
pub fn system_property(options: &str, name: &str) -> Option<String> {
    let prefix = format!("-D{name}=");
    let mut options = options.split_whitespace().rev();
    let value = options.find_map(|option| option.strip_prefix(&prefix))?;
    let is_unprocessed = value.starts_with(['"', '\'']) || has_placeholder(value);
    (!is_unprocessed).then(|| value.to_owned())
}

/// Returns the last `-Djava.security.auth.login.config=PATH`. Java also takes `==PATH`, and a URL.
fn jaas_file(options: &str) -> Option<&str> {
    let mut options = options.split_whitespace().rev();
    let path = options.find_map(|option| {
        let option = option.trim_start_matches(['"', '\'']).strip_prefix("-D")?;
        option.strip_prefix(JAAS_FILE)?.strip_prefix('=')
    })?;
    let path = path.trim_start_matches('=').trim_matches(['"', '\'']);
    Some(path.strip_prefix("file:").unwrap_or(path))
}
