//! Plays cases on one broker.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::{Value, json};

use super::acls::{Acl, DESCRIBE, TOPIC};
use super::answer::{Answer, reduce};
use super::case::{ADMIN, Call, Case, NO_LOGIN, Step};
use super::codec::{Codec, TopicIds};
use super::schema::Schemas;
use crate::connection::Connection;
use crate::sequences::client::{Backoff, Fallible};

const FETCH_SESSION_ID_NOT_FOUND: i64 = 70;

/// What one step gave. Both are empty for a step without a response.
#[derive(Default)]
pub struct Played {
    pub response: Value,
    pub answer: Answer,
}

pub struct Player<'a> {
    address: SocketAddr,
    schemas: &'a Schemas,
    /// The connections by user. They outlive ACL changes, so that stale decisions show.
    connections: BTreeMap<&'static str, Connection>,
    ids: TopicIds,
    previous: Value,
}

pub fn password(user: &str) -> String {
    format!("{user}-secret")
}

impl<'a> Player<'a> {
    pub fn new(address: SocketAddr, schemas: &'a Schemas) -> Self {
        Self {
            address,
            schemas,
            connections: BTreeMap::new(),
            ids: TopicIds::new(),
            previous: Value::Null,
        }
    }

    /// Plays a case. As a consumer does, it starts again once if its fetch session was lost, which
    /// happens when Thalweg migrates the connection to another shard.
    pub fn play(&mut self, case: &Case) -> Fallible<Vec<Played>> {
        let played = self.play_once(case)?;
        let is_lost = |it: &Played| it.response["ErrorCode"] == FETCH_SESSION_ID_NOT_FOUND;
        match played.iter().any(is_lost) {
            true => self.play_once(case),
            false => Ok(played),
        }
    }

    fn play_once(&mut self, case: &Case) -> Fallible<Vec<Played>> {
        case.steps.iter().map(|step| self.step(step)).collect()
    }

    fn step(&mut self, step: &Step) -> Fallible<Played> {
        match step {
            Step::Call(call) => return self.call(call),
            Step::Until(call, text) => {
                let mut backoff = Backoff::new();
                loop {
                    let played = self.call(call)?;
                    if played.response.to_string().contains(text) {
                        return Ok(played);
                    } else if !backoff.pause() {
                        return Err(format!("{}: no {text} in {}", call.api, played.response));
                    }
                }
            }
            Step::Barrier => self.barrier()?,
            Step::Connect => self.connect(NO_LOGIN)?,
            Step::Disconnect(user) => drop(self.connections.remove(user)),
            Step::Token(token) => {
                let connection = self.connection(NO_LOGIN)?;
                let length = (token.len() as u32).to_be_bytes();
                connection.send_bytes(&[&length, token.as_bytes()].concat());
                let reply = connection.receive_frame().map(|frame| frame.len());
                return Ok(without_message(format!("{reply:?}")));
            }
        }
        Ok(Played::default())
    }

    fn call(&mut self, call: &Call) -> Fallible<Played> {
        let mut body = call.body.clone();
        for value in body
            .as_object_mut()
            .into_iter()
            .flat_map(|it| it.values_mut())
        {
            if let Some(field) = value.as_str().and_then(|it| it.strip_prefix('$')) {
                *value = self.previous.get(field).cloned().unwrap_or(json!(0));
            }
        }
        self.connection(call.user)?;
        Ok(
            match self.exchange(call.user, (call.api, call.version), &body) {
                Ok(response) => {
                    self.previous = response.clone();
                    let answer = reduce(&body, &response, call.detail);
                    Played { response, answer }
                }
                Err(why) => {
                    if call.user != NO_LOGIN {
                        self.connections.remove(call.user);
                    }
                    without_message(why)
                }
            },
        )
    }

    fn exchange(&mut self, user: &'static str, api: (&str, i16), body: &Value) -> Fallible<Value> {
        let ((api, version), schemas) = (api, self.schemas);
        let mut codec = Codec::new(schemas.request(api), version, &mut self.ids);
        let (encoded, is_flexible) = (codec.encode(body), codec.is_flexible());
        let (key, connection) = (schemas.request(api).key, self.connection(user)?);
        connection.send_raw(key, version, 1 + i16::from(is_flexible), &encoded);
        let frame = connection.receive_frame().map_err(|it| format!("{it:?}"))?;
        // The correlation id, and the empty tagged fields of a flexible header.
        let header = 4 + usize::from(is_flexible && api != "ApiVersions");
        let mut codec = Codec::new(schemas.response(api), version, &mut self.ids);
        let response = frame.get(header..).and_then(|body| codec.decode(body));
        let mut response = response.ok_or_else(|| format!("undecodable: {frame:?}"))?;
        if user == ADMIN && ["CreateTopics", "Metadata"].contains(&api) {
            self.learn_ids(&mut response["Topics"]);
        }
        Ok(response)
    }

    fn learn_ids(&mut self, topics: &mut Value) {
        for topic in topics.as_array_mut().into_iter().flatten() {
            let id = serde_json::from_value(topic["TopicId"].clone());
            if let (Some(name), Ok(id)) = (topic["Name"].as_str(), id) {
                self.ids.insert(name.to_string(), id);
                topic["TopicId"] = topic["Name"].clone();
            }
        }
    }

    fn connect(&mut self, user: &'static str) -> Fallible {
        let opened = Connection::open(self.address).map_err(|error| format!("connect: {error}"))?;
        self.connections.insert(user, opened);
        Ok(())
    }

    fn connection(&mut self, user: &'static str) -> Fallible<&mut Connection> {
        if !self.connections.contains_key(user) {
            self.connect(user)?;
            self.exchange(user, ("SaslHandshake", 1), &json!({"Mechanism": "PLAIN"}))?;
            let token = json!({"AuthBytes": format!("\0{user}\0{}", password(user))});
            let response = self.exchange(user, ("SaslAuthenticate", 2), &token)?;
            if response["ErrorCode"] != 0 {
                return Err(format!("the login of {user}: {response}"));
            }
        }
        self.connections.get_mut(user).ok_or_else(String::new)
    }

    /// Creates and deletes an ACL, and waits for each to show. Kafka publishes a change to its
    /// caches one after the other, so only the second proves that all have the earlier changes.
    fn barrier(&mut self) -> Fallible {
        let marker = Acl::allow("barrier", DESCRIBE, TOPIC, "barrier");
        for (api, body, count) in [
            ("CreateAcls", json!({"Creations": [marker.creation()]}), 1),
            ("DeleteAcls", json!({"Filters": [marker.filter()]}), 0),
        ] {
            self.exchange(ADMIN, (api, 3), &body)?;
            let mut backoff = Backoff::new();
            loop {
                let response = self.exchange(ADMIN, ("DescribeAcls", 3), &marker.filter())?;
                if response["Resources"].as_array().map(Vec::len) == Some(count) {
                    break;
                } else if !backoff.pause() {
                    return Err(format!("{api} has no effect: {response}"));
                }
            }
        }
        Ok(())
    }
}

fn without_message(what: String) -> Played {
    Played {
        response: json!(what),
        answer: Answer::from([("answer".to_string(), what)]),
    }
}
