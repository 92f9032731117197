use std::sync::Arc;

use super::*;
use thalweg_access::acl::AuthorizerConfig;
use thalweg_access::sasl::SaslConfig;
use thalweg_admin::SecurityKey;
use thalweg_admin::listeners::static_protocols;
use thalweg_admin::security_table::SecurityDefinition;
use thalweg_base::ShardId;
use thalweg_cluster::{Command, Findings, ListenerAddress, NodeState, Placement, Registration};
use thalweg_cluster::{OLDEST_PEER, Uuid};
use thalweg_runtime::TlsProfile;

const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const FIRST: NodeId = NodeId(1);

/// Runs `with` on the start of a broker with these settings, which are separated by spaces.
fn start<T>(node: NodeId, settings: &str, with: impl FnOnce(Start<'_>) -> T) -> T {
    let mut broker = BrokerConfig::default();
    for (key, value) in settings.split(' ').filter_map(|it| it.split_once('=')) {
        match SecurityKey::read(key) {
            Some(key) => broker.security.set(&key, value).expect(value),
            None => (broker.set(BrokerKey::find(key).expect(key), value)).expect(value),
        }
    }
    let protocols = static_protocols(&broker);
    let listeners = protocols.iter().map(|(name, protocol)| {
        let security = ListenerSecurity {
            tls: protocol.has_tls().then(TlsProfile::simulated),
            sasl: protocol.has_sasl().then(SaslConfig::default),
            ..ListenerSecurity::default()
        };
        (name.clone(), Arc::new(security))
    });
    let security = SecurityConfig {
        listeners: listeners.collect(),
        authorizer: broker.has_authorizer().then(AuthorizerConfig::default),
        ..SecurityConfig::default()
    };
    with(Start {
        node,
        broker: &broker,
        security: &security,
        listeners: protocols.iter().map(|(name, _)| name.as_str()).collect(),
        has_peer_port: true,
    })
}

/// Returns the metadata of a cluster with a topic, offsets and transactions.
fn cluster() -> Metadata {
    let (mut metadata, shards) = (Metadata::default(), vec![ShardId::ZERO]);
    let mut commands = vec![Command::RegisterNode {
        node: FIRST,
        shards,
    }];
    for (id, name) in (10..).zip(["t", OFFSETS_TOPIC, TRANSACTIONS_TOPIC]) {
        commands.push(Command::CreateTopic {
            name: name.to_owned(),
            id: Uuid::from_u128(id),
            partitions: 1,
            placement: Placement::Spread,
            configs: Overrides::new(),
        });
    }
    for command in &commands {
        metadata.apply(command).expect("it is valid");
    }
    metadata
}

/// Returns the overrides that a refusal asks for, or nothing if the start is accepted.
fn waivers(metadata: &Metadata, node: NodeId, settings: &str) -> String {
    let checked = start(node, settings, |it| it.check(metadata, it.is_new(metadata)));
    let refusal = checked.err().unwrap_or_default();
    String::from_iter(refusal.split("--override ").skip(1))
}

/// Checks what a restart and a new broker with the `later` settings must add, after a start with
/// the `former` ones, and that both are accepted then.
#[track_caller]
fn check(former: &str, later: &str, of_restart: &str, of_new_broker: &str) {
    let mut metadata = cluster();
    let (values, is_new) = (start(FIRST, former, |it| it.values()), false);
    let noted = Command::NoteSafeguards(FIRST, Safeguards { values, is_new });
    metadata.apply(&noted).expect("it is valid");

    for (node, expected) in [(FIRST, of_restart), (NodeId(2), of_new_broker)] {
        assert_eq!(waivers(&metadata, node, later), expected, "{node:?}");
        assert_eq!(waivers(&metadata, node, former), "", "unchanged");
        assert_eq!(waivers(&metadata, node, &format!("{later} {expected}")), "");
    }
}

#[test]
fn the_refusal_of_a_start_without_its_file_names_every_key_that_opens_the_cluster() {
    let file = format!("listeners=SASL_SSL://:1 {AUTHORIZER} peer.secret.file=/a");
    let open = "authorizer.class.name= sasl.enabled.mechanisms= ssl.certificate.location=";

    check(&file, "", &format!("{open} peer.secret.file="), open);
}

#[test]
fn neither_a_plaintext_listener_nor_an_unused_mechanism_gives_up_the_logins() {
    let file = "listeners=SASL_PLAINTEXT://:1";
    let waiver = "sasl.enabled.mechanisms=";

    check(file, "listeners=PLAINTEXT://:1", waiver, waiver);
    check(file, "sasl.enabled.mechanisms=PLAIN", waiver, waiver);
    check(file, "listeners=SSL://:1 ssl.client.auth=required", "", "");
}

#[test]
fn a_new_broker_may_have_only_the_listener_that_is_open_on_the_others() {
    let file = "listeners=PLAINTEXT://:1,SASL_PLAINTEXT://:2";
    let other = "listeners=OTHER://:1 listener.security.protocol.map=OTHER:PLAINTEXT";
    let waiver = "sasl.enabled.mechanisms=";

    check(file, "listeners=PLAINTEXT://:1", waiver, "");
    check(file, other, waiver, waiver);
}

#[test]
fn a_listener_keeps_its_client_certificates_until_it_is_removed() {
    let both = "listeners=SASL_SSL://:1,SSL://:2";
    let file = format!("{both} listener.name.ssl.ssl.client.auth=required");

    check(&file, both, "ssl.client.auth=none", "ssl.client.auth=none");
    check(&file, "listeners=SASL_SSL://:1", "", "");
}

#[test]
fn every_retention_above_its_default_must_be_set_again() {
    for (file, waiver) in [
        ("offsets.retention.minutes=99999", OFFSETS_RETENTION),
        ("transactional.id.expiration.ms=999999999", "transactional"),
        ("producer.id.expiration.ms=999999999", "producer"),
        ("delete.topic.enable=false", "delete"),
    ] {
        let it = SAFEGUARDS.iter().find(|it| it.key.starts_with(waiver));
        let waiver = it.map(|it| format!("{}={}", it.key, it.waiver)).unwrap();
        check(file, "", &waiver, &waiver);
    }
    let (file, mark) = (
        "log.retention.disk.min.ms=999999",
        "log.retention.disk.percent=50",
    );
    let waiver = "log.retention.disk.min.ms=600000";
    check(file, mark, waiver, waiver);
    check(file, "", "", "");
    check(
        "log.retention.hours=-1",
        "",
        "log.retention.ms=604800000",
        "",
    );
    check(
        "log.retention.hours=1 offsets.retention.minutes=1",
        "",
        "",
        "",
    );
}

#[test]
fn each_waiver_is_the_default_of_its_key() {
    for it in SAFEGUARDS {
        let default = match BrokerKey::find(it.key) {
            Some(key) => key.default,
            None => SecurityDefinition::find(it.key).expect(it.key).default,
        };
        // Without mapping rules, the rule DEFAULT applies.
        let unset = if it.key.ends_with(".rules") {
            "DEFAULT"
        } else {
            ""
        };
        assert_eq!(default.unwrap_or(unset), it.waiver, "{}", it.key);
    }
}

#[test]
fn the_listeners_of_the_last_release_show_its_logins() {
    let mut metadata = cluster();
    let listener = ListenerAddress {
        name: "SASL_PLAINTEXT".to_owned(),
        host: "a".to_owned(),
        port: 1,
    };
    let stored = serde_json::json!({
        "process": 1, "state": NodeState::Live, "listeners": [listener], "peer": "a:2",
        "journals": [1], "level": OLDEST_PEER.version.level(),
    });
    let facts: Registration = serde_json::from_value(stored).expect("a registration");
    let (node, facts, found) = (FIRST, Arc::new(facts), Findings::default());
    (metadata.apply(&Command::EnrollNode { node, facts, found })).expect("it is valid");
    let mapped = "listener.security.protocol.map=SASL_PLAINTEXT:PLAINTEXT";

    for node in [FIRST, NodeId(2)] {
        assert_eq!(waivers(&metadata, node, ""), "sasl.enabled.mechanisms=");
        let unchanged = format!("listeners=SASL_PLAINTEXT://:1 {mapped}");
        assert_eq!(waivers(&metadata, node, &unchanged), "");
    }
}

#[test]
fn a_listener_keeps_its_login_although_another_has_one() {
    let listeners = "listeners=SASL_PLAINTEXT://:1,PLAINTEXT://:2";
    let map = "listener.security.protocol.map=PLAINTEXT";
    let (file, waiver) = (
        format!("{listeners} {map}:SASL_PLAINTEXT"),
        "sasl.enabled.mechanisms=",
    );

    check(&file, listeners, waiver, waiver);
    check(&file, &format!("{listeners} {map}:PLAINTEXT"), "", "");
    check("listeners=SASL_PLAINTEXT://:1", listeners, "", "");
}

#[test]
fn the_advice_for_a_lost_file_keeps_the_records_and_the_logins() {
    let mut metadata = cluster();
    let file = "log.retention.hours=-1 offsets.retention.minutes=99999 listeners=SASL_SSL://:1";
    let (values, is_new) = (start(FIRST, file, |it| it.values()), false);
    let noted = Command::NoteSafeguards(FIRST, Safeguards { values, is_new });
    metadata.apply(&noted).expect("it is valid");

    let refusal = start(FIRST, "", |it| it.check(&metadata, is_new)).expect_err("it is refused");

    let advice = "If they are lost, write new files with `thalweg secure init`, and set \
        log.retention.ms=-1, and set offsets.retention.minutes=99999. Only to accept";
    assert!(refusal.contains(advice), "{refusal}");
}
