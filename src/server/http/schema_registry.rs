//! Connects the console and `thalweg consume` to a schema registry, over HTTP or HTTPS.

use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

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
/// The key of a token that replaces the login.
pub const BEARER_TOKEN: &str = "bearer.auth.token";
/// The key with which Confluent's clients choose how they get a token.
pub const BEARER_SOURCE: &str = "bearer.auth.credentials.source";
const CONSOLE_PREFIX: &str = "console.schema.registry.";
const ACCEPT: &str = "application/vnd.schemaregistry.v1+json, application/json";

struct HttpTransport {
    agent: Agent,
    /// The servers of one registry, without the user, the password and a trailing slash.
    urls: Vec<String>,
    /// The index of the server that has responded last.
    preferred: Mutex<usize>,
    authorization: Option<String>,
}

/// Creates the client of the registry at `urls`, which commas separate, without connecting.
/// `setting` returns the values of `BEARER_TOKEN`, of `USER_INFO`, which a user in a URL overrides,
/// and of Kafka's `ssl.*` keys.
///
/// # Errors
/// A URL or a setting is invalid. The message contains no password.
pub fn open(urls: &str, setting: &dyn Fn(&str) -> Option<String>) -> Result<Arc<Registry>, String> {
    let parsed: Option<Vec<_>> = split_urls(urls).into_iter().map(parse_url).collect();
    let parsed = parsed.ok_or(
        "expected one URL, such as http://localhost:8081 or https://USER:PASSWORD@HOST/PATH, with \
         special characters percent-encoded, or several with commas between them",
    )?;
    let (urls, logins): (Vec<_>, Vec<_>) = parsed.into_iter().unzip();
    let has_tls = urls.iter().any(|it| it.starts_with("https:"));
    let tls = has_tls.then(|| TlsSettings::read(setting)?.client());
    Ok(Registry::new(Box::new(HttpTransport {
        agent: agent(tls.transpose().map_err(|error| error.to_string())?),
        urls,
        preferred: Mutex::new(0),
        authorization: authorization(logins.into_iter().flatten().next(), setting)?,
    })))
}

fn authorization(
    in_url: Option<Vec<u8>>,
    setting: &dyn Fn(&str) -> Option<String>,
) -> Result<Option<String>, String> {
    let setting = |key| setting(key).filter(|it| !it.is_empty());
    let user_info = in_url.or(setting(USER_INFO).map(String::into_bytes));
    match (user_info, setting(BEARER_TOKEN)) {
        (Some(login), _) if !login.contains(&b':') => {
            Err("the login must have the form USER:PASSWORD".to_owned())
        }
        (Some(login), _) => Ok(Some(format!("Basic {}", BASE64_STANDARD.encode(login)))),
        (None, Some(token)) => Ok(Some(format!("Bearer {}", token.trim()))),
        (None, None) if setting(BEARER_SOURCE).is_some() => Err(format!(
            "fetching a token by {BEARER_SOURCE} is not supported; set {BEARER_TOKEN}"
        )),
        (None, None) => Ok(None),
    }
}

/// Splits a list of URLs. A comma in a password has no scheme after it.
fn split_urls(text: &str) -> Vec<&str> {
    let (mut urls, mut start) = (Vec::new(), 0);
    for (at, _) in text.match_indices(',') {
        let next = text[at + 1..].trim_start().to_ascii_lowercase();
        if next.starts_with("http://") || next.starts_with("https://") || !next.contains('@') {
            urls.push(&text[start..at]);
            start = at + 1;
        }
    }
    urls.push(&text[start..]);
    urls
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
    /// Tries each server with its share of the time, until one responds without a server error.
    fn get(&self, path: &str, timeout: Duration) -> Result<Response, String> {
        let preferred = || {
            self.preferred
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        let (deadline, count) = (Instant::now() + timeout, self.urls.len());
        let (mut index, mut untried) = (*preferred(), count);
        loop {
            let share = deadline.saturating_duration_since(Instant::now()) / untried as u32;
            let result = self.get_from(&self.urls[index], path, share);
            untried -= 1;
            if untried == 0 || result.as_ref().is_ok_and(|it| it.status < 500) {
                *preferred() = index;
                return result;
            }
            index = (index + 1) % count;
        }
    }
}

impl HttpTransport {
    fn get_from(&self, url: &str, path: &str, timeout: Duration) -> Result<Response, String> {
        let mut request = self
            .agent
            .get(format!("{url}{path}"))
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
