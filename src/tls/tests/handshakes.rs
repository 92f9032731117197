//! Handshakes between our own clients and servers, and the checks of certificates.

use rustls::HandshakeKind;
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use rustls::server::ProducesTickets;
use thalweg_base::WallMs;

use super::*;
use crate::sessions::HourlyTickets;
use crate::{peer_link, wall_time};

const DAY_MS: i64 = 86_400_000;

fn from_days(authority: &Authority, start: i64, end: i64) -> Issued {
    let day = |count: i64| WallMs(wall_time().0 + count * DAY_MS);
    authority.issue_for_period("dated", &["localhost".to_owned()], day(start)..day(end))
}

#[test]
fn both_versions_prefer_aes_128_unless_suites_are_configured() {
    let authority = Authority::new("ca");
    let (issued, ca) = (for_localhost(&authority), authority.certificate_pem());
    let suite = |of_server: (&str, &str)| {
        let server = server(
            &[inline(&issued, &ca), vec![of_server]].concat(),
            ClientAuth::None,
        );
        let mut suites = crate::settings::default_suites();
        suites.reverse();
        let mut settings = read(&[("ssl.truststore.certificates", &ca)]).expect("valid");
        settings.suites = suites;
        let client = settings.client().expect("valid");
        connect(&client, &server).expect("a session").suite()
    };

    assert_eq!(suite(("", "")), "TLS13_AES_128_GCM_SHA256");
    assert_eq!(
        suite(("ssl.enabled.protocols", "TLSv1.2, TLSv1.1")),
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
    );
    let listed = "TLS_RSA_WITH_AES_128_CBC_SHA, TLS_AES_256_GCM_SHA384,TLS_AES_128_GCM_SHA256";
    assert_eq!(
        suite(("ssl.cipher.suites", listed)),
        "TLS13_AES_256_GCM_SHA384"
    );
    let only_old = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384";
    assert_eq!(suite(("ssl.cipher.suites", only_old)), only_old);
}

#[test]
fn a_handshake_takes_one_round_trip_with_x25519_and_a_p256_key() {
    let authority = Authority::new("ca");
    let (issued, ca) = (for_localhost(&authority), authority.certificate_pem());
    let pairs = inline(&issued, &ca);

    let session = connect(&client(&pairs), &server(&pairs, ClientAuth::None)).expect("a session");

    let group = session.server.negotiated_key_exchange_group();
    assert_eq!(group.map(|it| it.name()), Some(rustls::NamedGroup::X25519));
    assert_eq!(session.server.handshake_kind(), Some(HandshakeKind::Full));
    let der = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes()).expect("PEM");
    let key = rcgen::KeyPair::try_from(&der).expect("a key");
    assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
}

#[test]
fn unusable_settings_name_their_key_and_no_secret() {
    let authority = Authority::new("ca");
    let (issued, other) = (for_localhost(&authority), for_localhost(&authority));
    let key = ("ssl.keystore.key", issued.key_pem.as_str());
    let chain = ("ssl.keystore.certificate.chain", &*other.certificate_pem);
    let secret = issued.key_pem.lines().nth(1).expect("a body");

    for (pairs, expected) in [
        (&[][..], "ssl.keystore.location: a TLS listener needs"),
        (&[key, chain], "does not match the certificate CN=broker"),
        (&[key], "ssl.keystore.key: it has no certificate"),
        (&[chain], "the certificate has no key"),
        (&[("ssl.key.location", key.1)], "it has no certificate"),
        (&[(key.0, chain.1)], "it has no private key"),
        (&[(key.0, secret)], "it is not PEM, PKCS12 or JKS"),
        (
            &[("ssl.keystore.location", "absent")],
            "=absent: cannot read",
        ),
        (
            &[("ssl.enabled.protocols", "TLSv1")],
            "no supported version",
        ),
        (&[("ssl.cipher.suites", "RC4")], "any of TLS_AES_128_GCM"),
    ] {
        let error = server_error(pairs);
        assert_has(&error, expected);
        assert!(!error.contains(secret), "{error}");
    }
    let chain = (chain.0, issued.certificate_pem.as_str());
    let settings = read(&[key, chain, ("ssl.key.password", "hunter2")]).expect("valid");
    let shown = format!("{settings:?} {issued:?} {authority:?}");
    assert!(!shown.contains(secret) && !shown.contains("hunter2"));
    let error = settings
        .server(ClientAuth::Required)
        .expect_err("no trust store");
    assert_has(&error.to_string(), "ssl.client.auth needs a trust store");
}

#[test]
fn pem_without_line_ends_is_read_as_in_a_properties_file() {
    let authority = Authority::new("ca");
    let mut issued = for_localhost(&authority);
    issued.key_pem = issued.key_pem.replace('\n', " ");
    issued.certificate_pem = issued.certificate_pem.replace('\n', "\\n");
    let ca = authority.certificate_pem().replace('\n', "");

    let pairs = inline(&issued, &ca);

    connect(&client(&pairs), &server(&pairs, ClientAuth::Required)).expect("a session");
}

#[test]
fn a_resumed_session_keeps_the_clients_certificate_but_not_across_a_reload() {
    let authority = Authority::new("ca");
    let (issued, ca) = (for_localhost(&authority), authority.certificate_pem());
    let alice = authority.issue("alice", &[], YEAR);
    let start = || {
        let mut server = server(&inline(&issued, &ca), ClientAuth::Required);
        let inner = rustls::crypto::ring::Ticketer::new().expect("a key");
        let clock = || WallMs(0);
        Arc::make_mut(&mut server.config).ticketer = Arc::new(HourlyTickets {
            inner,
            clock,
            suspension: Arc::default(),
        });
        server
    };
    for version in ["TLSv1.2", "TLSv1.3"] {
        let version = vec![("ssl.enabled.protocols", version)];
        let (client, server) = (client(&[inline(&alice, &ca), version].concat()), start());

        let sessions = [&server, &server.clone(), &start()].map(|it| connect(&client, it));

        let kinds = [
            HandshakeKind::Full,
            HandshakeKind::Resumed,
            HandshakeKind::Full,
        ];
        for (session, kind) in sessions.into_iter().zip(kinds) {
            let session = session.expect("a session");
            assert_eq!(session.server.handshake_kind(), Some(kind));
            assert_eq!(session.client_subject().as_deref(), Some("CN=alice"));
        }
    }
}

#[test]
fn tickets_with_a_client_certificate_end_before_the_full_hour() {
    let inner = rustls::crypto::ring::Ticketer::new().expect("a key");
    let at = |clock| HourlyTickets {
        inner: inner.clone(),
        clock,
        suspension: Arc::default(),
    };

    let ticket = at(|| WallMs(0)).encrypt(b"session").expect("a ticket");

    let session = at(|| WallMs(3_000_000)).decrypt(&ticket);
    assert_eq!(session.as_deref(), Some(&b"session"[..]));
    assert_eq!(at(|| WallMs(3_590_000)).decrypt(&ticket), None);
    assert_eq!(at(|| WallMs(3_600_000)).decrypt(&ticket), None);
}

#[test]
fn no_session_is_resumed_with_a_certificate_that_expires_before_its_ticket() {
    let authority = Authority::new("ca");
    let (issued, ca) = (for_localhost(&authority), authority.certificate_pem());
    let period = WallMs(0)..WallMs(wall_time().0 + 600_000);
    let expiring = authority.issue_for_period("alice", &[], period);
    let server = server(&inline(&issued, &ca), ClientAuth::Required);
    let client = client(&inline(&expiring, &ca));

    for _ in 0..2 {
        let session = connect(&client, &server).expect("a session");

        assert_eq!(session.server.handshake_kind(), Some(HandshakeKind::Full));
    }
}

#[test]
fn a_ca_is_withdrawn_without_the_key_store_and_its_sessions_are_not_resumed() {
    let (authority, next) = (Authority::new("ca"), Authority::new("next"));
    let (issued, ca) = (for_localhost(&authority), authority.certificate_pem());
    let old = server(&inline(&issued, &ca), ClientAuth::Required);
    let client_of = |it: &Authority| client(&inline(&for_localhost(it), &ca));
    let trusting = |trusted: &str| {
        let settings = read(&[("ssl.truststore.certificates", trusted)]).expect("valid");
        let server = settings.server_with_key_of(&old, ClientAuth::Required);
        server.expect("a readable trust store")
    };
    let withdrawn = client_of(&authority);
    connect(&withdrawn, &old).expect("a session");

    // A private key is valid PEM without a certificate.
    let (replaced, emptied) = (trusting(&next.certificate_pem()), trusting(&issued.key_pem));

    assert_has(&refusal(&withdrawn, &replaced).server, "unknown CA");
    assert_has(&refusal(&withdrawn, &emptied).server, "unknown CA");
    connect(&client_of(&next), &replaced).expect("a session");
}

#[test]
fn a_refused_client_certificate_is_explained() {
    let authority = Authority::new("ca");
    let (issued, ca) = (for_localhost(&authority), authority.certificate_pem());
    let required = server(&inline(&issued, &ca), ClientAuth::Required);
    let requested = server(&inline(&issued, &ca), ClientAuth::Requested);
    let anonymous = client(&[("ssl.truststore.certificates", &ca)]);

    for (certificate, expected) in [
        (for_localhost(&Authority::new("other")), "unknown CA"),
        (for_localhost(&Authority::new("ca")), "unknown CA"),
        (from_days(&authority, -9, -1), "has expired"),
        (from_days(&authority, 1, 9), "not valid yet"),
    ] {
        let client = client(&inline(&certificate, &ca));
        assert_has(&refusal(&client, &required).server, expected);
        assert_has(&refusal(&client, &requested).server, expected);
    }
    let refusal = refusal(&anonymous, &required);
    assert_has(&refusal.server, "the client sent no certificate");
    assert_has(&refusal.client, "requires a client certificate");
    let session = connect(&anonymous, &requested).expect("a session");
    assert_eq!(session.client_subject(), None);
}

#[test]
fn a_client_checks_the_ca_always_and_the_name_unless_that_is_switched_off() {
    let authority = Authority::new("ca");
    let (ca, foreign) = (
        authority.certificate_pem(),
        Authority::new("other").certificate_pem(),
    );
    let issued = authority.issue("localhost", &["elsewhere".to_owned()], YEAR);
    let server = server(&inline(&issued, &ca), ClientAuth::None);
    let any_name = ("ssl.endpoint.identification.algorithm", "");
    let trusted = |ca| ("ssl.truststore.certificates", String::as_str(ca));

    let wrong_name = refusal(&client(&[trusted(&ca)]), &server);
    let wrong_ca = refusal(&client(&[trusted(&foreign), any_name]), &server);

    assert_has(&wrong_name.client, "elsewhere");
    assert_has(&wrong_ca.client, "unknown CA");
    assert_has(&wrong_ca.server, "does not trust our certificate");
    assert_has(&refusal(&client(&[any_name]), &server).client, "unknown CA");
    connect(&client(&[trusted(&ca), any_name]), &server).expect("a session");
}

#[test]
fn a_certificate_in_the_trust_store_is_trusted_while_it_is_valid() {
    let authority = Authority::new("ca");
    let (issued, expired) = (for_localhost(&authority), from_days(&authority, -9, -1));
    let listed = format!("{}{}", issued.certificate_pem, expired.certificate_pem);
    let server = server(&inline(&issued, &listed), ClientAuth::Required);
    let with = |certificate| client(&inline(certificate, &listed));

    connect(&with(&issued), &server).expect("a session");
    assert_has(&refusal(&with(&expired), &server).server, "has expired");
    let unlisted = for_localhost(&authority);
    assert_has(&refusal(&with(&unlisted), &server).server, "unknown CA");
}

#[test]
fn problems_name_dates_missing_hosts_and_broken_chains() {
    let authority = Authority::new("ca");
    let ca = authority.certificate_pem();
    let problems = |issued: &Issued, trusted: &str, host: &str| {
        let certificate = server(&inline(issued, trusted), ClientAuth::None).certificate;
        certificate
            .problems(&[host.to_owned()], wall_time())
            .join("\n")
    };
    let hosts = ["*.example.com", "10.0.0.1", "::1"].map(str::to_owned);
    let issued = authority.issue("localhost", &hosts, YEAR);
    let followed_by = |name| Issued {
        certificate_pem: issued.certificate_pem.clone() + &Authority::new(name).certificate_pem(),
        ..issued.clone()
    };

    for host in ["A.example.com", "10.0.0.1", "::1", "[::1]"] {
        assert_eq!(problems(&issued, &ca, host), "");
    }
    for host in [
        "example.com",
        "a.b.example.com",
        "10.0.0.2",
        "localhost",
        "",
    ] {
        assert_has(
            &problems(&issued, &ca, host),
            "has only *.example.com, 10.0.0.1, ::1",
        );
    }
    assert_eq!(problems(&authority.issue("old", &[], YEAR), "", "old"), "");
    for (start, end, expected) in [(-9, -1, "expired at 2"), (-9, 9, "soon"), (1, 99, "clock")] {
        let found = problems(&from_days(&authority, start, end), &ca, "localhost");
        assert_has(&found, expected);
        assert_eq!(found.lines().count(), 1, "{found}");
    }
    let other = Authority::new("other").certificate_pem();
    assert_has(&problems(&issued, &other, "::1"), "may be incomplete");
    assert_has(
        &problems(&followed_by("other"), "", "::1"),
        "CN=ca should follow",
    );
    assert_has(&problems(&followed_by("ca"), "", "::1"), "does not verify");
}

#[test]
fn a_restored_authority_issues_certificates_that_the_first_one_verifies() {
    let first = Authority::new("ca, with = signs");
    let ca = first.certificate_pem();

    let restored = Authority::from_pem(&ca, &first.key_pem()).expect("its own files");

    let issued = for_localhost(&restored);
    let pairs = inline(&issued, &ca);
    connect(&client(&pairs), &server(&pairs, ClientAuth::Required)).expect("a session");
    assert!(Authority::from_pem(&ca, &issued.key_pem).is_err());
}

#[test]
fn each_peer_link_has_its_own_exporter_value() {
    let ((server, _), (_, client)) = (peer_link().expect("keys"), peer_link().expect("keys"));
    let export = |end: &Connection| end.export_keying_material([0; 32], b"test", None);

    let [one, two] = [(); 2].map(|()| connect_to("peer", &client, &server).expect("a session"));

    assert_eq!(one.suite(), "TLS13_AES_128_GCM_SHA256");
    assert_eq!(export(&one.client), export(&one.server));
    assert_ne!(export(&one.client), export(&two.client));
}
