//! Reads the console's JSON API, logged in as the user of the client properties.

use std::sync::Arc;

use serde_json::{Value, json};
use ureq::http::Response;
use ureq::{Agent, Body};
use url::Url;

use super::columns::Section;
use super::render::escape;
use super::view::View;
use crate::Failure;
use thalweg_client::ClientSecurity;
use thalweg_server::http::parse_url;
use thalweg_server::security::http::agent;
use thalweg_tls::TlsSettings;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;
const UNAUTHORIZED: u16 = 401;
const FORBIDDEN: u16 = 403;

/// A session with a console. It logs out on drop.
pub struct Api {
    agent: Agent,
    security: Arc<ClientSecurity>,
    /// `SCHEME://HOST:PORT`.
    url: String,
    may_send_password: bool,
    /// The value of the header `Authorization`, after a login.
    bearer: Option<String>,
}

struct Reply {
    status: u16,
    body: Value,
}

impl Api {
    /// Checks that `url` is a console, and logs in if that requires it.
    pub fn connect(
        url: &str,
        security: Arc<ClientSecurity>,
        allows_plaintext_login: bool,
    ) -> Result<Self, Failure> {
        let url = console_url(url)?;
        let of_system = || TlsSettings::read(&|_| None).and_then(|it| it.client());
        let tls =
            (url.scheme() == "https").then(|| security.tls.clone().map_or_else(of_system, Ok));
        let tls = tls
            .transpose()
            .map_err(|it| Failure::config(it.to_string()))?;
        let mut api = Self {
            url: url.origin().ascii_serialization(),
            may_send_password: tls.is_some() || is_loopback(&url) || allows_plaintext_login,
            agent: agent(tls),
            security,
            bearer: None,
        };
        let session = api.call("session", &[])?;
        match api.body_of(session)?["login_required"].as_bool() {
            Some(true) => api.log_in()?,
            Some(false) => {}
            None => return Err(api.not_a_console()),
        }
        Ok(api)
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the overview, and the first `limit` rows of each list of `view`, by the names of
    /// their routes. A list that the user may not see is null.
    pub(super) fn snapshot(&mut self, view: &View, limit: usize) -> Result<Value, Failure> {
        let mut snapshot = json!({ "overview": self.get("overview", &[])? });
        let limit = limit.to_string();
        for section in view.sections() {
            let sort = view.sort(section);
            let field = section.columns()[sort.column].field;
            let query = [
                ("sort", field),
                ("order", if sort.is_descending { "desc" } else { "asc" }),
                ("limit", &limit),
                ("filter", &view.filter),
            ];
            let is_nodes = section == Section::Nodes;
            let mut list = self.get(section.route(), if is_nodes { &[] } else { &query })?;
            // The console sorts only the lists that it pages.
            if is_nodes && let Some(rows) = list.get_mut("rows").and_then(Value::as_array_mut) {
                let number = |row: &Value| section.columns()[sort.column].number(row);
                rows.sort_by(|one, other| number(one).total_cmp(&number(other)));
                if sort.is_descending {
                    rows.reverse();
                }
            }
            snapshot[section.route()] = list;
        }
        Ok(snapshot)
    }

    /// Returns a route's response, and fails if the user may not see it.
    pub fn require(&mut self, route: &str, query: &[(&str, &str)]) -> Result<Value, Failure> {
        let reply = self.call_logged_in(route, query)?;
        self.body_of(reply)
    }

    fn get(&mut self, route: &str, query: &[(&str, &str)]) -> Result<Value, Failure> {
        let reply = self.call_logged_in(route, query)?;
        match reply.status {
            FORBIDDEN if route != "overview" => Ok(Value::Null),
            _ => self.body_of(reply),
        }
    }

    fn call_logged_in(&mut self, route: &str, query: &[(&str, &str)]) -> Result<Reply, Failure> {
        let reply = self.call(route, query)?;
        if reply.status != UNAUTHORIZED {
            return Ok(reply);
        }
        // The session has expired, or the node has restarted.
        self.log_in()?;
        self.call(route, query)
    }

    fn log_in(&mut self) -> Result<(), Failure> {
        let (security, url) = (&self.security, &self.url);
        let Some((user, password)) = security.user().zip(security.password()) else {
            return Err(Failure::config(format!(
                "the console at {url} needs a login: give client properties with a user and a \
                 password (--command-config FILE)"
            )));
        };
        if !self.may_send_password {
            return Err(Failure::config(format!(
                "the password would travel unencrypted to {url}: use https, or give \
                 --allow-plaintext-login"
            )));
        }
        let body = json!({ "user": user, "password": password.expose() });
        let request = self.agent.post(self.url_of("session"));
        let request = request.header("Content-Type", "application/json");
        let reply = self.reply_of(request.send(body.to_string()))?;
        if reply.status == UNAUTHORIZED {
            return Err(Failure::config(format!(
                "the console at {url} refuses the login of user '{}': check the password in the \
                 client properties (--command-config FILE)",
                escape(user)
            )));
        }
        let session = self.body_of(reply)?;
        let token = session["token"]
            .as_str()
            .ok_or_else(|| self.not_a_console())?;
        self.bearer = Some(format!("Bearer {token}"));
        Ok(())
    }

    fn call(&self, route: &str, query: &[(&str, &str)]) -> Result<Reply, Failure> {
        let request = self.agent.get(self.url_of(route));
        let mut request = request.query_pairs(query.iter().copied());
        if let Some(bearer) = &self.bearer {
            request = request.header("Authorization", bearer);
        }
        self.reply_of(request.call())
    }

    fn reply_of(&self, response: Result<Response<Body>, ureq::Error>) -> Result<Reply, Failure> {
        let mut response = response.map_err(|error| self.unreachable(&error))?;
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX);
        let body = body
            .read_to_vec()
            .map_err(|error| self.unreachable(&error))?;
        Ok(Reply {
            status: response.status().as_u16(),
            body: serde_json::from_slice(&body).map_err(|_| self.not_a_console())?,
        })
    }

    fn body_of(&self, reply: Reply) -> Result<Value, Failure> {
        if reply.status == 200 {
            return Ok(reply.body);
        }
        let message = reply.body["error"]["message"].as_str();
        let message = message.ok_or_else(|| self.not_a_console())?;
        let message = format!("the console at {}: {}", self.url, escape(message));
        Err(match reply.status {
            429 | 503 => Failure::try_again(message),
            _ => Failure::failed(message),
        })
    }

    fn unreachable(&self, error: &ureq::Error) -> Failure {
        let (url, why) = (&self.url, escape(&error.to_string()));
        match error {
            ureq::Error::Io(error) if error.kind() == std::io::ErrorKind::InvalidData => {
                Failure::config(format!(
                    "TLS to {url} failed: {why}; check that it is an https address, and name its \
                     CA in the client properties (--command-config FILE)"
                ))
            }
            _ => Failure::try_again(format!(
                "no console answers at {url}: {why}; 'thalweg serve' prints its address, which \
                 you can name with --console URL"
            )),
        }
    }

    fn not_a_console(&self) -> Failure {
        Failure::failed(format!(
            "{} is not a Thalweg console; 'thalweg serve' prints the console's address, which you \
             can name with --console URL",
            self.url
        ))
    }

    fn url_of(&self, route: &str) -> String {
        format!("{}/api/v1/{route}", self.url)
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        if let Some(bearer) = &self.bearer {
            let request = self.agent.delete(self.url_of("session"));
            let request = request.header("Content-Type", "application/json");
            // If this fails, the session expires instead.
            let _ = request.header("Authorization", bearer).call();
        }
    }
}

/// Parses a URL or `HOST:PORT`. The path is ignored, so that a browser's address can be pasted.
fn console_url(text: &str) -> Result<Url, Failure> {
    let url = parse_url(text).filter(|url| !url.authority().contains('@'));
    // The text is not quoted, since it may have a password.
    url.ok_or_else(|| Failure::usage("--console must be http://HOST:PORT or https://HOST:PORT"))
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    thalweg_server::peers::is_loopback(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_this_host_count_as_loopback() {
        let is_local = |url| console_url(url).ok().map(|url| is_loopback(&url));

        assert_eq!(is_local("localhost:9592"), Some(true));
        assert_eq!(is_local("http://[::1]:9592/#/topics"), Some(true));
        assert_eq!(is_local("http://localhost.example:9592"), Some(false));
        assert_eq!(is_local("192.0.2.1:9592"), Some(false));
        for invalid in ["", "ftp://localhost", "http://a:b@localhost", "a b"] {
            assert_eq!(is_local(invalid), None, "{invalid}");
        }
    }
}
