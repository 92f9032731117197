//! Tests of the server's parts that need no broker. `tests/console.rs` has the others.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Request};

use thalweg_base::ShardId;
use thalweg_base::random::Random;
use thalweg_runtime::real::Stats;

use super::listener::{Handler, Limits, Peer, accept_loop};
use super::response::{self, Response, TEXT};
use super::sessions::{self, Sessions};
use super::throttle::{self, Throttle};
use super::{Endpoint, gate, guards, target};
use crate::api::Method;

const LONG: Duration = Duration::from_secs(60);

/// Answers `/slow` after `SLOW`, during which it is busy, and all else at once.
struct Echo;
const SLOW: Duration = Duration::from_millis(1_500);

impl Handler for Echo {
    async fn respond(self: Arc<Self>, request: Request<Incoming>, peer: Arc<Peer>) -> Response {
        if request.uri().path() == "/slow" {
            peer.busy(tokio::time::sleep(SLOW)).await;
        }
        response::new(200, TEXT, "ok\n")
    }
}

fn free_socket() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").expect("a free port")
}

/// Starts a server with these limits, which runs until the process exits.
fn server(connections_max: usize, idle_timeout: Duration) -> SocketAddr {
    let (socket, tls) = (free_socket(), None);
    let address = socket.local_addr().expect("it is bound");
    let limits = Limits {
        connections_max,
        scarce_connections_max: connections_max,
        idle_timeout,
        keeps_alive: false,
    };
    let server = accept_loop(Endpoint { socket, tls }, limits, Arc::new(Echo));
    crate::spawn_server("test", server).expect("it serves");
    address
}

fn connect(at: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(at).expect("it listens");
    stream.set_read_timeout(Some(LONG / 2)).expect("a timeout");
    stream
}

fn send(at: SocketAddr, line: &str) -> String {
    send_with(at, line, "Host: localhost\r\n")
}

fn send_with(at: SocketAddr, line: &str, headers: &str) -> String {
    let mut stream = connect(at);
    let request = format!("{line} HTTP/1.1\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).expect("it is read");
    let mut response = String::new();
    (stream.read_to_string(&mut response)).expect("one answer, and the end");
    response
}

#[test]
fn the_pages_of_metrics_are_read_only_and_unknown_paths_return_404() {
    let at = crate::serve(free_socket(), Arc::new(Stats::new([ShardId(0)]))).expect("it serves");
    let status = |line| send(at, line)[9..12].to_owned();

    assert_eq!(status("GET /livez"), "200");
    assert_eq!(status("HEAD /metrics"), "200");
    assert_eq!(status("GET /readyz"), "503");
    assert_eq!(status("POST /livez"), "405");
    assert_eq!(status("GET /livez/"), "404");
}

#[test]
fn on_loopback_a_foreign_host_gets_health_checks_but_no_names() {
    let at = crate::serve(free_socket(), Arc::new(Stats::new([ShardId(0)]))).expect("it serves");
    let status = |line, headers| send_with(at, line, headers)[9..12].to_owned();
    let foreign = "Host: foreign.example:9644\r\n";

    assert_eq!(status("GET /metrics", foreign), "403");
    assert_eq!(status("GET /slowest", foreign), "403");
    assert_eq!(status("GET /livez", foreign), status("GET /livez", ""));
    assert_eq!(status("GET /readyz", foreign), "503");
    assert_eq!(status("GET /metrics", "Host: 10.0.0.7:9644\r\n"), "200");
    assert_eq!(status("GET /metrics", ""), "200");
}

#[test]
fn an_idle_connection_is_closed_after_the_timeout() {
    let mut silent = connect(server(8, Duration::from_millis(20)));

    assert_eq!(silent.read(&mut [0]).expect("the end"), 0);
}

#[test]
fn a_connection_that_waits_for_the_server_is_not_idle() {
    let response = send(server(8, SLOW * 2 / 3), "GET /slow");

    assert!(response.ends_with("\r\n\r\nok\n"), "{response}");
}

#[test]
fn one_connection_too_many_closes_the_oldest_and_is_answered() {
    let at = server(1, LONG);
    let mut oldest = connect(at);

    let response = send(at, "GET /");

    assert!(response.ends_with("\r\n\r\nok\n"), "{response}");
    assert_eq!(oldest.read(&mut [0]).expect("the end"), 0);
}

#[test]
fn a_session_ends_when_it_is_unused_or_old() {
    let (start, key) = (Instant::now(), vec![1]);
    let table = || {
        let mut table = Sessions::new();
        table.insert(key.clone(), "a", (), start);
        table
    };
    let (mut used, step) = (table(), sessions::IDLE_TIMEOUT / 2);

    let steps = (1..1_000).take_while(|it| used.get(&key, start + step * *it).is_some());

    assert_eq!(step * (steps.count() as u32 + 1), sessions::LIFETIME);
    assert_eq!(table().get(&key, start + sessions::IDLE_TIMEOUT), None);
}

#[test]
fn the_logins_of_one_user_end_only_its_own_sessions_and_the_table_is_bounded() {
    let (start, mut table) = (Instant::now(), Sessions::new());
    let key = |number: usize| number.to_le_bytes().to_vec();
    let at = |number: usize| start + Duration::from_millis(number as u64);
    let count = 2 * sessions::SESSIONS_MAX;
    let live = |table: &mut Sessions<()>| {
        let keys = (0..count).filter(|it| table.get(&key(*it), at(*it)).is_some());
        keys.collect::<Vec<_>>()
    };

    table.insert(key(0), "other", (), start);
    (1..count).for_each(|it| table.insert(key(it), "greedy", (), at(it)));
    let after_one_user = live(&mut table);
    (0..count).for_each(|it| table.insert(key(it), &it.to_string(), (), at(count + it)));

    assert_eq!(after_one_user.len(), 1 + sessions::USER_SESSIONS_MAX);
    assert_eq!(after_one_user[0], 0);
    assert_eq!(live(&mut table).len(), sessions::SESSIONS_MAX);
}

#[test]
fn failed_logins_delay_only_that_user_at_that_address_despite_a_flood_of_names() {
    let (now, mut failures) = (Instant::now(), Throttle::default());
    let attempt = |host: u8, user: &str| (IpAddr::from([127, 0, 0, host]), user.to_owned());
    let mut waits = Vec::new();

    for _ in 0..throttle::FREE_FAILURES + 7 {
        failures.failed(attempt(1, "admin"), now);
        waits.push((failures.wait(&attempt(1, "admin"), now)).map_or(0, |it| it.as_secs()));
    }
    for name in 0..throttle::ENTRIES_MAX + 10 {
        failures.failed(attempt(1, &name.to_string()), now + Duration::from_secs(1));
    }

    assert_eq!(waits, [0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60]);
    assert!(failures.wait(&attempt(1, "admin"), now).is_some());
    assert_eq!(failures.wait(&attempt(2, "admin"), now), None);
    assert_eq!(failures.wait(&attempt(1, "alice"), now), None);
    let later = now + throttle::BACKOFF_MAX;
    assert_eq!(failures.wait(&attempt(1, "admin"), later), None);
}

/// Joins up to six random `pieces`.
fn random_text(random: &mut Random, pieces: &[&str]) -> String {
    let count = random.below(7);
    (0..count)
        .map(|_| pieces[random.below(pieces.len() as u64) as usize])
        .collect()
}

#[test]
fn any_text_survives_encoding_and_no_target_panics() {
    let pieces = [
        "%", "%2", "%2F", "%ff", "%C3", "%A9", "%00", "%+1", "+", "&", "=", "/", "a", "é", " ",
    ];
    let mut random = Random::for_fuzz("targets");
    for _ in 0..20_000 {
        let text = random_text(&mut random, &pieces);
        let encoded: String = text.bytes().map(|it| format!("%{it:02X}")).collect();

        assert_eq!(target::segments(&encoded), Ok(vec![text.clone()]));
        assert_eq!(
            target::parameters(&format!("k={encoded}")).unwrap()["k"],
            text
        );
        let errors = [
            target::segments(&text).err(),
            target::parameters(&text).err(),
        ];
        assert!(errors.iter().flatten().all(|it| it.status == 400), "{text}");
        assert!(!text.contains("%ff") || errors[0].is_some(), "{text}");
    }
}

#[test]
fn no_header_with_a_foreign_name_passes_and_none_panics() {
    let pieces = [
        "localhost",
        "127.0.0.1",
        "[::1]",
        "kafka.example",
        "foreign",
        "http://",
        "https://",
        ":",
        ":80",
        ".",
        "@",
        "/",
        "#",
        "[",
        "]",
        " ",
        ",",
        "é",
        "=",
    ];
    let names = ["kafka.example".to_owned()];
    let (mut random, mut passed) = (Random::for_fuzz("headers"), [0; 2]);
    for _ in 0..20_000 {
        let text = random_text(&mut random, &pieces);
        let headers = |name: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("host", HeaderValue::from_static("localhost"));
            let value = HeaderValue::from_bytes(text.as_bytes());
            headers.insert(name, value.expect("no control"));
            headers
        };

        if guards::check_host(&headers("host"), &names).is_ok() {
            passed[0] += 1;
            assert!(
                pieces[..4].contains(&text.trim_end_matches(":80")),
                "{text}"
            );
        }
        if guards::check_origin(&headers("origin"), Method::Post).is_ok() {
            passed[1] += 1;
            assert!(["http://localhost", "https://localhost"].contains(&&*text));
        }
        assert!(guards::check_origin(&headers("sec-fetch-site"), Method::Get).is_err());
        assert!(guards::check_content_type(&headers("content-type")).is_err());
        drop(gate::basic(&text));
    }
    assert!(passed[0] > 0 && passed[1] > 0, "{passed:?}");
}
