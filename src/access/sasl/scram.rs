//! The broker's side of SCRAM (RFC 5802), without channel binding, as in Kafka.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::credential::{ScramCredential, ScramMechanism, Users, xor};
use super::exchange::{Authenticator, Failure, Identity, Step};
use super::plain::{OTHER_AUTHORIZATION_ID, UNKNOWN_USER, WRONG_PASSWORD};

/// The longest first message. The exchange keeps it until the client has authenticated.
const FIRST_MESSAGE_BYTES_MAX: usize = 8 << 10;

/// An exchange that waits for the client's proof.
#[derive(Debug)]
pub(super) struct Challenged {
    mechanism: ScramMechanism,
    identity: Identity,
    credential: Arc<ScramCredential>,
    is_known: bool,
    /// The GS2 header, which the final message must repeat.
    header: String,
    client_nonce: String,
    /// The client's nonce followed by the broker's.
    nonce: String,
    /// The first two messages, with which the signed text begins.
    transcript: String,
}

/// Handles `n,[a=ID],n=USER,r=NONCE[,EXTENSIONS]`, and returns the first server message.
pub(super) fn start(
    mechanism: ScramMechanism,
    message: &str,
    users: &Users,
    shared: &mut Authenticator,
) -> Result<(Challenged, String), Failure> {
    let malformed = || Failure::new(None, "the first SCRAM message is malformed");
    let (authorization_id, bare) = split_header(message).ok_or_else(malformed)?;
    let mut fields = bare.split(',');
    let mut field = |prefix| fields.next().and_then(|it: &str| it.strip_prefix(prefix));
    let user = field("n=").and_then(unescape).ok_or_else(malformed)?;
    let client_nonce = field("r=").filter(|it| is_printable(it));
    let client_nonce = client_nonce.ok_or_else(malformed)?;
    if user.is_empty() || message.len() > FIRST_MESSAGE_BYTES_MAX {
        return Err(malformed());
    }
    if authorization_id.is_some_and(|id| id != user) {
        return Err(Failure::new(Some(&user), OTHER_AUTHORIZATION_ID));
    }
    if fields.any(|it| it.eq_ignore_ascii_case("tokenauth=true")) {
        let why = "delegation tokens are not supported";
        return Err(Failure::new(Some(&user), why));
    }
    let stored = users.get(user.as_str()).and_then(|it| it.get(&mechanism));
    let credential = stored.map_or_else(|| shared.decoy(mechanism, &user), Arc::clone);
    let fresh = u128::from_le_bytes(shared.random.bytes());
    let nonce = format!("{client_nonce}{fresh:032x}");
    let salt = BASE64_STANDARD.encode(&credential.salt);
    let first = format!("r={nonce},s={salt},i={}", credential.iterations);
    let challenged = Challenged {
        mechanism,
        identity: Identity {
            user,
            credential: Some(mechanism),
            expires: None,
        },
        credential,
        is_known: stored.is_some(),
        header: message[..message.len() - bare.len()].to_owned(),
        client_nonce: client_nonce.to_owned(),
        nonce,
        transcript: format!("{bare},{first}"),
    };
    Ok((challenged, first))
}

impl Challenged {
    /// Handles `c=HEADER,r=NONCE[,EXTENSIONS],p=PROOF`.
    pub fn finish(self, message: &str, users: &Users) -> Result<Step, Failure> {
        let fail = |why| Failure::new(Some(&self.identity.user), why);
        let malformed = || fail("the final SCRAM message is malformed");
        let (unproven, proof) = message.rsplit_once(",p=").ok_or_else(malformed)?;
        let mut proof = BASE64_STANDARD.decode(proof).map_err(|_| malformed())?;
        let mut fields = unproven.split(',');
        let mut field = |prefix| fields.next().and_then(|it: &str| it.strip_prefix(prefix));
        if field("c=") != Some(&BASE64_STANDARD.encode(&self.header)) {
            return Err(malformed());
        }
        let nonce = field("r=").ok_or_else(malformed)?;
        // librdkafka before 2.6.1 repeats its nonce in front. Both forms contain the broker's fresh
        // nonce, so a recorded exchange cannot be replayed (CVE-2024-56128).
        if nonce != self.nonce && nonce.strip_prefix(&self.client_nonce) != Some(&self.nonce) {
            return Err(fail("the nonce is not the one of this exchange"));
        }
        let signed = format!("{},{unproven}", self.transcript);
        let (mechanism, credential) = (self.mechanism, &self.credential);
        let signature = mechanism.hmac(&credential.stored_key, signed.as_bytes());
        xor(&mut proof, &signature);
        let is_right = credential.accepts(mechanism, &proof);
        if !self.is_known || !self.identity.is_valid(users) {
            return Err(fail(UNKNOWN_USER));
        }
        if !is_right {
            return Err(fail(WRONG_PASSWORD));
        }
        let verifier = mechanism.hmac(&credential.server_key, signed.as_bytes());
        let last = format!("v={}", BASE64_STANDARD.encode(verifier));
        Ok(Step::Authenticated(self.identity, last.into_bytes()))
    }
}

/// Splits off the GS2 header `n,[a=ID],`, and returns the authorization id and the rest.
pub(super) fn split_header(message: &str) -> Option<(Option<String>, &str)> {
    let rest = (message.strip_prefix("n,")).or_else(|| message.strip_prefix("y,"))?;
    match rest.split_once(',')? {
        ("" | "a=", rest) => Some((None, rest)),
        (id, rest) => Some((Some(unescape(id.strip_prefix("a=")?)?), rest)),
    }
}

pub(super) fn escape(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

/// Reverses `escape`. Returns `None` if `=` starts another sequence.
fn unescape(name: &str) -> Option<String> {
    let mut pieces = name.split('=');
    let mut plain = pieces.next()?.to_owned();
    for piece in pieces {
        let (letter, rest) = match piece.split_at_checked(2)? {
            ("2C", rest) => (',', rest),
            ("3D", rest) => ('=', rest),
            _ => return None,
        };
        plain.push(letter);
        plain.push_str(rest);
    }
    Some(plain)
}

fn is_printable(nonce: &str) -> bool {
    !nonce.is_empty() && nonce.bytes().all(|byte| byte.is_ascii_graphic())
}
