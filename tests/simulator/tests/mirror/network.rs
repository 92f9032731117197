//! The mirror's driver in the simulator: one process with its connections, and their faults.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use bytes::Bytes;

use super::client::{SUPER_USER, batches_in};
use super::world::{Route, Shared, Site, Stop, World};
use simulator::broker::text;
use simulator::cluster::clients::node_of;
use simulator::cluster::{ClientSocket, Reply as Received};
use thalweg_base::{Span, Ticks};
use thalweg_client::nonblocking::network::{Call, CallError, CallId, Channel, Peer, Reply};
use thalweg_cluster::Uuid;
use thalweg_mirror::{Network, Notice, Side, Snapshot};
use thalweg_wire::awaited::OWN_SOFTWARE;
use thalweg_wire::client::Message;
use thalweg_wire::messages::{
    ApiVersionsRequest, DescribeConfigsRequest, FetchRequest, ListGroupsRequest,
};
use thalweg_wire::mirror::MIRROR_SOFTWARE;
use thalweg_wire::reply::encode;
use thalweg_wire::{ApiKey, ErrorCode, ReplyTo, Request, RequestHeader, client, request};

pub const SOURCE_CHANGED: &str = "the mirror sent a request that may change the source";

/// The APIs that change nothing, with their newest versions in Kafka 2.4, or -1.
const READS: [(ApiKey, i16); 20] = [
    (ApiKey::DescribeLogDirs, 1),
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 5),
    (ApiKey::Metadata, 9),
    (ApiKey::OffsetFetch, 6),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::DescribeGroups, 5),
    (ApiKey::ListGroups, 3),
    (ApiKey::ApiVersions, 3),
    (ApiKey::OffsetForLeaderEpoch, 3),
    (ApiKey::DescribeAcls, 1),
    (ApiKey::DescribeConfigs, 2),
    (ApiKey::DescribeClientQuotas, -1),
    (ApiKey::DescribeUserScramCredentials, -1),
    (ApiKey::DescribeCluster, -1),
    (ApiKey::DescribeProducers, -1),
    (ApiKey::ListTransactions, -1),
    (ApiKey::ConsumerGroupDescribe, -1),
    (ApiKey::ShareGroupDescribe, -1),
    (ApiKey::DescribeShareGroupOffsets, -1),
];

type Completed = (CallId, Result<Reply, CallError>);

/// What is between the mirror's processes and the clusters. It outlives a process.
#[derive(Default)]
pub struct Transit {
    /// The frames that arrive late, in order. One without bytes closes its connection.
    delayed: Vec<(Ticks, Site, ClientSocket, Option<Bytes>)>,
    /// The cluster that offers only the API versions of Kafka 2.4.
    pub old_kafka: Option<Site>,
    /// The leader epoch of each batch that a mirror got from a source, by its base offset.
    pub served: BTreeMap<(String, i32), BTreeMap<i64, i32>>,
    /// The time that each request takes to a cluster.
    pub latency: [Span; 2],
    /// The size of all fetch responses of sources.
    pub fetched_bytes: usize,
    /// The messages of all processes.
    pub messages: Vec<String>,
    /// The last progress that any process has reported.
    pub progress: Snapshot,
    /// The newest versions of some APIs on a source.
    pub versions_max: BTreeMap<i16, i16>,
    /// A source's records reach only a fetch that waits this long, as with a remote tier.
    pub remote_read_ms: i32,
    /// The values that a source reports for these configs of all its topics.
    pub source_configs: Vec<(&'static str, &'static str)>,
    /// How many more ListGroups requests a source refuses, as while it loads its groups.
    pub refused_listings: u32,
    processes: u64,
}

/// How a process is started.
#[derive(Clone)]
pub struct Launch {
    pub route: Route,
    /// Whether `--from` is given.
    pub has_source: bool,
    pub may_change_source: bool,
    /// The number of requests after which the process is killed.
    pub requests_max: Option<u64>,
    /// Whether those are counted from the first request that changes anything.
    pub counts_from_change: bool,
    /// The flag for SIGTERM.
    pub stop: Stop,
    /// The user on both clusters, if they require a login.
    pub user: &'static str,
}

/// A process of the mirror.
pub struct Process {
    shared: Shared,
    launch: Launch,
    number: u64,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    connections: BTreeMap<Peer, Connection>,
    results: BTreeMap<CallId, Result<Reply, CallError>>,
    calls: u64,
    sent: u64,
    /// When the mirror is polled next. A completed call makes that at once.
    wake_at: Option<Ticks>,
    paused_until: Ticks,
    /// For each cluster, until when no packet passes.
    cut_until: [Ticks; 2],
}

#[derive(Default)]
struct Connection {
    socket: Option<ClientSocket>,
    /// The range of each API, once the broker has answered ApiVersions.
    versions: Option<BTreeMap<i16, (i16, i16)>>,
    queue: VecDeque<(CallId, Call)>,
    /// The call whose response is next, with its API key and version.
    in_flight: Option<(CallId, i16, i16)>,
    /// How long the last fetch may wait.
    fetch_wait_ms: i32,
}

impl Launch {
    pub fn new(route: Route) -> Self {
        Self {
            route,
            has_source: true,
            may_change_source: false,
            requests_max: None,
            counts_from_change: false,
            stop: Stop::default(),
            user: SUPER_USER,
        }
    }

    fn site(&self, side: Side) -> Site {
        match side {
            Side::Source => self.route.from,
            Side::Target => self.route.to,
        }
    }
}

impl Transit {
    /// Changes a source's response into that of another broker.
    fn rewrite(&mut self, key: i16, reply: &mut Reply) {
        let frame = if key == ApiKey::ListGroups as i16 && self.refused_listings > 0 {
            self.refused_listings -= 1;
            let (to, mut response) = decode::<ListGroupsRequest>(reply);
            response.error_code = ErrorCode::CoordinatorLoadInProgress.code();
            response.groups.clear();
            encode(to, &response)
        } else if key == ApiKey::DescribeConfigs as i16 && !self.source_configs.is_empty() {
            let (to, mut response) = decode::<DescribeConfigsRequest>(reply);
            for config in response.results.iter_mut().flat_map(|it| &mut it.configs) {
                let mut all = self.source_configs.iter();
                if let Some((_, value)) = all.find(|it| it.0 == config.name.as_str()) {
                    config.value = Some(text(value));
                }
            }
            encode(to, &response)
        } else {
            return;
        };
        reply.frame = frame.expect("it was decoded").slice(4..);
    }
}

fn decode<R: Message>(reply: &Reply) -> (ReplyTo, R::Response) {
    let decoded = client::decode::<R>(reply.version, reply.frame.clone());
    let (correlation_id, response) = decoded.expect("the response is valid");
    let to = ReplyTo {
        api: ApiKey::try_from(R::KEY).expect("it is known"),
        version: reply.version,
        correlation_id,
    };
    (to, response)
}

impl World {
    pub fn deliver_frames(&mut self) {
        let now = self.now();
        self.transit.delayed.retain(|(at, site, socket, frame)| {
            let cluster = &mut self.sims[*site].cluster;
            match frame {
                _ if *at > now => return true,
                Some(frame) => cluster.send_encoded(*socket, frame.clone()),
                None => cluster.disconnect(*socket),
            }
            false
        });
    }

    /// Closes a connection, after the broker has had some time for what was sent on it.
    fn abandon(&mut self, site: Site, socket: ClientSocket) {
        let delayed = self.transit.delayed.iter();
        let last = delayed.filter(|it| (it.1, it.2) == (site, socket));
        let last = last.map(|it| it.0).fold(self.now(), Ticks::max);
        let at = last + Span::millis(self.random.below(200));
        self.transit.delayed.push((at, site, socket, None));
    }

    fn note_served(&mut self, site: Site, reply: &Reply) {
        self.transit.fetched_bytes += reply.frame.len();
        let decoded = client::decode::<FetchRequest>(reply.version, reply.frame.clone());
        for topic in decoded.expect("the response is valid").1.responses {
            let name = match topic.topic_id == Uuid::default() {
                true => Some(topic.topic.to_string()),
                false => (self.sims[site].metadata.topic_by_id(topic.topic_id))
                    .map(|it| it.name.to_string()),
            };
            for (name, data) in name.iter().cycle().zip(&topic.partitions) {
                let key = (name.clone(), data.partition_index);
                let served = self.transit.served.entry(key).or_default();
                for (header, _) in batches_in(data.records.as_ref()) {
                    let epoch = header.leader_epoch;
                    served.entry(header.base_offset).or_insert(epoch);
                }
            }
        }
    }
}

impl Process {
    pub fn new(shared: &Shared, launch: Launch) -> Self {
        let number = shared.with(|world| {
            world.transit.processes += 1;
            world.transit.processes
        });
        let state = State {
            wake_at: Some(Ticks(0)),
            ..State::default()
        };
        Self {
            shared: shared.clone(),
            launch,
            number,
            state: state.into(),
        }
    }

    /// Runs a procedure that uses this process as its network. Returns `None` if it is killed.
    ///
    /// As in the real driver, the procedure is polled only when it has requested that.
    pub async fn run<T>(&self, procedure: impl Future<Output = T>) -> Option<T> {
        let (mut procedure, mut was_stopping) = (pin!(procedure), false);
        poll_fn(|context| {
            let now = self.shared.now();
            if self.state.borrow().paused_until > now {
                return Poll::Pending;
            }
            self.exchange();
            let is_signalled = !std::mem::replace(&mut was_stopping, self.is_stopping());
            let is_due = (self.state.borrow_mut().wake_at).take_if(|at| *at <= now);
            if is_due.is_some() || is_signalled && was_stopping {
                if let Poll::Ready(result) = procedure.as_mut().poll(context) {
                    return Poll::Ready(Some(result));
                }
                self.exchange();
            }
            let sent = self.state.borrow().sent;
            if self.launch.requests_max.is_some_and(|max| sent >= max) {
                self.shared.event("mirror: killed", self.number);
                return Poll::Ready(None);
            }
            self.inject_fault();
            Poll::Pending
        })
        .await
    }

    /// Suspends the process, like SIGSTOP.
    fn pause(&self, span: Span) {
        self.state.borrow_mut().paused_until = self.shared.now() + span;
        let detail = format_args!("{} for {} ms", self.number, span.0 / 1_000_000);
        self.shared.event("mirror: paused", detail);
    }

    fn inject_fault(&self) {
        let shared = &self.shared;
        if !shared.with(|world| world.has_faults && world.random.one_in(300)) {
            return;
        }
        let span = Span::millis(shared.below(shared.pick(&[300, 3_000])));
        if shared.one_in(2) {
            return self.pause(span);
        }
        let site = shared.below(2) as usize;
        self.state.borrow_mut().cut_until[site] = shared.now() + span;
        let detail = format_args!("{} from {site} for {} ms", self.number, span.0 / 1_000_000);
        shared.event("mirror: cut off", detail);
    }

    /// Receives the responses that have arrived, and sends the next requests.
    fn exchange(&self) {
        let state = &mut *self.state.borrow_mut();
        self.shared.with(|world| {
            for (peer, connection) in &mut state.connections {
                let site = self.launch.site(peer.side);
                if state.cut_until[site] > world.now() {
                    continue;
                }
                if let Some((id, result)) = self.receive(world, peer, connection) {
                    state.results.insert(id, result);
                    state.wake_at = Some(Ticks(0));
                }
                let is_killed = self.launch.requests_max.is_some_and(|it| state.sent >= it);
                if is_killed || connection.in_flight.is_some() || connection.queue.is_empty() {
                    continue;
                }
                match self.send(world, peer, connection) {
                    Ok(None) => {}
                    Ok(Some(changes)) => {
                        let has_begun = state.sent > 0 || !self.launch.counts_from_change;
                        state.sent += u64::from(has_begun || changes);
                    }
                    Err(error) => {
                        let (id, _) = connection.queue.pop_front().expect("it is not empty");
                        state.results.insert(id, Err(error));
                        state.wake_at = Some(Ticks(0));
                    }
                }
            }
        });
    }

    fn receive(
        &self,
        world: &mut World,
        peer: &Peer,
        connection: &mut Connection,
    ) -> Option<Completed> {
        let (site, socket) = (self.launch.site(peer.side), connection.socket?);
        if connection.in_flight.is_none() && connection.versions.is_some() {
            return None;
        }
        let frame = match world.sims[site].cluster.next_frame(socket) {
            Received::Pending => return None,
            Received::Received(frame) if !(world.has_faults && world.random.one_in(60)) => frame,
            Received::Received(_) | Received::Lost => {
                world.outcome.tally.hit("mirror: response lost");
                return connection.fail(world, site, "it was reset");
            }
        };
        let Some((id, key, version)) = connection.in_flight.take() else {
            connection.versions = versions_in(frame, world.transit.old_kafka == Some(site));
            return match connection.versions {
                Some(_) => None,
                None => connection.fail(world, site, "it is not ready"),
            };
        };
        let mut reply = Reply { version, frame };
        if peer.side == Side::Source {
            world.transit.rewrite(key, &mut reply);
        }
        if key == ApiKey::Fetch as i16 && peer.side == Side::Source {
            if connection.fetch_wait_ms < world.transit.remote_read_ms && has_records(&reply) {
                let cancelled = CallError::Connection("a remote read was cancelled".to_owned());
                return Some((id, Err(cancelled)));
            }
            world.note_served(site, &reply);
        }
        Some((id, Ok(reply)))
    }

    /// Connects, or sends the first call of the queue and returns whether that may change anything.
    /// An error is the result of that call.
    fn send(
        &self,
        world: &mut World,
        peer: &Peer,
        connection: &mut Connection,
    ) -> Result<Option<bool>, CallError> {
        let (site, now) = (self.launch.site(peer.side), world.now());
        let (_, call) = &connection.queue[0];
        if call.deadline < now {
            return Err(CallError::Connection("it timed out".to_owned()));
        }
        let Some(socket) = connection.socket else {
            connection.socket = Some(self.connect(world, peer)?);
            return Ok(None);
        };
        let Some(versions) = &connection.versions else {
            return Ok(None);
        };
        let (min, max) = versions.get(&call.api_key).ok_or(CallError::Unsupported)?;
        let limit = world.transit.versions_max.get(&call.api_key);
        let max = limit.filter(|_| peer.side == Side::Source).unwrap_or(max);
        let version = call.max_version.min(*max);
        if version < call.min_version.max(*min) {
            return Err(CallError::Unsupported);
        }
        let (id, call) = connection.queue.pop_front().expect("it is not empty");
        let frame = (call.encode)(version, id.0 as i32);
        let frame = frame.unwrap_or_else(|it| panic!("{it:?}: API {} v{version}", call.api_key));
        if call.api_key == ApiKey::Fetch as i16 {
            connection.fetch_wait_ms = max_wait_ms(&frame);
        }
        let changes = may_change(&frame);
        if changes && peer.side == Side::Source && !self.launch.may_change_source {
            world.violate(SOURCE_CHANGED, format_args!("API {}", call.api_key));
        }
        connection.in_flight = Some((id, call.api_key, version));
        if world.has_faults && world.random.one_in(40) {
            let at = now + Span::millis(world.random.below(1_500));
            world.outcome.tally.hit("mirror: request delayed");
            world.transit.delayed.push((at, site, socket, Some(frame)));
        } else if world.transit.latency[site].0 > 0 {
            let at = now + world.transit.latency[site];
            world.transit.delayed.push((at, site, socket, Some(frame)));
        } else {
            world.sims[site].cluster.send_encoded(socket, frame);
        }
        Ok(Some(changes))
    }

    fn connect(&self, world: &mut World, peer: &Peer) -> Result<ClientSocket, CallError> {
        let (host, _) = peer.address.rsplit_once(':').expect("it has a port");
        let cluster = &mut world.sims[self.launch.site(peer.side)].cluster;
        let socket = cluster.net.world(node_of(host)).connect();
        let socket = socket.ok_or(CallError::Connection("it was refused".to_owned()))?;
        let socket = (node_of(host), socket);
        let software = match peer.channel {
            Channel::Admin => OWN_SOFTWARE,
            Channel::Routing | Channel::Records | Channel::MoreRecords => MIRROR_SOFTWARE,
        };
        let request = ApiVersionsRequest::default()
            .with_client_software_name(text(software))
            .with_client_software_version(text("1.0.0"));
        cluster.set_user(socket, self.launch.user);
        cluster.send_on(socket, &request, 3);
        Ok(socket)
    }
}

impl Connection {
    /// Closes the socket, and fails the call that was waiting for it.
    fn fail(&mut self, world: &mut World, site: Site, why: &str) -> Option<Completed> {
        let id = self.close(world, site);
        let id = id.or_else(|| Some(self.queue.pop_front()?.0))?;
        Some((id, Err(CallError::Connection(why.to_owned()))))
    }

    /// Closes the socket, and returns the call that was in flight.
    fn close(&mut self, world: &mut World, site: Site) -> Option<CallId> {
        self.versions = None;
        world.abandon(site, self.socket.take()?);
        self.in_flight.take().map(|it| it.0)
    }
}

/// Returns the range of each API, or `None` if the broker is still starting.
fn versions_in(frame: Bytes, is_old_kafka: bool) -> Option<BTreeMap<i16, (i16, i16)>> {
    let (_, response) = client::decode::<ApiVersionsRequest>(3, frame).expect("it is valid");
    let ranges = response.api_keys.iter().map(|api| {
        let old = READS
            .iter()
            .find(|it| is_old_kafka && it.0 as i16 == api.api_key);
        (
            api.api_key,
            (api.min_version, old.map_or(api.max_version, |it| it.1)),
        )
    });
    (response.error_code == 0).then(|| ranges.collect())
}

/// Returns the field that follows the replica id in a Fetch request.
fn max_wait_ms(frame: &Bytes) -> i32 {
    let mut body = frame.slice(4..);
    RequestHeader::parse(&mut body).expect("it is valid");
    i32::from_be_bytes([body[4], body[5], body[6], body[7]])
}

fn has_records(reply: &Reply) -> bool {
    let decoded = client::decode::<FetchRequest>(reply.version, reply.frame.clone());
    let topics = decoded.expect("the response is valid").1.responses;
    let mut partitions = topics.iter().flat_map(|it| &it.partitions);
    partitions.any(|it| batches_in(it.records.as_ref()).next().is_some())
}

/// Returns true unless a request frame only reads.
fn may_change(frame: &Bytes) -> bool {
    let key = i16::from_be_bytes([frame[4], frame[5]]);
    if key != ApiKey::Metadata as i16 {
        return READS.iter().all(|it| it.0 as i16 != key);
    }
    let mut body = frame.slice(4..);
    let header = RequestHeader::parse(&mut body).expect("it is valid");
    let Ok(Request::Metadata(request)) = request::decode(&header, body) else {
        return true;
    };
    request.allow_auto_topic_creation && request.topics.is_some_and(|it| !it.is_empty())
}

impl Network for Process {
    fn client_id(&self) -> &'static str {
        "thalweg-mirror"
    }

    fn has_login(&self, side: Side) -> bool {
        let site = self.launch.site(side);
        (self.shared).with(|world| world.sims[site].cluster.logins.is_some())
    }

    fn bootstrap(&self, side: Side) -> Vec<String> {
        let site = self.launch.site(side);
        let nodes = self.shared.with(|world| world.sims[site].cluster.nodes);
        let nodes = (0..nodes).filter(|_| side == Side::Target || self.launch.has_source);
        nodes.map(|node| format!("node-{node}:9092")).collect()
    }

    fn start(&self, call: Call) -> CallId {
        let mut state = self.state.borrow_mut();
        state.calls += 1;
        let id = CallId(state.calls);
        let connection = state.connections.entry(call.peer.clone()).or_default();
        connection.queue.push_back((id, call));
        id
    }

    fn take(&self, call: CallId) -> Option<Result<Reply, CallError>> {
        self.state.borrow_mut().results.remove(&call)
    }

    fn cancel(&self, call: CallId) {
        let mut state = self.state.borrow_mut();
        state.results.remove(&call);
        for (peer, connection) in &mut state.connections {
            connection.queue.retain(|it| it.0 != call);
            if connection.in_flight.is_some_and(|it| it.0 == call) {
                let site = self.launch.site(peer.side);
                self.shared.with(|world| connection.close(world, site));
            }
        }
    }

    fn now(&self) -> Ticks {
        self.shared.now()
    }

    fn wall_ms(&self) -> i64 {
        self.shared.with(World::wall_ms)
    }

    fn wake_at(&self, time: Ticks) {
        let wake_at = &mut self.state.borrow_mut().wake_at;
        *wake_at = Some(wake_at.map_or(time, |earlier| earlier.min(time)));
    }

    fn is_stopping(&self) -> bool {
        self.launch.stop.is_set()
    }

    fn notify(&self, notice: Notice) {
        self.shared.with(|world| match notice {
            Notice::Info(message) | Notice::Error(message) => {
                world.event(
                    "mirror: message",
                    format_args!("{}: {message}", self.number),
                );
                world.check_message(&message);
                world.transit.messages.push(message);
            }
        });
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        for (peer, connection) in &mut self.state.get_mut().connections {
            let site = self.launch.site(peer.side);
            self.shared.with(|world| connection.close(world, site));
        }
    }
}
