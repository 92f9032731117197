//! Tests of fetching keys, against a server of the test on loopback.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use thalweg_access::sasl::TokenVerifier;
use thalweg_runtime::TlsProvider;
use thalweg_tls::rustls::{Connection, StreamOwned};

use crate::security::fixtures::{DAY, Scratch, load, wait_until};
use crate::security::http::Http;
use crate::security::jwks::{Intervals, SigningKeys, Source};

fn key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).expect("32 bytes")
}

fn key_set(id: u8) -> String {
    let x = BASE64.encode(key(id).public_key());
    format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"{id}","x":"{x}"}}]}}"#)
}

fn token(id: u8) -> String {
    let header = BASE64.encode(format!(r#"{{"alg":"EdDSA","kid":"{id}"}}"#));
    let signed = format!("{header}.{}", BASE64.encode(r#"{"sub":"a"}"#));
    format!(
        "{signed}.{}",
        BASE64.encode(key(id).sign(signed.as_bytes()))
    )
}

/// The id of the key that the server publishes, or `None` while it fails; and its request count.
type State = Arc<Mutex<(Option<u8>, usize)>>;

/// Starts a server that runs until the process exits, and returns its port.
fn server(state: &State, tls: Option<Arc<dyn TlsProvider>>) -> u16 {
    let (listener, state) = (
        TcpListener::bind("127.0.0.1:0").expect("a port"),
        state.clone(),
    );
    let port = listener.local_addr().expect("bound").port();
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            match tls.as_ref().map(|tls| tls.start()) {
                Some(Ok(Connection::Server(it))) => respond(StreamOwned::new(it, socket), &state),
                _ => respond(socket, &state),
            }
        }
    });
    port
}

fn respond(mut stream: impl Read + Write, state: &State) {
    let mut request = BufReader::new(&mut stream).lines().map_while(Result::ok);
    if !request.any(|line| line.is_empty()) {
        return;
    }
    let mut state = state.lock().expect("no panic");
    state.1 += 1;
    let (status, body) = state
        .0
        .map_or((503, String::new()), |id| (200, key_set(id)));
    let head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}", body.len());
    let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
}

fn start(state: &State, refresh: Duration, refetch: Duration) -> SigningKeys {
    let http = Http::new(&format!("http://127.0.0.1:{}/", server(state, None)), None);
    let source = Source::Http(Box::new(http.expect("a URL")));
    SigningKeys::start(source, Intervals { refresh, refetch }).expect("a thread")
}

#[test]
fn an_unknown_key_id_causes_one_fetch_per_interval() {
    let state = State::new(Mutex::new((Some(1), 0)));
    let keys = start(&state, DAY, DAY);
    assert_eq!(keys.verify(&token(1)).expect("valid")["sub"], "a");

    state.lock().expect("no panic").0 = Some(2);
    wait_until("the new key", || keys.verify(&token(2)).is_ok());

    assert!(
        (3..50)
            .chain([1])
            .all(|id| keys.verify(&token(id)).is_err())
    );
    assert_eq!(state.lock().expect("no panic").1, 2);
}

#[test]
fn a_failing_server_is_retried_and_leaves_the_old_keys_in_force() {
    let (state, soon) = (State::default(), Duration::from_millis(10));
    let keys = start(&state, soon, soon);
    assert!(keys.verify(&token(1)).is_err());

    state.lock().expect("no panic").0 = Some(1);
    wait_until("a retry", || keys.verify(&token(1)).is_ok());
    *state.lock().expect("no panic") = (None, 0);
    wait_until("two refreshes", || state.lock().expect("no panic").1 >= 2);

    assert!(keys.verify(&token(1)).is_ok());
}

#[test]
fn a_key_set_without_keys_withdraws_the_old_ones() {
    let scratch = Scratch::new("jwks-empty");
    let source = Source::File(scratch.write("jwks.json", &key_set(1)).into());
    let (refresh, refetch) = (Duration::from_millis(10), DAY);
    let keys = SigningKeys::start(source, Intervals { refresh, refetch }).expect("valid");
    assert!(keys.verify(&token(1)).is_ok());

    scratch.write("jwks.json", r#"{"keys": []}"#);

    wait_until("the key is withdrawn", || keys.verify(&token(1)).is_err());
}

#[test]
fn keys_come_from_a_file_or_from_a_server_that_the_jaas_options_trust() {
    let (scratch, foreign) = (Scratch::new("jwks"), Scratch::new("jwks-foreign"));
    let of_server = load(&(scratch.stores() + "listeners=SSL://:1")).expect("valid");
    foreign.stores();
    let state = State::new(Mutex::new((Some(1), 0)));
    let port = server(&state, Some(of_server.certificates[0].clone()));
    let accepts = |url: &str, trusted: String| {
        let security = load(&format!(
            "listeners=SASL_PLAINTEXT://:1\nsasl.enabled.mechanisms=OAUTHBEARER\n\
             sasl.oauthbearer.expected.issuer=i\nsasl.oauthbearer.expected.audience=a\n\
             sasl.oauthbearer.jwks.endpoint.url={url}\n\
             listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=\
             org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
             ssl.truststore.location=\"{trusted}\";"
        ));
        let listeners = security.expect("valid").config.listeners;
        let sasl = listeners["SASL_PLAINTEXT"].sasl.as_ref().expect("SASL");
        let verifier = &sasl.oauth.as_ref().expect("OAUTHBEARER").verifier;
        verifier.verify(&token(1)).is_ok()
    };

    let file = format!("file://{}", scratch.write("jwks.json", &key_set(1)));
    assert!(accepts(&file, String::new()));
    let https = format!("https://localhost:{port}/keys");
    assert!(accepts(&https, scratch.path("ca.pem")));
    assert!(!accepts(&https, foreign.path("ca.pem")));
    let other_name = format!("https://127.0.0.1:{port}/keys");
    assert!(!accepts(&other_name, scratch.path("ca.pem")));
}

#[test]
fn a_url_is_shown_without_its_password_and_query() {
    let http = Http::new("http://me:hunter2@localhost:1/keys?key=hunter2", None);

    assert_eq!(http.expect("a URL").to_string(), "http://localhost:1/keys");
}
