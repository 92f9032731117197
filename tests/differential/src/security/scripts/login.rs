//! SaslHandshake and SaslAuthenticate, in the right and in wrong states.

use serde_json::{Value, json};

use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, NO_LOGIN, Step, generator};

pub const GENERATORS: &[Generator] = &[
    generator("SaslHandshake", "states", handshakes),
    generator("SaslAuthenticate", "tokens", tokens),
    generator("SaslAuthenticate", "states", states),
];

const VALID: &str = "\0u1\0u1-secret";

fn send(case: &mut Case, label: &str, api: (&'static str, i16), body: Value) {
    case.call(NO_LOGIN, api, label, Detail::Everything, body);
}

fn handshake(case: &mut Case, label: &str, version: i16, mechanism: &str) {
    let label = format!("{label}: handshake");
    send(
        case,
        &label,
        ("SaslHandshake", version),
        json!({"Mechanism": mechanism}),
    );
}

fn authenticate(case: &mut Case, label: &str, token: &str) {
    let (label, api) = (
        format!("{label}: token"),
        ("SaslAuthenticate", case.version),
    );
    send(case, &label, api, json!({"AuthBytes": token}));
}

/// Sends a request that needs a login but no permission.
fn probe(case: &mut Case, label: &str) {
    let label = format!("{label}: next request");
    send(case, &label, ("DescribeGroups", 0), json!({}));
}

fn api_versions(case: &mut Case, label: &str) {
    case.call(
        NO_LOGIN,
        ("ApiVersions", 0),
        label,
        Detail::Refusals,
        json!({}),
    );
}

fn handshakes(case: &mut Case) {
    let version = case.version;
    for mechanism in ["", "plain", "GSSAPI", "SCRAM-SHA-512"] {
        case.steps.push(Step::Connect);
        handshake(case, mechanism, version, mechanism);
        handshake(case, &format!("after {mechanism}"), version, "PLAIN");
    }
    case.steps.push(Step::Connect);
    probe(case, "no handshake");
    case.steps.push(Step::Connect);
    api_versions(case, "ApiVersions");
    api_versions(case, "ApiVersions again");
    case.steps.push(Step::Connect);
    api_versions(case, "ApiVersions");
    handshake(case, "first", version, "PLAIN");
    handshake(case, "second", version, "PLAIN");
    probe(case, "two handshakes");
    for (label, token) in [("bare", VALID), ("bare and wrong", "\0u1\0wrong")] {
        case.steps.push(Step::Connect);
        handshake(case, label, version, "PLAIN");
        case.steps.push(Step::Token(token));
        probe(case, label);
    }
}

fn tokens(case: &mut Case) {
    for (mechanism, token) in [
        ("PLAIN", VALID),
        ("PLAIN", "u1\0u1\0u1-secret"),
        ("PLAIN", "admin\0u1\0u1-secret"),
        ("PLAIN", "\0u1\0wrong"),
        ("PLAIN", "\0unknown\0u1-secret"),
        ("PLAIN", "\0u1\0"),
        ("PLAIN", "\0u1\0u1-secret\0"),
        ("PLAIN", ""),
        ("SCRAM-SHA-256", VALID),
    ] {
        // Each failure takes 100 ms, so only the newest version gets all of them.
        if case.version < 2 && token != VALID {
            continue;
        }
        let label = format!("{mechanism} {}", token.replace('\0', "|"));
        case.steps.push(Step::Connect);
        handshake(case, &label, 1, mechanism);
        authenticate(case, &label, token);
        probe(case, &label);
    }
}

fn log_in(case: &mut Case) {
    case.steps.push(Step::Connect);
    handshake(case, "login", 1, "PLAIN");
    authenticate(case, "login", VALID);
}

fn states(case: &mut Case) {
    case.steps.push(Step::Connect);
    authenticate(case, "no handshake", VALID);
    case.steps.push(Step::Connect);
    handshake(case, "no token", 1, "PLAIN");
    send(case, "no token", ("Heartbeat", 0), json!({"GroupId": "a1"}));
    authenticate(case, "too late", VALID);
    log_in(case);
    authenticate(case, "a second token", VALID);
    probe(case, "a second token");
    for (label, mechanism, token) in [
        ("again", "PLAIN", VALID),
        ("another user", "PLAIN", "\0u2\0u2-secret"),
        ("a wrong password", "PLAIN", "\0u1\0wrong"),
        ("another mechanism", "SCRAM-SHA-256", "n,,n=u1,r=nonce"),
    ] {
        log_in(case);
        handshake(case, label, 1, mechanism);
        authenticate(case, label, token);
        probe(case, label);
    }
}
