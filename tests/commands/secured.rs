//! A broker with a listener for each security protocol, and client properties for it.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use thalweg_runtime::probe::free_ports;
use thalweg_tls::authority::Authority;

use super::{CommandOutput, run};
use crate::support::{Broker, Scratch, system};

pub const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
/// The password of `admin`, the only super user.
pub const PASSWORD: &str = "adm1n-s3cret";

pub struct Secured {
    pub broker: Broker,
    pub scratch: Scratch,
    pub authority: Authority,
    /// The address of each of `PROTOCOLS`.
    addresses: Vec<SocketAddr>,
}

impl Secured {
    /// Starts a broker with an authorizer. `more` has further lines of its configuration, in which
    /// `DIR/` stands for the directory of `scratch`.
    pub fn start(scratch: Scratch, more: &str) -> Self {
        let authority = Authority::new("test");
        write_keystore(&scratch, "broker", &authority, &["127.0.0.1".to_owned()]);
        write(&scratch, "ca.pem", &authority.certificate_pem());
        write(&scratch, "users", &format!("admin={PASSWORD}\n"));
        let addresses = free_ports(PROTOCOLS.len()).expect("free ports");
        let listeners = PROTOCOLS.iter().zip(&addresses);
        let listeners: Vec<_> = listeners.map(|(it, at)| format!("{it}://{at}")).collect();
        let config = format!(
            "listeners={}\n\
             ssl.keystore.type=PEM\nssl.keystore.location=DIR/broker.pem\n\
             ssl.truststore.type=PEM\nssl.truststore.location=DIR/ca.pem\n\
             sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN\n\
             sasl.initial.users.file=DIR/users\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:admin\ngroup.initial.rebalance.delay.ms=0\n{more}\n",
            listeners.join(",")
        );
        let mut serve = Command::new(env!("CARGO_BIN_EXE_thalweg"));
        serve.args(["serve", "--cores", "2", "--allow-buffered", "--config"]);
        serve.arg(write(&scratch, "server.properties", &config));
        serve.arg("--data-dir").arg(scratch.path("data"));
        system::die_with_parent(&mut serve);
        let broker = Broker::start_at(&scratch.path("data"), serve, Some(addresses[0]));
        let secured = Self {
            broker,
            scratch,
            authority,
            addresses,
        };
        secured.login("admin", PASSWORD);
        secured
    }

    pub fn address(&self, protocol: &str) -> SocketAddr {
        let index = PROTOCOLS.iter().position(|it| *it == protocol);
        self.addresses[index.expect("a protocol")]
    }

    /// Writes the client properties `name`, which trust the broker's CA unless `more` differs.
    pub fn properties(&self, name: &str, protocol: &str, more: &str) {
        let text = format!("security.protocol={protocol}\nssl.ca.location=DIR/ca.pem\n{more}\n");
        write(&self.scratch, name, &text);
    }

    /// Writes client properties for SASL_SSL, named like the user.
    pub fn login(&self, user: &str, password: &str) {
        self.properties(user, "SASL_SSL", &sasl("SCRAM-SHA-512", user, password));
    }

    /// Runs a command with the properties `name`, on the listener of `protocol`.
    pub fn run_on(&self, protocol: &str, name: &str, args: &str, input: &str) -> CommandOutput {
        let file = self.scratch.path(name);
        let args = format!("{args} --command-config {}", file.display());
        run(&self.address(protocol).to_string(), &args, input)
    }

    /// Runs a command as a user for whom `login` was called.
    pub fn run_as(&self, user: &str, args: &str, input: &str) -> CommandOutput {
        self.run_on("SASL_SSL", user, args, input)
    }

    /// Runs a command as `admin`, asserts that it succeeds, and returns its output.
    #[track_caller]
    pub fn admin(&self, args: &str) -> String {
        let done = self.run_as("admin", args, "");
        assert_eq!(done.code, Some(0), "{args}: {done:?}");
        done.stdout
    }
}

/// Returns the properties of a login in librdkafka's form.
pub fn sasl(mechanism: &str, user: &str, password: &str) -> String {
    format!("sasl.mechanisms={mechanism}\nsasl.username={user}\nsasl.password={password}")
}

/// Writes a file into `scratch`, with `DIR/` replaced by that directory, and returns its path.
pub fn write(scratch: &Scratch, name: &str, text: &str) -> String {
    let directory = format!("={}", scratch.path("").display());
    let text = text.replace("=DIR/", &directory);
    let text = text.replace("=file:DIR/", &directory.replacen('=', "=file:", 1));
    fs::write(scratch.path(name), text).expect("a scratch file");
    scratch.path(name).display().to_string()
}

/// Writes `NAME.pem`, with a key and a certificate for `name`.
pub fn write_keystore(scratch: &Scratch, name: &str, authority: &Authority, hosts: &[String]) {
    let issued = authority.issue(name, hosts, Duration::from_hours(24 * 365));
    let pem = issued.key_pem + &issued.certificate_pem;
    write(scratch, &format!("{name}.pem"), &pem);
}

/// Asserts that a command has failed with `code`, and that its message contains `expected`.
#[track_caller]
pub fn assert_fails(output: &CommandOutput, code: Option<i32>, expected: &str) {
    assert_eq!(output.code, code, "{expected}: {output:?}");
    assert!(output.stderr.contains(expected), "{expected}: {output:?}");
    assert!(!output.stderr.contains("s3cret"), "{output:?}");
}
