//! Checks that a command takes effect before its deadline or never.
//!
//! Each command has an effect that no other has. It counts as decided once a controller has
//! proposed it, because no protocol bounds the time from there to the commit.

use super::super::super::{ClientSocket, SentRequest};
use super::super::admin::FIRST_TOPIC;
use super::super::features::Feature;
use super::super::run::Run;
use super::super::scenario::pick;
use super::super::sim::Sim;
use super::TOPIC_PREFIX;
use crate::broker::configs::{BROKER, SET, TOPIC, edit_of};
use crate::broker::security::{allow, create_acl, quota_of};
use crate::broker::{create_topic_request, name, text};
use thalweg_access::acl::{Operation, ResourceType};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};
use thalweg_cluster::{BrokerScope, Metadata};
use thalweg_wire::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::*;

const LATE: &str = "a command takes effect after its deadline";

const IN_TIME: &str = "operator: command takes effect in time";
const NEVER: &str = "operator: command of a cut-off node never takes effect";
pub const EVENTS: &[&str] = &[IN_TIME, NEVER];

/// The timeout of requests that do not state one.
const DEFAULT_TIMEOUT: Span = Span::seconds(20);
/// How long a request may take to reach its node, which may be paused or require a login.
const DELIVERY_MAX: Span = Span::seconds(1);
/// The number of commands during the faults, which keeps the number of topics small.
const COMMANDS_MAX: usize = 12;

const GROUP: i8 = 32;
const TOPIC_KEY: &str = "retention.bytes";
const CLUSTER_KEY: &str = "log.retention.bytes";
const GROUP_KEY: &str = "consumer.session.timeout.ms";

/// A command, with the name or value that identifies its effect.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Command {
    CreateTopic(String),
    AddPartition(String),
    DeleteTopic(String),
    TopicConfig(String),
    ClusterConfig(String),
    GroupConfig(String),
    Quota(String),
    User(String),
    Acl(String),
}

#[derive(Debug)]
struct Sent {
    command: Command,
    node: usize,
    deadline: Ticks,
    /// The connection, and the time at which the operator gives up and closes it.
    waiting: Option<(ClientSocket, Ticks)>,
    /// Whether a controller has proposed the effect in time, and it has not been undone since.
    is_decided: bool,
    is_in_effect: bool,
}

pub struct Commands {
    random: Random,
    sent: Vec<Sent>,
    /// The version of the last metadata that was inspected: each node's proposed, and the newest.
    proposed: Vec<u64>,
    newest: u64,
}

impl Command {
    fn is_in_effect(&self, known: &Metadata) -> bool {
        let is_set = |found: Option<&String>, value: &String| found == Some(value);
        match self {
            Self::CreateTopic(topic) => known.topic(topic).is_some(),
            Self::AddPartition(topic) => known
                .topic(topic)
                .is_some_and(|it| it.partition_count() > 1),
            Self::DeleteTopic(topic) => known.topic(topic).is_none(),
            Self::TopicConfig(value) => is_set(
                known
                    .topic(FIRST_TOPIC)
                    .and_then(|it| it.overrides.get(TOPIC_KEY)),
                value,
            ),
            Self::ClusterConfig(value) => is_set(
                known
                    .broker_overrides(BrokerScope::Cluster)
                    .get(CLUSTER_KEY),
                value,
            ),
            Self::GroupConfig(value) => {
                is_set(known.group_overrides(TOPIC_PREFIX).get(GROUP_KEY), value)
            }
            Self::Quota(user) | Self::User(user) | Self::Acl(user) => {
                format!("{:?}", known.access()).contains(user)
            }
        }
    }

    fn has_timeout(&self) -> bool {
        matches!(
            self,
            Self::CreateTopic(_) | Self::AddPartition(_) | Self::DeleteTopic(_)
        )
    }

    fn send(&self, sim: &mut Sim, node: usize, timeout_ms: i32) -> Option<SentRequest> {
        let edit = |kind, resource, key, value| edit_of(kind, resource, &[(key, SET, Some(value))]);
        let cluster = &mut sim.cluster;
        match self {
            Self::CreateTopic(topic) => {
                let mut request = create_topic_request(topic, 1, &[]).with_timeout_ms(timeout_ms);
                request.topics[0].replication_factor = sim.scenario.factor(&mut sim.random);
                cluster.send_request(node, &request, 7)
            }
            Self::AddPartition(topic) => {
                let topic = CreatePartitionsTopic::default().with_name(name(topic));
                let request = CreatePartitionsRequest::default()
                    .with_topics(vec![topic.with_count(2).with_assignments(None)]);
                cluster.send_request(node, &request.with_timeout_ms(timeout_ms), 3)
            }
            Self::DeleteTopic(topic) => {
                let request = DeleteTopicsRequest::default().with_topic_names(vec![name(topic)]);
                cluster.send_request(node, &request.with_timeout_ms(timeout_ms), 5)
            }
            Self::TopicConfig(it) => {
                cluster.send_request(node, &edit(TOPIC, FIRST_TOPIC, TOPIC_KEY, it), 1)
            }
            Self::ClusterConfig(it) => {
                cluster.send_request(node, &edit(BROKER, "", CLUSTER_KEY, it), 1)
            }
            Self::GroupConfig(it) => {
                cluster.send_request(node, &edit(GROUP, TOPIC_PREFIX, GROUP_KEY, it), 1)
            }
            Self::Quota(user) => {
                cluster.send_request(node, &quota_of(user, &["producer_byte_rate"], Some(1e9)), 1)
            }
            Self::User(user) => cluster.send_request(node, &credentials_of(user), 0),
            Self::Acl(user) => {
                let acl = allow(user, Operation::Read.on(ResourceType::Topic, TOPIC_PREFIX));
                cluster.send_request(node, &create_acl(&acl), 3)
            }
        }
    }
}

fn credentials_of(user: &str) -> AlterUserScramCredentialsRequest {
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(1)
        .with_iterations(4_096)
        .with_salt(vec![1; 16].into())
        .with_salted_password(vec![2; 32].into());
    AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion])
}

impl Commands {
    pub fn new(mut random: Random, machines: usize) -> Self {
        Self {
            random: random.fork(1),
            sent: Vec::new(),
            proposed: vec![0; machines],
            newest: 0,
        }
    }

    /// Returns true unless a command may still create or delete partitions.
    pub fn is_idle(&self, now: Ticks) -> bool {
        let mut open = self.sent.iter().filter(|it| !it.is_in_effect);
        open.all(|it| !it.command.has_timeout() || it.deadline < now)
    }

    /// Sometimes sends a command to any broker, whatever its state.
    pub fn inject(&mut self, sim: &mut Sim) {
        if self.sent.len() < COMMANDS_MAX && self.random.one_in(60) {
            let node = sim.shuffled_brokers(&mut self.random)[0];
            let candidates = self.candidates(sim);
            let command = pick(&mut self.random, &candidates);
            self.send(sim, node, command);
        }
    }

    /// Returns one command of each kind that can be told from all earlier ones.
    fn candidates(&self, sim: &Sim) -> Vec<Command> {
        let number = self.sent.len();
        let (name, bytes) = (format!("{TOPIC_PREFIX}{number:03}"), (1 << 40) + number);
        let mut all = vec![
            Command::CreateTopic(name.clone()),
            Command::TopicConfig(bytes.to_string()),
            Command::ClusterConfig(bytes.to_string()),
            Command::GroupConfig((45_001 + number).to_string()),
            Command::Quota(format!("{name}-quota")),
            Command::User(format!("{name}-user")),
        ];
        all.extend(
            (sim.scenario.has(Feature::Security)).then(|| Command::Acl(format!("{name}-acl"))),
        );
        for sent in self.sent.iter().filter(|it| it.is_in_effect) {
            if let Command::CreateTopic(topic) = &sent.command {
                all.extend(
                    [Command::AddPartition, Command::DeleteTopic].map(|it| it(topic.clone())),
                );
            }
        }
        all.retain(|command| self.sent.iter().all(|it| it.command != *command));
        all
    }

    fn send(&mut self, sim: &mut Sim, node: usize, command: Command) {
        let timeout_ms = pick(&mut self.random, &[300, 1_000]);
        let Some(request) = command.send(sim, node, timeout_ms as i32) else {
            return;
        };
        sim.event("operator: command", format_args!("{command:?} to {node}"));
        let timeout = if command.has_timeout() {
            Span::millis(timeout_ms)
        } else {
            DEFAULT_TIMEOUT
        };
        let gives_up = sim.now() + Span::millis(pick(&mut self.random, &[100, 500]));
        self.sent.push(Sent {
            command,
            node,
            deadline: sim.now() + DELIVERY_MAX + timeout,
            waiting: Some((request.end, gives_up)),
            is_decided: false,
            is_in_effect: false,
        });
    }

    pub fn step(&mut self, sim: &mut Sim) {
        let now = sim.now();
        for sent in &mut self.sent {
            if let Some((end, _)) = sent.waiting.take_if(|it| it.1 <= now) {
                sim.cluster.disconnect(end);
            }
        }
        for (node, version) in self.proposed.iter_mut().enumerate() {
            let proposed = sim.cluster.quorum_of(node).and_then(|it| it.proposed());
            let before = std::mem::replace(version, proposed.map_or(0, Metadata::version));
            if let Some(proposed) = proposed.filter(|_| before != *version) {
                for sent in self.sent.iter_mut().filter(|it| now <= it.deadline) {
                    sent.is_decided = sent.is_decided || sent.command.is_in_effect(proposed);
                }
            }
        }
        if std::mem::replace(&mut self.newest, sim.metadata.version()) != self.newest {
            self.sent.iter_mut().for_each(|it| it.follow(sim));
        }
    }
}

impl Sent {
    fn follow(&mut self, sim: &mut Sim) {
        let is_in_effect = self.command.is_in_effect(&sim.metadata);
        match (
            std::mem::replace(&mut self.is_in_effect, is_in_effect),
            is_in_effect,
        ) {
            (false, true) if self.is_decided || sim.now() <= self.deadline => {
                sim.tally.hit(IN_TIME)
            }
            (false, true) => {
                let late = sim.now().since(self.deadline).0 / 1_000_000;
                let detail = format!("{:?} to node {}, {late} ms late", self.command, self.node);
                sim.violate(LATE, detail);
            }
            (true, false) => self.is_decided = false,
            (false, false) | (true, true) => {}
        }
    }
}

impl Run {
    /// Sends commands to a node that is cut off, gives up, and sends newer ones to another node.
    /// The cut ends after the deadlines of some or all.
    pub fn command_a_cut_off_node(&mut self, random: &mut Random) -> Option<()> {
        let brokers = self.sim.brokers_with_victim(random)?;
        let (victim, other) = (brokers[0], brokers[1]);
        let mut first = 0;
        for (node, is_cut) in [(other, false), (victim, true), (other, false)] {
            if is_cut {
                self.sim.event("operator: node cut off", victim);
                self.sim.cluster.isolate(victim);
                self.advance(Span::millis(pick(random, &[0, 300, 3_000])));
                first = self.commands.as_ref()?.sent.len();
            }
            let commands = self.commands.as_mut()?;
            for command in commands.candidates(&self.sim) {
                commands.send(&mut self.sim, node, command);
            }
            self.advance(Span::millis(600));
        }
        let wait = pick(random, &[Span(0), Span(0), DEFAULT_TIMEOUT]);
        self.advance(wait);
        self.advance(Span::seconds(2));
        self.heal()?;
        self.advance(Span::seconds(1));
        let sent = self.commands.as_ref()?.sent[first..].iter();
        let dropped = sent.filter(|it| it.node == victim && !it.is_decided && !it.is_in_effect);
        let is_overdue = wait == DEFAULT_TIMEOUT;
        (self.sim.tally).add(NEVER, dropped.filter(|_| is_overdue).count() as u64);
        Some(())
    }
}
