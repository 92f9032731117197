use super::*;
use crate::BrokerKey;

fn resolved(values: &[(&str, &str)]) -> Result<Vec<String>, String> {
    let mut broker = BrokerConfig::default();
    for (name, value) in values {
        let key = BrokerKey::find(name).expect("a key");
        broker.set(key, value).expect("a value");
    }
    let shown = |at: &HostPort| format!("{} {}", at.host, at.port);
    let found = static_listeners(&broker).map_err(|error| error.message)?;
    let found = found.iter().map(|one| match &one.advertised {
        Some(advertised) => format!("{} as {}", shown(&one.at), shown(advertised)),
        None => shown(&one.at),
    });
    Ok(found.collect())
}

#[test]
fn client_listeners_are_paired_with_their_advertised_addresses() {
    let check = |values: &[(&str, &str)], expected: &[&str]| {
        let expected = expected.iter().map(|&one| one.to_owned()).collect();
        assert_eq!(resolved(values), Ok(expected), "{values:?}");
    };

    check(&[], &["localhost 9092"]);
    check(&[(LISTENERS, "PLAINTEXT://:9094")], &["0.0.0.0 9094"]);
    check(&[(LISTENERS, "[::1]:7")], &["::1 7"]);
    check(
        &[(LISTENERS, "SSL://h:7"), (ADVERTISED, "a:8")],
        &["h 7 as a 8"],
    );
    check(
        &[(LISTENERS, "out://h:7"), (ADVERTISED, "told:8"), NAMES],
        &["h 7 as told 8"],
    );
    // This combination arises when a flag overrides the config file.
    check(
        &[(LISTENERS, "h:7"), (ADVERTISED, "OUT://told:8"), NAMES],
        &["h 7 as told 8"],
    );
    check(
        &[
            (LISTENERS, "INSIDE://:19092,Out://:9092,CONTROLLER://:9093"),
            (ADVERTISED, "OUT://localhost:9092,INSIDE://broker:19092"),
            ("controller.listener.names", "CONTROLLER"),
            NAMES,
        ],
        &[
            "0.0.0.0 19092 as broker 19092",
            "0.0.0.0 9092 as localhost 9092",
        ],
    );
    check(
        &[
            (LISTENERS, "INSIDE://:19092,OUT://:9092"),
            (ADVERTISED, "OUT://o:1"),
            NAMES,
        ],
        &["0.0.0.0 19092", "0.0.0.0 9092 as o 1"],
    );
}

const NAMES: (&str, &str) = (
    MAP,
    "CONTROLLER:PLAINTEXT, inside:PLAINTEXT,OUT:plaintext,SAFE:SASL_SSL",
);

#[test]
fn invalid_listeners_are_rejected_with_a_suggested_fix() {
    let check = |values: &[(&str, &str)], message: &str| {
        let refusal = resolved(values).expect_err("a refusal");
        assert!(refusal.contains(message), "{refusal}");
    };

    check(
        &[(LISTENERS, "A://:1"), (MAP, "A:TLS")],
        "no known security",
    );
    check(&[(LISTENERS, "MINE://:9093"), NAMES], "add MINE:PLAINTEXT");
    check(&[(LISTENERS, "a:1,b:2")], "give each a name");
    check(&[(LISTENERS, " , ")], "names no listener");
    let nameless = (LISTENERS, "h:1");
    check(
        &[nameless, (ADVERTISED, "SSL://a:9093")],
        "which is PLAINTEXT; write that as SSL://h:1",
    );
    for nowhere in ["0.0.0.0:9092", "PLAINTEXT://:9092", "[::]:9092"] {
        check(&[(ADVERTISED, nowhere)], "can connect to");
    }
    check(
        &[
            (LISTENERS, "OUT://a:1"),
            (ADVERTISED, "INSIDE://a:1"),
            NAMES,
        ],
        "INSIDE://a:1 names an unknown listener: listeners has OUT",
    );
    let two = (LISTENERS, "OUT://a:1,INSIDE://a:2");
    check(
        &[two, (ADVERTISED, "told:1"), NAMES],
        "told:1 needs a name, NAME://HOST:PORT; the listeners are OUT and INSIDE",
    );
    check(
        &[two, (ADVERTISED, "OUTSDE://h:1"), NAMES],
        "OUTSDE://h:1 names an unknown listener",
    );
}

/// Validates a dynamic change on top of the static config `file`. Returns "may" or the error.
fn change(file: &[(&str, &str)], before: &[(&str, &str)], after: &[(&str, &str)]) -> String {
    let mut fixed = BrokerConfig::default();
    for (name, value) in file {
        let key = BrokerKey::find(name).expect("a key");
        fixed.set(key, value).expect("a value");
    }
    let set = |values: &[(&str, &str)]| {
        let values = values.iter();
        let named = values.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        named.collect::<thalweg_log::Overrides>()
    };
    let (before, after, nothing) = (set(before), set(after), set(&[]));
    let in_force = |per_broker| InForce {
        own: per_broker,
        cluster: &nothing,
        fixed: &fixed,
    };
    let ports = if fixed.given("listener.layout").is_some() {
        3
    } else {
        1
    };
    let checked = check_change(in_force(&before), in_force(&after), ports);
    checked.map_or_else(|error| error.message, |()| "may".to_owned())
}

const FILE: &[(&str, &str)] = &[
    (LISTENERS, "OUT://o:1,INSIDE://i:2"),
    (ADVERTISED, "INSIDE://told:8"),
    NAMES,
];

#[test]
fn all_but_the_first_static_listener_can_change_dynamically() {
    let check = |before: &str, after: &str| {
        let message = change(FILE, &[(LISTENERS, before)], &[(LISTENERS, after)]);
        assert_eq!(message, "may", "{before} -> {after}");
    };

    check("OUT://o:1,INSIDE://i:2", "OUT://o:1");
    check("OUT://o:1", "PLAINTEXT://:9092, out://o:1");
    check("OUT://o:1,PLAINTEXT://:9092", "OUT://o:1,PLAINTEXT://:9093");
    check("OUT://o:1", "OUT://o:1,INSIDE://o:0,PLAINTEXT://o:0");
    check(
        "OUT://o:1",
        "OUT://o:1,INSIDE://[::1]:5,PLAINTEXT://0.0.0.0:5",
    );
}

#[test]
fn invalid_dynamic_changes_are_rejected_with_a_suggested_fix() {
    let check = |after: &[(&str, &str)], part: &str| {
        let message = change(FILE, &[], after);
        assert!(message.contains(part), "{after:?}: {message}");
    };

    check(
        &[(LISTENERS, "INSIDE://i:2")],
        "OUT://o:1 is the broker's first",
    );
    check(
        &[(LISTENERS, "OUT://o:7,INSIDE://i:2")],
        "cannot be changed while it runs",
    );
    check(&[(LISTENERS, "OUT://o:1,OUT://o:2")], "two listeners OUT");
    check(&[(LISTENERS, "OUT://o:1,NEW://o:2")], "add NEW:PLAINTEXT");
    check(
        &[(LISTENERS, "OUT://o:1,SAFE://o:2")],
        "only PLAINTEXT listeners can be added",
    );
    check(&[(LISTENERS, "OUT://o:1,PLAINTEXT://o")], "HOST:PORT");
    check(&[(LISTENERS, "OUT://o:1,PLAINTEXT://o:1")], "share a port");
    check(&[(LISTENERS, "OUT://o:1,PLAINTEXT://:1")], "share a port");
    check(
        &[(LISTENERS, "OUT://o:1,PLAINTEXT://i:2")],
        "INSIDE://i:2 uses the port of PLAINTEXT://i:2",
    );
    check(&[(MAP, "OUT:PLAINTEXT")], "add INSIDE:PLAINTEXT");
    check(
        &[(MAP, "OUT:PLAINTEXT,INSIDE:SSL")],
        "INSIDE is PLAINTEXT and cannot become SSL",
    );
    check(
        &[(MAP, "OUT:PLAINTEXT,INSIDE:OPEN")],
        "INSIDE:OPEN is not a pair",
    );
    check(&[(MAP, "OUT:PLAINTEXT,INSIDE")], "INSIDE is not a pair");
}

#[test]
fn a_dynamic_change_never_gives_a_listener_another_protocol_than_the_static_config() {
    let file = [(LISTENERS, "SASL_SSL://o:1,SAFE://o:2"), NAMES];
    let check = |after: &[(&str, &str)], part: &str| {
        let message = change(&file, &[(LISTENERS, "SASL_SSL://o:1")], after);
        assert!(message.contains(part), "{after:?}: {message}");
    };

    check(&[(LISTENERS, "SASL_SSL://o:1,SAFE://o:3,OUT://o:4")], "may");
    check(&[(MAP, "SAFE:PLAINTEXT")], "cannot become PLAINTEXT");
    check(&[(MAP, "SAFE:SASL_SSL,SASL_SSL:SSL")], "cannot become SSL");
    check(&[(LISTENERS, "SASL_SSL://o:1,SSL://o:3")], "needs SSL");
    check(&[(LISTENERS, "PLAINTEXT://o:1")], "must stay in the list");
}

#[test]
fn the_ports_layout_reserves_a_port_range_per_listener() {
    let file = [
        (LISTENERS, "OUT://o:10"),
        ("listener.layout", "ports"),
        NAMES,
    ];
    let check = |after: &str, part: &str| {
        let message = change(&file, &[], &[(LISTENERS, after)]);
        assert!(message.contains(part), "{after}: {message}");
    };

    check("OUT://o:10,INSIDE://o:13", "may");
    check("OUT://o:10,INSIDE://o:12", "takes 3 in a row");
    check("OUT://o:10,INSIDE://o:65533", "may");
    check("OUT://o:10,INSIDE://o:65534", "the highest port is 65535");
}

#[test]
fn an_advertised_address_follows_its_listener_by_name() {
    let advertised = |list: &str| {
        let mut fixed = BrokerConfig::default();
        for (name, value) in FILE {
            let key = BrokerKey::find(name).expect("a key");
            fixed.set(key, value).expect("a value");
        }
        let per_broker = thalweg_log::Overrides::from([(LISTENERS.to_owned(), list.to_owned())]);
        let running = InForce {
            own: &per_broker,
            ..InForce::fixed(&fixed)
        };
        let found = dynamic_listeners(running).expect("a list").into_iter();
        let advertised = found.map(|one| one.advertised.map(|advertised| advertised.host));
        advertised.collect::<Vec<_>>()
    };

    let host = Some("told".to_owned());
    assert_eq!(advertised("OUT://o:1,INSIDE://new:5"), [None, host]);
    assert_eq!(advertised("OUT://o:1"), [None]);
}
