//! Tests the console's server with real brokers: its start, guards, logins and the routes that
//! speak the Kafka protocol.

mod browser;
mod guards;
mod login;
mod manage;
mod mirror;
mod openapi;
mod routes;
mod start;

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use thalweg_runtime::probe::free_ports;
use thalweg_tls::authority::Authority;

use crate::support::{Broker, Scratch, system, wait_for};
use browser::Browser;

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");
const SMALL: [&str; 3] = ["--cores", "2", "--dev"];
const ANY_PORT: [&str; 2] = ["--console", "127.0.0.1:0"];
/// The password of `admin`, the only super user.
const PASSWORD: &str = "adm1n-s3cret";

struct Node {
    broker: Broker,
    scratch: Scratch,
}

impl Node {
    /// Starts a broker without security.
    fn open(flags: &[&str]) -> Self {
        let scratch = Scratch::new("console");
        let broker = Broker::start(&scratch.path("data"), &[&SMALL, flags].concat());
        Self { broker, scratch }
    }

    /// Starts a broker with an authorizer, a PLAINTEXT listener, and one of `protocol`.
    fn secured(protocol: &str, more: &str, flags: &[&str]) -> Self {
        let scratch = Scratch::new("console");
        let (command, plaintext) = secured_command(&scratch, protocol, more, flags);
        let broker = Broker::start_at(&scratch.path("data"), command, Some(plaintext));
        Self { broker, scratch }
    }

    /// Returns the rest of the summary's line that starts with `label`.
    fn summary(&self, label: &str) -> Option<String> {
        let is_whole = |text: &String| text.contains("started in");
        let banner = wait_for("the summary", || {
            Some(self.broker.banner()).filter(is_whole)
        });
        let found = banner.lines().find_map(|it| it.trim().strip_prefix(label));
        found.map(|it| it.trim().to_owned())
    }

    fn browser(&self) -> Browser {
        Browser::at(&self.summary("console").expect("it has a console"))
    }

    /// Runs a command on the PLAINTEXT listener, and returns its JSON.
    fn command(&self, args: &str) -> serde_json::Value {
        let mut command = Command::new(THALWEG);
        command.args(args.split(' ')).args(["--output", "json"]);
        let server = format!("--bootstrap-server={}", self.broker.address);
        let output = command.arg(server).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }
}

/// Returns the command of `Node::secured`, and the address of its PLAINTEXT listener. The broker's
/// certificate is for `localhost`, from the CA in `ca.pem`.
fn secured_command(
    scratch: &Scratch,
    protocol: &str,
    more: &str,
    flags: &[&str],
) -> (Command, SocketAddr) {
    let write = |name: &str, text: &str| {
        fs::write(scratch.path(name), text).expect("a scratch file");
        scratch.path(name).display().to_string()
    };
    let authority = Authority::new("test");
    let issued = authority.issue(
        "broker",
        &["localhost".to_owned()],
        Duration::from_hours(24 * 365),
    );
    let keystore = write("broker.pem", &(issued.key_pem + &issued.certificate_pem));
    let truststore = write("ca.pem", &authority.certificate_pem());
    let users = write("users", &format!("admin={PASSWORD}\n"));
    let ports = free_ports(2).expect("free ports");
    let config = format!(
        "listeners=PLAINTEXT://{},{protocol}://{}\n\
         ssl.keystore.type=PEM\nssl.keystore.location={keystore}\n\
         ssl.truststore.type=PEM\nssl.truststore.location={truststore}\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512\nsasl.initial.users.file={users}\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:admin\n{more}\n",
        ports[0], ports[1]
    );
    let mut command = Command::new(THALWEG);
    command.arg("serve").args(SMALL).args(flags);
    command.args(["--config", &write("server.properties", &config)]);
    command.arg("--data-dir").arg(scratch.path("data"));
    system::die_with_parent(&mut command);
    (command, ports[0])
}
