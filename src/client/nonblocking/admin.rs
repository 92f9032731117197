//! The requests that create, describe and change topics and configs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use uuid::Uuid;

use super::network::Peer;
use super::partitions::Results;
use super::routing::{Client, Topology};
use super::tasks::{Context, check_all, check_code};
use crate::admin::TopicCounts;
use crate::admin::configs::{BROKER, TOPIC, TOPIC_SOURCE};
use crate::requests;
use crate::responses::Entries;
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_wire::ErrorCode;
use thalweg_wire::client::Message;
use thalweg_wire::messages::create_topics_response::CreatableTopicResult;
use thalweg_wire::messages::delete_topics_request::DeleteTopicState;
use thalweg_wire::messages::describe_configs_response::DescribeConfigsResult;
use thalweg_wire::messages::{
    CreateTopicsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest,
};

/// The most topics in one request.
const TOPICS_PER_REQUEST: usize = 200;

pub type Configs = BTreeMap<String, String>;

/// A config's key and value, and whether its topic sets it.
pub type Setting<'a> = (&'a str, &'a str, bool);

#[derive(Clone, Debug)]
pub struct NewTopic {
    pub name: Arc<str>,
    pub partitions: i32,
    pub configs: Configs,
}

impl Client<'_> {
    /// Sends the requests that `build` makes for parts of `topics`. Returns what `read` makes of
    /// each topic's entry and error, in the order of `topics`. `action` names the request.
    async fn for_topics<I, R: Message<Response: Entries> + Send + 'static, T>(
        &mut self,
        action: &str,
        versions: RangeInclusive<i16>,
        topics: &[(Arc<str>, I)],
        build: impl Fn(&[(Arc<str>, I)]) -> R,
        read: impl Fn(&<R::Response as Entries>::Entry, Result<(), Failure>) -> Result<T, Failure>,
    ) -> Result<Results<T>, Failure> {
        let mut results = Vec::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST) {
            let response = self.call(versions.clone(), build(topics)).await?;
            results.extend(topics.iter().map(|(name, _)| {
                let mut entries = response.outcomes().zip(response.entries());
                let omitted = || Failure::try_again(format!("the response lacks the topic {name}"));
                let (outcome, entry) = entries
                    .find(|it| it.0.name == &**name)
                    .ok_or_else(omitted)?;
                let what = format_args!("{action} {name} on {}", self.side);
                read(entry, check_code(outcome.code, outcome.message, what))
            }));
        }
        Ok(results)
    }

    /// Creates topics with the cluster's default replication factor. It is a retriable failure if
    /// one exists, because an earlier request may have created it.
    pub async fn create_topics(
        &mut self,
        topics: &[NewTopic],
        validate_only: bool,
    ) -> Result<Results<()>, Failure> {
        let timeout_ms = self.context.broker_timeout_ms();
        let creatable = |(name, topic): &(Arc<str>, &NewTopic)| {
            let counts = TopicCounts {
                partitions: topic.partitions,
                replication_factor: -1,
            };
            requests::create_topics([name], counts, &Vec::from_iter(topic.configs.clone())).topics
        };
        let build = |topics: &[_]| {
            CreateTopicsRequest::default()
                .with_topics(topics.iter().flat_map(creatable).collect())
                .with_timeout_ms(timeout_ms)
                .with_validate_only(validate_only)
        };
        let exists = ErrorCode::TopicAlreadyExists.code();
        let read = |entry: &CreatableTopicResult, checked: Result<(), Failure>| match checked {
            Err(it) if entry.error_code == exists => Err(Failure::try_again(it.message)),
            checked => checked,
        };
        let topics = Vec::from_iter(topics.iter().map(|it| (it.name.clone(), it)));
        self.for_topics("creating", 4..=7, &topics, build, read)
            .await
    }

    /// Raises the partition counts of topics.
    pub async fn add_partitions(
        &mut self,
        counts: &[(Arc<str>, i32)],
    ) -> Result<Results<()>, Failure> {
        let timeout_ms = self.context.broker_timeout_ms();
        let build = |counts: &[_]| requests::create_partitions(counts).with_timeout_ms(timeout_ms);
        self.for_topics("adding partitions to", 0..=3, counts, build, |_, it| it)
            .await
    }

    /// Deletes a topic if it still exists. With the id, a repeated or delayed request cannot delete
    /// a later topic of that name.
    pub async fn delete_topic(&mut self, name: &str, id: Uuid) -> Result<(), Failure> {
        let topic = DeleteTopicState::default().with_name(None);
        let request = DeleteTopicsRequest::default()
            .with_topics(vec![topic.with_topic_id(id)])
            .with_timeout_ms(self.context.broker_timeout_ms());
        let response = self.call(6..=6, request).await?;
        if response.first_error() == ErrorCode::UnknownTopicId.code() {
            return Ok(());
        }
        check_all(&response, format_args!("deleting {name}"))
    }

    /// Returns what `read` makes of the configs of each topic.
    pub async fn describe_configs<T>(
        &mut self,
        topics: &[Arc<str>],
        read: impl Fn(&[Setting<'_>]) -> T,
    ) -> Result<Results<T>, Failure> {
        let build = |topics: &[(Arc<str>, ())]| {
            requests::describe_configs(TOPIC, topics.iter().map(|it| &*it.0), None)
        };
        let read = |entry: &DescribeConfigsResult, checked: Result<(), Failure>| {
            let settings = entry.configs.iter().filter_map(|it| {
                let is_set = it.config_source == TOPIC_SOURCE;
                Some((it.name.as_str(), it.value.as_deref()?, is_set))
            });
            checked.map(|()| read(&Vec::from_iter(settings)))
        };
        let topics = Vec::from_iter(topics.iter().map(|name| (name.clone(), ())));
        self.for_topics("describing the configs of", 1..=4, &topics, build, read)
            .await
    }

    /// Sets configs of topics, and leaves their other keys alone.
    pub async fn alter_configs(
        &mut self,
        changes: &[(Arc<str>, Configs)],
    ) -> Result<Results<()>, Failure> {
        let build = |changes: &[(Arc<str>, Configs)]| {
            let resources = changes
                .iter()
                .map(|(name, configs)| requests::alteration(TOPIC, name, configs, &[]));
            IncrementalAlterConfigsRequest::default().with_resources(resources.collect())
        };
        self.for_topics("changing the configs of", 0..=1, changes, build, |_, it| it)
            .await
    }

    /// Returns the values of some keys of the current broker.
    pub async fn broker_configs(
        &self,
        topology: &Topology,
        keys: &[&str],
    ) -> Result<Configs, Failure> {
        let current = self.peer().ok().map(|it| it.address);
        let brokers = topology.brokers.iter();
        let broker = brokers.min_by_key(|it| Some(it.1) != current.as_ref());
        let Some(peer) = broker.and_then(|it| topology.peer(*it.0)) else {
            return Err(Failure::try_again(format!("{} lists no broker", self.side)));
        };
        let context = self.context.with_timeout(self.context.timing.metadata);
        let id = peer.broker.to_string();
        describe_keys(&context, &peer, (BROKER, &id), keys).await
    }

    /// Returns a new producer id and its epoch, or `None` if the user may not write.
    pub async fn init_producer_id(&mut self) -> Result<Option<(i64, i16)>, Failure> {
        let response = self.call(1..=4, requests::init_producer_id()).await?;
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            return Ok(None);
        }
        let what = format_args!("getting a producer id from {}", self.side);
        check_code(response.error_code, None, what)?;
        Ok(Some((response.producer_id.0, response.producer_epoch)))
    }
}

/// Returns the values of some keys of one resource, which is given by its type and name.
pub(super) async fn describe_keys(
    context: &Context<'_>,
    peer: &Peer,
    (kind, name): (i8, &str),
    keys: &[&str],
) -> Result<Configs, Failure> {
    let request = requests::describe_configs(kind, [name], Some(keys));
    let response = context.call(peer, 1..=4, request).await?;
    let what = format!(
        "describing the configs of {} on {}",
        Quoted(name),
        peer.side
    );
    check_all(&response, what)?;
    let entries = response.results.into_iter().flat_map(|it| it.configs);
    Ok(Configs::from_iter(entries.filter_map(|it| {
        Some((it.name.to_string(), it.value?.to_string()))
    })))
}
