//! Tests of the crate. Sessions run in memory, and every key is made when the test runs.

mod clients;
mod handshakes;
mod programs;
mod stores;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection, Connection, ServerConnection};

use crate::authority::{Authority, Issued};
use crate::{ClientAuth, ServerTls, TlsError, TlsSettings, explain, subject_name};

const YEAR: Duration = Duration::from_secs(365 * 86_400);

/// Both ends of a finished handshake.
struct Session {
    client: Connection,
    server: Connection,
}

/// The explanations of a failed handshake.
#[derive(Debug, Default)]
struct Refusal {
    client: String,
    server: String,
}

fn read(pairs: &[(&str, &str)]) -> Result<TlsSettings, TlsError> {
    TlsSettings::read(&|key| {
        pairs
            .iter()
            .rfind(|it| it.0 == key)
            .map(|it| it.1.to_owned())
    })
}

fn server(pairs: &[(&str, &str)], client_auth: ClientAuth) -> ServerTls {
    let server = read(pairs).and_then(|settings| settings.server(client_auth));
    server.unwrap_or_else(|error| panic!("{error}"))
}

fn server_error(pairs: &[(&str, &str)]) -> String {
    let server = read(pairs).and_then(|settings| settings.server(ClientAuth::None));
    server.expect_err("the settings are wrong").to_string()
}

fn client(pairs: &[(&str, &str)]) -> Arc<ClientConfig> {
    let client = read(pairs).and_then(|settings| settings.client());
    client.unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the settings of one side that has `issued` and trusts `trusted`.
fn inline<'a>(issued: &'a Issued, trusted: &'a str) -> Vec<(&'a str, &'a str)> {
    vec![
        ("ssl.keystore.key", &issued.key_pem),
        ("ssl.keystore.certificate.chain", &issued.certificate_pem),
        ("ssl.truststore.certificates", trusted),
    ]
}

fn for_localhost(authority: &Authority) -> Issued {
    authority.issue("broker", &["localhost".to_owned()], YEAR)
}

fn connect(client: &Arc<ClientConfig>, server: &ServerTls) -> Result<Session, Refusal> {
    connect_to("localhost", client, &server.config)
}

fn connect_to(
    host: &'static str,
    client: &Arc<ClientConfig>,
    server: &Arc<rustls::ServerConfig>,
) -> Result<Session, Refusal> {
    let client = ClientConnection::new(client.clone(), host.try_into().expect("a host"));
    let server = ServerConnection::new(server.clone());
    let mut client = Connection::from(client.expect("a client"));
    let mut server = Connection::from(server.expect("a server"));
    let mut refusal = Refusal::default();
    for _ in 0..3 {
        transfer(&mut client, &mut server, &mut refusal.server);
        transfer(&mut server, &mut client, &mut refusal.client);
    }
    if refusal.client.is_empty() && refusal.server.is_empty() {
        assert!(!client.is_handshaking() && !server.is_handshaking());
        return Ok(Session { client, server });
    }
    Err(refusal)
}

fn transfer(from: &mut Connection, to: &mut Connection, error: &mut String) {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).expect("memory");
    }
    let mut rest = &bytes[..];
    while !rest.is_empty() && error.is_empty() {
        to.read_tls(&mut rest).expect("memory");
        error.extend(to.process_new_packets().err().as_ref().map(explain));
    }
}

fn refusal(client: &Arc<ClientConfig>, server: &ServerTls) -> Refusal {
    connect(client, server).err().expect("a refusal")
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text:?} lacks {part:?}");
}

impl Session {
    fn client_subject(&self) -> Option<String> {
        subject_name(self.server.peer_certificates()?.first()?)
    }

    fn suite(&self) -> String {
        let suite = self.server.negotiated_cipher_suite().expect("a suite");
        format!("{:?}", suite.suite())
    }
}

#[test]
fn a_pem_file_may_be_utf_16_but_not_endless() {
    let authority = Authority::new("ca");
    let marked = format!("\u{feff}{}", authority.certificate_pem());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes)),
    )
    .unwrap();
    let trusting = |path| read(&[("ssl.truststore.location", path)])?.client();

    assert!(trusting(file.path().to_str().unwrap()).is_ok());
    assert_has(
        &trusting("/dev/zero").unwrap_err().to_string(),
        "larger than 16 MiB",
    );
}
