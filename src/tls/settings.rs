//! Kafka's `ssl.*` keys, and those of librdkafka that name certificates.

use std::fmt;
use std::path::PathBuf;

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{cipher_suite as suite, kx_group};
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::error::TlsError;
use crate::signatures::with_p521;
use crate::store::{self, Passwords, Store, StoreError};
use thalweg_files::SETTINGS_BYTES_MAX;

/// The keys that may give each part, in order of precedence. As in Kafka, text overrides a file.
const KEY_KEYS: &[&str] = &[
    "ssl.keystore.key",
    "ssl.key.pem",
    "ssl.keystore.location",
    "ssl.key.location",
];
const CHAIN_KEYS: &[&str] = &[
    "ssl.keystore.certificate.chain",
    "ssl.certificate.pem",
    "ssl.certificate.location",
];
const TRUST_KEYS: &[&str] = &[
    "ssl.truststore.certificates",
    "ssl.ca.pem",
    "ssl.truststore.location",
    "ssl.ca.location",
];

/// The TLS settings of one listener or client. Files are read by each call of `server` or `client`.
#[derive(Clone, Debug)]
pub struct TlsSettings {
    pub(crate) key: Option<Source>,
    /// The certificates of the key, if they are not in the same store.
    pub(crate) chain: Option<Source>,
    pub(crate) trust: Option<Source>,
    /// In order of preference. Each belongs to one of `versions`.
    pub(crate) suites: Vec<SupportedCipherSuite>,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    pub(crate) verifies_host: bool,
}

/// A setting that names a store or contains one. `Debug` and `Display` show no secret.
#[derive(Clone)]
pub(crate) struct Source {
    key: &'static str,
    /// A path, or PEM text.
    value: String,
    /// The key of `store_password`, for errors.
    password_key: &'static str,
    store_password: Option<String>,
    /// `None` for a source whose private keys are not needed.
    key_password: Option<String>,
}

impl TlsSettings {
    /// Reads the settings through `lookup`, which applies any listener prefix. Opens no file.
    ///
    /// # Errors
    /// If the settings leave no TLS version or cipher suite, or name certificates without a key.
    pub fn read(lookup: &dyn Fn(&str) -> Option<String>) -> Result<Self, TlsError> {
        let get = |key: &str| lookup(key).filter(|value| !value.trim().is_empty());
        let source = |keys: &[&'static str], password_key| {
            let (key, value) = keys.iter().find_map(|key| Some((*key, get(key)?)))?;
            Some(Source {
                key,
                value: value.trim().to_owned(),
                password_key,
                store_password: get(password_key),
                key_password: None,
            })
        };
        let mut key = source(KEY_KEYS, "ssl.keystore.password");
        if let Some(key) = &mut key {
            let password = get("ssl.key.password").or(key.store_password.clone());
            key.key_password = Some(password.unwrap_or_default());
        }
        let chain = source(CHAIN_KEYS, "ssl.keystore.password");
        if let (None, Some(chain)) = (&key, &chain) {
            let cause = "the certificate has no key. Set ssl.keystore.key or ssl.key.location";
            return Err(TlsError::new(chain, cause));
        }
        let mut versions = read_versions(get("ssl.enabled.protocols"))?;
        let suites = read_suites(get("ssl.cipher.suites"), &versions)?;
        versions.retain(|version| suites.iter().any(|suite| suite.version() == *version));
        let identification = lookup("ssl.endpoint.identification.algorithm");
        Ok(Self {
            key,
            chain,
            // "probe" is librdkafka's name for the system's CAs.
            trust: source(TRUST_KEYS, "ssl.truststore.password").filter(|it| it.value != "probe"),
            suites,
            versions,
            verifies_host: !matches!(identification.as_deref().map(str::trim), Some("" | "none")),
        })
    }

    /// Returns the files that the settings name, so that they can be watched for changes.
    pub fn files(&self) -> Vec<PathBuf> {
        let sources = [&self.key, &self.chain, &self.trust].into_iter().flatten();
        let mut files: Vec<PathBuf> = sources.filter_map(Source::path).collect();
        files.dedup();
        files
    }
}

impl Source {
    /// Returns the file. PEM text under the key of a file is never taken for a path, because errors
    /// show paths.
    fn path(&self) -> Option<PathBuf> {
        let is_file = self.key.ends_with(".location") && !self.value.contains("-----BEGIN");
        is_file.then(|| PathBuf::from(&self.value))
    }

    pub fn load(&self) -> Result<Store, TlsError> {
        let bytes = match self.path() {
            Some(path) => thalweg_files::read_bytes(&path, SETTINGS_BYTES_MAX)
                .map_err(|error| TlsError::new(self, format!("cannot read it: {}", error.cause)))?,
            None => self.value.as_bytes().to_vec(),
        };
        let passwords = Passwords {
            store: self.store_password.as_deref(),
            key: self.key_password.as_deref(),
        };
        store::read(&bytes, passwords).map_err(|error| TlsError::new(self, self.describe(error)))
    }

    fn describe(&self, error: StoreError) -> String {
        let password_key = self.password_key;
        match error {
            StoreError::UnknownFormat => "it is not PEM, PKCS12 or JKS".to_owned(),
            StoreError::Damaged => "it is damaged or incomplete. Write it again".to_owned(),
            StoreError::StorePassword if self.store_password.is_none() => {
                format!("it needs a password. Set {password_key}")
            }
            StoreError::StorePassword => {
                format!("the password is wrong, or the file is damaged. Check {password_key}")
            }
            StoreError::KeyPassword => {
                "the key's password is wrong or missing. Check ssl.key.password".to_owned()
            }
            StoreError::Unsupported(text) => text,
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path() {
            Some(path) => write!(f, "{}={}", self.key, path.display()),
            None => f.write_str(self.key),
        }
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Reads the versions. Older ones are skipped, as a current JVM skips them.
fn read_versions(list: Option<String>) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let list = list.unwrap_or_else(|| "TLSv1.2,TLSv1.3".to_owned());
    let is_listed = |name: &str| list.split(',').any(|it| it.trim() == name);
    let known = [("TLSv1.3", &TLS13), ("TLSv1.2", &TLS12)].into_iter();
    let versions: Vec<_> = known.filter(|it| is_listed(it.0)).map(|it| it.1).collect();
    if versions.is_empty() {
        let cause = format!("{list} has no supported version. Use TLSv1.2, TLSv1.3 or both");
        return Err(TlsError::new("ssl.enabled.protocols", cause));
    }
    Ok(versions)
}

/// Reads the suites by their Java names. Those that rustls lacks, such as CBC, are skipped.
fn read_suites(
    list: Option<String>,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<Vec<SupportedCipherSuite>, TlsError> {
    let mut supported = default_suites();
    supported.retain(|suite| versions.contains(&suite.version()));
    let Some(list) = list else {
        return Ok(supported);
    };
    let name = |it: &SupportedCipherSuite| format!("{:?}", it.suite()).replace("TLS13_", "TLS_");
    let find = |listed: &str| supported.iter().find(|it| name(it) == listed.trim());
    let suites: Vec<_> = list.split(',').filter_map(find).copied().collect();
    if suites.is_empty() {
        let names = supported.iter().map(name).collect::<Vec<_>>().join(", ");
        let cause = format!("no suite is supported with the enabled protocols. Use any of {names}");
        return Err(TlsError::new("ssl.cipher.suites", cause));
    }
    Ok(suites)
}

/// Returns the algorithms of ring, with all suites, and with signatures by P-521.
///
/// Key exchange by P-384 is left out. A rustls server chooses it whenever the client supports it,
/// which costs Java and OpenSSL a second round trip, and both sides much more processor time.
#[expect(
    deprecated,
    reason = "ring has no post-quantum algorithms, but builds much faster"
)]
pub(crate) fn provider() -> CryptoProvider {
    let of_ring = rustls::crypto::ring::default_provider();
    CryptoProvider {
        cipher_suites: default_suites(),
        kx_groups: vec![kx_group::X25519, kx_group::SECP256R1],
        signature_verification_algorithms: with_p521(of_ring.signature_verification_algorithms),
        ..of_ring
    }
}

/// Returns all suites. AES-128 comes first, as it takes a fifth less processor time than AES-256.
pub(crate) fn default_suites() -> Vec<SupportedCipherSuite> {
    vec![
        suite::TLS13_AES_128_GCM_SHA256,
        suite::TLS13_AES_256_GCM_SHA384,
        suite::TLS13_CHACHA20_POLY1305_SHA256,
        suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ]
}
