mod identities;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use super::*;
use crate::failures::{io_failure, shown};
use thalweg_wire::ErrorCode;

fn check(code: i16, message: Option<&str>, what: &str) -> Result<(), Failure> {
    Connector::plaintext().check(code, message, what)
}

#[test]
fn an_error_includes_the_broker_message_and_a_hint() {
    let code = ErrorCode::UnknownTopicOrPartition as i16;

    let bare = check(code, None, "absent").expect_err("an error code");
    let detailed = check(code, Some("no such topic"), "absent").expect_err("an error code");
    let other = check(-1, None, "absent").expect_err("an error code");

    let head = "absent: UNKNOWN_TOPIC_OR_PARTITION (3): ";
    let next =
        "`thalweg topic list` shows the existing topics, `thalweg topic create NAME` creates one";
    assert_eq!(bare.message, format!("{head}{next}"));
    assert_eq!(detailed.message, format!("{head}no such topic; {next}"));
    assert_eq!(other.message, "absent: UNKNOWN_SERVER_ERROR (-1)");
    assert!(check(0, None, "absent").is_ok());
}

#[test]
fn an_illegal_topic_name_is_quoted() {
    assert_eq!(shown("a.b_c-1"), "a.b_c-1");
    assert_eq!(shown("orders "), "'orders '");
    assert_eq!(shown("a\u{1b}[31m"), "'a\\u{1b}[31m'");
    assert_eq!(shown(""), "''");
}

#[test]
fn only_transient_errors_are_retriable() {
    let code = |error: ErrorCode| {
        check(error.code(), None, "t")
            .expect_err("an error code")
            .code
    };
    let again = Failure::try_again("").code;
    let failed = Failure::failed("").code;

    for transient in [
        ErrorCode::RequestTimedOut,
        ErrorCode::LeaderNotAvailable,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::NotEnoughReplicas,
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::ThrottlingQuotaExceeded,
    ] {
        assert_eq!(code(transient), again, "{transient:?}");
    }
    for permanent in [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::KafkaStorageError,
        ErrorCode::TopicAlreadyExists,
        ErrorCode::UnknownServerError,
    ] {
        assert_eq!(code(permanent), failed, "{permanent:?}");
    }
}

#[test]
fn an_unreachable_or_disconnecting_broker_is_a_retriable_failure() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address").to_string();
    let closer = std::thread::spawn(move || drop(listener.accept()));

    let gone = Connector::plaintext()
        .connect(&address)
        .expect_err("it is closed");
    closer.join().expect("it only accepts");
    let absent = Connector::plaintext()
        .connect(&address)
        .expect_err("nobody listens");
    let lost =
        |is_broker, kind: ErrorKind| io_failure(&address, is_broker, REQUEST_TIMEOUT, &kind.into());
    let silent = lost(false, ErrorKind::WouldBlock);
    let stopped = lost(true, ErrorKind::UnexpectedEof);
    let peer_port = lost(false, ErrorKind::UnexpectedEof);

    let again = Failure::try_again("").code;
    for (failure, expected) in [
        (gone, "is a Kafka-protocol broker listening there?"),
        (absent, "start one with 'thalweg serve'"),
        (peer_port, "A port of --peers"),
        (silent, "within 60 s"),
        (stopped, "it has stopped or is restarting"),
    ] {
        assert_eq!(failure.code, again, "{}", failure.message);
        assert!(failure.message.contains(expected), "{}", failure.message);
    }
}

#[test]
fn a_connection_closed_by_the_broker_is_detected_before_use() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address");
    let broker = std::thread::spawn(move || accept_handshake(&listener));
    let client = Connector::plaintext()
        .connect(&address.to_string())
        .expect("it listens");
    let theirs = broker.join().expect("it only responds");
    assert!(client.is_open());

    drop(theirs);

    let limit = std::time::Instant::now() + CONNECT_TIMEOUT;
    while client.is_open() {
        assert!(std::time::Instant::now() < limit, "it was closed");
        std::thread::yield_now();
    }
}

/// Returns the failure from connecting to a server that sends `response` and disconnects.
fn failure_for(response: &'static [u8]) -> Failure {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address").to_string();
    let peer = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("it was called");
        read_request(&mut stream);
        stream.write_all(response).expect("it listens");
    });
    let failure = Connector::plaintext()
        .connect(&address)
        .expect_err("it is no broker");
    peer.join().expect("it only answers");
    failure
}

#[test]
fn a_truncated_response_counts_as_a_lost_connection() {
    let failure = failure_for(&[0, 0, 0, 100, 0, 0, 0, 1, 0, 0]);

    assert!(failure.is_retriable(), "{}", failure.message);
}

#[test]
fn a_response_with_the_wrong_correlation_id_is_rejected() {
    let failure = failure_for(&[0, 0, 0, 6, 0, 0, 0, 9, 0, 0]);

    let expected = "does not speak Kafka";
    assert!(failure.message.contains(expected), "{}", failure.message);
}

/// Starts a stub broker that responds to one ApiVersions request. Returns its address.
fn start_stub() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address").to_string();
    std::thread::spawn(move || drop(accept_handshake(&listener)));
    address
}

/// Accepts one connection and responds to its ApiVersions request.
fn accept_handshake(listener: &TcpListener) -> TcpStream {
    let (mut stream, _) = listener.accept().expect("it was called");
    read_request(&mut stream);
    // ApiVersions v3, correlation id 1: no error, no API keys, no throttle, no tags.
    let answer = [0, 0, 0, 12, 0, 0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0];
    stream.write_all(&answer).expect("it listens");
    stream
}

fn read_request(stream: &mut TcpStream) {
    let mut length = [0; 4];
    stream.read_exact(&mut length).expect("a request");
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut request).expect("all of it");
}

/// Checks that `connect`, given a hung and a healthy server, returns before the first times out.
fn check_skips_hung_server(connect: impl Fn(&str, &str)) {
    let frozen = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let first = frozen.local_addr().expect("its address");
    let second = start_stub();

    connect(&format!("{first},{second}"), &second);

    let (mut stream, _) = frozen.accept().expect("it was called");
    read_request(&mut stream);
    stream.set_nonblocking(true).expect("it is ours");
    let more = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(
        more,
        Err(ErrorKind::WouldBlock),
        "the client waited for the timeout"
    );
}

#[test]
fn an_unresponsive_bootstrap_server_is_skipped_before_it_times_out() {
    check_skips_hung_server(|servers, good| {
        let client = Connector::plaintext()
            .connect(servers)
            .expect("the second answers");
        assert_eq!(client.address, good);
    });
    check_skips_hung_server(|servers, _| {
        assert!(Connector::plaintext().awaited(servers).is_none())
    });
}

#[test]
fn a_certificate_is_verified_for_the_name_that_was_resolved() {
    let connector = Connector::plaintext();
    let address = |port| SocketAddr::from(([127, 0, 0, 1], port));

    connector.remember_host_name(address(1), "broker.example:1");
    connector.remember_host_name(address(2), "[::1]:2");

    let names = [1, 2, 3].map(|port| connector.host_name(address(port)));
    assert_eq!(names, ["broker.example", "::1", "127.0.0.1"]);
}
