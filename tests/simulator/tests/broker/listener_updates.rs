//! Tests of adding and removing listeners at runtime.

use super::configs::{BROKER, DELETE, Edits, SET, TOPIC, edit_of};
use super::*;
pub use simulator::broker::listener_updates::*;
use thalweg_wire::ErrorCode;

const FIRST: &str = "PLAINTEXT://localhost:9092";
const WITH_EXTRA: &str = "PLAINTEXT://localhost:9092,EXTRA://h:9500";
const LIMIT: &str = "listener.name.extra.max.connections";

fn address(host: &str, port: i32) -> Option<(String, i32)> {
    Some((host.to_owned(), port))
}

const DONE: (i16, String) = (0, String::new());

#[test]
fn an_added_listener_is_open_on_every_shard_and_advertises_its_address() {
    let mut broker = Broker::start(3);
    broker.create_topic("t", 3);
    let before = broker.connect();
    assert!(broker.world.connect_at(9500).is_none());

    assert_eq!(broker.set_listeners(WITH_EXTRA), DONE);

    for socket in broker.connect_many(9500) {
        assert_eq!(broker.advertised(socket), address("h", 9500));
    }
    let socket = broker.connect_at(9500);
    for partition in 0..3 {
        assert_eq!(broker.produce(socket, "t", partition, b"v").error_code, 0);
    }
    assert_eq!(broker.advertised(before), address("localhost", 9092));
    assert_eq!(broker.values(before, "t", 2), [b"v".to_vec()]);
    assert_eq!(broker.listeners(), WITH_EXTRA);
}

#[test]
fn removing_a_listener_closes_only_its_connections() {
    let mut broker = Broker::start(3);
    let stays = broker.connect();
    assert_eq!(broker.set_listeners(WITH_EXTRA), DONE);
    let sockets = broker.connect_many(9500);
    let admin = broker.connect_at(9500);

    // A client that removes the listener it is connected to still gets the response.
    let edit = edit_of(BROKER, "1001", &[(LISTENERS, SET, Some(FIRST))]);
    assert_eq!(broker.call(admin, &edit, 1).responses[0].error_code, 0);

    assert!(broker.world.connect_at(9500).is_none());
    broker.advance(Span::seconds(3));
    for socket in sockets.into_iter().chain([admin]) {
        assert!(broker.is_closed(socket));
    }
    assert_eq!(broker.advertised(stays), address("localhost", 9092));
    assert_eq!(broker.listeners(), FIRST);
    // The listener's name and port can each be reused.
    let more = "PLAINTEXT://localhost:9092,EXTRA://h:9501,MORE://h:9500";
    assert_eq!(broker.set_listeners(more), DONE);
    for (port, advertised) in [(9501, 9501), (9500, 9500)] {
        let socket = broker.connect_at(port);
        assert_eq!(broker.advertised(socket), address("h", advertised));
    }
}

#[test]
fn in_flight_requests_of_a_removed_listener_get_a_grace_period() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    broker.set_listeners(WITH_EXTRA);
    let (short, long) = (broker.connect_at(9500), broker.connect_at(9500));
    broker.send(short, &fetch_of(&[("t", 0, 0)], 2_000, 1), 11);
    broker.send(long, &fetch_of(&[("t", 0, 0)], 30_000, 1), 11);
    broker.advance(Span::millis(100));

    assert_eq!(broker.set_listeners(FIRST), DONE);

    assert!(broker.frame_within(short, Span::seconds(3)).is_some());
    assert!(!broker.is_closed(long));
    broker.advance(Span::seconds(4));
    assert!(broker.is_closed(short));
    assert!(broker.is_closed(long));
}

#[test]
fn dynamic_listeners_survive_a_power_cut_and_revert_when_deleted() {
    let mut broker = Broker::start(3);
    assert_eq!(broker.set_listeners(WITH_EXTRA), DONE);
    for cores in [1, 3] {
        broker.world.crash(true);
        broker.boot(cores);

        for socket in broker.connect_many(9500) {
            assert_eq!(broker.advertised(socket), address("h", 9500));
        }
        let first = broker.connect();
        assert_eq!(broker.advertised(first), address("localhost", 9092));
    }

    let unset = [(LISTENERS, DELETE, None), (MAP, DELETE, None)];
    assert_eq!(broker.edit(BROKER, "1000", &unset), DONE);

    assert!(broker.world.connect_at(9500).is_none());
    assert_eq!(broker.listeners(), FIRST);
}

#[test]
fn a_port_in_use_at_restart_does_not_affect_the_other_listeners() {
    let mut broker = Broker::start(2);
    assert_eq!(
        broker.set_listeners(&format!("{WITH_EXTRA},MORE://h:9501")),
        DONE
    );
    broker.world.taken_ports.insert(9500);
    broker.world.crash(true);

    broker.boot(2);

    assert!(broker.world.connect_at(9500).is_none());
    let socket = broker.connect_at(9501);
    assert_eq!(broker.advertised(socket), address("h", 9501));
    // The listener is still configured, and the next change retries it.
    let (code, message) = broker.set_listeners(WITH_EXTRA);
    assert_eq!(code, ErrorCode::InvalidRequest.code(), "{message}");
    broker.world.taken_ports.clear();
    assert_eq!(broker.set_listeners(WITH_EXTRA), DONE);
    let socket = broker.connect_at(9500);
    assert_eq!(broker.advertised(socket), address("h", 9500));
}

const REFUSED: &[(&str, Edits<'_>, &str)] = &[
    (
        "1000",
        &[NAMES, (LISTENERS, SET, Some("EXTRA://h:9500"))],
        "is the broker's first static listener",
    ),
    (
        "1000",
        &[(LISTENERS, SET, Some("PLAINTEXT://localhost:9093"))],
        "cannot be changed while it runs",
    ),
    (
        "1000",
        &[(LISTENERS, SET, Some(WITH_EXTRA))],
        "add EXTRA:PLAINTEXT",
    ),
    (
        "1000",
        &[
            NAMES,
            (
                LISTENERS,
                SET,
                Some("PLAINTEXT://localhost:9092,EXTRA://h:9600"),
            ),
        ],
        "listeners: EXTRA: cannot listen on 127.0.0.1:9600",
    ),
    (
        "",
        &[NAMES, (LISTENERS, SET, Some(WITH_EXTRA))],
        "at default cluster level, broker id must be specified: Set(",
    ),
    (
        "1000",
        &[(LIMIT, SET, Some("5"))],
        "there is no listener extra, only plaintext",
    ),
];

#[test]
fn invalid_listener_changes_are_rejected_and_change_nothing() {
    let mut broker = Broker::start(2);
    broker.world.taken_ports.insert(9600);
    let stays = broker.connect();
    for (id, edits, part) in REFUSED {
        let (code, message) = broker.edit(BROKER, id, edits);

        assert_eq!(
            code,
            ErrorCode::InvalidRequest.code(),
            "{edits:?} {message}"
        );
        assert!(message.contains(part), "{edits:?} {message}");
        assert_eq!(broker.listeners(), FIRST);
        assert_eq!(broker.advertised(stays), address("localhost", 9092));
    }
    for port in [9500, 9600] {
        assert!(broker.world.connect_at(port).is_none());
    }
}

#[test]
fn a_port_in_use_does_not_fail_the_other_resources_of_the_request() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 1);
    broker.world.taken_ports.insert(9500);
    let socket = broker.connect();
    let mut request = edit_of(BROKER, "1000", &[NAMES, (LISTENERS, SET, Some(WITH_EXTRA))]);
    let of_topic = edit_of(TOPIC, "t", &[("retention.ms", SET, Some("7000"))]);
    request.resources.extend(of_topic.resources);

    let response = broker.call(socket, &request, 1);

    let codes: Vec<i16> = response
        .responses
        .iter()
        .map(|one| one.error_code)
        .collect();
    assert_eq!(codes, [ErrorCode::InvalidRequest.code(), 0]);
    let configs = broker.described(TOPIC, "t");
    let retention = configs
        .iter()
        .find(|one| one.name.as_str() == "retention.ms");
    assert_eq!(
        retention.expect("it is described").value,
        Some(text("7000"))
    );
}

#[test]
fn two_broker_ids_of_one_node_count_as_a_duplicate_resource() {
    let mut broker = Broker::start(2);
    let socket = broker.connect();
    let mut request = edit_of(BROKER, "1000", &[NAMES]);
    let other = edit_of(BROKER, "1001", &[(LISTENERS, SET, Some(WITH_EXTRA))]);
    request.resources.extend(other.resources);

    let response = broker.call(socket, &request, 1);

    let code = ErrorCode::InvalidRequest.code();
    assert!(response.responses.iter().all(|one| one.error_code == code));
    assert!(broker.world.connect_at(9500).is_none());
}

#[test]
fn validate_only_binds_nothing_and_a_limit_can_be_added_with_its_listener() {
    let mut broker = Broker::start(2);
    let socket = broker.connect();
    let edits: Edits<'_> = &[
        NAMES,
        (LISTENERS, SET, Some(WITH_EXTRA)),
        (LIMIT, SET, Some("1")),
    ];

    let dry_run = edit_of(BROKER, "1000", edits).with_validate_only(true);
    assert_eq!(broker.call(socket, &dry_run, 1).responses[0].error_code, 0);
    assert!(broker.world.connect_at(9500).is_none());
    assert_eq!(broker.listeners(), FIRST);

    assert_eq!(broker.edit(BROKER, "1000", edits), DONE);
    let (first, second) = (broker.connect_at(9500), broker.connect_at(9500));
    let served = [broker.advertised(first), broker.advertised(second)];
    assert_eq!(served, [address("h", 9500), None]);
}

#[test]
fn after_concurrent_changes_the_open_listeners_match_the_stored_config() {
    let mut broker = Broker::start(3);
    broker.set_listeners(FIRST);
    let admins: Vec<_> = (0..6).map(|_| broker.connect()).collect();
    let more = "PLAINTEXT://localhost:9092,MORE://h:9501";
    for (admin, listeners) in admins
        .iter()
        .zip([WITH_EXTRA, more, FIRST, more, WITH_EXTRA, FIRST])
    {
        let edit = edit_of(BROKER, "1000", &[(LISTENERS, SET, Some(listeners))]);
        broker.send(*admin, &edit, 1);
    }
    for admin in admins {
        let (_, response) = broker.reply::<IncrementalAlterConfigsRequest>(admin, 1);
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    }

    let kept = broker.listeners();

    for port in [9500, 9501] {
        let is_kept = kept.contains(&port.to_string());
        assert_eq!(broker.world.connect_at(port).is_some(), is_kept, "{kept}");
    }
}
