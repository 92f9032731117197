//! `--command-config`: the commands and the load engine over TLS and SASL, and their errors.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde_json::json;
use thalweg_base::ByteCount;
use thalweg_cli::command_config;
use thalweg_client::{ClientError, Connection, ConnectionConfig, Connector};
use thalweg_load::{Batching, Length, Plan, Workload};
use thalweg_runtime::probe::free_ports;
use thalweg_tls::authority::Authority;
use thalweg_tls::rustls::SignatureScheme;
use thalweg_tls::rustls::crypto::ring::sign::any_eddsa_type;
use thalweg_wire::messages::MetadataRequest;

use super::secured::{PASSWORD, PROTOCOLS, Secured, assert_fails, sasl, write, write_keystore};
use super::{TRY_AGAIN, command, wait_for_output};
use crate::support::{Scratch, system, wait_for};

const CONFIG: Option<i32> = Some(78);

#[test]
fn commands_log_in_with_each_mechanism_and_either_style_of_properties() {
    let secured = Secured::start(Scratch::new("logins"), "");
    secured.admin("topic create t --partitions 2");
    let java = format!(
        "sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=\\\n  \
         org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  \
         username=\"admin\" password=\"{PASSWORD}\";"
    );

    for (protocol, login) in [
        ("SASL_SSL", java),
        ("SASL_SSL", sasl("PLAIN", "admin", PASSWORD)),
        ("SASL_PLAINTEXT", sasl("SCRAM-SHA-512", "admin", PASSWORD)),
    ] {
        secured.properties("client", protocol, &login);
        let produced = secured.run_on(protocol, "client", "produce t", "r\n");
        assert_eq!(produced.code, Some(0), "{login}: {produced:?}");
    }

    let address = secured.address("SASL_SSL").to_string();
    let mut consume = command(&address, "consume t --group g --from-beginning --until-end");
    consume.env(command_config::VARIABLE, secured.scratch.path("admin"));
    let consumed = wait_for_output(consume.spawn().expect("spawn failed"));
    assert_eq!(consumed.stdout, "r\nr\nr\n", "{consumed:?}");
    for args in ["cluster status", "group describe g", "transaction list"] {
        secured.admin(args);
    }
}

#[test]
fn the_bootstrap_servers_of_the_properties_apply_unless_others_are_given() {
    let secured = Secured::start(Scratch::new("bootstrap"), "");
    let with_servers = |protocol| {
        let login = sasl("PLAIN", "admin", PASSWORD);
        let more = format!("{login}\nbootstrap.servers={}", secured.address(protocol));
        secured.properties("client", "SASL_SSL", &more);
    };

    with_servers("SASL_SSL");
    let mut list = std::process::Command::new(env!("CARGO_BIN_EXE_thalweg"));
    list.args(["user", "list"])
        .env(command_config::VARIABLE, secured.scratch.path("client"));
    let listed = list.output().expect("spawn failed");
    assert!(listed.status.success(), "{listed:?}");

    with_servers("SASL_PLAINTEXT");
    let listed = secured.run_as("client", "user list", "");
    assert_eq!(listed.code, Some(0), "{listed:?}");
}

#[test]
fn a_wrong_protocol_for_the_port_is_reported_with_the_right_one() {
    let secured = Secured::start(Scratch::new("protocols"), "");
    let login = sasl("PLAIN", "admin", PASSWORD);
    // The load engine sends another software name, so the broker does not name its protocol.
    let config = ConnectionConfig {
        client_id: "test",
        software: "thalweg-loadgen",
        connect_timeout: crate::support::TIMEOUT,
        timeout: crate::support::TIMEOUT,
    };

    for ours in PROTOCOLS {
        secured.properties(ours, ours, &login);
        let security = command_config::read(&secured.scratch.path(ours)).expect("valid");
        for theirs in PROTOCOLS.into_iter().filter(|it| *it != ours) {
            let listed = secured.run_on(theirs, ours, "topic list", "");
            let (address, security) = (secured.address(theirs), Arc::clone(&security));
            let called = Connection::open_with(address, "127.0.0.1", config, security)
                .and_then(|mut it| it.call(&MetadataRequest::default(), 7));

            let remedy = format!("set security.protocol={theirs},");
            assert_fails(&listed, CONFIG, &remedy);
            let is_explained =
                matches!(&called, Err(ClientError::Security(why)) if why.contains(&remedy));
            assert!(is_explained, "{ours} to {theirs}: {called:?}");
        }
    }
}

#[test]
fn a_failed_login_or_handshake_names_the_property_to_change_and_is_not_retried() {
    let more = "listener.name.sasl_ssl.sasl.enabled.mechanisms=SCRAM-SHA-512";
    let secured = Secured::start(Scratch::new("refusals"), more);
    let other = Authority::new("other").certificate_pem();
    write(&secured.scratch, "other.pem", &other);
    let right = sasl("SCRAM-SHA-512", "admin", PASSWORD);
    let untrusted = format!("{right}\nssl.ca.location=DIR/other.pem");
    let absent = format!("{right}\nssl.ca.location=DIR/absent.pem");

    for (properties, expected) in [
        (
            sasl("SCRAM-SHA-512", "admin", "wr0ng-s3cret"),
            "check the password of user 'admin'",
        ),
        (
            sasl("SCRAM-SHA-512", "nobody", PASSWORD),
            "check the password of user 'nobody'",
        ),
        (
            sasl("PLAIN", "admin", PASSWORD),
            "set sasl.mechanism to one of SCRAM-SHA-512",
        ),
        (untrusted, "not trusted: set ssl.truststore.location"),
        (absent, "absent.pem"),
        (
            "sasl.password=s3cret\\us3cret".to_owned(),
            "line 3 is invalid",
        ),
    ] {
        secured.properties("client", "SASL_SSL", &properties);

        // With --wait, a retriable failure would keep the command running for an hour.
        let failed = secured.run_as("client", "cluster status --wait 1h", "");

        assert_fails(&failed, CONFIG, expected);
    }
}

#[test]
fn the_host_name_is_verified_unless_the_properties_switch_that_off() {
    let secured = Secured::start(Scratch::new("names"), "");
    let by_name = format!("localhost:{}", secured.address("SSL").port());
    let list = |more| {
        secured.properties("client", "SSL", more);
        let file = secured.scratch.path("client");
        let args = format!("topic list --command-config {}", file.display());
        super::run(&by_name, &args, "")
    };

    assert_fails(&list(""), CONFIG, "is for another host name");
    assert_eq!(list("ssl.endpoint.identification.algorithm=").code, Some(0));
}

#[test]
fn a_client_certificate_is_the_principal_and_a_missing_or_foreign_one_is_explained() {
    let more = "listener.name.ssl.ssl.client.auth=required";
    let secured = Secured::start(Scratch::new("certificates"), more);
    write_keystore(&secured.scratch, "app", &secured.authority, &[]);
    write_keystore(&secured.scratch, "foreign", &Authority::new("other"), &[]);
    secured.admin("acl grant --user CN=app --producer --topic t");
    let produce = |more: &str| {
        secured.properties("client", "SSL", more);
        secured.run_on("SSL", "client", "produce t", "r\n")
    };
    let keystore = |name| format!("ssl.keystore.type=PEM\nssl.keystore.location=DIR/{name}.pem");

    let produced = produce(&keystore("app"));

    assert_eq!(produced.code, Some(0), "{produced:?}");
    assert_fails(&produce(""), CONFIG, "set ssl.keystore.location");
    assert_fails(&produce(&keystore("foreign")), CONFIG, "client certificate");
}

#[test]
fn a_node_that_waits_for_its_peers_says_so_on_a_tls_listener_too() {
    let scratch = Scratch::new("waiting");
    write_keystore(
        &scratch,
        "node",
        &Authority::new("test"),
        &["127.0.0.1".to_owned()],
    );
    let free = free_ports(4).expect("free ports");
    let config = format!(
        "listeners=SSL://{}\nssl.keystore.type=PEM\nssl.keystore.location=DIR/node.pem\n",
        free[0]
    );
    let mut serve = Command::new(env!("CARGO_BIN_EXE_thalweg"));
    serve.args([
        "serve",
        "--cores",
        "1",
        "--allow-buffered",
        "--node-id",
        "1",
    ]);
    serve.args(["--peers", &format!("{},{},{}", free[1], free[2], free[3])]);
    serve.args(["--config", &write(&scratch, "node.properties", &config)]);
    serve.args([
        "--peer-secret-file",
        &write(&scratch, "secret", &"s".repeat(32)),
    ]);
    serve.arg("--data-dir").arg(scratch.path("data"));
    system::die_with_parent(serve.stdout(Stdio::null()).stderr(Stdio::null()));
    let mut node = serve.spawn().expect("spawn failed");
    let client = write(
        &scratch,
        "client",
        "security.protocol=SSL\nssl.ca.location=DIR/node.pem",
    );
    let args = format!("topic list --command-config {client}");

    let listed = wait_for("the node's port", || {
        assert_eq!(node.try_wait().expect("ours"), None);
        let listed = super::run(&free[0].to_string(), &args, "");
        (!listed.stderr.contains("no broker at")).then_some(listed)
    });
    node.kill().and_then(|()| node.wait()).expect("ours");

    assert_fails(&listed, TRY_AGAIN, "serves no clients yet: it waits for");
}

/// Returns a key set, and a token for `admin` with this audience that is signed with its key.
fn keys_and_token(audience: &str) -> (String, String) {
    let encode = |bytes: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(bytes);
    // The PKCS#8 header of an Ed25519 key (RFC 8410), and a seed.
    let header = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let key = any_eddsa_type(&[&header[..], &[7; 32]].concat().into()).expect("a key");
    let public = key.public_key().expect("its public key");
    let public = encode(&public[public.len() - 32..]);
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": public}]});
    let exp = 4_000_000_000_u64;
    let claims = json!({"sub": "admin", "iss": "i", "aud": audience, "iat": 1, "exp": exp});
    let parts = [json!({"alg": "EdDSA", "kid": "k"}), claims];
    let signed = parts.map(|it| encode(it.to_string().as_bytes())).join(".");
    let signer = key.choose_scheme(&[SignatureScheme::ED25519]);
    let signature = signer.expect("its scheme").sign(signed.as_bytes());
    let token = format!("{signed}.{}", encode(&signature.expect("a signature")));
    (keys.to_string(), token)
}

#[test]
fn a_token_is_taken_from_a_file_and_never_shown() {
    let scratch = Scratch::new("token");
    write(&scratch, "keys.json", &keys_and_token("").0);
    let more = "sasl.enabled.mechanisms=OAUTHBEARER\n\
                sasl.oauthbearer.jwks.endpoint.url=file:DIR/keys.json\n\
                sasl.oauthbearer.expected.issuer=i\nsasl.oauthbearer.expected.audience=a";
    let secured = Secured::start(scratch, more);
    let login = "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:DIR/token";
    secured.properties("admin", "SASL_SSL", login);
    let (right, wrong) = (keys_and_token("a").1, keys_and_token("b").1);

    write(&secured.scratch, "token", &format!("{right}\n"));
    secured.admin("acl list");
    write(&secured.scratch, "token", &wrong);
    let refused = secured.run_as("admin", "acl list", "");

    assert_fails(&refused, CONFIG, "audience of the token in");
    assert!(!refused.stderr.contains(&wrong[wrong.len() - 20..]));
}

struct NoObserver;

impl thalweg_load::Observer for NoObserver {}

#[test]
fn commands_and_every_workload_outlive_their_first_session() {
    let secured = Secured::start(Scratch::new("sessions"), "connections.max.reauth.ms=2500");
    let security = command_config::read(&secured.scratch.path("admin"));
    let connector = Connector::new(security.expect("valid"));
    let address = secured.address("SASL_SSL");
    let mut produce = command(&address.to_string(), "produce t");
    produce.env(command_config::VARIABLE, secured.scratch.path("admin"));
    let mut produce = produce.spawn().expect("spawn failed");
    let mut input = produce.stdin.take().expect("piped");
    writeln!(input, "before").expect("it reads");
    // Without replicas the engine does not reconnect, so an expired session fails the run.
    let check = |topic, workload, rate| {
        let plan = Plan {
            workload,
            rate,
            partitions: 2,
            request_batches: 1,
            consumers: 1,
            batch_bytes: ByteCount::kib(1),
            batching: Batching::Fixed,
            warm_up: Duration::ZERO,
            length: Length::Time(Duration::from_secs(3)),
            ..Plan::new(address, topic)
        };
        let outcome = thalweg_load::run(&plan, &connector, &mut NoObserver).expect("a run");
        assert!(outcome.holds(), "{topic}: {:?}", outcome.failure);
        assert!(outcome.produced.records > 0, "{topic}");
    };

    thread::scope(|scope| {
        scope.spawn(|| check("closed", Workload::Both, None));
        scope.spawn(|| check("open", Workload::Both, Some(500)));
        scope.spawn(|| check("end-to-end", Workload::EndToEnd, None));
    });
    writeln!(input, "after").expect("it reads");
    drop(input);

    let produced = wait_for_output(produce);
    assert_eq!(produced.code, Some(0), "{produced:?}");
    let consumed = secured.admin("consume t --from-beginning --until-end");
    assert_eq!(consumed, "before\nafter\n", "{}", secured.broker.log());
}
