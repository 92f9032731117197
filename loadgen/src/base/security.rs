//! TLS and SASL: the client properties of a run, and the certificates of `--tls`.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use thalweg_client::{Connector, properties};
use thalweg_tls::authority::Authority;
use thalweg_tls::random_bytes;

use crate::base::files::create_directory;

const VALIDITY: Duration = Duration::from_hours(24 * 90);

/// The flag for brokers that loadgen does not start.
#[derive(Args, Clone, Debug)]
pub struct CommandConfig {
    /// Client properties for TLS and SASL, as for Kafka's tools or librdkafka; applies to brokers
    /// that already run
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl CommandConfig {
    pub fn read(&self) -> Result<ClientProperties, String> {
        ClientProperties::read(self.command_config.clone())
    }
}

/// How to connect to one broker.
#[derive(Clone)]
pub struct ClientProperties {
    /// The file, for Apache's tools.
    pub file: Option<PathBuf>,
    pub connector: Connector,
}

impl ClientProperties {
    fn read(file: Option<PathBuf>) -> Result<Self, String> {
        let read = file.as_deref().map(properties::ClientProperties::read);
        let security = read.transpose()?.map(|it| it.security).unwrap_or_default();
        let connector = Connector::new(security);
        Ok(Self { file, connector })
    }

    /// Returns the properties for a broker that loadgen starts, with or without TLS.
    pub fn of_started(tls: Option<&Certificates>) -> Result<Self, String> {
        Self::read(tls.map(|it| it.directory.join("client.properties")))
    }
}

/// The generated files of a started broker's SSL listener.
#[derive(Clone, Debug)]
pub struct Certificates {
    directory: PathBuf,
}

impl Certificates {
    /// Writes a new CA, a certificate for 127.0.0.1, a peer secret and client properties.
    pub fn generate(directory: &Path) -> Result<Self, String> {
        create_directory(directory)?;
        let directory = fs::canonicalize(directory).map_err(|error| error.to_string())?;
        let files = Self { directory };
        let authority = Authority::new("loadgen");
        let issued = authority.issue("broker", &["127.0.0.1".to_owned()], VALIDITY);
        files.write("ca.pem", &authority.certificate_pem())?;
        files.write("broker.pem", &(issued.key_pem + &issued.certificate_pem))?;
        let secret = u128::from_le_bytes(random_bytes());
        files.write("peer.secret", &format!("{secret:032x}\n"))?;
        let trust = files.store("truststore", "ca.pem").join("\n");
        let properties = format!("security.protocol=SSL\n{trust}\n");
        files.write("client.properties", &properties)?;
        Ok(files)
    }

    /// Returns the `ssl.*` configs of a broker, as KEY=VALUE.
    pub fn broker_configs(&self) -> Vec<String> {
        let keys = self.store("keystore", "broker.pem");
        [keys, self.store("truststore", "ca.pem")].concat()
    }

    /// Returns the secret that makes Thalweg encrypt replication, as Kafka does on its listener.
    pub fn peer_secret_file(&self) -> PathBuf {
        self.directory.join("peer.secret")
    }

    fn store(&self, kind: &str, name: &str) -> [String; 2] {
        let file = self.directory.join(name);
        [
            format!("ssl.{kind}.type=PEM"),
            format!("ssl.{kind}.location={}", file.display()),
        ]
    }

    fn write(&self, name: &str, content: &str) -> Result<(), String> {
        let path = self.directory.join(name);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&path);
        let written = file.and_then(|mut file| file.write_all(content.as_bytes()));
        written.map_err(|error| format!("{}: {error}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_tls::{ClientAuth, TlsSettings};

    #[test]
    fn the_generated_files_serve_a_broker_on_loopback_and_its_client() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = scratch.path().join("tls");
        let files = Certificates::generate(&directory).unwrap();
        let configs = files.broker_configs();
        let lookup = |key: &str| {
            let mut pairs = configs.iter().filter_map(|it| it.split_once('='));
            pairs.find(|it| it.0 == key).map(|it| it.1.to_owned())
        };

        let server = TlsSettings::read(&lookup).and_then(|it| it.server(ClientAuth::None));
        let client = ClientProperties::of_started(Some(&files));

        assert!(server.unwrap().certificate.covers("127.0.0.1"));
        assert!(client.unwrap().connector.security.tls.is_some());
    }
}
