use std::net::TcpListener;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Duration;

use super::*;
use crate::ClientSecurity;
use thalweg_tls::authority::Authority;
use thalweg_tls::rustls::{ServerConnection, StreamOwned};
use thalweg_tls::{ClientAuth, TlsSettings};

/// More than the socket buffers of both directions hold.
const LARGE_BYTES: usize = 24 << 20;

/// Connects to a TLS server that echoes. The server starts to read when the sender is dropped.
fn connect_to_echo() -> (Stream, Sender<()>) {
    let authority = Authority::new("test");
    let issued = authority.issue("echo", &["localhost".to_owned()], Duration::from_hours(1));
    let lookup = |key: &str| match key {
        "security.protocol" => Some("SSL".to_owned()),
        "ssl.keystore.type" | "ssl.truststore.type" => Some("PEM".to_owned()),
        "ssl.keystore.key" => Some(issued.key_pem.clone()),
        "ssl.keystore.certificate.chain" => Some(issued.certificate_pem.clone()),
        "ssl.truststore.certificates" => Some(authority.certificate_pem()),
        _ => None,
    };
    let server = TlsSettings::read(&lookup).unwrap().server(ClientAuth::None);
    let mut session = ServerConnection::new(server.unwrap().config).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (start, started) = channel();
    thread::spawn(move || -> io::Result<()> {
        let (mut socket, _) = listener.accept()?;
        session.complete_io(&mut socket)?;
        let _ = started.recv();
        let (mut stream, mut part) = (StreamOwned::new(session, socket), [0; 16 << 10]);
        while let count @ 1.. = stream.read(&mut part)? {
            stream.write_all(&part[..count])?;
        }
        Ok(())
    });
    let timeout = Some(Duration::from_secs(30));
    socket.set_read_timeout(timeout).unwrap();
    let tls = ClientSecurity::from_properties(&lookup).unwrap().tls;
    let stream = Stream::start(socket, "localhost", tls.as_ref());
    (stream.unwrap(), start)
}

/// Returns bytes whose period is no divisor of a record's length, so that a lost record shows.
fn pattern(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    period.repeat(length / 251 + 1)[..length].to_vec()
}

#[test]
fn one_thread_reads_while_another_is_blocked_in_a_write() {
    let (mut writer, _) = connect_to_echo();
    let mut reader = writer.try_clone().unwrap();
    let (sent, mut echoed) = (pattern(LARGE_BYTES), vec![0; LARGE_BYTES]);

    thread::scope(|scope| {
        scope.spawn(|| writer.write_all(&sent).unwrap());
        reader.read_exact(&mut echoed).unwrap();
    });

    assert!(sent == echoed);
    assert!(reader.is_idle());
}

#[test]
fn a_full_socket_refuses_writes_and_flush_sends_all_that_was_accepted() {
    let (mut stream, start) = connect_to_echo();
    stream.set_nonblocking(true).unwrap();
    let (all, mut accepted) = (pattern(LARGE_BYTES), 0);

    while let Ok(count @ 1..) = stream.write(&all[accepted..]) {
        accepted += count;
    }
    drop(start);
    let (mut echoed, mut part) = (Vec::new(), [0; 64 << 10]);
    let deadline = std::time::Instant::now() + Duration::from_secs(30);
    while echoed.len() < accepted && std::time::Instant::now() < deadline {
        match (stream.flush(), stream.read(&mut part)) {
            (_, Ok(count)) => echoed.extend_from_slice(&part[..count]),
            _ => thread::yield_now(),
        }
    }

    assert!(accepted < all.len(), "ciphertext must not pile up");
    assert!(echoed == all[..accepted]);
}

#[test]
fn bytes_that_are_left_in_the_session_are_reported() {
    let (mut stream, _) = connect_to_echo();
    stream.write_all(&pattern(100)).unwrap();

    let first = stream.read(&mut [0; 60]).unwrap();
    let has_more = stream.has_more();

    assert_eq!((first, has_more), (60, true));
    assert!(!stream.is_idle());
}
