//! SASL logins below the simulated clients, as in the network layer of a client library.
//!
//! With `Cluster::logins`, each connection logs in before its first request, and re-authenticates
//! (KIP-368) before the first request of the later part of its session. Requests wait meanwhile.
//! As in Java's client, earlier requests may still be in flight.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::protocol::Request;

use super::{ClientSocket, Cluster};
use crate::broker::security::{PASSWORD, authenticate, handshake, security};
use thalweg_access::acl::AuthorizerConfig;
use thalweg_access::sasl::Mechanism;
use thalweg_base::{Span, Ticks};
use thalweg_runtime::sim::Tally;
use thalweg_wire::client;
use thalweg_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

pub const LOGIN: &str = "security: login";
pub const REAUTHENTICATION: &str = "security: re-authentication";
/// The user of connections for which `Cluster::set_user` was not called.
pub const APPLICATION: &str = "ann";
pub const SUPER_USER: &str = "admin";

/// The correlation ids of a login. Those of all other requests are positive.
const HANDSHAKE_ID: i32 = -1;
const AUTHENTICATE_ID: i32 = -2;

/// The client side of all SASL sessions.
#[derive(Default)]
pub struct Logins {
    /// The brokers' `connections.max.reauth.ms`, or 0 for sessions without a limit.
    pub session_ms: u64,
    /// The authorizer of the brokers that start from now on.
    pub authorizer: Option<AuthorizerConfig>,
    pub tally: Tally,
    sessions: BTreeMap<ClientSocket, Session>,
}

#[derive(Default)]
struct Session {
    user: Option<&'static str>,
    /// The time from which a request needs a new login, or `None` before the first one.
    renew_at: Option<Ticks>,
    /// The requests that wait for the login. It is empty unless one is in progress.
    held: Vec<Bytes>,
    /// The received bytes that are not a whole frame yet.
    partial: Vec<u8>,
}

impl Logins {
    pub fn new(session_ms: u64) -> Self {
        Self {
            session_ms,
            authorizer: security(|_| {}).authorizer,
            ..Self::default()
        }
    }

    pub fn forget(&mut self, end: ClientSocket) {
        self.sessions.remove(&end);
    }
}

impl Session {
    fn take_frame(&mut self) -> Option<Bytes> {
        let length = 4 + u32::from_be_bytes(*self.partial.first_chunk()?) as usize;
        let rest = (self.partial.len() >= length).then(|| self.partial.split_off(length))?;
        Some(std::mem::replace(&mut self.partial, rest).into())
    }

    /// Handles the response to SaslHandshake, and returns the next request.
    fn on_handshake(&self, response: Bytes) -> Bytes {
        let (_, response) = client::decode::<SaslHandshakeRequest>(1, response).expect("valid");
        let user = self.user.unwrap_or(APPLICATION);
        assert_eq!(response.error_code, 0, "the SaslHandshake of {user}");
        let request = authenticate(format!("\0{user}\0{PASSWORD}"));
        encode(&request, 2, AUTHENTICATE_ID)
    }

    /// Handles the response to SaslAuthenticate, and returns the requests that have waited for it.
    fn on_authenticated(&mut self, response: Bytes, now: Ticks) -> Vec<Bytes> {
        let (_, response) = client::decode::<SaslAuthenticateRequest>(2, response).expect("valid");
        assert_eq!(response.error_code, 0, "the login of {:?}", self.user);
        self.renew_at = Some(match response.session_lifetime_ms as u64 {
            0 => Ticks(u64::MAX),
            lifetime_ms => now + Span::millis(lifetime_ms * 3 / 4),
        });
        std::mem::take(&mut self.held)
    }
}

impl Cluster {
    /// Sets the user of a new connection, if clients log in.
    pub fn set_user(&mut self, end: ClientSocket, user: &'static str) {
        if let Some(logins) = &mut self.logins {
            logins.sessions.entry(end).or_default().user = Some(user);
        }
    }

    /// Sends a request, after a login if the connection needs one.
    pub(super) fn send_after_login(&mut self, end: ClientSocket, mut frame: Bytes) {
        if let Some(logins) = &mut self.logins {
            let session = logins.sessions.entry(end).or_default();
            if !session.held.is_empty() {
                return session.held.push(frame);
            }
            if session.renew_at.is_none_or(|at| at <= self.net.now()) {
                session.held.push(frame);
                frame = encode(&handshake(Mechanism::Plain), 1, HANDSHAKE_ID);
            }
        }
        self.net.world(end.0).send(end.1, frame);
    }

    /// Reads from a connection, continues its login, and returns the bytes of all other responses.
    pub(super) fn read_after_login(&mut self, end: ClientSocket) -> Vec<u8> {
        let now = self.net.now();
        let world = self.net.world(end.0);
        let bytes = world.take(end.1);
        let Some(logins) = &mut self.logins else {
            return bytes;
        };
        let (mut requests, mut others) = (Vec::new(), Vec::new());
        let Some(session) = logins.sessions.get_mut(&end) else {
            return others;
        };
        session.partial.extend(bytes);
        while let Some(frame) = session.take_frame() {
            match i32::from_be_bytes(*frame[4..].first_chunk().expect("a correlation id")) {
                HANDSHAKE_ID => requests.push(session.on_handshake(frame.slice(4..))),
                AUTHENTICATE_ID => {
                    let event = session.renew_at.map_or(LOGIN, |_| REAUTHENTICATION);
                    logins.tally.hit(event);
                    requests.extend(session.on_authenticated(frame.slice(4..), now));
                }
                _ => others.extend_from_slice(&frame),
            }
        }
        requests.into_iter().for_each(|it| world.send(end.1, it));
        others
    }
}

fn encode<R: Request>(request: &R, version: i16, id: i32) -> Bytes {
    client::encode(request, version, id, "test").expect("it encodes")
}
