//! Tests of the way from keys to `SecurityConfig`.

mod jwks;

use std::os::unix::fs::PermissionsExt;

use thalweg_access::sasl::{Mechanism, SaslConfig, ScramMechanism};
use thalweg_admin::listeners::static_listeners;
use thalweg_base::{NodeId, WallMs};
use thalweg_runtime::ListenerId;
use thalweg_shard::Listener;
use thalweg_tls::authority::{Authority, Issued};

use super::certificates::Watch;
use super::fixtures::{DAY, Scratch, broker, load};
use super::*;
use crate::config_file::image_security::JAAS_FILE;

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";
const TWO_WITH_SASL: &str = "listeners=A://:1,B://:2\nsasl.enabled.mechanisms=PLAIN\n\
                             listener.security.protocol.map=A:SASL_PLAINTEXT,B:SASL_PLAINTEXT\n";

fn sasl(security: &Security, listener: &str) -> SaslConfig {
    let sasl = security.config.listeners[listener].sasl.clone();
    sasl.expect("a listener with SASL")
}

fn has_note(security: &Security, words: &str) -> bool {
    security.notes.iter().any(|note| note.contains(words))
}

#[test]
fn a_broker_without_security_keys_has_no_security() {
    let security = load("").expect("valid");

    assert!(security.config.listeners.is_empty() && security.config.authorizer.is_none());
    assert!(security.notes.is_empty() && security.readings().is_empty());
}

#[test]
fn a_mechanisms_prefix_overrides_a_listeners_which_overrides_the_general_key() {
    let security = load(&format!(
        "{TWO_WITH_SASL}connections.max.reauth.ms=1000\n\
         listener.name.b.sasl.enabled.mechanisms=GSSAPI,plain, SCRAM-SHA-512\n\
         listener.name.B.connections.max.reauth.ms=2s\n\
         listener.name.b.scram-sha-512.connections.max.reauth.ms=3000\n\
         listener.name.c.ssl.client.auth=required\nsasl.jaas.config=x"
    ));

    let security = security.expect("valid");
    let scram = Mechanism::Scram(ScramMechanism::Sha512);
    let of_a = [(Mechanism::Plain, 1_000)];
    assert_eq!(sasl(&security, "A").mechanisms, of_a.into());
    let of_b = [(Mechanism::Plain, 2_000), (scram, 3_000)];
    assert_eq!(sasl(&security, "B").mechanisms, of_b.into());
    assert_eq!(security.notes.len(), 3, "{:?}", security.notes);
    assert!(has_note(&security, "listener B: GSSAPI"));
    assert!(has_note(&security, "c.ssl.client.auth has no effect"));
    assert!(has_note(&security, "sasl.jaas.config has no effect"));
}

#[test]
fn jaas_comes_from_the_key_else_from_the_listeners_section_else_from_the_general_one() {
    let scratch = Scratch::new("jaas");
    let sections = format!(
        "KafkaServer {{ {PLAIN_MODULE} user_general=\"x\"; }};\n\
         b.KafkaServer {{ {PLAIN_MODULE} username=\"no\" user_section=\"x\"; }};\n\
         Client {{ org.apache.zookeeper.server.auth.DigestLoginModule required; }};"
    );
    // Windows PowerShell saves UTF-16.
    let (path, marked) = (
        scratch.write("jaas.conf", ""),
        format!("\u{feff}{sections}"),
    );
    let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(&path, utf_16).expect("a file");
    let file = format!("{JAAS_FILE}={path}\n");
    let key = format!("listener.name.b.plain.sasl.jaas.config={PLAIN_MODULE} user_key=\"x\";");
    let users = |more: String| {
        let security = load(&format!("{TWO_WITH_SASL}{more}")).expect("valid");
        ["A", "B"].map(|name| String::from_iter(sasl(&security, name).plain_users.into_keys()))
    };

    assert_eq!(users(String::new()), ["", ""]);
    assert_eq!(users(file.clone()), ["general", "section"]);
    assert_eq!(users(file + &key), ["general", "key"]);
}

#[test]
fn settings_that_cannot_work_are_refused_with_their_key_and_without_secrets() {
    let scratch = Scratch::new("refusals");
    let (stores, users) = (scratch.stores(), scratch.write("users", "a=b\nhunter2\n"));
    let ssl = format!("listeners=SSL://:1\n{stores}");
    let jaas = "listener.name.a.plain.sasl.jaas.config";
    let oauth = format!("{TWO_WITH_SASL}sasl.enabled.mechanisms=OAUTHBEARER\n");
    let url = format!("{oauth}sasl.oauthbearer.jwks.endpoint.url=file:/no/such\n");
    let issuer = format!("{url}sasl.oauthbearer.expected.issuer=i\n");
    let audience = format!("{issuer}sasl.oauthbearer.allow.unverified.audience=true\n");
    let handler = "sasl.server.callback.handler.class";
    for (base, more, expected) in [
        (
            "",
            "listeners=SSL://:1",
            "listener SSL: ssl.keystore.location",
        ),
        ("", "listeners=SASL_PLAINTEXT://:1", "set sasl.enabled.mech"),
        ("", &format!("sasl.initial.users.file={users}"), "users:2: "),
        (
            &ssl,
            "ssl.principal.mapping.rules=RULE:(",
            "mapping.rules: ",
        ),
        (&ssl, "ssl.engine.factory.class=a.B", "a.B is not supported"),
        (&ssl, "principal.builder.class=a.B", "a.B is not supported"),
        (TWO_WITH_SASL, "sasl.enabled.mechanisms=GSSAPI", "Kerberos"),
        (TWO_WITH_SASL, "sasl.enabled.mechanisms=SCRAM", "is unknown"),
        (TWO_WITH_SASL, &format!("{handler}=a.B"), "a.B is not"),
        (
            TWO_WITH_SASL,
            &format!("{jaas}=a.B required;"),
            "a.B is not",
        ),
        (
            TWO_WITH_SASL,
            &format!("{jaas}=a.B required p=\"hunter2"),
            jaas,
        ),
        (TWO_WITH_SASL, &format!("{JAAS_FILE}=/no/such"), "/no/such"),
        (&oauth, "", "unsigned tokens are never accepted"),
        (&url, "", "needs sasl.oauthbearer.expected.issuer"),
        (&issuer, "", "needs sasl.oauthbearer.expected.audience"),
        (&audience, "", "endpoint.url: /no/such: "),
        (&audience, &format!("{}=ftp://a", oauth::URL), "must begin"),
        (AUTHORIZER, "super.users=admin", "write User:NAME"),
    ] {
        let refusal = load(&format!("{base}{more}")).expect_err(more);

        assert!(refusal.contains(expected), "{refusal}");
        assert!(!refusal.contains("hunter2"), "{refusal}");
    }
}

#[test]
fn on_sasl_ssl_client_certificates_are_required_only_with_the_listeners_prefix() {
    let scratch = Scratch::new("client-auth");
    let text = scratch.stores()
        + "listeners=SSL://:1,SASL_SSL://:2\nsasl.enabled.mechanisms=PLAIN\n\
           ssl.client.auth=required\n";
    let prefixed = format!("{text}listener.name.sasl_ssl.ssl.client.auth=required");

    let (general, prefixed) = (load(&text).expect("valid"), load(&prefixed).expect("valid"));

    assert!(general.requires_certificate("SSL") && !general.requires_certificate("SASL_SSL"));
    assert!(has_note(&general, "sasl_ssl.ssl.client.auth=required"));
    assert!(prefixed.requires_certificate("SASL_SSL") && prefixed.notes.is_empty());
}

#[test]
fn the_authorizer_takes_its_keys_and_they_are_noted_without_it() {
    let keys = "super.users=User:a; User:CN=b,O=c\nauthorizer.log.only=TRUE";

    let with = load(&format!("{AUTHORIZER}{keys}")).expect("valid");
    let without = load(keys).expect("valid");

    let config = with.config.authorizer.expect("an authorizer");
    assert_eq!(
        Vec::from_iter(config.super_users),
        ["User:CN=b,O=c", "User:a"]
    );
    assert!(config.is_log_only && !config.allows_if_no_acl && with.notes.is_empty());
    assert!(without.config.authorizer.is_none() && has_note(&without, "super.users has no"));
    assert!(has_note(&load(AUTHORIZER).expect("valid"), "first ACL"));
}

#[test]
fn initial_users_get_both_mechanisms_and_their_file_may_go_after_the_first_start() {
    let scratch = Scratch::new("users");
    let path = scratch.write("users", "# a comment\nadmin = hunter2\n");
    let broker = broker(&format!("sasl.initial.users.file={path}"));

    let found = users::initial(&broker, false).expect("valid");
    std::fs::remove_file(&path).expect("ours");

    assert!(found["admin"].keys().eq(&ScramMechanism::ALL) && found.len() == 1);
    assert_eq!(users::initial(&broker, true).map(|it| it.len()), Ok(0));
    assert!(users::initial(&broker, false).is_err_and(|why| why.contains("remove the key")));
    std::fs::write(&path, "# admin=secret\n").expect("ours");
    assert_eq!(users::initial(&broker, true).map(|it| it.len()), Ok(0));
    assert!(users::initial(&broker, false).is_err_and(|why| why.contains("names no user")));
}

#[test]
fn the_decoy_key_is_stable_and_differs_between_data_directories() {
    let key = |journals: &[u64]| {
        users::decoy_key(&Manifest::new(NodeId(1), "c".to_owned(), journals), None)
    };

    assert_eq!(key(&[7]), key(&[7, 8]));
    assert_ne!(key(&[7]), key(&[8]));
}

#[test]
fn peer_links_are_encrypted_if_there_is_a_secret_unless_that_is_switched_off() {
    let is_encrypted = |text| peer_link::profiles(&broker(text)).expect("keys").is_some();

    assert!(is_encrypted("peer.secret.file=s"));
    assert!(!is_encrypted(
        "peer.secret.file=s\npeer.encryption.enable=false"
    ));
    assert!(!is_encrypted(""));
}

#[test]
fn only_open_listeners_unencrypted_passwords_and_readable_keys_get_a_warning() {
    let scratch = Scratch::new("warnings");
    let stores = scratch.stores();
    let check = |listener: &str, more: &str, expected: &str| {
        let text = format!("{stores}listeners={listener}\n{more}");
        let (broker, security) = (broker(&text), load(&text).expect("valid"));
        let at = &static_listeners(&broker).expect("valid")[0];
        let bound = Listener::new(ListenerId(0), at, &at.at.resolve().expect("an address"));

        let mut warnings = security.warnings(&broker, &bound);
        warnings.extend(warnings::readable_files(&broker));

        assert_eq!(warnings.len(), usize::from(!expected.is_empty()), "{text}");
        assert!(warnings.concat().contains(expected), "{warnings:?}");
    };

    check(":1", "advertised.listeners=a:1", "secure init --hosts a`");
    check("127.0.0.1:1", "", "");
    check("SSL://:1", "ssl.client.auth=requested", "without authent");
    check("SSL://:1", "ssl.client.auth=required", "");
    let [plain, scram] =
        ["PLAIN", "SCRAM-SHA-256"].map(|it| format!("sasl.enabled.mechanisms={it}"));
    check("SASL_PLAINTEXT://:1", &plain, "passwords unencrypted");
    check("SASL_PLAINTEXT://:1", &scram, "");
    check("SASL_SSL://:1", &plain, "");
    std::fs::set_permissions(scratch.path("keys.pem"), PermissionsExt::from_mode(0o644))
        .expect("ours");
    check("SASL_SSL://:1", &plain, "chmod o-r");
}

#[test]
fn changed_files_are_loaded_once_stable_unless_clients_would_refuse_them() {
    let scratch = Scratch::new("reload");
    let security = load(&(scratch.stores() + "listeners=SSL://localhost:1")).expect("valid");
    let certificates = &security.certificates[0];
    let mut watch = Watch::new(certificates.clone());
    let (authority, hosts) = (Authority::new("next CA"), ["localhost".to_owned()]);
    let pem = |issued: Issued| issued.key_pem + &issued.certificate_pem;
    let mut check = |content: String, polls: usize, subject: &str, is_refused: u64| {
        scratch.write("keys.pem", &content);
        (0..polls).for_each(|_| watch.poll(wall_time()));

        assert_eq!(certificates.current().certificate.subject, subject);
        let [_, refused] = certificates.readings(wall_time());
        assert_eq!(
            format!("{:?}", refused.value),
            format!("Whole({is_refused})")
        );
    };

    let second = pem(authority.issue("second", &hosts, DAY));
    check(second.clone(), 1, "CN=first", 0);
    check(second, 1, "CN=second", 0);
    check("no key".to_owned(), 2, "CN=second", 1);
    let [one, other] = ["one", "other"].map(|name| authority.issue(name, &hosts, DAY));
    check(other.key_pem + &one.certificate_pem, 2, "CN=second", 1);
    let expired = authority.issue_for_period("old", &hosts, WallMs(0)..WallMs(1_000));
    check(pem(expired), 2, "CN=second", 1);
    let elsewhere = authority.issue("elsewhere", &["a.example".to_owned()], DAY);
    check(pem(elsewhere), 2, "CN=second", 1);
    check(pem(authority.issue("third", &hosts, DAY)), 2, "CN=third", 0);
}

#[test]
fn the_trust_store_is_reloaded_while_the_key_store_is_invalid() {
    let scratch = Scratch::new("withdrawn");
    let text = scratch.stores() + "listeners=SSL://localhost:1\nssl.client.auth=required";
    let certificates = load(&text).expect("valid").certificates.remove(0);
    let (mut watch, old) = (Watch::new(certificates.clone()), certificates.current());

    scratch.write("keys.pem", "no key");
    scratch.write("ca.pem", &Authority::new("next CA").certificate_pem());
    (0..2).for_each(|_| watch.poll(wall_time()));

    let new = certificates.current();
    assert!(!Arc::ptr_eq(&old.config, &new.config));
    assert_eq!(new.certificate.subject, "CN=first");
}

#[test]
fn a_placeholder_never_becomes_a_password() {
    use crate::config_file::{check_resolved, image_security::system_property};
    let scratch = Scratch::new("placeholders");
    let module = format!("{PLAIN_MODULE} user_a=\"${{hunter2}}\";");
    let jaas = scratch.write("jaas.conf", &format!("KafkaServer {{ {module} }};"));
    let whole = scratch.write("whole", "a=${hunter2}\n");
    let part = scratch.write("part", "a=pre-${hunter2}-post\n");

    let users = users::USERS_FILE;
    for (key, path) in [(JAAS_FILE, jaas), (users, whole), (users, part)] {
        let refusal = load(&format!("{TWO_WITH_SASL}{key}={path}")).expect_err(key);

        assert!(refusal.contains("${") && !refusal.contains("hunter2"));
    }
    assert!(check_resolved("listener.name.a.plain.sasl.jaas.config", &module).is_err());
    let property = |options| system_property(options, "p");
    assert_eq!(property("-Dp=a -Dp=b=c -Dpq=d").as_deref(), Some("b=c"));
    assert_eq!(property("-Dp=\"a b\"").or(property("-Dp=${P}")), None);
}

#[test]
fn the_check_names_an_advertised_host_that_the_certificate_lacks() {
    let scratch = Scratch::new("check");
    let text = scratch.stores() + "listeners=PLAINTEXT://:1,SSL://:2\nadvertised.listeners=SSL://";
    let problems = |host: &str| {
        let checks = check_certificates(&broker(&format!("{text}{host}:2"))).expect("listeners");
        assert!(
            checks.len() == 1 && checks[0].certificate.is_ok(),
            "{checks:?}"
        );
        checks[0].problems.concat()
    };

    assert_eq!(problems("localhost"), "");
    assert!(problems("a.example").contains("a.example"));
}
