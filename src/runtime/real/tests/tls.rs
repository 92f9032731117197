//! TLS over real sockets. `all_of_this_holds_without_io_uring` repeats it on the other driver.

// rustls has deprecated its ring provider. "Dependencies" in contributing.md says why we use it.
#![allow(deprecated)]

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, RwLock};

use bytes::Bytes;
use rustls::crypto::ring::default_provider;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};
use rustls::{StreamOwned, SupportedProtocolVersion};

use super::net::{Process, TIMEOUT, within};
use crate::block::BlockPool;
use crate::event::{Actions, ConnectionId, Dial, DialTicket, Event, Receive, Send};
use crate::tls::{Secure, Secured, TlsFailure, TlsProfile, TlsProvider};
use thalweg_base::{ByteCount, ShardId};

type Client = StreamOwned<ClientConnection, TcpStream>;

/// A server's certificate. Each use is recorded, and waits while a test holds `gate`.
#[derive(Debug)]
struct Certificate {
    key: Arc<CertifiedKey>,
    gate: RwLock<()>,
    threads: Mutex<Vec<String>>,
}

impl Certificate {
    fn new() -> Arc<Self> {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("made");
        let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
        let key = rustls::crypto::ring::sign::any_supported_type(&key).expect("a P-256 key");
        Arc::new(Self {
            key: Arc::new(CertifiedKey::new(vec![made.cert.der().clone()], key)),
            gate: RwLock::default(),
            threads: Mutex::default(),
        })
    }

    fn server(self: &Arc<Self>) -> Arc<Provider> {
        let config = ServerConfig::builder_with_provider(default_provider().into());
        let config = config.with_safe_default_protocol_versions();
        let config = config.expect("valid").with_no_client_auth();
        let config = config.with_cert_resolver(self.clone());
        Arc::new(Provider::Server(Arc::new(config)))
    }

    fn client(&self, version: &'static SupportedProtocolVersion) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.key.cert[0].clone()).expect("a root");
        let config = ClientConfig::builder_with_provider(default_provider().into());
        let config = config.with_protocol_versions(&[version]).expect("valid");
        Arc::new(config.with_root_certificates(roots).with_no_client_auth())
    }

    fn threads(&self) -> Vec<String> {
        self.threads.lock().expect("no panic").clone()
    }
}

impl ResolvesServerCert for Certificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = std::thread::current().name()?.to_owned();
        self.threads.lock().ok()?.push(name);
        let _passed = self.gate.read();
        Some(self.key.clone())
    }
}

#[derive(Debug)]
enum Provider {
    Server(Arc<ServerConfig>),
    Client(Arc<ClientConfig>),
}

impl TlsProvider for Provider {
    fn start(&self) -> Result<rustls::Connection, String> {
        Ok(match self {
            Self::Server(config) => ServerConnection::new(config.clone()).expect("valid").into(),
            Self::Client(config) => client_session(config).into(),
        })
    }

    fn subject(&self, _: &[u8]) -> Option<String> {
        Some("CN=localhost".to_owned())
    }

    fn explain(&self, error: &rustls::Error) -> String {
        error.to_string()
    }
}

fn client_session(config: &Arc<ClientConfig>) -> ClientConnection {
    let name = ServerName::try_from("localhost").expect("a name");
    ClientConnection::new(config.clone(), name).expect("valid")
}

/// What a test's state machine reports.
#[derive(Debug, PartialEq)]
enum Seen {
    Secured(Result<Secured, TlsFailure>),
    Eof,
    Closed,
}

/// A process that secures its connections, and leaves the other events to a test's closure.
struct Server {
    process: Process,
    certificate: Arc<Certificate>,
    seen: Receiver<Seen>,
}

impl Server {
    fn start<F>(mut handle: F) -> Self
    where
        F: FnMut(Event<()>, &mut Actions<()>) + Clone + std::marker::Send + Sync + 'static,
    {
        let certificate = Certificate::new();
        let profile = TlsProfile::for_clients(certificate.server());
        let (report, seen) = channel();
        let process = Process::start(1, move |_: ShardId, event, actions: &mut Actions<()>| {
            match &event {
                Event::Started => actions.listen = true,
                Event::Stop => actions.stopped = Some(0),
                Event::Accepted { connection, .. } => secure(*connection, &profile, actions),
                Event::Secured { outcome, .. } => drop(report.send(Seen::Secured(outcome.clone()))),
                Event::Received { count: 0, .. } => drop(report.send(Seen::Eof)),
                Event::Closed { .. } => drop(report.send(Seen::Closed)),
                _ => {}
            }
            handle(event, actions);
        });
        Self {
            process,
            certificate,
            seen,
        }
    }

    fn connect(&self, version: &'static SupportedProtocolVersion) -> Client {
        let session = client_session(&self.certificate.client(version));
        StreamOwned::new(session, self.process.connect())
    }

    /// Connects, and sends the ClientHello only.
    fn begin_handshake(&self) -> Client {
        let mut client = self.connect(&TLS13);
        client.conn.write_tls(&mut client.sock).expect("sent");
        client
    }

    fn next(&self) -> Seen {
        self.seen.recv_timeout(TIMEOUT).expect("an event")
    }

    fn stop(self) {
        assert_eq!(self.process.stop(), 0);
    }
}

fn secure(connection: ConnectionId, profile: &TlsProfile, actions: &mut Actions<()>) {
    let profile = profile.clone();
    actions.secure.push(Secure {
        connection,
        profile,
    });
}

fn send(connection: ConnectionId, bytes: Bytes, actions: &mut Actions<()>) {
    let pieces = vec![bytes];
    actions.send.push(Send { connection, pieces });
}

/// Receives at most `bytes`, into the end of a block.
fn receive(connection: ConnectionId, bytes: usize, actions: &mut Actions<()>) {
    let want = ByteCount(bytes as u64);
    let mut block = BlockPool::default().take(want);
    block.advance(block.capacity() - bytes);
    actions.receive.push(Receive {
        connection,
        into: Some(block),
        want,
    });
}

/// Returns a closure that echoes, in receives of at most `bytes`.
fn echo(bytes: usize) -> impl Fn(Event<()>, &mut Actions<()>) + Clone {
    move |event, actions| match event {
        Event::Secured {
            connection,
            outcome: Err(TlsFailure::Handshake(_)),
        }
        | Event::Received {
            connection,
            count: 0,
            ..
        } => actions.close.push((connection, false)),
        Event::Secured { connection, .. } | Event::Attached { connection } => {
            receive(connection, bytes, actions);
        }
        Event::Received {
            connection,
            block,
            count,
        } => {
            let received = block.share(block.filled() - count..block.filled());
            send(connection, received, actions);
            receive(connection, bytes, actions);
        }
        _ => {}
    }
}

fn pattern(bytes: usize) -> Vec<u8> {
    (0..bytes).map(|at| (at % 251) as u8).collect()
}

fn check_echo(stream: &mut (impl Read + Write), bytes: usize) {
    let (sent, mut received) = (pattern(bytes), vec![0; bytes]);
    stream.write_all(&sent).expect("sent");
    stream.read_exact(&mut received).expect("echoed");
    assert!(sent == received, "other bytes arrived than were sent");
}

#[test]
fn bytes_are_echoed_in_tiny_and_large_receives_with_both_tls_versions() {
    for (receive_bytes, bytes) in [(61, 40_000), (16 << 10, 200_000), (400_000, 1_000_003)] {
        let server = Server::start(echo(receive_bytes));
        for version in [&TLS12, &TLS13] {
            let mut client = server.connect(version);

            check_echo(&mut client, bytes);
            check_echo(&mut client, 1);
        }
        assert_eq!(server.certificate.threads(), ["logins-0"; 2]);
        server.stop();
    }
}

#[test]
fn a_handshake_and_data_may_arrive_byte_by_byte() {
    let server = Server::start(echo(100));
    let mut client = server.connect(&TLS13);
    client.sock.set_nodelay(true).expect("set");
    client.conn.writer().write_all(b"early").expect("buffered");

    while client.conn.is_handshaking() || client.conn.wants_write() {
        let mut bytes = Vec::new();
        if client.conn.write_tls(&mut bytes).expect("taken") == 0 {
            client.conn.read_tls(&mut client.sock).expect("received");
            client.conn.process_new_packets().expect("valid");
        }
        for byte in bytes {
            client.sock.write_all(&[byte]).expect("sent");
            std::thread::yield_now();
        }
    }

    let mut echoed = [0; 5];
    client.read_exact(&mut echoed).expect("echoed");
    assert_eq!(&echoed, b"early");
    server.stop();
}

#[test]
fn a_slow_reader_holds_back_sent_and_gets_every_byte_and_close_notify() {
    const PIECE: usize = 2_000_017;
    const SENDS: usize = 8;
    static SENT: AtomicUsize = AtomicUsize::new(0);
    let server = Server::start(|event, actions: &mut Actions<()>| match event {
        Event::Secured { connection, .. } => {
            for number in 0..SENDS {
                let bytes = Bytes::from(vec![number as u8; PIECE]);
                let pieces = vec![Bytes::new(), bytes.slice(..7), bytes.slice(7..)];
                actions.send.push(Send { connection, pieces });
                send(connection, Bytes::new(), actions);
            }
        }
        Event::Sent { connection } if SENT.fetch_add(1, Ordering::Relaxed) == 2 * SENDS - 1 => {
            receive(connection, 1, actions);
        }
        Event::Received { connection, .. } => actions.finish.push(connection),
        _ => {}
    });
    let mut client = server.connect(&TLS13);
    let socket = socket2::SockRef::from(&client.sock);
    socket.set_recv_buffer_size(128 << 10).expect("set");

    let mut piece = vec![0; PIECE];
    for number in 0..SENDS {
        client.read_exact(&mut piece).expect("it arrives");
        assert!(piece == vec![number as u8; PIECE], "bytes out of order");
        assert!(number > 0 || SENT.load(Ordering::Relaxed) < 2 * SENDS);
    }
    client.write_all(b"x").expect("sent");

    assert_eq!(client.read(&mut piece).expect("a close_notify"), 0);
    server.stop();
}

#[test]
fn bytes_that_remain_in_a_session_are_received_after_each_migration() {
    let server = Server::start(|event, actions: &mut Actions<()>| match event {
        Event::Received { connection, .. } => {
            echo(999)(event, actions);
            actions.receive.retain(|it| it.connection != connection);
        }
        Event::Sent { connection } => actions.detach.push(connection),
        Event::Detached { socket, .. } => actions.attach.push(socket),
        event => echo(999)(event, actions),
    });

    check_echo(&mut server.connect(&TLS13), 50_000);

    server.stop();
}

#[test]
fn eof_is_the_same_with_and_without_close_notify() {
    let server = Server::start(echo(100));
    for notifies in [false, true] {
        let mut client = server.connect(&TLS13);
        client.write_all(b"last").expect("sent");

        if notifies {
            client.conn.send_close_notify();
            client.flush().expect("sent");
        } else {
            client.sock.shutdown(Shutdown::Write).expect("sent");
        }

        let mut echoed = Vec::new();
        client.read_to_end(&mut echoed).expect("a close_notify");
        assert_eq!(echoed, b"last");
        assert!(matches!(server.next(), Seen::Secured(Ok(_))));
        assert_eq!([server.next(), server.next()], [Seen::Eof, Seen::Closed]);
    }
    server.stop();
}

#[test]
fn an_invalid_record_closes_its_connection_only() {
    let server = Server::start(echo(100));
    let [mut healthy, mut broken] = [0; 2].map(|_| server.connect(&TLS13));
    check_echo(&mut healthy, 1);
    check_echo(&mut broken, 1);

    let record = [&[0x17, 3, 3, 0, 32][..], &[7; 32]].concat();
    broken.sock.write_all(&record).expect("sent");

    let error = broken.read(&mut [0]).expect_err("an alert");
    assert!(error.to_string().contains("BadRecordMac"), "{error}");
    check_echo(&mut healthy, 1);
    server.stop();
}

#[test]
fn a_plaintext_client_loses_no_byte_and_gets_no_alert() {
    let server = Server::start(echo(100));

    check_echo(&mut server.process.connect(), 300);

    assert_eq!(server.next(), Seen::Secured(Err(TlsFailure::NotTls)));
    server.stop();
}

#[test]
fn a_failed_handshake_has_a_cause_but_a_health_check_only_closes() {
    let server = Server::start(echo(100));
    let check_failure = |expected: &str| {
        let Seen::Secured(Err(TlsFailure::Handshake(cause))) = server.next() else {
            panic!("no failure with {expected}");
        };
        assert!(cause.contains(expected), "{cause}");
        assert_eq!(server.next(), Seen::Closed);
    };

    drop(server.process.connect());
    assert_eq!(server.next(), Seen::Closed);

    let mut invalid = server.process.connect();
    let empty_client_hello = [0x16, 3, 1, 0, 4, 1, 0, 0, 0];
    invalid.write_all(&empty_client_hello).expect("sent");
    let mut alert = Vec::new();
    invalid.read_to_end(&mut alert).expect("an alert");
    assert_eq!(alert.first(), Some(&0x15));
    check_failure("corrupt message");

    let mut distrustful = server.connect(&TLS13);
    distrustful.conn = client_session(&Certificate::new().client(&TLS13));
    distrustful.write_all(b"x").expect_err("it is foreign");
    check_failure("alert");

    let leaving = server.begin_handshake();
    leaving.sock.shutdown(Shutdown::Write).expect("sent");
    check_failure("during the handshake");
    server.stop();
}

#[test]
fn handshakes_wait_for_a_busy_thread_without_delaying_the_core_and_may_be_closed() {
    const CLIENTS: usize = 60;
    let mut accepted = Vec::new();
    let server = Server::start(move |event, actions: &mut Actions<()>| match event {
        Event::Accepted { connection, .. } => accepted.push(connection),
        Event::Received { count: 2, .. } => {
            let closed = accepted.iter().skip(1).step_by(2);
            actions.close.extend(closed.map(|id| (*id, true)));
        }
        event => echo(100)(event, actions),
    });
    let mut first = server.connect(&TLS13);
    check_echo(&mut first, 1);
    assert!(matches!(server.next(), Seen::Secured(Ok(_))));
    let gate = server.certificate.gate.write().expect("no panic");
    let clients: Vec<Client> = (0..CLIENTS).map(|_| server.begin_handshake()).collect();
    let is_busy = || server.certificate.threads().len() == 2;
    within("busy", || is_busy().then_some(()));
    // Connections are accepted in order, so this one follows all the others.
    check_echo(&mut server.process.connect(), 1);
    assert_eq!(server.next(), Seen::Secured(Err(TlsFailure::NotTls)));

    first.write_all(b"go").expect("sent");
    let mut closed = 0;
    while closed < 1 + CLIENTS / 2 {
        closed += usize::from(server.next() == Seen::Closed);
    }
    drop(gate);

    for mut client in clients.into_iter().skip(1).step_by(2) {
        check_echo(&mut client, 1);
    }
    let signatures = server.certificate.threads().len();
    assert!(signatures < CLIENTS, "closed connections had their steps");
    server.stop();
}

#[test]
fn plaintext_precedes_an_in_band_handshake_whose_ends_share_one_exporter() {
    const GREETING: usize = 5_000_000;
    let certificate = Certificate::new();
    let accept = TlsProfile::for_peers(certificate.server());
    let dial = TlsProfile::for_peers(Arc::new(Provider::Client(certificate.client(&TLS13))));
    let (report, reports) = channel();
    let (mut is_dialled, mut unread) = (false, GREETING);
    let process = Process::start(1, move |_, event, actions: &mut Actions<()>| match event {
        Event::Started => actions.listen = true,
        // The test's connection only shows the port.
        Event::Accepted { local, .. } if !std::mem::replace(&mut is_dialled, true) => {
            let (ticket, host, port) = (DialTicket(0), local.ip().to_string(), local.port());
            actions.dial.push(Dial { ticket, host, port });
        }
        Event::Accepted { connection, .. } => {
            send(connection, vec![0; GREETING].into(), actions);
            secure(connection, &accept, actions);
        }
        Event::Dialled { outcome, .. } => receive(outcome.expect("it listens"), 1, actions),
        Event::Received {
            connection, count, ..
        } => {
            unread -= count;
            match unread {
                0 => secure(connection, &dial, actions),
                _ => receive(connection, 400_000, actions),
            }
        }
        Event::Secured { outcome, .. } => drop(report.send(outcome)),
        Event::Stop => actions.stopped = Some(0),
        _ => {}
    });

    let _connection = process.connect();

    let next = |_| reports.recv_timeout(TIMEOUT).expect("an event");
    let [client, server] = [0; 2].map(next).map(|it| it.expect("secured"));
    assert_eq!(client.subject.as_deref(), Some("CN=localhost"));
    assert_eq!(server.subject, None);
    assert!(client.exporter == server.exporter && client.exporter != [0; 32]);
    assert_eq!(certificate.threads(), ["errands-0"]);
    assert_eq!(process.stop(), 0);
}
