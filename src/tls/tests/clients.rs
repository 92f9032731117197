//! Client certificates that Java accepts, but rustls with ring does not: P-521 and `CA:TRUE`.

use rustls::pki_types::{CertificateDer, pem::PemObject};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{SignatureAlgorithm, SignatureScheme};

use super::programs::Workspace;
use super::*;

const CA: &str = "basicConstraints=critical,CA:TRUE";
const NO_CA: &str = "basicConstraints=CA:FALSE";

/// A certificate that OpenSSL issues. `NAME.pem` gets its chain, and `NAME.key` its key.
#[derive(Clone, Copy)]
struct Request<'a> {
    name: &'a str,
    curve: &'a str,
    /// The certificate is self-signed if this is its own name.
    issuer: &'a str,
    hash: &'a str,
    /// Separated by spaces.
    extensions: &'a str,
}

const ROOT: Request<'static> = Request {
    name: "root",
    curve: "P-256",
    issuer: "root",
    hash: "sha256",
    extensions: CA,
};
const APP: Request<'static> = Request {
    name: "app",
    extensions: NO_CA,
    ..ROOT
};

impl<'a> Request<'a> {
    fn named(self, name: &'a str, issuer: &'a str) -> Self {
        Self {
            name,
            issuer,
            ..self
        }
    }

    fn with(self, extensions: &'a str) -> Self {
        Self { extensions, ..self }
    }

    fn issue(self, workspace: &Workspace) {
        let (name, curve, issuer, hash) = (self.name, self.curve, self.issuer, self.hash);
        workspace.write("more", self.extensions.replace(' ', "\n"));
        let signer = match name == issuer {
            true => format!("-signkey {name}.key >{name}.pem"),
            false => {
                format!("-CA {issuer}.pem -CAkey {issuer}.key | cat - {issuer}.pem >{name}.pem")
            }
        };
        workspace.run(&format!(
            "openssl req -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -keyout {name}.key \
                 -out request -subj /CN={name}
             openssl x509 -req -{hash} -set_serial 1 -in request -extfile more {signer}"
        ));
    }
}

/// Signs a handshake with OpenSSL, because our own client has no P-521 keys.
#[derive(Clone, Debug)]
struct OpensslKey {
    path: String,
    scheme: SignatureScheme,
    hash: &'static str,
}

impl SigningKey for OpensslKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&self.scheme);
        is_offered.then(|| Box::new(self.clone()) as _)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for OpensslKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let workspace = Workspace::with("signing", &[]).expect("a directory");
        workspace.write("message", message);
        let (hash, path) = (self.hash, &self.path);
        Ok(workspace.run(&format!("openssl dgst -{hash} -sign {path} message")))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

/// Returns a listener that trusts `root.pem`, and the certificate of its own CA.
fn listener(workspace: &Workspace) -> (ServerTls, String) {
    let authority = Authority::new("brokers");
    let issued = for_localhost(&authority);
    let root = String::from_utf8(workspace.read("root.pem")).expect("text");
    let server = server(&inline(&issued, &root), ClientAuth::Required);
    (server, authority.certificate_pem())
}

/// Connects with `app.key` and `app.pem`. Returns the subject, or why the listener has refused.
fn outcome(workspace: &Workspace) -> String {
    let (server, ca) = listener(workspace);
    let client = client(&[
        ("ssl.key.location", &workspace.path("app.key")),
        ("ssl.certificate.location", &workspace.path("app.pem")),
        ("ssl.ca.pem", &ca),
    ]);
    subject_or_refusal(&client, &server)
}

fn subject_or_refusal(client: &Arc<ClientConfig>, server: &ServerTls) -> String {
    match connect(client, server) {
        Ok(session) => session.client_subject().expect("a certificate"),
        Err(refusal) => refusal.server,
    }
}

#[test]
fn a_client_with_a_p521_key_connects_only_if_it_has_the_key() {
    use SignatureScheme::{ECDSA_NISTP256_SHA256, ECDSA_NISTP384_SHA384, ECDSA_NISTP521_SHA512};
    let Some(workspace) = Workspace::with("P-521 key", &["openssl"]) else {
        return;
    };
    let curve = "P-521";
    let app = Request { curve, ..APP };
    for request in [ROOT, app, app.named("other", "root")] {
        request.issue(&workspace);
    }
    let (server, ca) = listener(&workspace);
    let leaf = CertificateDer::from_pem_slice(&workspace.read("app.pem")).expect("PEM");

    for (version, scheme, hash) in [
        ("TLSv1.3", ECDSA_NISTP521_SHA512, "sha512"),
        ("TLSv1.2", ECDSA_NISTP521_SHA512, "sha512"),
        ("TLSv1.2", ECDSA_NISTP384_SHA384, "sha384"),
        ("TLSv1.2", ECDSA_NISTP256_SHA256, "sha256"),
    ] {
        let signed_by = |key: &str| {
            let path = workspace.path(key);
            let key = Arc::new(OpensslKey { path, scheme, hash });
            let resolver = SingleCertAndKey::from(CertifiedKey::new(vec![leaf.clone()], key));
            let mut client = client(&[("ssl.ca.pem", &ca), ("ssl.enabled.protocols", version)]);
            Arc::make_mut(&mut client).client_auth_cert_resolver = Arc::new(resolver);
            subject_or_refusal(&client, &server)
        };

        assert_eq!(signed_by("app.key"), "CN=app", "{version} {hash}");
        assert_has(&signed_by("other.key"), "does not verify");
    }
}

#[test]
fn a_ca_with_a_p521_key_vouches_only_for_what_it_has_signed() {
    let Some(workspace) = Workspace::with("P-521 CA", &["openssl"]) else {
        return;
    };
    let curve = "P-521";
    let root = Request { curve, ..ROOT };
    root.issue(&workspace);

    for hash in ["sha256", "sha384", "sha512"] {
        Request { hash, ..APP }.issue(&workspace);

        assert_eq!(outcome(&workspace), "CN=app", "{hash}");
    }
    root.issue(&workspace);
    assert_has(&outcome(&workspace), "does not verify");
}

#[test]
fn a_certificate_that_is_marked_as_a_ca_needs_everything_that_another_one_needs() {
    let Some(workspace) = Workspace::with("marked", &["openssl"]) else {
        return;
    };
    let last = format!("{CA},pathlen:0");
    let constrained = format!("{CA} nameConstraints=permitted;DNS:example.com");
    for request in [
        ROOT,
        ROOT.named("unknown", "unknown"),
        ROOT.named("last", "root").with(&last),
        ROOT.named("too-deep", "last"),
        ROOT.named("constrained", "root").with(&constrained),
        APP.named("no-ca", "root"),
    ] {
        request.issue(&workspace);
    }

    for (issuer, more, expected) in [
        ("root", "", "CN=app"),
        ("last", "keyUsage=digitalSignature,keyCertSign", "CN=app"),
        ("constrained", "subjectAltName=DNS:example.com", "CN=app"),
        ("constrained", "subjectAltName=DNS:a.org", "name constraint"),
        ("root", "keyUsage=keyCertSign", "digitalSignature"),
        ("root", "extendedKeyUsage=serverAuth", "extended key usage"),
        ("root", "certificatePolicies=critical,1.2.3", "critical"),
        ("app", "", "unknown CA"),
        ("unknown", "", "unknown CA"),
        ("too-deep", "", "path len"),
        ("no-ca", "", "end entity used as ca"),
    ] {
        let extensions = format!("{CA} {more}");
        APP.named("app", issuer).with(&extensions).issue(&workspace);

        assert_has(&outcome(&workspace), expected);
    }
    APP.with("basicConstraints=CA:TRUE").issue(&workspace);
    assert_eq!(outcome(&workspace), "CN=app");
    // The trusted CA now has the same name, but another key.
    ROOT.issue(&workspace);
    assert_has(&outcome(&workspace), "does not verify");
}
