//! A client of the routes for records, and a broker with a console.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;

use crate::support::{Broker, Client, Scratch, TIMEOUT, wait_for};

pub const FLAGS: [&str; 5] = ["--dev", "--cores", "1", "--console", "127.0.0.1:0"];

pub struct Api {
    pub address: SocketAddr,
    /// `USER:PASSWORD`.
    pub login: Option<&'static str>,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub head: String,
    pub body: String,
}

/// A broker with the topic `t`.
pub struct Node {
    pub api: Api,
    pub client: Client,
    _broker: Broker,
    _scratch: Scratch,
}

impl Node {
    pub fn start(partitions: i32) -> Self {
        Self::start_with(partitions, &[], &[])
    }

    pub fn start_with(partitions: i32, flags: &[&str], configs: &[(&str, &str)]) -> Self {
        let scratch = Scratch::new("records");
        let broker = Broker::start(&scratch.path("data"), &[&FLAGS, flags].concat());
        let mut client = broker.connect();
        client.create_topic_with("t", partitions, configs);
        Self {
            api: Api::of(&broker),
            client,
            _broker: broker,
            _scratch: scratch,
        }
    }

    #[track_caller]
    pub fn append(&mut self, partition: i32, batch: bytes::Bytes) {
        assert_eq!(self.client.produce("t", partition, Some(batch)).0, 0);
    }
}

impl Api {
    pub fn of(broker: &Broker) -> Self {
        let address = wait_for("the console's address", || {
            let banner = broker.banner();
            let line = banner.lines().find(|it| it.trim().starts_with("console"))?;
            line.split_once("http://")?
                .1
                .split_once('/')?
                .0
                .parse()
                .ok()
        });
        let login = None;
        Self { address, login }
    }

    pub fn try_send(&self, method: &str, target: &str, body: &str) -> std::io::Result<Reply> {
        let mut stream = TcpStream::connect(self.address)?;
        stream.set_read_timeout(Some(2 * TIMEOUT))?;
        let basic = |login| format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(login));
        let request = format!(
            "{method} /api/v1/{target} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{}\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            self.login.map(basic).unwrap_or_default(),
            body.len(),
        );
        stream.write_all(request.as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        let (head, body) = text.split_once("\r\n\r\n").expect("a response");
        Ok(Reply {
            status: head[9..12].parse().expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        })
    }

    pub fn send(&self, method: &str, target: &str, body: &str) -> Reply {
        self.try_send(method, target, body).expect("a response")
    }

    pub fn get(&self, query: &str) -> Reply {
        self.send("GET", &format!("topics/t/records?{query}"), "")
    }

    pub fn post(&self, records: Value) -> Reply {
        let body = format!("{{\"records\": {records}}}");
        self.send("POST", "topics/t/records", &body)
    }

    #[track_caller]
    pub fn read(&self, query: &str) -> Value {
        self.get(query).json()
    }

    /// Reads with the cursor of the response `before`.
    #[track_caller]
    pub fn read_after(&self, before: &Value, query: &str) -> Value {
        let cursor = before["cursor"].as_str().expect("a cursor");
        self.read(&format!("{query}&cursor={cursor}"))
    }

    /// Follows the cursors to the end, and returns all responses.
    #[track_caller]
    pub fn pages(&self, query: &str) -> Vec<Value> {
        let mut pages = vec![self.read(query)];
        while let Some(last) = pages.last().filter(|it| it["is_complete"] == false) {
            assert!(pages.len() < 500, "{query} does not end: {last}");
            pages.push(self.read_after(last, query));
        }
        pages
    }

    /// Returns the values of all pages.
    #[track_caller]
    pub fn values(&self, query: &str) -> Vec<String> {
        self.pages(query).iter().flat_map(values_of).collect()
    }
}

impl Reply {
    #[track_caller]
    pub fn json(&self) -> Value {
        assert_eq!(self.status, 200, "{}", self.body);
        self.body.parse().expect("JSON")
    }

    #[track_caller]
    pub fn assert_error(&self, status: u16, expected: &str) {
        assert_eq!(self.status, status, "{expected}: {self:?}");
        assert!(self.body.contains(expected), "{expected}: {self:?}");
    }
}

pub fn values_of(page: &Value) -> Vec<String> {
    let records = page["records"].as_array().expect("records").iter();
    let text = |record: &Value| record["value"]["text"].as_str().unwrap_or("-").to_owned();
    records.map(text).collect()
}
