//! Stores and certificates as OpenSSL and Java write them.

use thalweg_base::random::{Random, fuzz_runs};

use super::programs::Workspace;
use super::*;
use crate::store::{self, Passwords};
use crate::wall_time;

const KEYTOOL: &str = "keytool -J-XX:TieredStopAtLevel=1 -J-Xshare:auto -noprompt";
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
const EXPORT: &str = "openssl pkcs12 -export -in node.pem -inkey node.key -certfile ca.pem";

/// Writes ca.pem, ca.key, node.pem and node.key.
fn write_certificates(workspace: &Workspace) {
    let authority = Authority::new("ca");
    let issued = for_localhost(&authority);
    workspace.write("ca.pem", authority.certificate_pem());
    workspace.write("ca.key", authority.key_pem());
    workspace.write("node.pem", issued.certificate_pem);
    workspace.write("node.key", issued.key_pem);
}

/// Checks that a server and a client with these settings authenticate each other.
fn check_mutual(pairs: &[(&str, &str)]) -> Session {
    let server = server(pairs, ClientAuth::Required);
    let problems = server
        .certificate
        .problems(&["localhost".into()], wall_time());
    assert_eq!(problems, [""; 0], "{pairs:?}");
    connect(&client(pairs), &server).expect("a session")
}

/// Reads corrupted copies of a store. Without the store's password no checksum stops the parser.
fn check_corruption(name: &str, bytes: &[u8], key: &str) {
    let mut random = Random::for_fuzz(name);
    let passwords = |store| Passwords {
        store,
        key: Some(key),
    };
    assert!(store::read(bytes, passwords(None)).is_ok(), "{name}");
    let mut refused = 0;
    for run in 0..fuzz_runs(300) {
        let mut bytes = bytes.to_vec();
        random.corrupt(&mut bytes);
        match store::read(&bytes, passwords((run % 4 == 0).then_some(key))) {
            Ok(store) => store
                .certificates
                .iter()
                .for_each(|it| drop(it.certificate.name())),
            Err(_) => refused += 1,
        }
    }
    assert!(refused > 0, "{name}");
}

#[test]
fn pkcs12_of_openssl_is_read_with_current_and_old_algorithms() {
    let Some(workspace) = Workspace::with("pkcs12", &["openssl"]) else {
        return;
    };
    write_certificates(&workspace);
    let (keys, trusted) = (workspace.path("keys"), workspace.path("trusted"));
    workspace.run("openssl pkcs12 -export -nokeys -in ca.pem -out trusted -passout pass:trust");
    let pairs = |password| {
        [
            ("ssl.keystore.location", keys.as_str()),
            ("ssl.keystore.password", password),
            ("ssl.truststore.location", &trusted),
            ("ssl.truststore.password", "trust"),
        ]
    };

    for algorithms in [
        "",
        "-legacy",
        "-legacy -certpbe PBE-SHA1-RC2-128 -keypbe des-ede3-cbc -macalg sha512",
        "-certpbe aes-128-cbc -keypbe aes-192-cbc -macalg sha384",
        "-certpbe NONE -keypbe NONE -nomaciter",
    ] {
        workspace.run(&format!(
            "{EXPORT} {algorithms} -out keys -passout pass:sésame"
        ));

        let session = check_mutual(&pairs("sésame"));

        assert_eq!(session.client.peer_certificates().map(<[_]>::len), Some(2));
        assert_has(
            &server_error(&pairs("wrong")),
            "Check ssl.keystore.password",
        );
    }
    let files = read(&pairs("")).expect("valid").files();
    assert_eq!(files, [&keys, &trusted].map(std::path::PathBuf::from));
    let plain = workspace.run(&format!("{EXPORT} -certpbe NONE -iter 1 -passout pass:key"));
    check_corruption("pkcs12", &plain, "key");
}

#[test]
fn pem_keys_are_read_in_each_encoding() {
    let Some(workspace) = Workspace::with("pem", &["openssl"]) else {
        return;
    };
    write_certificates(&workspace);
    workspace.run("openssl x509 -in ca.pem -outform der -out ca.der");
    let paths = ["key", "node.pem", "ca.der"].map(|name| workspace.path(name));
    let pairs = |password| {
        [
            ("ssl.key.location", paths[0].as_str()),
            ("ssl.certificate.location", &paths[1]),
            ("ssl.ca.location", &paths[2]),
            ("ssl.key.password", password),
        ]
    };
    let convert = |how: &str| workspace.run(&format!("openssl {how} -in node.key -out key"));

    for how in [
        "-v1 PBE-SHA1-3DES",
        "-v2 aes128 -v2prf hmacWithSHA1",
        "-iter 1",
    ] {
        convert(&format!("pkcs8 -topk8 {how} -passout pass:secret"));
        check_mutual(&pairs("secret"));
        assert_has(&server_error(&pairs("wrong")), "Check ssl.key.password");
        assert_has(&server_error(&pairs("")), "Check ssl.key.password");
    }
    check_corruption("pem", &workspace.run("cat key node.pem ca.pem"), "secret");
    check_corruption("der", &workspace.read("ca.der"), "");
    convert("ec");
    check_mutual(&pairs(""));
    convert("ec -aes128 -passout pass:secret");
    assert_has(&server_error(&pairs("secret")), "openssl pkcs8 -topk8");
    workspace.run(
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout node.key -out node.pem \
         -subj /CN=localhost -days 99; cp node.pem ca.der",
    );
    convert("rsa -traditional");
    check_mutual(&pairs(""));
}

#[test]
fn stores_of_keytool_are_read_and_subjects_are_written_as_java_writes_them() {
    let Some(workspace) = Workspace::with("keytool", &["keytool"]) else {
        return;
    };
    let subject = r#"CN=localhost,1.2.840.113549.1.9.1=#16056140622e63,OU=a\,b\+c\=\"d\",DC=org"#;
    let generate = format!("{KEYTOOL} -genkeypair -storepass storepass -dname '{subject}'");
    workspace.run(&format!(
        "{generate} -keystore jks -storetype JKS -keyalg EC -groupname secp384r1 -keypass keypass
         {generate} -keystore pkcs12 -storetype PKCS12 -keyalg RSA -keysize 2048"
    ));

    for path in ["jks", "pkcs12"].map(|name| workspace.path(name)) {
        let pairs = vec![
            ("ssl.keystore.location", path.as_str()),
            ("ssl.keystore.password", "storepass"),
            ("ssl.key.password", "keypass"),
            ("ssl.truststore.location", &path),
            ("ssl.truststore.password", "storepass"),
        ];
        let with = |pair| server_error(&[pairs.clone(), vec![pair]].concat());

        assert_eq!(
            check_mutual(&pairs).client_subject().as_deref(),
            Some(subject)
        );
        assert_has(
            &with(("ssl.keystore.password", "wrong")),
            "Check ssl.keystore.password",
        );
        assert_has(
            &with(("ssl.truststore.password", "wrong")),
            "Check ssl.truststore.password",
        );
        if path.ends_with("jks") {
            assert_has(
                &with(("ssl.key.password", "wrong")),
                "Check ssl.key.password",
            );
        }
    }
    check_corruption("jks", &workspace.read("jks"), "keypass");
}

#[test]
fn a_trust_store_does_not_trust_the_issuers_of_its_own_key() {
    let Some(workspace) = Workspace::with("trust store", &["openssl", "keytool"]) else {
        return;
    };
    write_certificates(&workspace);
    let clients = Authority::new("clients");
    workspace.write("clients.pem", clients.certificate_pem());
    let import = format!("{KEYTOOL} -importcert -file clients.pem -alias ca -storepass secret");
    workspace.run(&format!(
        "{EXPORT} -out pkcs12 -passout pass:secret
         {import} -keystore pkcs12
         {KEYTOOL} -importkeystore -srckeystore pkcs12 -srcstorepass secret -destkeystore jks \
             -deststoretype JKS -deststorepass secret"
    ));
    let [ca, ca_key] = ["ca.pem", "ca.key"].map(|it| String::from_utf8(workspace.read(it)));
    let (ca, ca_key) = (ca.expect("text"), ca_key.expect("text"));
    let of_brokers = Authority::from_pem(&ca, &ca_key).expect("our own CA");

    for path in ["jks", "pkcs12"].map(|name| workspace.path(name)) {
        let pairs = [
            ("ssl.keystore.location", path.as_str()),
            ("ssl.keystore.password", "secret"),
            ("ssl.truststore.location", &path),
            ("ssl.truststore.password", "secret"),
        ];
        let server = server(&pairs, ClientAuth::Required);
        let from = |authority| client(&inline(&for_localhost(authority), &ca));

        let session = connect(&from(&clients), &server).expect("a session");
        assert_eq!(session.client.peer_certificates().map(<[_]>::len), Some(2));
        assert_has(&refusal(&from(&of_brokers), &server).server, "unknown CA");
    }
}

#[test]
fn a_listed_certificate_that_is_no_ca_cannot_issue_others() {
    let Some(workspace) = Workspace::with("no CA", &["openssl"]) else {
        return;
    };
    write_certificates(&workspace);
    workspace.run(&format!(
        "openssl req {NEW_KEY} -keyout admin.key -out admin.csr -subj /CN=admin
         echo subjectAltName=DNS:admin > names
         openssl x509 -req -in admin.csr -CA node.pem -CAkey node.key -extfile names >> admin.key
         cat node.pem >> node.key"
    ));
    let [node, admin, listed] = ["node.key", "admin.key", "node.pem"].map(|it| workspace.path(it));
    let with = |keys| {
        [
            ("ssl.keystore.location", keys),
            ("ssl.ca.location", &*listed),
        ]
    };

    let refusal = refusal(
        &client(&with(&admin)),
        &server(&with(&node), ClientAuth::Required),
    );

    assert_has(&refusal.server, "unknown CA");
}

#[test]
fn a_certificate_of_a_trusted_ca_is_refused_with_its_true_cause() {
    let Some(workspace) = Workspace::with("causes", &["openssl"]) else {
        return;
    };
    write_certificates(&workspace);
    let paths = ["node.key", "ca.pem", "app.pem"].map(|it| workspace.path(it));
    workspace.run("cat node.pem >> node.key");
    let with = |keys: usize| {
        [
            ("ssl.keystore.location", paths[keys].as_str()),
            ("ssl.ca.location", &paths[1]),
        ]
    };
    let server = server(&with(0), ClientAuth::Required);

    for (extension, hash, cause) in [
        ("extendedKeyUsage=anyExtendedKeyUsage", "sha256", "usage"),
        ("certificatePolicies=critical,1.2.3", "sha256", "critical"),
        ("basicConstraints=CA:FALSE", "sha224", "signature algorithm"),
    ] {
        workspace.run(&format!(
            "openssl req {NEW_KEY} -keyout app.pem -out app.csr -subj /CN=app
             echo {extension} > more
             openssl x509 -req -{hash} -in app.csr -CA ca.pem -CAkey ca.key -extfile more >>app.pem"
        ));

        let text = refusal(&client(&with(2)), &server).server;

        assert_has(&text, cause);
        assert!(!text.contains(['{', '[']) && !text.contains("unknown CA"));
    }
}

#[test]
fn a_version_1_certificate_is_named_as_the_cause() {
    let Some(workspace) = Workspace::with("version 1", &["openssl"]) else {
        return;
    };
    write_certificates(&workspace);
    // OpenSSL 3.2 and later write version 3, so the fields are rewritten. The signature is wrong
    // then, but the version is checked before it.
    let der = workspace.run("openssl x509 -in node.pem -outform der");
    let parts = crate::asn1::sequence(&der).expect("a certificate");
    let fields = crate::asn1::sequence(&parts[0]).expect("its fields");
    let join = |elements: &[Vec<u8>]| {
        yasna::construct_der(|writer| {
            writer.write_sequence(|list| elements.iter().for_each(|it| list.next().write_der(it)));
        })
    };
    let old = join(&[join(&fields[1..7]), parts[1].clone(), parts[2].clone()]);
    workspace.write("old.pem", store::encode_pem("CERTIFICATE", &old));
    let paths = ["node.key", "ca.pem", "node.pem", "old.pem"].map(|it| workspace.path(it));
    let with = |certificate: usize| {
        [
            ("ssl.key.location", paths[0].as_str()),
            ("ssl.ca.location", &paths[1]),
            ("ssl.certificate.location", &paths[certificate]),
        ]
    };

    let refusal = refusal(&client(&with(3)), &server(&with(2), ClientAuth::Required));
    let served = server(&with(3), ClientAuth::None).certificate;

    assert_has(&refusal.server, "X.509 version 1. Sign it again");
    assert_has(
        &served.problems(&[], wall_time()).concat(),
        "X.509 version 1",
    );
}
