//! Simulates transactions, compacted topics and groups under kills and power cuts, including
//! between a transaction's decision and its markers.
//!
//! Each client is a transactional producer that also commits group offsets, as Kafka Streams does,
//! and retries unanswered requests. Other clients share partitions under KIP-848. Clients act one
//! at a time, so the expected results are known exactly. Compaction runs in the idle periods
//! between them.
//!
//! Start reading at `run`; `model` holds the checks.

mod consuming;
mod groups;
pub mod model;
mod owners;
mod producing;

use std::collections::BTreeMap;

use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Request;
use thalweg_base::random::Random;
use thalweg_base::scale::{Limit, scale_down_only};
use thalweg_base::{ByteCount, Span};
use thalweg_runtime::sim::{DiskFaults, Notice, SocketId};
use thalweg_shard::ShardConfig;
use thalweg_wire::{ErrorCode, client};

use model::{Model, TopicPartition};
use owners::Owner;
use producing::Client;
use simulator::broker::boot::{self, World};
use simulator::broker::{name, text};
use simulator::clients::take_frame;

/// The topics and their partition counts. The second topic is compacted.
const TOPICS: [(&str, i32); 2] = [("all", 3), ("latest", 2)];
const CLIENTS: usize = 4;
const OWNERS: usize = 3;
/// The number of client steps in a run. Each sends one or a few requests.
const STEPS: u64 = 400;
/// An idle period long enough for a compaction round to start and finish.
const ROUND: Span = Span::seconds(40);
const REQUEST_TIMEOUT: Span = Span::seconds(5);
/// The maximum number of attempts for an operation that must eventually succeed.
const TRIES_MAX: u32 = 200;
const BACKOFF: Span = Span::millis(20);
const KILL: u64 = 1;

pub struct Simulation {
    world: World,
    config: ShardConfig,
    random: Random,
    socket: Option<SocketId>,
    next_id: i32,
    clients: Vec<Client>,
    owners: Vec<Owner>,
    pub model: Model,
    pub kills: u32,
    is_healed: bool,
}

/// Returns whether an error code is retriable.
fn is_retriable(code: i16) -> bool {
    ErrorCode::from_i16(code).is_some_and(ErrorCode::is_retriable)
}

/// Returns every partition of both topics.
fn all_partitions() -> impl Iterator<Item = TopicPartition> {
    let topics = TOPICS.iter().enumerate();
    topics.flat_map(|(topic, (_, count))| (0..*count).map(move |partition| (topic, partition)))
}

/// Runs and checks the simulation for one seed.
pub fn run(seed: u64) -> Simulation {
    let mut sim = Simulation::new(seed);
    sim.prepare();
    sim.is_healed = false;
    for _ in 0..STEPS {
        if !sim.model.violations.is_empty() {
            return sim;
        }
        match sim.random.below(100) {
            0 => sim.idle(ROUND),
            1..10 => sim.check_reads(),
            10..20 => sim.step_owner(),
            _ => {
                let client = sim.random.below(CLIENTS as u64) as usize;
                sim.step(client);
            }
        }
    }
    sim.finish();
    sim
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut seeds = Random::with_seed(seed);
        let journal = boot::journal(ByteCount::mib(4), ByteCount::mib(1));
        let shards = 1 + seeds.below(3) as u16;
        let mut config = boot::config(shards, journal);
        // Fewer internal partitions make each restart faster.
        config.transactions.partitions = 3;
        config.groups.offsets_partitions = 3;
        config.groups.initial_rebalance_delay_ms = 0;
        let disk = DiskFaults {
            latency_max: Span::micros(500 + seeds.below(5_000)),
            ..DiskFaults::NONE
        };
        // A transaction's partitions lie on several shards.
        scale_down_only([Limit::PartitionsPerShard]);
        Self {
            world: World::new(seeds.next_u64(), shards, disk),
            config,
            random: seeds.fork(1),
            socket: None,
            next_id: 0,
            clients: (0..CLIENTS).map(Client::new).collect(),
            owners: (0..OWNERS).map(Owner::new).collect(),
            model: Model::default(),
            kills: 0,
            is_healed: true,
        }
    }

    fn prepare(&mut self) {
        for (topic, partitions) in TOPICS {
            let config = |(name, value): (&str, &str)| {
                CreatableTopicConfig::default()
                    .with_name(text(name))
                    .with_value(Some(text(value)))
            };
            let configs = [
                ("cleanup.policy", "compact"),
                ("max.compaction.lag.ms", "1000"),
            ];
            let is_compacted = topic == TOPICS[1].0;
            let configs = configs.into_iter().filter(|_| is_compacted).map(config);
            let topic = CreatableTopic::default()
                .with_name(name(topic))
                .with_num_partitions(partitions)
                .with_replication_factor(1)
                .with_configs(configs.collect());
            let request = CreateTopicsRequest::default().with_topics(vec![topic]);
            self.call_until_ok(&request, 5, |it| it.topics[0].error_code);
        }
        for (kind, topic) in [(0, "__consumer_offsets"), (1, "__transaction_state")] {
            let request = FindCoordinatorRequest::default()
                .with_key_type(kind)
                .with_key(text("any"));
            self.call_until_ok(&request, 3, |it| it.error_code);
            let soon = AlterableConfig::default()
                .with_name(text("max.compaction.lag.ms"))
                .with_value(Some(text("1000")));
            let resource = AlterConfigsResource::default()
                .with_resource_type(2)
                .with_resource_name(text(topic))
                .with_configs(vec![soon]);
            let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
            self.call_until_ok(&request, 1, |it| it.responses[0].error_code);
        }
    }

    /// Retries a request until it succeeds. Panics after `TRIES_MAX` attempts.
    fn call_until_ok<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) {
        let mut last = None;
        for _ in 0..TRIES_MAX {
            last = self.call(request, version).map(|it| code(&it));
            if last == Some(0) {
                return;
            }
            self.idle(BACKOFF);
        }
        panic!("a request of API {} is never done: {last:?}", R::KEY);
    }

    fn idle(&mut self, span: Span) {
        let until = self.world.now() + span;
        while self.world.now() < until {
            if let Some(Notice::Timer(KILL)) = self.world.next(until) {
                self.crash();
            }
        }
    }

    fn crash(&mut self) {
        if self.is_healed || !self.world.is_up() {
            return;
        }
        self.kills += 1;
        self.socket = None;
        self.world.crash(self.random.one_in(2));
    }

    fn boot(&mut self) {
        let cores = 1 + self.random.below(3) as usize;
        let booted = boot::boot(&mut self.world, cores, None, &self.config);
        assert!(booted.is_ok(), "{:?}", booted.err());
    }

    /// Sends a request, sometimes scheduling a crash. Returns `None` if no response arrives, which
    /// leaves the outcome unknown.
    fn call<R: Request>(&mut self, request: &R, version: i16) -> Option<R::Response> {
        if !self.world.is_up() {
            self.boot();
        }
        if !self.is_healed && self.random.one_in(25) {
            let soon = Span::micros(self.random.below(8_000));
            self.world.at(self.world.now() + soon, KILL);
        }
        // The broker may still be starting.
        let Some(socket) = self.socket.or_else(|| self.world.connect()) else {
            self.idle(BACKOFF);
            return None;
        };
        self.socket = Some(socket);
        self.next_id += 1;
        let frame = client::encode(request, version, self.next_id, "trial").expect("it encodes");
        self.world.send(socket, frame);
        let until = self.world.now() + REQUEST_TIMEOUT;
        let mut inbox = Vec::new();
        while self.world.now() < until && self.socket == Some(socket) {
            match self.world.next(until) {
                Some(Notice::Readable(at)) if at == socket => {
                    inbox.extend_from_slice(&self.world.take(socket));
                }
                Some(Notice::Closed(at)) if at == socket => self.socket = None,
                Some(Notice::Timer(KILL)) => self.crash(),
                _ => {}
            }
            if let Some(frame) = take_frame(&mut inbox) {
                let (_, reply) = client::decode::<R>(version, frame).expect("it decodes");
                return Some(reply);
            }
        }
        self.socket = None;
        None
    }

    /// Checks a random partition's records and a random group's committed offset.
    fn check_reads(&mut self) {
        let all: Vec<TopicPartition> = all_partitions().collect();
        let tp = all[self.random.below(all.len() as u64) as usize];
        if let Some(read) = self.read(tp) {
            self.model.saw(tp, &read.found);
        }
        let client = self.random.below(CLIENTS as u64) as usize;
        if self.clients[client].open.is_none()
            && let Some(offset) = self.offset(client)
        {
            self.model.offset_seen(client, offset);
        }
    }

    /// Stops the faults, ends open transactions, lets compaction run, restarts the broker, and
    /// checks all data.
    fn finish(&mut self) {
        self.is_healed = true;
        (0..CLIENTS).for_each(|client| self.finish_client(client));
        self.idle(ROUND);
        self.idle(ROUND);
        self.socket = None;
        if self.world.is_up() {
            self.world.crash(true);
        }
        let mut found = BTreeMap::new();
        for tp in all_partitions() {
            let mut tries = 0..TRIES_MAX;
            let read = tries.find_map(|_| {
                let read = self.read(tp);
                self.idle(BACKOFF);
                read.filter(|read| read.is_complete)
            });
            let Some(read) = read else {
                let what = format!("torn transaction: {tp:?} cannot be read to its end");
                return self.model.violate(what);
            };
            self.model.saw(tp, &read.found);
            found.insert(tp, read.found);
        }
        self.model.check(&found);
        for client in 0..CLIENTS {
            let offset = (0..TRIES_MAX).find_map(|_| self.offset(client));
            match offset {
                Some(offset) => self.model.offset_seen(client, offset),
                None => (self.model).violate(format!("lost commit: group {client} is undecided")),
            }
        }
    }
}
