//! A client's security settings, read from Kafka's or librdkafka's client properties.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::lock;
use thalweg_access::sasl::{ClientLogin, Mechanism, SaltedPassword, ScramMechanism};
use thalweg_access::{Secret, jaas};
use thalweg_files::SETTINGS_BYTES_MAX;
use thalweg_tls::TlsSettings;
use thalweg_tls::rustls::ClientConfig;

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// Returns the value of a client property.
type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Kafka's `security.protocol`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Protocol {
    pub has_tls: bool,
    pub has_sasl: bool,
}

impl Protocol {
    pub fn of_name(name: &str) -> Option<Self> {
        let all = [(false, false), (true, false), (false, true), (true, true)];
        let all = all.map(|(has_tls, has_sasl)| Self { has_tls, has_sasl });
        (all.into_iter()).find(|it| it.name().eq_ignore_ascii_case(name))
    }

    pub fn name(self) -> &'static str {
        match (self.has_sasl, self.has_tls) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}

/// How a client encrypts its connections and logs in. The default is plaintext without a login.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    pub tls: Option<Arc<ClientConfig>>,
    pub(crate) sasl: Option<Arc<Credentials>>,
}

/// What a client logs in with.
#[derive(Debug)]
pub(crate) struct Credentials {
    pub mechanism: Mechanism,
    source: Source,
    /// The result of the last SCRAM login's PBKDF2, which takes longer than the rest of a login.
    pub salted: Mutex<Option<SaltedPassword>>,
}

#[derive(Debug)]
enum Source {
    Password { user: String, password: Secret },
    TokenFile(PathBuf),
}

impl ClientSecurity {
    /// Reads `security.protocol` and the `ssl.*` and `sasl.*` properties that it needs.
    ///
    /// # Errors
    /// The property to change. The message contains no secret.
    pub fn from_properties(lookup: Lookup<'_>) -> Result<Self, String> {
        let name = lookup("security.protocol").unwrap_or_else(|| "PLAINTEXT".to_owned());
        let protocol = Protocol::of_name(name.trim())
            .ok_or("security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")?;
        let tls = (protocol.has_tls).then(|| TlsSettings::read(lookup)?.client());
        let sasl = (protocol.has_sasl).then(|| Credentials::read(lookup).map(Arc::new));
        Ok(Self {
            tls: tls.transpose().map_err(|error| error.to_string())?,
            sasl: sasl.transpose()?,
        })
    }

    /// Creates the settings for a SCRAM login without TLS.
    pub fn scram(mechanism: ScramMechanism, user: &str, password: Secret) -> Self {
        let user = user.to_owned();
        let credentials = Credentials {
            mechanism: Mechanism::Scram(mechanism),
            source: Source::Password { user, password },
            salted: Mutex::default(),
        };
        Self {
            tls: None,
            sasl: Some(Arc::new(credentials)),
        }
    }

    /// Returns settings that have the key which the last SCRAM login derived, but no password. They
    /// work until the user's credential changes. `None` if no such login has succeeded.
    pub fn without_password(&self) -> Option<Self> {
        let (sasl, user) = (self.sasl.as_ref()?, self.user()?.to_owned());
        let password = Secret::default();
        let credentials = Credentials {
            mechanism: sasl.mechanism,
            source: Source::Password { user, password },
            salted: Mutex::new(Some(lock(&sasl.salted).clone()?)),
        };
        Some(Self {
            tls: self.tls.clone(),
            sasl: Some(Arc::new(credentials)),
        })
    }

    /// Returns true if the client identifies itself, by SASL or with a certificate.
    pub fn has_login(&self) -> bool {
        let has_certificate = |tls: &Arc<ClientConfig>| tls.client_auth_cert_resolver.has_certs();
        self.sasl.is_some() || self.tls.as_ref().is_some_and(has_certificate)
    }

    /// Returns the SASL mechanism, if there is a login.
    pub fn mechanism(&self) -> Option<Mechanism> {
        self.sasl.as_ref().map(|it| it.mechanism)
    }

    /// Returns the user name of a login with a password.
    pub fn user(&self) -> Option<&str> {
        match &self.sasl.as_ref()?.source {
            Source::Password { user, .. } => Some(user),
            Source::TokenFile(_) => None,
        }
    }

    /// Returns the password of a login with one.
    pub fn password(&self) -> Option<&Secret> {
        match &self.sasl.as_ref()?.source {
            Source::Password { password, .. } => Some(password),
            Source::TokenFile(_) => None,
        }
    }

    pub(crate) fn protocol(&self) -> Protocol {
        Protocol {
            has_tls: self.tls.is_some(),
            has_sasl: self.sasl.is_some(),
        }
    }
}

impl Credentials {
    fn read(lookup: Lookup<'_>) -> Result<Self, String> {
        let name = lookup("sasl.mechanism").or_else(|| lookup("sasl.mechanisms"));
        let name = name.unwrap_or_default().trim().to_ascii_uppercase();
        let mechanism = Mechanism::of_name(&name)
            .ok_or("set sasl.mechanism to SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER")?;
        let source = match mechanism {
            Mechanism::OAuthBearer => token_file(lookup)?,
            Mechanism::Plain | Mechanism::Scram(_) => password(lookup)?,
        };
        let credentials = Self {
            mechanism,
            source,
            salted: Mutex::default(),
        };
        credentials.login()?;
        Ok(credentials)
    }

    /// Returns the credentials for one login. A token is read again, since tokens are renewed.
    pub fn login(&self) -> Result<ClientLogin, String> {
        let (user, secret) = match &self.source {
            Source::Password { user, password } => (user.clone(), password.clone()),
            Source::TokenFile(path) => (String::new(), read_token(path)?),
        };
        Ok(ClientLogin {
            mechanism: self.mechanism,
            user,
            secret,
        })
    }

    /// Names what to check after a failed login.
    pub fn remedy(&self) -> String {
        match &self.source {
            Source::Password { user, .. } => format!(
                "check the password of user '{}' ({JAAS} or sasl.password), and that this user \
                 exists for {}",
                user.escape_debug(),
                self.mechanism
            ),
            Source::TokenFile(path) => format!(
                "check the expiry, issuer and audience of the token in {}",
                path.display()
            ),
        }
    }
}

fn password(lookup: Lookup<'_>) -> Result<Source, String> {
    let (user, password) = match lookup(JAAS) {
        Some(text) => {
            let modules = jaas::parse_modules(&text).map_err(|error| format!("{JAAS}: {error}"))?;
            let [module] = &modules[..] else {
                return Err(format!("{JAAS} must have exactly one login module"));
            };
            let option = |name| module.options.get(name).map(|it| it.expose().to_owned());
            (option("username"), option("password"))
        }
        None => (lookup("sasl.username"), lookup("sasl.password")),
    };
    match (user, password.map(Secret::new)) {
        (Some(user), Some(password)) => Ok(Source::Password { user, password }),
        _ => Err(format!(
            "the login needs a user and a password: set sasl.username and sasl.password, or the \
             options username and password of {JAAS}"
        )),
    }
}

fn token_file(lookup: Lookup<'_>) -> Result<Source, String> {
    let url = lookup(TOKEN_URL).unwrap_or_default();
    let path = url.trim().strip_prefix("file:").ok_or_else(|| {
        format!(
            "OAUTHBEARER takes its token from a file: write the token to one, and set \
             {TOKEN_URL}=file:PATH"
        )
    })?;
    let path = path.strip_prefix("//").unwrap_or(path);
    Ok(Source::TokenFile(path.into()))
}

fn read_token(path: &Path) -> Result<Secret, String> {
    let name = path.display();
    let text = thalweg_files::read_text(path, SETTINGS_BYTES_MAX)
        .map_err(|error| format!("{TOKEN_URL}: cannot read {error}"))?;
    let token = text.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("{TOKEN_URL}: {name} must contain one token"));
    }
    Ok(Secret::new(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> Result<ClientSecurity, String> {
        ClientSecurity::from_properties(&|key| {
            let mut pairs = lines.iter().filter_map(|line| line.split_once('='));
            pairs.find(|it| it.0 == key).map(|it| it.1.to_owned())
        })
    }

    #[test]
    fn the_properties_of_java_and_librdkafka_give_the_same_login() {
        let java = read(&[
            "security.protocol=SASL_PLAINTEXT",
            "sasl.mechanism=SCRAM-SHA-512",
            "sasl.jaas.config=x.ScramLoginModule required username=\"a\" password=\"s3cr\";",
        ]);
        let librdkafka = read(&[
            "security.protocol=sasl_plaintext",
            "sasl.mechanisms=SCRAM-SHA-512",
            "sasl.username=a",
            "sasl.password=s3cr",
        ]);

        assert!(!format!("{java:?}").contains("s3cr"));
        let login = |read: Result<ClientSecurity, _>| read.unwrap().sasl.unwrap().login().unwrap();
        assert_eq!(login(java), login(librdkafka));
    }

    #[test]
    fn an_error_names_the_property_and_no_secret() {
        let (sasl, plain) = ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism=PLAIN");
        let oauth = "sasl.mechanism=OAUTHBEARER";
        let (web, absent) = (
            format!("{TOKEN_URL}=https://a:s3cr@example.invalid/token"),
            format!("{TOKEN_URL}=file:///no/such/token"),
        );
        let unclosed = "sasl.jaas.config=M required password=\"s3cr";
        for (lines, expected) in [
            (&["security.protocol=TLS"][..], "security.protocol must"),
            (&[sasl], "set sasl.mechanism"),
            (&[sasl, "sasl.mechanism=GSSAPI"], "set sasl.mechanism"),
            (&[sasl, plain, "sasl.password=s3cr"], "sasl.username"),
            (&[sasl, plain, unclosed], "sasl.jaas.config: line 1"),
            (&[sasl, oauth, &web], "=file:PATH"),
            (&[sasl, oauth, &absent], "cannot read /no/such/token"),
        ] {
            let error = read(lines).unwrap_err();

            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("s3cr"), "{error}");
        }
    }
}
