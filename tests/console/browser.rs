//! An HTTP client of the console, which can send any header.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use serde_json::{Value, json};

use thalweg_tls::rustls::{ClientConfig, ClientConnection, StreamOwned};

use crate::support::TIMEOUT;

pub const JSON: &str = "Content-Type: application/json\r\n";

#[derive(Clone)]
pub struct Browser {
    pub address: SocketAddr,
    pub tls: Option<Arc<ClientConfig>>,
    /// The header `Authorization` with its line ending, or nothing.
    pub authorization: String,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    pub text: String,
    /// The body, or null if it is not JSON.
    pub json: Value,
}

impl Reply {
    pub fn read(from: &mut impl BufRead) -> Self {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(from.read_line(&mut head).expect("a response") > 0, "{head}");
        }
        let head = head.to_lowercase();
        let length = head
            .lines()
            .find_map(|it| it.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |it| it.parse().expect("a length"))];
        from.read_exact(&mut body).expect("the whole body");
        Self {
            status: head[9..12].parse().expect("a status"),
            json: serde_json::from_slice(&body).unwrap_or_default(),
            text: String::from_utf8_lossy(&body).into_owned(),
            head,
        }
    }

    /// Returns the status and the error's code.
    pub fn error(&self) -> (u16, &str) {
        (
            self.status,
            self.json["error"]["code"].as_str().unwrap_or(""),
        )
    }

    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{}", self.text);
        self.json
    }
}

impl Browser {
    /// Takes the port of the URL at the start of `line`.
    pub fn at(line: &str) -> Self {
        let address = line.split('/').nth(2).and_then(|it| it.parse().ok());
        let address: SocketAddr = address.unwrap_or_else(|| panic!("no URL: {line}"));
        Self {
            address: ([127, 0, 0, 1], address.port()).into(),
            tls: None,
            authorization: String::new(),
        }
    }

    pub fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("it listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream
    }

    /// Sends `request` as it is, on a new connection.
    pub fn raw(&self, request: &str) -> Reply {
        fn exchange(mut stream: impl Read + Write, request: &str) -> Reply {
            // The server may refuse a request, and close the connection, before its end.
            let _ = stream.write_all(request.as_bytes());
            Reply::read(&mut BufReader::new(stream))
        }
        let Some(tls) = self.tls.clone() else {
            return exchange(self.connect(), request);
        };
        let session = ClientConnection::new(tls, "localhost".try_into().expect("a name"));
        exchange(
            StreamOwned::new(session.expect("a session"), self.connect()),
            request,
        )
    }

    /// Sends `line`, such as `GET /`, with `headers` that each have their line ending.
    pub fn send(&self, line: &str, headers: &str, body: &str) -> Reply {
        let (authorization, length) = (&self.authorization, body.len());
        self.raw(&format!(
            "{line} HTTP/1.1\r\nHost: {}\r\n{authorization}{headers}\
             Content-Length: {length}\r\n\r\n{body}",
            self.address
        ))
    }

    pub fn get(&self, route: &str) -> Reply {
        self.send(&format!("GET /api/v1/{route}"), "", "")
    }

    pub fn change(&self, method: &str, route: &str, body: &Value) -> Reply {
        self.send(
            &format!("{method} /api/v1/{route}"),
            JSON,
            &body.to_string(),
        )
    }

    pub fn post(&self, route: &str, body: &Value) -> Reply {
        self.change("POST", route, body)
    }

    pub fn try_login(&self, user: &str, password: &str) -> Reply {
        self.post("session", &json!({"user": user, "password": password}))
    }

    #[track_caller]
    pub fn login(&self, user: &str, password: &str) -> Self {
        let session = self.try_login(user, password).ok();
        let token = session["token"].as_str().expect("a token");
        self.with_authorization(&format!("Bearer {token}"))
    }

    pub fn basic(&self, user: &str, password: &str) -> Self {
        use base64::prelude::{BASE64_STANDARD, Engine};
        let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
        self.with_authorization(&format!("Basic {encoded}"))
    }

    pub fn with_authorization(&self, value: &str) -> Self {
        Self {
            authorization: format!("Authorization: {value}\r\n"),
            ..self.clone()
        }
    }

    /// Returns the field `name` of each row of a list.
    #[track_caller]
    pub fn names(&self, route: &str) -> Vec<String> {
        column(&self.get(route).ok()["rows"], "name")
    }
}

/// Returns one field of each of `rows`, as text.
pub fn column(rows: &Value, field: &str) -> Vec<String> {
    let values = rows.as_array().expect("rows").iter().map(|it| &it[field]);
    let text = |it: &Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
    values.map(text).collect()
}

/// Returns an ACL that allows `operation` to `user`.
pub fn acl(user: &str, operation: &str, resource_type: &str, resource: &str) -> Value {
    json!({
        "principal": format!("User:{user}"), "host": "*", "permission": "Allow",
        "operation": operation, "resource_type": resource_type, "pattern_type": "Literal",
        "resource": resource,
    })
}

/// Returns a request for each route that changes something, about the topic `orders`, the group
/// `billing` and the user `admin`.
pub fn changes() -> [(&'static str, &'static str, Value); 14] {
    let reset = json!({"name": "billing", "topic": "orders", "to": "latest", "execute": true});
    let confirm = |name| json!({ "confirm": name });
    let relax = json!({"durability": "relaxed"});
    let skip = json!({"topic": "orders", "to": "latest", "execute": true});
    [
        ("POST", "topics/orders/configs", relax),
        ("POST", "topics/orders/partitions", json!({"partitions": 9})),
        ("POST", "topics/orders/empty", confirm("orders")),
        ("DELETE", "topics/orders", confirm("orders")),
        ("POST", "groups/billing/reset", skip),
        ("DELETE", "groups/billing", confirm("billing")),
        ("DELETE", "group?name=billing", confirm("billing")),
        ("POST", "topics", json!({"name": "new", "partitions": 1})),
        (
            "POST",
            "topics/orders/records",
            json!({"records": [{"value": "v"}]}),
        ),
        ("POST", "group/reset", reset),
        ("POST", "users", json!({"name": "new", "password": "new"})),
        ("DELETE", "users", json!({"name": "admin"})),
        ("POST", "acls", acl("eve", "All", "Topic", "*")),
        ("DELETE", "acls", acl("bob", "Read", "Topic", "orders")),
    ]
}
