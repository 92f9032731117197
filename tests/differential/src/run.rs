//! Runs one script against one broker and records every response for comparison.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{CreateTopicsRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::{Request, StrBytes};
use uuid::Uuid;

use crate::connection::{Connection, NoResponse, Received};
use crate::normalize::{Names, normalize};
use crate::scripts::helpers::list_offsets;
use crate::tree::Node;

/// The timeout for setup conditions, such as a new topic getting its leaders.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The reason a script stops early. The steps recorded so far are still compared.
#[derive(Debug)]
pub enum Stop {
    /// A request got no response, which its step records.
    NoReply,
    /// The script's setup failed.
    Failed(String),
}

pub type Outcome = Result<(), Stop>;

/// A labelled request and its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The script's name for this request.
    pub label: String,
    pub result: StepResult,
    /// The API and version of the response, if it was decoded.
    pub layout: Option<Layout>,
}

/// The API key and version of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The API key, which may differ from the API that the case tests.
    pub key: i16,
    pub version: i16,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepResult {
    Reply(Node),
    Closed,
    Silent,
}

/// A topic made for one script.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: TopicName,
    pub id: Uuid,
}

pub struct Run {
    /// The nodes' addresses, in id order.
    addresses: Vec<SocketAddr>,
    /// A name prefix unique to the script and version, so that scripts share no topics or groups.
    prefix: String,
    /// Milliseconds since 1970, the same for both brokers.
    pub now: i64,
    connections: Vec<Option<Connection>>,
    names: Names,
    pub steps: Vec<Step>,
}

impl Run {
    pub fn new(addresses: Vec<SocketAddr>, prefix: String, now: i64) -> Self {
        Self {
            addresses,
            prefix,
            now,
            connections: Vec::new(),
            names: Names::new(),
            steps: Vec::new(),
        }
    }

    /// Returns a topic or group name that is unique to this script.
    pub fn name(&self, suffix: &str) -> StrBytes {
        StrBytes::from_string(format!("{}-{suffix}", self.prefix))
    }

    /// Replaces the broker-generated `value` with `name` in all responses recorded from now on.
    pub fn alias(&mut self, value: impl ToString, name: &str) {
        self.names.insert(value.to_string(), name.to_string());
    }

    /// Sends a request on the first connection, and records and returns the response.
    pub fn call<R: Request<Response: Debug>>(
        &mut self,
        label: &str,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Stop> {
        self.call_on(0, label, request, version)
    }

    pub fn call_on<R: Request<Response: Debug>>(
        &mut self,
        at: usize,
        label: &str,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Stop> {
        self.send_on(at, request, version)?;
        self.receive_on::<R>(at, label, version)
    }

    /// Sends a request without waiting, for requests that block or get no response. In a cluster,
    /// connection `at` goes to node `at`.
    pub fn send_on<R: Request<Response: Debug>>(
        &mut self,
        at: usize,
        request: &R,
        version: i16,
    ) -> Outcome {
        let connection = self.connection(at)?;
        connection.send(request, version).map_err(Stop::Failed)
    }

    /// Receives and records the response to the last request on connection `at`.
    pub fn receive_on<R: Request<Response: Debug>>(
        &mut self,
        at: usize,
        label: &str,
        version: i16,
    ) -> Result<R::Response, Stop> {
        self.receive_aliased::<R>(at, label, version, |_| Vec::new())
    }

    /// Discards the next response on connection `at`, to get to that of a pipelined request.
    pub fn skip_response(&mut self, at: usize) -> Outcome {
        let frame = self.connection(at)?.receive_frame();
        let failed = |why| Stop::Failed(format!("an earlier response: {why:?}"));
        frame.map(drop).map_err(failed)
    }

    /// Opens connection `at` without sending anything.
    pub fn connect(&mut self, at: usize) -> Outcome {
        self.connection(at).map(drop)
    }

    /// Like `receive_on`, but first registers aliases for generated values in the response.
    pub fn receive_aliased<R: Request<Response: Debug>>(
        &mut self,
        at: usize,
        label: &str,
        version: i16,
        aliases: impl FnOnce(&R::Response) -> Vec<(String, &'static str)>,
    ) -> Result<R::Response, Stop> {
        match self.connection(at)?.receive::<R>(version) {
            Ok(Received::Message(reply, left)) => {
                for (value, name) in aliases(&reply) {
                    self.alias(value, name);
                }
                let mut node = normalize(
                    Node::parse(&self.strip_prefix(&format!("{reply:?}"))),
                    &self.names,
                );
                if let (Node::Struct(fields), true) = (&mut node, left > 0) {
                    fields.push(("bytes_left_over".into(), Node::leaf(left.to_string())));
                }
                let key = R::KEY;
                self.record_as(
                    label,
                    StepResult::Reply(node),
                    Some(Layout { key, version }),
                );
                Ok(reply)
            }
            Ok(Received::Undecodable(why)) => {
                self.record(
                    label,
                    StepResult::Reply(Node::leaf(format!("undecodable: {why}"))),
                );
                self.connections[at] = None;
                Err(Stop::NoReply)
            }
            Err(silence) => Err(self.unanswered(at, label, silence)),
        }
    }

    /// Records part of an otherwise unrecorded response, whose remainder depends on other scripts.
    pub fn record_part(&mut self, label: &str, part: &impl Debug) {
        let node = Node::parse(&self.strip_prefix(&format!("{part:?}")));
        let node = normalize(node, &self.names);
        self.record(label, StepResult::Reply(node));
    }

    /// Replaces this script's name prefix with `~`.
    fn strip_prefix(&self, debug: &str) -> String {
        debug.replace(&self.prefix, "~")
    }

    /// Sends a raw body after a valid header, and records the response bytes with ids aliased.
    pub fn call_raw(&mut self, label: &str, raw: Raw<'_>) -> Outcome {
        let connection = self.connection(0)?;
        connection.send_raw(raw.key, raw.version, raw.header_version, raw.body);
        self.receive_raw(label)
    }

    /// Sends raw bytes, which include the length prefix, and records the response bytes.
    pub fn call_bytes(&mut self, label: &str, bytes: &[u8]) -> Outcome {
        self.connection(0)?.send_bytes(bytes);
        self.receive_raw(label)
    }

    fn receive_raw(&mut self, label: &str) -> Outcome {
        match self.connection(0)?.receive_frame() {
            Ok(frame) => {
                let mut hex: String = frame.iter().map(|byte| format!("{byte:02x}")).collect();
                for (value, name) in &self.names {
                    if let Ok(id) = Uuid::parse_str(value) {
                        hex = hex.replace(&id.simple().to_string(), &format!("<{name}>"));
                    }
                }
                self.record(label, StepResult::Reply(Node::leaf(hex)));
                Ok(())
            }
            Err(silence) => Err(self.unanswered(0, label, silence)),
        }
    }

    fn unanswered(&mut self, at: usize, label: &str, silence: NoResponse) -> Stop {
        self.connections[at] = None;
        self.record(
            label,
            match silence {
                NoResponse::Closed => StepResult::Closed,
                NoResponse::Silent => StepResult::Silent,
            },
        );
        Stop::NoReply
    }

    fn record(&mut self, label: &str, result: StepResult) {
        self.record_as(label, result, None);
    }

    fn record_as(&mut self, label: &str, result: StepResult, layout: Option<Layout>) {
        self.steps.push(Step {
            label: label.to_string(),
            result,
            layout,
        });
    }

    fn connection(&mut self, at: usize) -> Result<&mut Connection, Stop> {
        while self.connections.len() <= at {
            self.connections.push(None);
        }
        if self.connections[at].is_none() {
            let opened = Connection::open(self.addresses[at % self.addresses.len()]);
            let opened = opened.map_err(|error| Stop::Failed(format!("connecting: {error}")))?;
            self.connections[at] = Some(opened);
        }
        self.connections[at].as_mut().ok_or(Stop::NoReply)
    }
}

/// A request that cannot be expressed as a typed message.
pub struct Raw<'a> {
    pub key: i16,
    pub version: i16,
    pub header_version: i16,
    pub body: &'a [u8],
}

/// Setup helpers, whose responses are not compared.
impl Run {
    pub fn unrecorded<R: Request>(&self, request: &R, version: i16) -> Result<R::Response, Stop> {
        self.unrecorded_on(0, request, version)
    }

    /// Sends a request to `node` and returns the response without recording it.
    pub fn unrecorded_on<R: Request>(
        &self,
        node: usize,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Stop> {
        let failed = |what: String| Stop::Failed(format!("preparing {}: {what}", self.prefix));
        let opened = Connection::open(self.addresses[node]);
        let mut connection = opened.map_err(|error| failed(error.to_string()))?;
        connection.send(request, version).map_err(failed)?;
        match connection.receive::<R>(version) {
            Ok(Received::Message(reply, _)) => Ok(reply),
            Ok(Received::Undecodable(why)) => Err(failed(why)),
            Err(silence) => Err(failed(format!("{silence:?}"))),
        }
    }

    pub fn topic(&mut self, partitions: i32) -> Result<Topic, Stop> {
        self.topic_with("topic", partitions, &[])
    }

    /// Creates a topic that the group coordinators can assign at once.
    ///
    /// Kafka passes a metadata change to its coordinators after the partitions already serve
    /// requests. It publishes changes one at a time, so a later topic proves that it has done so.
    pub fn assignable_topic(&mut self, partitions: i32) -> Result<Topic, Stop> {
        let topic = self.topic(partitions)?;
        self.topic_with("later", 1, &[])?;
        Ok(topic)
    }

    /// Creates a topic and waits until every partition has a leader.
    pub fn topic_with(
        &mut self,
        suffix: &str,
        partitions: i32,
        configs: &[(&'static str, &'static str)],
    ) -> Result<Topic, Stop> {
        let topic = self.create_topic(TopicName(self.name(suffix)), partitions, configs)?;
        self.alias(topic.id, suffix);
        Ok(topic)
    }

    /// Like `topic_with`, for a topic that needs a particular name. Its id gets no alias.
    pub fn create_topic(
        &self,
        name: TopicName,
        partitions: i32,
        configs: &[(&'static str, &'static str)],
    ) -> Result<Topic, Stop> {
        let configs = configs.iter().map(|(key, value)| {
            let config = CreatableTopicConfig::default().with_name((*key).into());
            config.with_value(Some((*value).into()))
        });
        let wanted = CreatableTopic::default()
            .with_name(name.clone())
            .with_num_partitions(partitions)
            .with_replication_factor(1)
            .with_configs(configs.collect());
        let request = CreateTopicsRequest::default()
            .with_topics(vec![wanted])
            .with_timeout_ms(30_000);
        let reply = self.unrecorded(&request, 7)?;
        let code = reply.topics.first().map_or(-1, |topic| topic.error_code);
        if code != 0 {
            return Err(Stop::Failed(format!("creating {name:?}: error {code}")));
        }
        let id = self.wait_for_leaders(&name, partitions)?;
        Ok(Topic { name, id })
    }

    /// Waits until all partitions serve ListOffsets. Metadata can name a leader before it is ready.
    fn wait_until_served(&self, name: &TopicName, partitions: i32) -> Outcome {
        let all: Vec<(i32, i64)> = (0..partitions).map(|partition| (partition, -1)).collect();
        let topic = Topic {
            name: name.clone(),
            id: Uuid::nil(),
        };
        let request = list_offsets(7, &topic, &all);
        self.wait(&format!("{name:?} answered for"), |run| {
            let reply = run.unrecorded(&request, 7)?;
            let parts = reply.topics.iter().flat_map(|topic| &topic.partitions);
            Ok(parts
                .map(|part| part.error_code)
                .all(|code| code == 0)
                .then_some(()))
        })
    }

    /// Waits until the topic has `partitions` partitions, each with a leader, and returns its id.
    pub fn wait_for_leaders(&self, name: &TopicName, partitions: i32) -> Result<Uuid, Stop> {
        let topic = MetadataRequestTopic::default().with_name(Some(name.clone()));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(false);
        let id = self.wait(&format!("{name:?} led"), |run| {
            let reply = run.unrecorded(&request, 12)?;
            let topic = reply.topics.first();
            let led = topic.is_some_and(|topic| {
                topic.error_code == 0
                    && i32::try_from(topic.partitions.len()) == Ok(partitions)
                    && topic
                        .partitions
                        .iter()
                        .all(|p| p.error_code == 0 && p.leader_id.0 >= 0)
            });
            Ok(topic.filter(|_| led).map(|topic| topic.topic_id))
        })?;
        self.wait_until_served(name, partitions)?;
        Ok(id)
    }

    /// Calls `poll` until it returns a value or `WAIT_TIMEOUT` expires.
    pub fn wait<T>(
        &self,
        what: &str,
        mut poll: impl FnMut(&Self) -> Result<Option<T>, Stop>,
    ) -> Result<T, Stop> {
        let until = Instant::now() + WAIT_TIMEOUT;
        loop {
            if let Some(result) = poll(self)? {
                return Ok(result);
            }
            if Instant::now() > until {
                return Err(Stop::Failed(format!("{what}: not after {WAIT_TIMEOUT:?}")));
            }
            thread::sleep(Duration::from_millis(5));
        }
    }
}
