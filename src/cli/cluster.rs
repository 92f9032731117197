//! A cluster as a client sees it: who leads which partition, and a connection to each leader.
//!
//! Who has something to ask of several leaders does so in rounds: what keeps one of them from
//! answering is kept beside what the others say (`Round`), and `Cluster::after` decides whether to
//! go on.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::load::in_turn::first_answer;
use crate::wire::ErrorCode;
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::{MetadataRequest, MetadataResponse, TopicName};

use super::client::{Client, address_of, check, shown, text};
use super::patience::Patience;
use super::{Failure, hint};

/// How old what is known of a topic's partitions may be.
pub const METADATA_AGE_MAX: Duration = Duration::from_secs(60);
/// The same while a leader is missed.
const TROUBLED_AGE_MAX: Duration = Duration::from_millis(500);
/// Apache Kafka says that a topic is not there while it creates it.
const CREATION_MAX: Duration = Duration::from_secs(5);
/// Its other brokers may say so for one more second.
const SPREAD_MAX: Duration = Duration::from_secs(1);

/// The result of a round of requests. Trouble with one leader does not keep others from being
/// served.
#[derive(Debug, Default)]
pub struct Round {
    /// A leader did what it was asked for, for one partition at least.
    pub served: bool,
    /// What kept another from it, and may pass.
    pub trouble: Option<Failure>,
}

impl Round {
    /// None: it failed, and may pass.
    pub fn note<T>(&mut self, went: Result<T, Failure>) -> Result<Option<T>, Failure> {
        match went {
            Ok(done) => Ok(Some(done)),
            Err(failure) if failure.may_pass() => {
                self.trouble = Some(failure);
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    /// Whether a leader that answers with `code` has served the partition `what`. Damage does not
    /// pass; whether the topic is still there the metadata tell, not a leader.
    pub fn is_served(&mut self, code: i16, what: &str) -> Result<bool, Failure> {
        let Err(failure) = check(code, None, what) else {
            self.served = true;
            return Ok(true);
        };
        match ErrorCode::from_i16(code) {
            Some(code) if code.is_retriable() && code != ErrorCode::CorruptMessage => {
                self.trouble = Some(failure);
                Ok(false)
            }
            _ => Err(failure),
        }
    }
}

/// One topic's leaders, and connections to them, made when first used.
#[derive(Debug)]
pub struct Cluster {
    bootstrap_server: String,
    pub topic: String,
    /// Whether brokers may create the topic.
    create: bool,
    pub topic_id: uuid::Uuid,
    /// Broker id to `HOST:PORT`.
    addresses: BTreeMap<i32, String>,
    /// Partition to leader's broker id.
    leaders: BTreeMap<i32, i32>,
    clients: BTreeMap<i32, Client>,
    /// Who last told us who leads what. It is asked again: a bootstrap server that is gone may hold
    /// us up for seconds each time.
    guide: Option<Client>,
    /// When we last asked.
    asked: Instant,
    /// Whether one of `addresses` has led to a broker.
    reached: bool,
    patience: Patience,
    /// Whether who watches was told that no broker answers.
    is_missed: bool,
}

impl Cluster {
    /// Asks `bootstrap_server` about `topic`. `create`: make it, where the broker allows that.
    pub fn connect(bootstrap_server: &str, topic: &str, create: bool) -> Result<Self, Failure> {
        let mut cluster = Self {
            bootstrap_server: bootstrap_server.to_owned(),
            topic: topic.to_owned(),
            create,
            topic_id: uuid::Uuid::nil(),
            addresses: BTreeMap::new(),
            leaders: BTreeMap::new(),
            clients: BTreeMap::new(),
            guide: None,
            asked: Instant::now(),
            reached: false,
            patience: Patience::default(),
            is_missed: false,
        };
        cluster.refresh()?;
        Ok(cluster)
    }

    /// The bootstrap server, and the brokers that it has told us of, as `Client::connect` takes
    /// them.
    pub fn servers(&self) -> String {
        let told = self.addresses.values().map(String::as_str);
        let servers = std::iter::once(self.bootstrap_server.as_str()).chain(told);
        servers.collect::<Vec<_>>().join(",")
    }

    /// Asks again who leads what.
    fn refresh(&mut self) -> Result<(), Failure> {
        let wanted = MetadataRequestTopic::default().with_name(Some(TopicName(text(&self.topic))));
        let mut request = MetadataRequest::default()
            .with_topics(Some(vec![wanted]))
            .with_allow_auto_topic_creation(false);
        let mut patience = Patience::new(match self.create {
            true => CREATION_MAX,
            false => SPREAD_MAX,
        });
        self.asked = Instant::now();
        let mut guide = match self.guide.take().filter(Client::is_open) {
            Some(guide) => guide,
            None => Client::connect(&self.servers())?,
        };
        loop {
            let (_, reply) = guide.call(&request)?;
            let is_made = request.allow_auto_topic_creation;
            match (self.learn(&reply), code_in(&reply)) {
                (Ok(()), _) if is_made => break self.tell_made(),
                (Ok(()), _) => break,
                // Not at once, so that it is known who made it.
                (Err(_), Some(ErrorCode::UnknownTopicOrPartition)) if self.create && !is_made => {
                    request.allow_auto_topic_creation = true;
                }
                (
                    Err(failure),
                    Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::LeaderNotAvailable),
                ) => patience.wait(failure)?,
                (Err(failure), Some(ErrorCode::InvalidTopicException)) if is_made => {
                    return Err(self.collision(&mut guide)?.unwrap_or(failure));
                }
                (Err(failure), _) => return Err(failure),
            }
        }
        self.guide = Some(guide);
        Ok(())
    }

    fn tell_made(&self) {
        let partitions = match self.leaders.len() {
            1 => "1 partition".to_owned(),
            count => format!("{count} partitions"),
        };
        let topic = &self.topic;
        hint(&format!(
            "{topic} was not there: the broker made it, with {partitions}."
        ));
    }

    /// Why a topic with a good name can not be made: in names of metrics a dot is an underscore, so
    /// brokers take two such names for one.
    fn collision(&self, guide: &mut Client) -> Result<Option<Failure>, Failure> {
        let request = MetadataRequest::default()
            .with_topics(None)
            .with_allow_auto_topic_creation(false);
        let (_, reply) = guide.call(&request)?;
        let own = self.topic.replace('.', "_");
        let names = reply.topics.iter().filter_map(|topic| topic.name.as_ref());
        let twin = names
            .map(|name| name.0.as_str())
            .find(|name| name.replace('.', "_") == own);
        Ok(twin.map(|twin| {
            let topic = &self.topic;
            Failure::failed(format!(
                "{topic} can not be made beside {twin}: names that differ in dots and underscores \
                 only collide in metrics; write to {twin}, or choose another name"
            ))
        }))
    }

    fn learn(&mut self, reply: &MetadataResponse) -> Result<(), Failure> {
        for broker in &reply.brokers {
            let address = address_of(broker.host.as_str(), broker.port);
            self.addresses.insert(broker.node_id.0, address);
        }
        for topic in &reply.topics {
            check(topic.error_code, None, &shown(&self.topic))?;
            self.topic_id = topic.topic_id;
            // A topic that was made anew may have fewer than before.
            let partitions = topic.partitions.iter();
            let leaders = partitions.map(|one| (one.partition_index, one.leader_id.0));
            self.leaders = leaders.collect();
        }
        Ok(())
    }

    /// Ends a round. If no partition was served, this waits a moment and asks for the leaders
    /// again; it fails once that has lasted too long. If some were, it only asks for the leaders of
    /// the others.
    pub fn after(&mut self, round: Round) -> Result<(), Failure> {
        let is_served = round.served || round.trouble.is_none();
        if is_served {
            self.patience.went_well();
            self.tell_found();
        }
        let Some(failure) = round.trouble else {
            return Ok(());
        };
        if is_served {
            return self.refresh_older_than(TROUBLED_AGE_MAX);
        }
        if !self.is_reachable() {
            return Err(failure);
        }
        // Another leader is found at once, as a rule.
        if self.patience.is_tried() {
            self.tell_missed(&failure);
        }
        self.patience.wait(failure)?;
        // It may be cut off from the others itself.
        self.guide = None;
        self.refresh_older_than(Duration::ZERO)
    }

    /// Tells who watches whether a broker is still there, while there is nothing to ask it.
    pub fn look(&mut self) {
        if self.guide.as_ref().is_some_and(Client::is_open) {
            return;
        }
        // Brokers close connections that are idle for long.
        match Client::connect(&self.servers()) {
            Ok(guide) => {
                self.guide = Some(guide);
                self.tell_found();
            }
            Err(failure) => self.tell_missed(&failure),
        }
    }

    fn tell_missed(&mut self, failure: &Failure) {
        if !std::mem::replace(&mut self.is_missed, true) {
            let what = failure.message.split(';').next().unwrap_or_default();
            hint(&format!("{what}; waiting for it."));
        }
    }

    fn tell_found(&mut self) {
        if std::mem::take(&mut self.is_missed) {
            hint("The broker answers again.");
        }
    }

    /// Whether any address that clients are told has ever led to a broker: one that leads nowhere
    /// from the start is wrong, and waiting does not mend it.
    fn is_reachable(&mut self) -> bool {
        if !self.reached {
            let told = self.addresses.values().cloned().collect();
            let reach = |address: String| Client::connect_told(&address);
            self.reached = matches!(first_answer(told, reach, |_| false), Some(Ok(_)));
        }
        self.reached
    }

    /// Forgets the connections that brokers have closed since they were used, as they do with idle
    /// ones (connections.max.idle.ms): what is sent there is lost, and the leaders may have moved.
    /// Partitions that were added are known after `METADATA_AGE_MAX`.
    pub fn freshen(&mut self) -> Result<(), Failure> {
        let held = self.clients.len();
        self.clients.retain(|_, client| client.is_open());
        self.refresh_older_than(match self.clients.len() < held {
            true => Duration::ZERO,
            false => METADATA_AGE_MAX,
        })
    }

    /// Where no broker answers, what was known stays.
    fn refresh_older_than(&mut self, age: Duration) -> Result<(), Failure> {
        if self.asked.elapsed() < age {
            return Ok(());
        }
        match self.refresh() {
            Err(failure) if failure.may_pass() => Ok(()),
            done => done,
        }
    }

    pub fn partitions(&self) -> Vec<i32> {
        self.leaders.keys().copied().collect()
    }

    /// The partitions that have a leader; all, if none has one.
    pub fn led(&self) -> Vec<i32> {
        let led = self.leaders.iter().filter(|(_, leader)| **leader >= 0);
        let led: Vec<i32> = led.map(|(partition, _)| *partition).collect();
        match led.is_empty() {
            true => self.partitions(),
            false => led,
        }
    }

    /// Fails if the topic does not have this partition.
    pub fn check_partition(&self, partition: i32) -> Result<(), Failure> {
        if self.leaders.contains_key(&partition) {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "{} has no partition {partition}; it has {}, counted from 0",
            self.topic,
            self.leaders.len()
        )))
    }

    /// The partitions grouped by the broker that leads them.
    pub fn by_leader(&self, partitions: &[i32]) -> BTreeMap<i32, Vec<i32>> {
        let mut groups: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            let leader = self.leaders.get(partition).copied().unwrap_or(-1);
            groups.entry(leader).or_default().push(*partition);
        }
        groups
    }

    /// The connection to `broker`: a new one, if it has closed the last.
    pub fn client(&mut self, broker: i32) -> Result<&mut Client, Failure> {
        self.clients
            .retain(|id, client| *id != broker || client.is_open());
        let address = self.addresses.get(&broker).ok_or_else(|| {
            Failure::try_again(format!(
                "a partition of {} has no leader now; 'thalweg topic describe {}' shows which",
                self.topic, self.topic
            ))
        })?;
        match self.clients.entry(broker) {
            std::collections::btree_map::Entry::Occupied(held) => Ok(held.into_mut()),
            std::collections::btree_map::Entry::Vacant(place) => {
                let client = Client::connect_told(address)?;
                self.reached = true;
                Ok(place.insert(client))
            }
        }
    }
}

/// The error of the topic that was asked for.
fn code_in(reply: &MetadataResponse) -> Option<ErrorCode> {
    ErrorCode::from_i16(reply.topics.first()?.error_code)
}
