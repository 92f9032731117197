//! Signed, unsigned and altered tokens.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use serde_json::{Value, json};
use thalweg_base::random::{Random, fuzz_runs};

use super::programs::Workspace;
use crate::jwt::{JwtError, KeySet};

fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn claims() -> Value {
    json!({"sub": "alice"})
}

fn token(header: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let signed = [header, &claims()]
        .map(|it| encode(it.to_string()))
        .join(".");
    format!("{signed}.{}", encode(sign(signed.as_bytes())))
}

fn key_set(keys: &[Value]) -> KeySet {
    KeySet::parse(json!({"keys": keys}).to_string().as_bytes()).expect("a key set")
}

/// Returns a public key with the id "a", and a function that signs with its private key.
fn elliptic_key(curve: &str) -> (Value, impl Fn(&[u8]) -> Vec<u8> + use<>) {
    let algorithm = match curve {
        "P-256" => &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
        _ => &signature::ECDSA_P384_SHA384_FIXED_SIGNING,
    };
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).expect("a key");
    let point = &pair.public_key().as_ref()[1..];
    let (x, y) = point.split_at(point.len() / 2);
    let key = json!({"kty": "EC", "crv": curve, "kid": "a", "x": encode(x), "y": encode(y)});
    (key, move |message: &[u8]| {
        pair.sign(&random, message)
            .expect("signed")
            .as_ref()
            .to_vec()
    })
}

#[test]
fn tokens_of_each_curve_are_verified() {
    let ((p256, sign_256), (p384, sign_384)) = (elliptic_key("P-256"), elliptic_key("P-384"));
    let pair = Ed25519KeyPair::from_seed_unchecked(&crate::random_bytes::<32>()).expect("a key");
    let edwards = json!({"kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key())});
    let keys = key_set(&[p256, p384, edwards]);

    for token in [
        token(&json!({"alg": "ES256", "kid": "a"}), sign_256),
        token(&json!({"alg": "ES384", "kid": "a"}), sign_384),
        token(&json!({"alg": "EdDSA"}), |it| {
            pair.sign(it).as_ref().to_vec()
        }),
    ] {
        assert_eq!(keys.verify(&token), Ok(claims()));
    }
}

#[test]
fn rsa_tokens_are_verified_with_the_algorithm_that_the_key_allows() {
    let Some(workspace) = Workspace::with("rsa tokens", &["openssl"]) else {
        return;
    };
    let der = workspace.run("openssl genrsa 2048 | openssl pkcs8 -topk8 -nocrypt -outform der");
    let pair = RsaKeyPair::from_pkcs8(&der).expect("a key");
    let public = signature::RsaPublicKeyComponents::<Vec<u8>>::from(pair.public());
    let with_sign_byte = encode([&[0], &public.n[..]].concat());
    let mut key = json!({"kty": "RSA", "n": with_sign_byte, "e": encode(&public.e)});
    let any = key_set(&[key.clone()]);
    key["alg"] = json!("RS256");
    let only_rs256 = key_set(&[key]);
    let paddings: [(_, &'static dyn signature::RsaEncoding); 3] = [
        ("RS256", &signature::RSA_PKCS1_SHA256),
        ("RS512", &signature::RSA_PKCS1_SHA512),
        ("PS384", &signature::RSA_PSS_SHA384),
    ];

    for (name, padding) in paddings {
        let token = token(&json!({"alg": name}), |message| {
            let mut signature = vec![0; 256];
            let signed = pair.sign(padding, &SystemRandom::new(), message, &mut signature);
            signed.map(|()| signature).expect("signed")
        });

        assert_eq!(any.verify(&token), Ok(claims()));
        assert_eq!(only_rs256.verify(&token).is_ok(), name == "RS256");
    }
}

#[test]
fn unsigned_symmetric_and_foreign_tokens_are_refused() {
    let ((key, sign), (foreign_key, foreign)) = (elliptic_key("P-256"), elliptic_key("P-256"));
    let secret = key.to_string();
    let keys = key_set(&[key, json!({"kty": "oct", "kid": "a", "k": encode(&secret)})]);
    let secret = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let mac = |message: &[u8]| hmac::sign(&secret, message).as_ref().to_vec();
    let header = |algorithm| json!({"alg": algorithm, "kid": "a"});

    for (token, expected) in [
        (token(&header("none"), |_| vec![]), JwtError::Algorithm),
        (token(&json!({}), &sign), JwtError::Algorithm),
        (token(&header("HS256"), mac), JwtError::Algorithm),
        (token(&header("ES256"), |_| vec![]), JwtError::BadSignature),
        (
            token(&header("ES256"), |_| vec![0; 64]),
            JwtError::BadSignature,
        ),
        (token(&header("RS256"), &sign), JwtError::BadSignature),
        (
            token(&json!({"alg": "ES256", "jwk": foreign_key}), foreign),
            JwtError::BadSignature,
        ),
        (
            token(&json!({"alg": "ES256", "kid": "b"}), &sign),
            JwtError::UnknownKey,
        ),
        (
            token(&json!({"alg": "ES256", "crit": ["b64"]}), &sign),
            JwtError::Malformed,
        ),
        (String::new(), JwtError::Malformed),
    ] {
        assert_eq!(keys.verify(&token), Err(expected), "{token}");
    }
}

#[test]
fn a_key_set_needs_a_key_for_signatures() {
    let (mut key, _) = elliptic_key("P-256");
    key["use"] = json!("enc");

    for text in ["<html>", "[]", "{}", &json!({"keys": [key, 7]}).to_string()] {
        assert!(KeySet::parse(text.as_bytes()).is_err(), "{text}");
    }
}

#[test]
fn no_corrupted_token_is_accepted() {
    let (key, sign) = elliptic_key("P-256");
    let (keys, valid) = (key_set(&[key]), token(&json!({"alg": "ES256"}), sign));
    let mut random = Random::for_fuzz("tokens");

    for _ in 0..fuzz_runs(2_000) {
        let mut bytes = valid.clone().into_bytes();
        random.corrupt(&mut bytes);
        let token = String::from_utf8_lossy(&bytes);

        assert_eq!(keys.verify(&token).is_ok(), token == valid, "{token}");
    }
}
