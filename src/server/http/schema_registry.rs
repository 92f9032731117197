//! Connects the console and `thalweg consume` to a schema registry, over HTTP or HTTPS.

use std::io::Read;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode_str;
use thalweg_admin::BrokerConfig;
use thalweg_base::failure::Failure;
use thalweg_schema::{RESPONSE_BYTES_MAX, Registry, Response, Transport};
use thalweg_tls::TlsSettings;
use ureq::Agent;
use url::Position;

use super::parse_url;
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
    let parsed = parse_servers(urls).ok_or(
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

/// Parses a list of URLs, and splits `USER:PASSWORD` off each.
///
/// A password with an unencoded `,`, `/`, `?` or `#` is rejected, because its parts would be sent
/// as the name of a host or as a path.
fn parse_servers(list: &str) -> Option<Vec<(String, Option<Vec<u8>>)>> {
    let parse = |(index, text): (usize, &str)| {
        let url = parse_url(text)?;
        let follows_comma = index > 0 && text.contains('@') && !text.contains("://");
        if follows_comma || url.path().contains('@') || !url[Position::AfterPath..].is_empty() {
            return None;
        }
        let mut login = Vec::from_iter(percent_decode_str(url.username()));
        // `Url` does not tell an empty password from none.
        if let Some(password) = url.password().or(text.contains(":@").then_some("")) {
            login.push(b':');
            login.extend(percent_decode_str(password));
        }
        let login = Some(login).filter(|it| !it.is_empty());
        let server = url[Position::BeforeHost..].trim_end_matches('/');
        Some((format!("{}://{server}", url.scheme()), login))
    };
    list.split(',').enumerate().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_is_split_off_each_url_and_decoded() {
        for (list, url, login) in [
            ("host:8081", "http://host:8081", None),
            ("a, HTTPS://[::1]:8/api/", "https://[::1]:8/api", None),
            ("me:a%2Cb%2F@c:d@host", "http://host", Some("me:a,b/@c:d")),
            ("a,https://key:@host", "https://host", Some("key:")),
            ("https://token@host", "https://host", Some("token")),
        ] {
            let last = parse_servers(list).expect(list).pop();

            assert_eq!(last, Some((url.to_owned(), login.map(Vec::from))));
        }
    }

    #[test]
    fn an_invalid_url_or_an_unencoded_separator_in_a_password_is_rejected() {
        for separator in [',', '/', '?', '#'] {
            let list = format!("https://me:12{separator}a:b@host");
            assert_eq!(parse_servers(&list), None, "{list}");
        }
        for list in ["", "a,", "file:///schemas", "http://host:1x", "host?a=b"] {
            assert_eq!(parse_servers(list), None, "{list}");
        }
    }
}
