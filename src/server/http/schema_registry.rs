//! Connects the console and `thalweg consume` to a schema registry, over HTTP or HTTPS.

use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use thalweg_admin::BrokerConfig;
use thalweg_base::failure::Failure;
use thalweg_schema::{RESPONSE_BYTES_MAX, Registry, Response, Transport};
use thalweg_tls::TlsSettings;
use ureq::Agent;
use ureq::http::Uri;

use crate::security::http::agent;

/// The key of `USER:PASSWORD`, as in Confluent's clients.
pub const USER_INFO: &str = "basic.auth.user.info";
const CONSOLE_PREFIX: &str = "console.schema.registry.";
const ACCEPT: &str = "application/vnd.schemaregistry.v1+json, application/json";

struct HttpTransport {
    agent: Agent,
    /// Without the user, the password and a trailing slash.
    url: String,
    authorization: Option<String>,
}

/// Creates the client of the registry at `url`, without connecting. `setting` returns the values of
/// `USER_INFO`, which a user in the URL overrides, and of Kafka's `ssl.*` keys.
///
/// # Errors
/// The URL or a setting is invalid. The message contains no password.
pub fn open(url: &str, setting: &dyn Fn(&str) -> Option<String>) -> Result<Arc<Registry>, String> {
    let (url, user_info) = parse_url(url).ok_or(
        "expected one URL, such as http://localhost:8081 or https://USER:PASSWORD@HOST/PATH, with \
         special characters percent-encoded",
    )?;
    let configured = setting(USER_INFO).filter(|it| !it.is_empty());
    let user_info = user_info.or(configured.map(String::into_bytes));
    if user_info.as_ref().is_some_and(|it| !it.contains(&b':')) {
        return Err("the login must have the form USER:PASSWORD".to_owned());
    }
    let tls = url
        .starts_with("https:")
        .then(|| TlsSettings::read(setting)?.client());
    Ok(Registry::new(Box::new(HttpTransport {
        agent: agent(tls.transpose().map_err(|error| error.to_string())?),
        url,
        authorization: user_info.map(|it| format!("Basic {}", BASE64_STANDARD.encode(it))),
    })))
}

/// Returns the console's registry, if one is configured.
pub(super) fn of_console(broker: &BrokerConfig) -> Result<Option<Arc<Registry>>, Failure> {
    let setting = |key: &str| {
        let value = broker.security.get(&format!("{CONSOLE_PREFIX}{key}"));
        value.filter(|it| !it.is_empty()).map(str::to_owned)
    };
    let registry = setting("url").map(|url| open(&url, &setting)).transpose();
    registry.map_err(|why| Failure::config(format!("{CONSOLE_PREFIX}url: {why}")))
}

impl Transport for HttpTransport {
    fn get(&self, path: &str, timeout: Duration) -> Result<Response, String> {
        let mut request = self
            .agent
            .get(format!("{}{path}", self.url))
            .header("Accept", ACCEPT);
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let request = request.config().timeout_global(Some(timeout)).build();
        let response = request.call().map_err(explain)?;
        let (status, mut body) = (response.status().as_u16(), Vec::new());
        let mut reader = response
            .into_body()
            .into_reader()
            .take(RESPONSE_BYTES_MAX as u64 + 1);
        reader
            .read_to_end(&mut body)
            .map_err(|error| explain(error.into()))?;
        Ok(Response { status, body })
    }
}

fn explain(error: ureq::Error) -> String {
    match error {
        ureq::Error::Timeout(_) => "it does not answer in time".to_owned(),
        ureq::Error::Io(error) => error.to_string(),
        other => other.to_string(),
    }
}

/// Splits `USER:PASSWORD` off a URL. `HOST:PORT` alone means HTTP.
fn parse_url(text: &str) -> Option<(String, Option<Vec<u8>>)> {
    let (scheme, rest) = text
        .trim()
        .split_once("://")
        .unwrap_or(("http", text.trim()));
    let (user_info, rest) = match rest.rsplit_once('@') {
        Some((user_info, _)) if user_info.contains('/') => return None,
        Some((user_info, rest)) => (Some(percent_decode(user_info)?), rest),
        None => (None, rest),
    };
    let url = format!(
        "{}://{}",
        scheme.to_ascii_lowercase(),
        rest.trim_end_matches('/')
    );
    let uri: Uri = url.parse().ok()?;
    let is_valid = matches!(uri.scheme_str()?, "http" | "https")
        && !uri.host()?.is_empty()
        && (uri.port().is_some() || uri.authority()?.as_str() == uri.host()?)
        && !rest.contains([',', '?', '#']);
    is_valid.then_some((url, user_info))
}

fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend_from_slice(rest.as_bytes());
    }
    Some(bytes)
}
