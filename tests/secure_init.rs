//! `thalweg secure`, and the checks of certificates in `doctor`. tests/readme.rs starts the cluster
//! of three that the manual describes.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::{Scratch, skip, system, wait_for};
use serde_json::Value;
use thalweg_base::WallMs;
use thalweg_runtime::probe::free_ports;
use thalweg_tls::authority::{Authority, Issued};

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");
const NODE: &str = "thalweg-secure/node-1";
const ADMIN: &str = "thalweg-secure/admin.properties";

/// A scratch directory in which commands run, and the brokers that run there.
struct Site {
    brokers: Vec<Child>,
    scratch: Scratch,
    address: String,
}

impl Site {
    fn new(name: &str) -> Self {
        Self {
            brokers: Vec::new(),
            scratch: Scratch::new(name),
            address: format!("localhost:{}", free_ports(1).expect("a port")[0].port()),
        }
    }

    /// Creates a site with the files of a single node.
    fn of_one_node(name: &str) -> Self {
        let site = Self::new(name);
        site.check(&format!("secure init --hosts {}", site.address));
        site
    }

    fn command(&self, program: &str, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).stdin(Stdio::null());
        command.current_dir(self.scratch.path(""));
        command.env("THALWEG_BOOTSTRAP_SERVER", &self.address);
        system::die_with_parent(&mut command);
        command
    }

    /// Runs thalweg, and returns its exit code and all of its output.
    fn run(&self, arguments: &str) -> (Option<i32>, String) {
        let output = self.command(THALWEG, arguments).output().expect("it runs");
        let printed = String::from_utf8([output.stdout, output.stderr].concat());
        (output.status.code(), printed.expect("text"))
    }

    fn check(&self, arguments: &str) -> String {
        let (code, printed) = self.run(arguments);
        assert_eq!(
            code,
            Some(0),
            "{arguments}: {printed}\n{}",
            self.read("log")
        );
        printed
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.scratch.path(name)).unwrap_or_default()
    }

    fn password(&self) -> String {
        let users = self.read(&format!("{NODE}/users.properties"));
        let password = users.trim().strip_prefix("admin=");
        password.expect("one user").to_owned()
    }

    fn serve(&mut self, node: &str) {
        let arguments = format!("serve --dev --cores 1 --config {node}/server.properties");
        let mut command = self.command(THALWEG, &(arguments + " --strict-config"));
        let path = self.scratch.path("log");
        let log = File::options().create(true).append(true).open(path);
        let log = log.expect("a file");
        command.stdout(log.try_clone().expect("a descriptor"));
        let broker = command.stderr(log).spawn().expect("it runs");
        self.brokers.push(broker);
        self.check(&format!(
            "cluster status --wait 30s --command-config {ADMIN}"
        ));
    }

    /// Returns the state and the text of the doctor's finding about the certificate of a node.
    fn diagnose(&self, node: &str) -> (String, String) {
        let config = self.read(&format!("{node}/server.properties"));
        // Without the peers, the doctor contacts none of the hosts.
        let lines = config.lines().filter(|line| !line.contains("voters"));
        let alone = lines.collect::<Vec<_>>().join("\n");
        fs::write(self.scratch.path("alone.properties"), alone).expect("a file");
        let arguments = "doctor --output json --listen 127.0.0.1:0 --config alone.properties";
        let (_, printed) = self.run(arguments);
        let report: Value = serde_json::from_str(&printed).expect(&printed);
        let mut findings = report["findings"].as_array().into_iter().flatten();
        let finding = findings
            .find(|it| it["what"] == "certificate")
            .expect(&printed);
        let text = |name: &str| finding[name].as_str().expect("text").to_owned();
        (text("state"), text("found"))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for broker in &mut self.brokers {
            let _ = broker.kill();
            let _ = broker.wait();
        }
    }
}

#[test]
fn secrets_are_private_unprinted_and_different_each_time() {
    let (site, other) = (Site::new("secure-modes"), Site::of_one_node("secure-other"));

    let printed = site.check("secure init --hosts a.test,b.test,c.test");

    let password = site.password();
    assert!(password.len() >= 32 && password != other.password());
    assert!(!printed.contains(&password), "{printed}");
    let secret = site.read(&format!("{NODE}/peer.secret"));
    assert_ne!(secret, other.read(&format!("{NODE}/peer.secret")));
    let mut paths = vec![site.scratch.path("thalweg-secure")];
    let mut private = 0;
    while let Some(path) = paths.pop() {
        let mode = fs::metadata(&path).expect("it exists").permissions().mode() & 0o777;
        let text = fs::read_to_string(&path).unwrap_or_default();
        if let Ok(entries) = fs::read_dir(&path) {
            assert_eq!(mode, 0o700, "{path:?}");
            paths.extend(entries.map(|entry| entry.expect("an entry").path()));
        } else if [&password, &secret, "PRIVATE KEY"]
            .iter()
            .any(|it| text.contains(it))
        {
            assert_eq!(mode, 0o600, "{path:?}");
            private += 1;
        }
    }
    assert_eq!(private, 3 + 3 * 3);
}

#[test]
fn nothing_is_written_over_existing_files_or_for_invalid_hosts() {
    let site = Site::of_one_node("secure-again");
    let key = site.read("thalweg-secure/ca.key");

    let again = site.run("secure init --hosts a.test");
    let invalid = site.run("secure init --hosts a.test:1,a.test:1 --dir other");
    let absent = site.run("secure renew --dir other");

    assert!(
        again.0 == Some(1) && again.1.contains("is not empty"),
        "{again:?}"
    );
    assert_eq!(site.read("thalweg-secure/ca.key"), key);
    assert!(
        invalid.0 == Some(2) && invalid.1.contains("port 1"),
        "{invalid:?}"
    );
    assert!(
        absent.0 == Some(78) && absent.1.contains("--dir"),
        "{absent:?}"
    );
    assert!(!site.scratch.path("other").exists());
}

#[test]
fn files_for_other_machines_name_their_place_there() {
    let site = Site::new("secure-machines");

    let printed = site.check(
        "secure init --hosts a.test,b.test:7000,[2001:db8::1] --install-dir /etc/thalweg \
         --data-dir /var/lib/thalweg",
    );

    let config = site.read("thalweg-secure/node-2/server.properties");
    for line in [
        "node.id=2",
        "log.dirs=/var/lib/thalweg",
        "listeners=SASL_SSL://:7000",
        "advertised.listeners=SASL_SSL://b.test:7000",
        "ssl.keystore.location=/etc/thalweg/node.pem",
        "controller.quorum.voters=1@a.test:9192,2@b.test:9192,3@[2001:db8::1]:9192",
    ] {
        assert!(config.lines().any(|it| it == line), "{line}: {config}");
    }
    assert!(printed.contains("serve --config /etc/thalweg/server.properties"));
}

#[test]
fn an_added_node_shares_the_ca_and_the_secret() {
    let site = Site::new("secure-add");
    site.check("secure init --hosts a.test,b.test");

    let printed = site.check("secure add --host c.test");

    let added = "thalweg-secure/node-3";
    let voters = "voters=1@a.test:9192,2@b.test:9192,3@c.test:9192\n";
    assert!(printed.contains(voters), "{printed}");
    assert!(
        site.read(&format!("{added}/server.properties"))
            .contains(voters)
    );
    let secret = |node| site.read(&format!("{node}/peer.secret"));
    assert_eq!(secret(added), secret(NODE));
    let ca = site.read("thalweg-secure/ca.pem");
    assert!(site.read(&format!("{added}/node.pem")).ends_with(&ca));
    assert_eq!(site.diagnose(added).0, "ok");
    assert!(site.check("secure renew").contains("for c.test"));

    let users = format!("{NODE}/users.properties");
    fs::remove_file(site.scratch.path(&users)).expect("a file");
    site.check("secure add --host d.test");
    assert_eq!(site.diagnose("thalweg-secure/node-4").0, "ok");
}

#[test]
fn added_nodes_join_a_running_cluster() {
    let mut site = Site::new("secure-join");
    let addresses = free_ports(6).expect("free ports");
    let ports = Vec::from_iter(addresses.iter().map(|it| it.port()));
    let host = |index: usize| format!("localhost:{}:{}", ports[2 * index], ports[2 * index + 1]);
    let seed = format!("localhost:{}", ports[1]);
    site.address = format!("localhost:{}", ports[0]);
    site.check(&format!("secure init --hosts {}", host(0)));

    let invalid = site.run(&format!("secure add --host {} --join localhost", host(1)));
    let second = site.check(&format!("secure add --host {} --join {seed}", host(1)));
    let third = site.check(&format!("secure add --host {} --join {seed}", host(2)));

    assert!(
        invalid.0 == Some(2) && invalid.1.contains("--join"),
        "{invalid:?}"
    );
    let key = format!("peer.address={seed}\n");
    assert!(second.contains(&key), "{second}");
    assert!(!third.contains("restart"), "{third}");
    let config = format!("{NODE}/server.properties");
    fs::write(site.scratch.path(&config), site.read(&config) + &key).expect("a file");
    for node in [NODE, "thalweg-secure/node-2", "thalweg-secure/node-3"] {
        site.serve(node);
    }
    let health = format!("cluster status --wait 2m --command-config {ADMIN}");
    wait_for("three nodes", || {
        let status = site.check(&health);
        let is_listed = |port| status.contains(&format!("localhost:{port}"));
        ports.iter().step_by(2).all(is_listed).then_some(())
    });
}

#[test]
fn a_single_node_admits_only_its_administrator_and_takes_a_renewed_certificate() {
    let mut site = Site::of_one_node("secure-single");
    site.serve(NODE);
    let wrong = site.read(ADMIN).replace(&site.password(), "wrong");
    fs::write(site.scratch.path("wrong.properties"), wrong).expect("a file");

    site.check("secure renew");

    let is_reloaded = || site.read("log").contains("reloaded the certificate");
    wait_for("the reload", || is_reloaded().then_some(()));
    site.check(&format!("topic create orders --command-config {ADMIN}"));
    for arguments in ["topic list", "topic list --command-config wrong.properties"] {
        let (code, printed) = site.run(arguments);
        assert_eq!(code, Some(78), "{printed}");
    }
    assert!(!site.read("log").contains(&site.password()));
    let mut kcat = site.command("kcat", "-F thalweg-secure/admin.librdkafka.conf -L -m 30");
    match kcat.output() {
        Ok(output) => {
            let listed = String::from_utf8_lossy(&output.stdout);
            assert!(listed.contains("topic \"orders\""), "{output:?}");
        }
        Err(_) => skip::lacks("the client file for librdkafka", "no kcat"),
    }
}

#[test]
fn the_doctor_checks_key_chain_name_and_expiry() {
    let site = Site::of_one_node("secure-doctor");
    let (ca, hosts) = (Authority::new("ca"), ["localhost".to_owned()]);
    let days = |count: u64| Duration::from_secs(count * 86_400);
    let valid = ca.issue("node", &hosts, days(99));
    let whole = |issued: Issued| issued.key_pem + &issued.certificate_pem;
    let expired = ca.issue_for_period("node", &hosts, WallMs(0)..WallMs(1_000));
    let foreign_chain = whole(valid.clone()) + &Authority::new("other").certificate_pem();
    let (state, found) = site.diagnose(NODE);
    assert!(state == "ok" && found.contains("729 more days"), "{found}");

    for (store, expected, text) in [
        (
            ca.key_pem() + &valid.certificate_pem,
            "problem",
            "does not match",
        ),
        (whole(expired), "problem", "expired at 1970"),
        (
            whole(ca.issue("node", &[], days(99))),
            "problem",
            "name localhost",
        ),
        (
            whole(ca.issue("node", &hosts, days(3))),
            "advice",
            "expires soon",
        ),
        (foreign_chain, "advice", "CN=ca should follow"),
    ] {
        fs::write(site.scratch.path(&format!("{NODE}/node.pem")), store).expect("a file");

        let (state, found) = site.diagnose(NODE);

        assert!(
            state == expected && found.contains(text),
            "{state}: {found}"
        );
    }
}
