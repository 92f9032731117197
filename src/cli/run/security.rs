//! Lets `run` manage brokers that have SASL, TLS or an authorizer.
//!
//! Such brokers get a second listener, at which only `run` can log in, as a super user. So the
//! command's listener and principals have exactly the settings of `--override`.

use std::fs;
use std::path::Path;

use thalweg_admin::BrokerConfig;
use thalweg_admin::listeners::{is_secured, static_protocols};
use thalweg_client::Connector;
use thalweg_server::config_file;

use crate::{Failure, command_config};

const USER: &str = "thalweg-run";
const PROTOCOL_MAP: &str = "listener.security.protocol.map";
const SUPER_USERS: &str = "super.users";
const MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// Returns the value of `--listen` for the command's address and that of `run`.
pub(super) fn listeners(for_command: &str, for_run: &str) -> String {
    format!("PLAINTEXT://{for_command},RUN://{for_run}")
}

/// Refuses SASL settings that would not apply to the command's listener.
pub(super) fn check(overrides: &[(String, String)]) -> Result<(), Failure> {
    let has_sasl = (static_protocols(&config_of(overrides)).iter()).any(|it| it.1.has_sasl());
    for (key, _) in overrides {
        let scope = key.strip_prefix("listener.name.");
        let remedy = if key.ends_with("sasl.enabled.mechanisms") && !has_sasl {
            format!("add --override {PROTOCOL_MAP}=PLAINTEXT:SASL_PLAINTEXT")
        } else if scope.is_some_and(|it| it.contains(".sasl.") && !it.starts_with("plaintext.")) {
            "write the prefix listener.name.plaintext.".to_owned()
        } else {
            continue;
        };
        return Err(Failure::usage(format!(
            "{key} would have no effect, since the command's listener is named PLAINTEXT; {remedy}"
        )));
    }
    Ok(())
}

fn config_of(overrides: &[(String, String)]) -> BrokerConfig {
    let mut config = BrokerConfig::default();
    for (key, value) in overrides {
        // The brokers report an invalid setting when they start.
        let _ = config_file::set(&mut config, key, value);
    }
    config
}

/// The two sides of the login of `run`.
pub(super) struct Login {
    /// These must follow the user's overrides, of which they extend two.
    pub broker_flags: [String; 3],
    pub connector: Connector,
}

impl Login {
    /// Returns `None` if the brokers are open to all. The password is written to the private
    /// `directory`, because other users can read a command line.
    pub(super) fn create(
        overrides: &[(String, String)],
        directory: &Path,
    ) -> Result<Option<Self>, Failure> {
        if !is_secured(&config_of(overrides)) {
            return Ok(None);
        }
        let write = |name: &str, text: String| {
            let path = directory.join(name);
            let failure = |error| Failure::failed(format!("cannot write {name}: {error}"));
            fs::write(&path, text).map(|()| path).map_err(failure)
        };
        let password = uuid::Uuid::new_v4().simple();
        // The nodes of a secured cluster refuse to start without a secret.
        let secret = write("peer.secret", uuid::Uuid::new_v4().to_string())?;
        let secret = secret.display();
        let server = format!(
            "peer.secret.file={secret}\n\
             listener.name.run.sasl.enabled.mechanisms=PLAIN\n\
             listener.name.run.plain.sasl.jaas.config={MODULE} user_{USER}=\"{password}\";\n"
        );
        let client = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={MODULE} username=\"{USER}\" password=\"{password}\";\n"
        );
        let given = |key| overrides.iter().rfind(|it| it.0 == key).map(|it| &*it.1);
        let protocols = given(PROTOCOL_MAP).unwrap_or("PLAINTEXT:PLAINTEXT");
        let users = given(SUPER_USERS).unwrap_or_default();
        Ok(Some(Self {
            broker_flags: [
                format!("--config={}", write("server.properties", server)?.display()),
                format!("--override={PROTOCOL_MAP}={protocols},RUN:SASL_PLAINTEXT"),
                format!("--override={SUPER_USERS}=User:{USER};{users}"),
            ],
            connector: Connector::new(command_config::read(&write("client.properties", client)?)?),
        }))
    }
}
