use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::*;
use crate::state::{AccessChange, CredentialChange};
use crate::{AccessCommand, AccessState, SecureRandom};
use thalweg_base::WallMs;
use thalweg_base::random::{Random, fuzz_runs};

const SHA256: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);
const SHA512: Mechanism = Mechanism::Scram(ScramMechanism::Sha512);
const NOW: WallMs = WallMs(1_000_000);

/// Treats a token as its claims, and as signed if it is JSON.
#[derive(Debug)]
struct JsonTokens;

impl TokenVerifier for JsonTokens {
    fn verify(&self, token: &str) -> Result<Value, String> {
        serde_json::from_str(token).map_err(|_| "the signature is wrong".to_owned())
    }
}

struct Broker {
    config: SaslConfig,
    users: Users,
    shared: Authenticator,
    slow_checks: usize,
}

impl Broker {
    /// Creates a broker whose only user is `a,n=n`, with the password `pw`.
    fn new() -> Self {
        let credentials = ScramMechanism::ALL.map(|mechanism| {
            let credential = ScramCredential::of_password(mechanism, &Secret::new("pw"), b"salt");
            (mechanism, Arc::new(credential))
        });
        let oauth = OAuthConfig {
            verifier: Arc::new(JsonTokens),
            issuer: Some("idp".to_owned()),
            audiences: vec!["kafka".to_owned()],
            subject_claim: "sub".to_owned(),
            skew_seconds: 30,
        };
        Self {
            config: SaslConfig {
                oauth: Some(Arc::new(oauth)),
                ..SaslConfig::default()
            },
            users: [("a,n=n".into(), credentials.into())].into(),
            shared: Authenticator::new(SecureRandom::new([1; 32]), [2; 32]),
            slow_checks: 0,
        }
    }

    fn step(&mut self, exchange: &mut Exchange, message: &[u8]) -> Step {
        match exchange.step(message, (&self.config, &self.users), &mut self.shared, NOW) {
            Step::Check(check) => {
                self.slow_checks += 1;
                exchange.resume(check.run(), &self.users, &mut self.shared)
            }
            step => step,
        }
    }

    fn challenge(&mut self, exchange: &mut Exchange, message: &[u8]) -> String {
        match self.step(exchange, message) {
            Step::Challenge(challenge) => String::from_utf8(challenge).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn login(
        &mut self,
        mechanism: Mechanism,
        user: &str,
        secret: &str,
    ) -> Result<Identity, String> {
        let (mut client, mut message) = client(mechanism, user, secret);
        let mut exchange = Exchange::new(mechanism);
        loop {
            match self.step(&mut exchange, &message) {
                Step::Challenge(challenge) => {
                    message = client.step(&challenge).map_or(vec![1], Option::unwrap);
                }
                Step::Authenticated(identity, last) => {
                    assert_eq!(client.step(&last), Ok(None));
                    return Ok(identity);
                }
                Step::Failed(failure) => return Err(failure.why),
                Step::Check(_) => unreachable!("`step` runs the checks"),
            }
        }
    }
}

fn client(mechanism: Mechanism, user: &str, secret: &str) -> (ClientExchange, Vec<u8>) {
    let login = ClientLogin {
        mechanism,
        user: user.to_owned(),
        secret: Secret::new(secret),
    };
    ClientExchange::start(login, [7; 16])
}

#[test]
fn the_key_derivation_matches_the_example_of_rfc_7677() {
    let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    let signed = format!(
        "n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096,c=biws,r={nonce}"
    );
    let mechanism = ScramMechanism::Sha256;

    let credential = ScramCredential::of_password(mechanism, &Secret::new("pencil"), &salt);

    let verifier = mechanism.hmac(&credential.server_key, signed.as_bytes());
    let expected = "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
    assert_eq!(BASE64_STANDARD.encode(verifier), expected);
}

#[test]
fn only_the_right_password_of_a_known_user_logs_in() {
    let mut broker = Broker::new();
    for mechanism in &Mechanism::ALL[..3] {
        let mut login = |user, password| broker.login(*mechanism, user, password);

        assert_eq!(login("a,n=n", "pw").unwrap().user, "a,n=n");
        assert!(login("a,n=n", "px").unwrap_err().contains("wrong"));
        assert!(login("bob", "pw").unwrap_err().contains("no credential"));
    }
}

#[test]
fn users_from_jaas_replace_the_stored_ones_for_plain() {
    let mut broker = Broker::new();
    broker.config.plain_users = [("bob".to_owned(), Secret::new("b"))].into();
    let mut is_accepted = |user, password| broker.login(Mechanism::Plain, user, password).is_ok();

    assert!(is_accepted("bob", "b"));
    assert!(!is_accepted("bob", "bb") && !is_accepted("a,n=n", "pw") && !is_accepted("x", ""));
}

#[test]
fn a_verified_plain_password_is_cached_until_its_credential_changes() {
    let mut broker = Broker::new();
    for _ in 0..3 {
        broker.login(Mechanism::Plain, "a,n=n", "pw").unwrap();
    }
    assert_eq!(broker.slow_checks, 1);

    let mechanism = ScramMechanism::Sha256;
    let changed = ScramCredential::of_password(mechanism, &Secret::new("new"), b"salt");
    broker.users = [("a,n=n".into(), [(mechanism, Arc::new(changed))].into())].into();

    assert!(broker.login(Mechanism::Plain, "a,n=n", "pw").is_err());
}

/// Sets passwords in this order, and returns those that PLAIN, SHA-256 and SHA-512 then accept. An
/// empty password deletes the credential.
fn accepted_after(changes: &[(ScramMechanism, PasswordScope, &str)]) -> [String; 3] {
    let mut state = AccessState::default();
    for (mechanism, scope, password) in changes {
        let credential = ScramCredential::of_password(*mechanism, &Secret::new(*password), b"s");
        let credential = Arc::new(credential.with_scope(*scope));
        let command = AccessCommand::AlterCredentials(vec![CredentialChange {
            user: "ann".into(),
            mechanism: *mechanism,
            credential: (!password.is_empty()).then_some(credential),
        }]);
        let change = match command {
            // An earlier release has stored the change as it came.
            AccessCommand::AlterCredentials(all) if *scope == PasswordScope::Unknown => {
                AccessChange::Credentials(all)
            }
            command => state.decide(&command).unwrap(),
        };
        let stored = serde_json::to_string(&change).unwrap();
        state.apply(&serde_json::from_str(&stored).unwrap());
    }
    let mut broker = Broker::new();
    broker.users = Users::clone(&state.users);
    [Mechanism::Plain, SHA256, SHA512].map(|mechanism| {
        let is_accepted = |password: &&str| broker.login(mechanism, "ann", password).is_ok();
        ["old", "new"].into_iter().filter(is_accepted).collect()
    })
}

#[test]
fn an_old_password_stays_valid_only_for_a_mechanism_that_the_administrator_has_named() {
    use PasswordScope::{BothMechanisms, OneMechanism, Unknown};
    use ScramMechanism::{Sha256, Sha512};
    let after = |scope, changed| {
        let new = (changed, OneMechanism, "new");
        accepted_after(&[(Sha256, scope, "old"), (Sha512, scope, "old"), new])
    };

    assert_eq!(after(BothMechanisms, Sha512), ["new", "", "new"]);
    assert_eq!(after(BothMechanisms, Sha256), ["new", "new", ""]);
    assert_eq!(after(Unknown, Sha512), ["new", "", "new"]);
    assert_eq!(after(OneMechanism, Sha512), ["new", "old", "new"]);
    let added = [(Sha256, Unknown, "old"), (Sha512, OneMechanism, "new")];
    assert_eq!(accepted_after(&added), ["new", "old", "new"]);
}

#[test]
fn an_old_password_does_not_survive_a_change_in_two_steps() {
    use PasswordScope::{BothMechanisms, OneMechanism, Unknown};
    use ScramMechanism::{Sha256, Sha512};
    let (deleted, new) = ((Sha512, OneMechanism, ""), (Sha512, OneMechanism, "new"));
    let half_of_both = (Sha512, BothMechanisms, "other");

    for scope in [Unknown, BothMechanisms] {
        let pair = [(Sha256, scope, "old"), (Sha512, scope, "old")];
        let after = |changes: &[_]| accepted_after(&[&pair[..], changes].concat());

        assert_eq!(after(&[deleted]), ["old", "old", ""]);
        assert_eq!(after(&[deleted, new]), ["new", "", "new"]);
        assert_eq!(after(&[half_of_both, new]), ["new", "", "new"]);
    }
}

#[test]
fn plain_prefers_the_credential_of_another_tool_if_the_order_is_unknown() {
    for changed in ScramMechanism::ALL {
        let credentials = ScramMechanism::ALL.map(|mechanism| {
            let (password, salt) = match mechanism == changed {
                true => (Secret::new("new"), &[b'a'; 26][..]),
                false => (Secret::new("old"), &[7; 32][..]),
            };
            let credential = ScramCredential::of_password(mechanism, &password, salt);
            (mechanism, Arc::new(credential))
        });
        let mut broker = Broker::new();
        broker.users = [("ann".into(), credentials.into())].into();
        broker.config.mechanisms = [(SHA256, 0), (SHA512, 0)].into();

        assert!(broker.login(Mechanism::Plain, "ann", "new").is_ok());
        assert!(broker.login(Mechanism::Plain, "ann", "old").is_err());
    }
}

#[test]
fn an_upgrade_does_not_put_the_password_of_a_disabled_mechanism_to_use() {
    let of = |mechanism, password, salt: &[u8]| {
        let credential = ScramCredential::of_password(mechanism, &Secret::new(password), salt);
        (mechanism, Arc::new(credential))
    };
    let new = of(ScramMechanism::Sha256, "new", &[7; 32]);
    let of_another_tool = of(ScramMechanism::Sha512, "old", &[b'a'; 26]);
    let mut broker = Broker::new();
    broker.users = [("ann".into(), [new, of_another_tool].into())].into();
    broker.config.mechanisms = [(SHA256, 0)].into();

    assert!(broker.login(Mechanism::Plain, "ann", "new").is_ok());
    assert!(broker.login(Mechanism::Plain, "ann", "old").is_err());
}

#[test]
fn plain_prefers_an_enabled_mechanism_if_the_order_of_the_credentials_is_unknown() {
    let mut broker = Broker::new();
    let mechanism = ScramMechanism::Sha512;
    let changed = ScramCredential::of_password(mechanism, &Secret::new("new"), b"salt");
    let credentials = broker.users.get_mut("a,n=n").unwrap();
    credentials.insert(mechanism, Arc::new(changed));
    broker.config.mechanisms = [(SHA512, 0)].into();

    assert!(broker.login(Mechanism::Plain, "a,n=n", "new").is_ok());
    assert!(broker.login(Mechanism::Plain, "a,n=n", "pw").is_err());
}

#[test]
fn an_unknown_user_gets_a_stable_salt() {
    let mut broker = Broker::new();
    let mut salt_of = |user| {
        let first = client(SHA256, user, "").1;
        let challenge = broker.challenge(&mut Exchange::new(SHA256), &first);
        challenge.split_once(",s=").unwrap().1.to_owned()
    };

    assert_eq!(salt_of("bob"), salt_of("bob"));
    assert_ne!(salt_of("bob"), salt_of("eve"));
}

#[test]
fn a_replayed_scram_exchange_fails() {
    let mut broker = Broker::new();
    let (mut client, first) = client(SHA256, "a,n=n", "pw");
    let challenge = broker.challenge(&mut Exchange::new(SHA256), &first);
    let last = client.step(challenge.as_bytes()).unwrap().unwrap();

    let mut replay = Exchange::new(SHA256);
    broker.challenge(&mut replay, &first);

    let step = broker.step(&mut replay, &last);
    assert!(matches!(step, Step::Failed(it) if it.why.contains("nonce")));
}

#[test]
fn only_the_repeated_nonce_of_old_librdkafka_is_tolerated() {
    let mut broker = Broker::new();
    let mut is_accepted = |prefix: &str| {
        let (mechanism, mut exchange) = (ScramMechanism::Sha256, Exchange::new(SHA256));
        let first = broker.challenge(&mut exchange, b"n,,n=a=2Cn=3Dn,r=abc");
        let unproven = format!("c=biws,r={prefix}{}", &first[2..first.find(',').unwrap()]);
        let signed = format!("n=a=2Cn=3Dn,r=abc,{first},{unproven}");
        let salted = mechanism.salted_password(&Secret::new("pw"), b"salt", 4_096);
        let mut proof = mechanism.client_key(&salted);
        let signature = mechanism.hmac(&mechanism.hash(&proof), signed.as_bytes());
        credential::xor(&mut proof, &signature);
        let last = format!("{unproven},p={}", BASE64_STANDARD.encode(proof));
        let step = broker.step(&mut exchange, last.as_bytes());
        matches!(step, Step::Authenticated(..))
    };

    assert!(is_accepted("") && is_accepted("abc"));
    assert!(!is_accepted("x") && !is_accepted("abcabc"));
}

#[test]
fn the_client_rejects_extreme_iteration_counts_and_a_wrong_verifier() {
    let nonce = "07".repeat(16);
    for count in ["1", "4095", "16385", "4294967295", "-1"] {
        let first = format!("r={nonce}x,s=c2FsdA==,i={count}");

        assert!(client(SHA256, "a", "b").0.step(first.as_bytes()).is_err());
    }
    let mut client = client(SHA256, "a", "b").0;
    let first = format!("r={nonce}x,s=c2FsdA==,i=4096");
    client.step(first.as_bytes()).unwrap();

    assert!(client.step(b"v=AAAA").is_err());
}

#[test]
fn a_token_needs_its_signature_and_every_claim() {
    let mut broker = Broker::new();
    let mut login = |claim: &str, value: Value| {
        let mut claims = json!({"sub": "app", "iss": "idp", "aud": "kafka", "exp": 1_060});
        claims["iat"] = json!(900);
        claims[claim] = value;
        broker.login(Mechanism::OAuthBearer, "", &claims.to_string())
    };

    let identity = login("aud", json!(["other", "kafka"])).unwrap();
    assert_eq!(identity.user, "app");
    assert_eq!(identity.expires, Some(WallMs(1_060_000)));
    assert!(login("exp", json!(971)).is_ok() && login("nbf", json!(1_030)).is_ok());
    for (claim, value, why) in [
        ("exp", json!(970), "expired"),
        ("exp", json!(null), "no expiry"),
        ("nbf", json!(1_031), "not valid yet"),
        ("nbf", json!("1031"), "not a number"),
        ("iat", json!(null), "no issue time"),
        ("iss", json!("other"), "issuer"),
        ("aud", json!(null), "audience"),
        ("sub", json!(" "), "no claim 'sub'"),
    ] {
        assert!(login(claim, value).unwrap_err().contains(why), "{why}");
    }
    let unsigned = broker.login(Mechanism::OAuthBearer, "", "e30.e30.");
    assert!(unsigned.unwrap_err().contains("signature"));
}

#[test]
fn corrupted_messages_never_panic_and_never_authenticate() {
    let mut random = Random::for_fuzz("sasl");
    let mut broker = Broker::new();
    broker.config.plain_users = [("a,n=n".to_owned(), Secret::new("pw"))].into();
    let (mut scram, first) = client(SHA256, "a,n=n", "px");
    let challenge = broker.challenge(&mut Exchange::new(SHA256), &first);
    let last = scram.step(challenge.as_bytes()).unwrap().unwrap();
    for _ in 0..fuzz_runs(5_000) {
        let mechanism = Mechanism::ALL[random.below(4) as usize];
        let mut exchange = Exchange::new(mechanism);
        for mut message in [client(mechanism, "a,n=n", "secret").1, last.clone()] {
            if !random.one_in(3) {
                random.corrupt(&mut message);
            }

            let step = broker.step(&mut exchange, &message);

            assert!(!matches!(step, Step::Authenticated(..)), "{message:?}");
        }
    }
}
