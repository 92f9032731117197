use std::net::TcpListener;

use super::*;

#[test]
fn an_error_has_the_brokers_words_and_what_to_do_next() {
    let code = ErrorCode::UnknownTopicOrPartition as i16;

    let bare = check(code, None, "absent").expect_err("it is one");
    let told = check(code, Some("no such topic"), "absent").expect_err("it is one");
    let other = check(-1, None, "absent").expect_err("it is one");

    let head = "absent: UNKNOWN_TOPIC_OR_PARTITION (3): ";
    let next = "`thalweg topic list` shows the topics that are there, `thalweg topic create \
                NAME` makes one";
    assert_eq!(bare.message, format!("{head}{next}"));
    assert_eq!(told.message, format!("{head}no such topic; {next}"));
    assert_eq!(other.message, "absent: UNKNOWN_SERVER_ERROR (-1)");
    assert!(check(0, None, "absent").is_ok());
}

#[test]
fn a_name_that_no_topic_can_have_is_shown_in_quotes() {
    assert_eq!(shown("a.b_c-1"), "a.b_c-1");
    assert_eq!(shown("orders "), "'orders '");
    assert_eq!(shown("a\u{1b}[31m"), "'a\\u{1b}[31m'");
    assert_eq!(shown(""), "''");
}

#[test]
fn only_what_passes_by_itself_invites_to_try_again() {
    let code = |error: ErrorCode| check(error.code(), None, "t").expect_err("it is one").code;
    let again = Failure::try_again("").code;
    let failed = Failure::failed("").code;

    for passing in [
        ErrorCode::RequestTimedOut,
        ErrorCode::LeaderNotAvailable,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::NotEnoughReplicas,
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::ThrottlingQuotaExceeded,
    ] {
        assert_eq!(code(passing), again, "{passing:?}");
    }
    for lasting in [
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::KafkaStorageError,
        ErrorCode::TopicAlreadyExists,
        ErrorCode::UnknownServerError,
    ] {
        assert_eq!(code(lasting), failed, "{lasting:?}");
    }
}

#[test]
fn a_broker_that_is_not_there_or_goes_away_invites_to_try_again() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address").to_string();
    let closer = std::thread::spawn(move || drop(listener.accept()));

    let gone = Client::connect(&address).expect_err("it is closed");
    closer.join().expect("it only accepts");
    let absent = Client::connect(&address).expect_err("nobody listens");
    let lost = |is_broker, kind: ErrorKind| lost(&address, is_broker, REPLY_WAIT, &kind.into());
    let silent = lost(false, ErrorKind::WouldBlock);
    let stopped = lost(true, ErrorKind::UnexpectedEof);
    let peer_port = lost(false, ErrorKind::UnexpectedEof);

    let again = Failure::try_again("").code;
    for (failure, words) in [
        (gone, "is a Kafka-protocol broker listening there?"),
        (absent, "start one with 'thalweg serve'"),
        (peer_port, "A port of --peers"),
        (silent, "within 60 s"),
        (stopped, "it has stopped or starts anew"),
    ] {
        assert_eq!(failure.code, again, "{}", failure.message);
        assert!(failure.message.contains(words), "{}", failure.message);
    }
}

#[test]
fn a_connection_that_the_broker_has_closed_is_known_before_it_is_used() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address");
    let stream = TcpStream::connect(address).expect("it listens");
    let (theirs, _) = listener.accept().expect("it was called");
    let client = Client {
        stream,
        address: address.to_string(),
        versions: ApiVersionsResponse::default(),
        correlation_id: 0,
    };
    assert!(client.is_open());

    drop(theirs);

    let limit = std::time::Instant::now() + CONNECT_WAIT;
    while client.is_open() {
        assert!(std::time::Instant::now() < limit, "it was closed");
        std::thread::yield_now();
    }
}

/// What comes of a peer whose answer to the first request is `answer`, and which then hangs up.
fn answered(answer: &'static [u8]) -> Failure {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address").to_string();
    let peer = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("it was called");
        read_request(&mut stream);
        stream.write_all(answer).expect("it listens");
    });
    let failure = Client::connect(&address).expect_err("it is no broker");
    peer.join().expect("it only answers");
    failure
}

#[test]
fn an_answer_that_ends_early_is_a_lost_connection() {
    let failure = answered(&[0, 0, 0, 100, 0, 0, 0, 1, 0, 0]);

    assert!(failure.may_pass(), "{}", failure.message);
}

#[test]
fn an_answer_to_another_request_is_not_taken_for_ours() {
    let failure = answered(&[0, 0, 0, 6, 0, 0, 0, 9, 0, 0]);

    let told = "does not speak Kafka";
    assert!(failure.message.contains(told), "{}", failure.message);
}

/// A broker that answers one greeting.
fn greeter() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("its address").to_string();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("it was called");
        read_request(&mut stream);
        // ApiVersions 3 to request 1: no error, no requests, no throttle, no tags.
        let answer = [0, 0, 0, 12, 0, 0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0];
        stream.write_all(&answer).expect("it listens");
    });
    address
}

fn read_request(stream: &mut TcpStream) {
    let mut length = [0; 4];
    stream.read_exact(&mut length).expect("a request");
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut request).expect("all of it");
}

/// `ask` gets a frozen server and a good one, and must be done before it has given up the first.
fn check_passes_over(ask: impl Fn(&str, &str)) {
    let frozen = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let first = frozen.local_addr().expect("its address");
    let second = greeter();

    ask(&format!("{first},{second}"), &second);

    let (mut stream, _) = frozen.accept().expect("it was called");
    read_request(&mut stream);
    stream.set_nonblocking(true).expect("it is ours");
    let more = stream.read(&mut [0]).map_err(|error| error.kind());
    assert_eq!(more, Err(ErrorKind::WouldBlock), "it was waited out");
}

#[test]
fn a_server_that_takes_the_connection_and_is_silent_is_not_waited_out() {
    check_passes_over(|servers, good| {
        let client = Client::connect(servers).expect("the second answers");
        assert_eq!(client.address, good);
    });
    check_passes_over(|servers, _| assert!(Client::awaited(servers).is_none()));
}
