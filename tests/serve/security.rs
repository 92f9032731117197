//! Tests the security settings of `serve`: refusals, reloading of certificates, secrets, the audit
//! log and the keys of tokens.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};
use thalweg_tls::authority::Authority;
use thalweg_tls::rustls::ClientConnection;
use thalweg_tls::{TlsSettings, subject_name};
use thalweg_wire::StrBytes;
use thalweg_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::listeners::start;
use crate::support::http::get;
use crate::support::{Broker, Client, Scratch, run_failing, system, wait_for};

const YEAR: Duration = Duration::from_secs(365 * 86_400);
/// Every secret of these tests contains this text.
const SECRET: &str = "hunter2";
const SASL: &str = "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0\n";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

fn thalweg() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    system::die_with_parent(&mut command);
    command
}

/// Builds the command of a broker with this configuration, which runs in the scratch directory.
fn command(scratch: &Scratch, text: &str) -> Command {
    fs::write(scratch.path("server.properties"), text).expect("a file");
    let mut command = thalweg();
    command.current_dir(scratch.path(""));
    command.args([
        "serve",
        "--output",
        "json",
        "--allow-buffered",
        "--cores",
        "1",
    ]);
    command.args(["--config", "server.properties", "--data-dir", "data"]);
    command
}

fn banner(broker: &Broker) -> Value {
    let banner = broker.banner();
    serde_json::from_str(banner.lines().next().expect("a line")).expect("JSON")
}

/// Writes a key store for 127.0.0.1, and returns its text.
fn write_store(path: &Path, authority: &Authority, name: &str) -> String {
    let issued = authority.issue(name, &["127.0.0.1".to_owned()], YEAR);
    let text = issued.key_pem + &issued.certificate_pem;
    fs::write(path, &text).expect("a file");
    text
}

/// Completes a handshake, and returns the subject of the broker's certificate.
fn served_subject(at: SocketAddr, authority: &Authority) -> String {
    let lookup =
        |key: &str| (key == "ssl.truststore.certificates").then(|| authority.certificate_pem());
    let config = TlsSettings::read(&lookup).and_then(|settings| settings.client());
    let session = ClientConnection::new(config.expect("a CA"), at.ip().into());
    let (mut session, mut socket) = (session.expect("TLS"), TcpStream::connect(at).expect("open"));
    socket
        .set_read_timeout(Some(Duration::from_secs(30)))
        .expect("a timeout");
    session.complete_io(&mut socket).expect("a handshake");
    subject_name(&session.peer_certificates().expect("a chain")[0]).expect("a subject")
}

/// Returns whether the broker accepts the first message of a login without a challenge.
fn logs_in(at: SocketAddr, mechanism: &'static str, message: &str) -> bool {
    let mut client = Client::try_connect(at).expect("it listens");
    let mechanism = StrBytes::from_static_str(mechanism);
    let handshake = client.call(
        &SaslHandshakeRequest::default().with_mechanism(mechanism),
        1,
    );
    assert_eq!(handshake.error_code, 0);
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.to_owned().into());
    let response = client.call(&request, 1);
    response.error_code == 0 && response.auth_bytes.is_empty()
}

#[test]
fn wrong_security_settings_stop_the_start_with_the_cause_and_without_secrets() {
    let scratch = Scratch::new("security-refusals");
    let jaas = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
    let plain = format!("{SASL}sasl.enabled.mechanisms=PLAIN\n");
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let voters = "node.id=1\ncontroller.quorum.voters=1@127.0.0.1:1,2@127.0.0.1:2";
    let store = "listeners=SSL://127.0.0.1:0\nssl.keystore.location=absent.p12";
    for (text, expected) in [
        (format!("{store}\nssl.key.password={SECRET}"), "absent.p12"),
        (SASL.to_owned(), "set sasl.enabled.mechanisms"),
        (
            format!("{plain}{jaas}={PLAIN_MODULE} user_a=\"{SECRET}"),
            jaas,
        ),
        (format!("ssl.client.auth={SECRET}"), "server.properties:1:1"),
        (
            format!("ssl.key.password=a${{{SECRET}}}"),
            "config.providers",
        ),
        ("authorizer.class.name=a.B".to_owned(), "StandardAuthorizer"),
        (format!("{authorizer}\n{voters}"), "need a secret"),
        (format!("{plain}{voters}"), "need a secret"),
    ] {
        let (code, output) = run_failing(command(&scratch, &text));

        assert_eq!(code, Some(78), "{output}");
        assert!(output.contains(expected), "{output}");
        assert!(!output.contains(SECRET), "{output}");
        assert!(!scratch.path("data").exists(), "{text}");
    }
}

#[test]
fn certificates_are_reloaded_and_bad_files_leave_the_old_ones_in_force_on_each_driver() {
    let glommio = cfg!(feature = "glommio").then_some("glommio");
    for driver in ["uring", "threads"].into_iter().chain(glommio) {
        let scratch = Scratch::new("security-reload");
        let (store, authority) = (scratch.path("keys.pem"), Authority::new("test CA"));
        write_store(&store, &authority, "first");
        let text = format!(
            "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0\nssl.keystore.location=keys.pem\n\
             metrics=127.0.0.1:0\ndriver={driver}"
        );
        let (broker, listens) = start(&scratch.path("data"), command(&scratch, &text));
        let subject = || served_subject(listens[1], &authority);
        assert_eq!(banner(&broker)["listeners"][1]["protocol"], "SSL");
        assert_eq!(subject(), "CN=first");

        let second = write_store(&store, &authority, "second");
        wait_for("the reload", || (subject() == "CN=second").then_some(()));
        fs::write(&store, &second[..second.len() / 2]).expect("a file");
        wait_for("the refusal", || {
            broker.log().find("old ones stay in force")
        });

        assert_eq!(subject(), "CN=second");
        let url = banner(&broker)["metrics"]
            .as_str()
            .expect("a URL")
            .to_owned();
        let at = url.split('/').nth(2).and_then(|at| at.parse().ok());
        let (_, page) = get(at.expect("an address"), "/metrics").expect("a page");
        for sample in [
            r#"thalweg_certificate_remaining_seconds{shard="0",listener="SSL"} 315"#,
            r#"thalweg_certificate_reload_failed{shard="0",listener="SSL"} 1"#,
        ] {
            assert!(page.contains(sample), "{page}");
        }
    }
}

/// Runs a command of `thalweg`, and returns whether it succeeded and all that it printed.
fn run(arguments: &[&str]) -> (bool, String) {
    let output = thalweg().args(arguments).output().expect("it runs");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.success(), printed)
}

#[test]
fn logins_are_audited_and_no_secret_appears_in_any_output() {
    let scratch = Scratch::new("security-secrets");
    let jaas = format!("KafkaServer {{ {PLAIN_MODULE} user_alice=\"{SECRET}\"; }};");
    fs::write(scratch.path("jaas.conf"), jaas).expect("a file");
    fs::write(scratch.path("users"), format!("admin={SECRET}\n")).expect("a file");
    let text = format!(
        "{SASL}sasl.enabled.mechanisms=PLAIN\nsasl.initial.users.file=users\n\
         audit.log.file=audit.log\nssl.keystore.key=-----BEGIN PRIVATE KEY-----\n{SECRET}\n\
         ssl.truststore.password={SECRET}\ndelegation.token.secret.key={SECRET}\n"
    );
    let mut serve = command(&scratch, &text);
    serve.env(
        "KAFKA_OPTS",
        "-Xmx1g -Djava.security.auth.login.config=jaas.conf",
    );
    serve.env("RUST_LOG", "debug");
    let (broker, listens) = start(&scratch.path("data"), serve);
    let server = listens[0].to_string();
    let of_broker = ["--broker-id", "1", "--bootstrap-server", &server];

    for _ in 0..3 {
        assert!(logs_in(listens[1], "PLAIN", &format!("\0alice\0{SECRET}")));
    }
    assert!(!logs_in(
        listens[1],
        "PLAIN",
        &format!("\0alice\0{SECRET}x")
    ));
    let setting = format!("ssl.keystore.password={SECRET}");
    let (is_set, refusal) = run(&[&["config", "set", &setting], &of_broker[..]].concat());
    let (is_listed, listing) = run(&[&["config", "describe", "--all"], &of_broker[..]].concat());
    assert_eq!(broker.stop().0, Some(0));
    let (is_inspected, inspection) = run(&["inspect", &scratch.path("data").to_string_lossy()]);

    assert!(
        !is_set && refusal.contains("reloaded automatically"),
        "{refusal}"
    );
    assert!(is_listed && is_inspected, "{listing}{inspection}");
    let read = |name| fs::read_to_string(scratch.path(name)).expect(name);
    let (audit, log, out) = (read("audit.log"), read("data.log"), read("data.out"));
    assert!(log.contains("sends passwords unencrypted"), "{log}");
    let count = |event: &str| -> u64 {
        let lines = audit
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect(line));
        let found = lines.filter(|it| it["event"] == event && it["principal"] == "User:alice");
        found
            .map(|line| line["count"].as_u64().expect("a count"))
            .sum()
    };
    assert_eq!((count("login"), count("login_failed")), (3, 1), "{audit}");
    for text in [audit, log, out, refusal, listing, inspection] {
        assert!(!text.contains(SECRET), "{text}");
    }
}

/// Answers one request with the public key, and returns the URL.
fn serve_key(key: &Ed25519KeyPair) -> String {
    let x = BASE64.encode(key.public_key());
    let body = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x}]}).to_string();
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/keys", listener.local_addr().expect("bound"));
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().expect("the broker");
        let mut request = BufReader::new(&socket).lines().map_while(Result::ok);
        request.find(String::is_empty);
        write!(
            socket,
            "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    });
    url
}

#[test]
fn tokens_are_checked_against_the_keys_of_an_http_server() {
    let scratch = Scratch::new("security-jwks");
    let [key, foreign] =
        [1, 2].map(|it| Ed25519KeyPair::from_seed_unchecked(&[it; 32]).expect("a key"));
    let text = format!(
        "{SASL}sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url={}\n\
         sasl.oauthbearer.expected.issuer=us\nsasl.oauthbearer.expected.audience=kafka",
        serve_key(&key)
    );
    let (_broker, listens) = start(&scratch.path("data"), command(&scratch, &text));
    let accepts = |key: Option<&Ed25519KeyPair>, audience: &str| {
        let header = json!({"alg": key.map_or("none", |_| "EdDSA"), "kid": "k"});
        let exp = 1_u64 << 40;
        let claims = json!({"sub": "a", "iss": "us", "aud": audience, "iat": 1, "exp": exp});
        let signed = [header, claims]
            .map(|part| BASE64.encode(part.to_string()))
            .join(".");
        let signature = key.map(|key| BASE64.encode(key.sign(signed.as_bytes())));
        let token = format!("{signed}.{}", signature.unwrap_or_default());
        logs_in(
            listens[1],
            "OAUTHBEARER",
            &format!("n,,\x01auth=Bearer {token}\x01\x01"),
        )
    };

    assert!(accepts(Some(&key), "kafka"));
    assert!(!accepts(Some(&key), "other"));
    assert!(!accepts(Some(&foreign), "kafka"));
    assert!(!accepts(None, "kafka"));
}

#[test]
fn a_secured_broker_starts_without_its_file_only_when_it_is_opened_on_purpose() {
    let scratch = Scratch::new("security-omitted");
    let (data, authority) = (scratch.path("data"), Authority::new("a CA"));
    write_store(&scratch.path("store.pem"), &authority, "a broker");
    let secured = "listeners=PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0\n\
         ssl.keystore.location=store.pem\nsasl.enabled.mechanisms=PLAIN\nsuper.users=User:admin\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let open = "listeners=127.0.0.1:0";
    let run = |command| {
        let (broker, _) = start(&data, command);
        assert_eq!(broker.stop().0, Some(0));
    };
    run(command(&scratch, secured));

    let (code, output) = run_failing(command(&scratch, open));

    assert_eq!(code, Some(78), "{output}");
    let (_, advice) = output.split_once("start once with ").expect(&output);
    let flags = Vec::from_iter(advice.lines().next().expect("a line").split(' '));
    assert_eq!(flags.len(), 6, "{output}");
    let mut on_purpose = command(&scratch, open);
    on_purpose.args(flags);
    run(on_purpose);
    run(command(&scratch, open));
}
