//! A listener's SASL mechanisms and their JAAS configuration.

use thalweg_access::jaas::{self, LoginModule};
use thalweg_access::sasl::{Mechanism, SaslConfig};
use thalweg_base::Quoted;
use thalweg_files::SETTINGS_BYTES_MAX;

use super::keys::{JAAS_CONFIG, Keys, value};
use super::oauth;
use crate::config_file::image_security::{JAAS_FILE, JVM_OPTIONS, system_property};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const SUPPORTED: &str = "SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER";
const SECTION: &str = "KafkaServer";

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTH_MODULE: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
/// Kerberos' module is skipped, like its mechanism.
const KERBEROS_MODULE: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// Builds the SASL configuration of a listener.
pub fn config(listener: Keys<'_>, notes: &mut Vec<String>) -> Result<SaslConfig, String> {
    let mut config = SaslConfig::default();
    for mechanism in mechanisms(listener, notes)? {
        let keys = listener.of_mechanism(mechanism);
        keys.check_class("sasl.server.callback.handler.class", handlers(mechanism))?;
        let modules = login_modules(keys)?;
        let of_class = |class| modules.iter().filter(move |module| module.class == class);
        match mechanism {
            Mechanism::Plain => {
                let users = of_class(PLAIN_MODULE).flat_map(LoginModule::users);
                for (name, password) in users {
                    let user = config.plain_users.entry(name.to_owned());
                    user.or_insert_with(|| password.clone());
                }
            }
            Mechanism::Scram(_) => {}
            Mechanism::OAuthBearer => {
                config.oauth = Some(oauth::config(keys, of_class(OAUTH_MODULE).next())?.into());
            }
        }
        let reauth_ms = keys.number("connections.max.reauth.ms");
        config.mechanisms.insert(mechanism, reauth_ms);
    }
    Ok(config)
}

fn mechanisms(keys: Keys<'_>, notes: &mut Vec<String>) -> Result<Vec<Mechanism>, String> {
    let mut found = Vec::new();
    let mut has_kerberos = false;
    for name in keys.list(MECHANISMS).map(str::to_ascii_uppercase) {
        match Mechanism::of_name(&name) {
            Some(mechanism) if found.contains(&mechanism) => {}
            Some(mechanism) => found.push(mechanism),
            None if name == "GSSAPI" => has_kerberos = true,
            None => {
                let name = Quoted(&name);
                return Err(format!("{MECHANISMS}: {name} is unknown; use {SUPPORTED}"));
            }
        }
    }
    if found.is_empty() {
        return Err(format!(
            "GSSAPI (Kerberos), which is Kafka's default, is not supported; set {MECHANISMS} to \
             {SUPPORTED}"
        ));
    }
    if has_kerberos {
        notes.push(format!(
            "listener {}: GSSAPI (Kerberos) is not supported, so only the other mechanisms are \
             enabled",
            keys.listener
        ));
    }
    Ok(found)
}

/// Returns Kafka's callback handlers of a mechanism whose behaviour is built in.
fn handlers(mechanism: Mechanism) -> &'static [&'static str] {
    match mechanism {
        Mechanism::Plain => {
            &["org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler"]
        }
        Mechanism::Scram(_) => {
            &["org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler"]
        }
        Mechanism::OAuthBearer => &[
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.\
             OAuthBearerValidatorCallbackHandler",
        ],
    }
}

/// Returns the login modules of a mechanism: those of its `sasl.jaas.config`, else those of the
/// JAAS file. Unlike in Kafka, there need not be any.
fn login_modules(keys: Keys<'_>) -> Result<Vec<LoginModule>, String> {
    let (source, modules) = match (keys.prefixed(JAAS_CONFIG), value(keys.broker, JAAS_FILE)) {
        (Some(text), _) => {
            let modules = jaas::parse_modules(text).map_err(|error| error.to_string());
            (keys.name(JAAS_CONFIG), modules)
        }
        (None, Some(path)) => (
            format!("the JAAS file {path}"),
            section(path, keys.listener),
        ),
        (None, None) => return Ok(Vec::new()),
    };
    let modules = modules.map_err(|why| format!("{source}: {why}"))?;
    let built_in = [PLAIN_MODULE, SCRAM_MODULE, OAUTH_MODULE, KERBEROS_MODULE];
    match modules.iter().find(|it| !built_in.contains(&&*it.class)) {
        None => Ok(modules),
        Some(module) => Err(format!(
            "{source}: {} is not supported, as Java classes cannot be loaded; use Kafka's \
             PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule",
            module.class
        )),
    }
}

/// Reads a listener's section of the JAAS file: `name.KafkaServer`, else `KafkaServer`. Its
/// placeholders are replaced by the system properties of `KAFKA_OPTS`.
fn section(path: &str, listener: &str) -> Result<Vec<LoginModule>, String> {
    let text = thalweg_files::read_text(path.as_ref(), SETTINGS_BYTES_MAX);
    let text = text.map_err(|error| error.cause.to_string())?;
    let mut sections = jaas::parse_file(&text).map_err(|error| error.to_string())?;
    let prefixed = format!("{}.{SECTION}", listener.to_ascii_lowercase());
    let found = sections.remove(&prefixed).or(sections.remove(SECTION));
    let mut modules = found.ok_or_else(|| format!("it has no section {SECTION} or {prefixed}"))?;
    let options = std::env::var(JVM_OPTIONS).unwrap_or_default();
    for module in &mut modules {
        let expanded = module.expand(&|name| system_property(&options, name));
        // The error omits the placeholder, which may be a part of a password.
        expanded.map_err(|option| {
            format!(
                "the option {} has a ${{NAME}} without a value; add -DNAME=VALUE to {JVM_OPTIONS}, \
                 without quotes or spaces, or write the value itself",
                Quoted(&option)
            )
        })?;
    }
    Ok(modules)
}
