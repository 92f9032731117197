//! The requests to partition leaders. Each returns one result per partition, in the order given.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::network::{Channel, Peer};
use super::routing::Route;
use super::tasks::{Context, check_code, join_all, millis};
use crate::admin::partition_stats::log_dirs_request;
use crate::producer::ACKS_ALL;
use crate::requests::{self, by_topic, topic_name};
use crate::responses::Remote;
use crate::{EARLIEST, LATEST, responses};
use thalweg_base::Span;
use thalweg_base::failure::Failure;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use thalweg_wire::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use thalweg_wire::messages::{FetchRequest, FetchResponse, OffsetForLeaderEpochRequest};
use thalweg_wire::mirror::{MIRROR_ACKS, MIRROR_APPEND, MirrorAppend};

/// The first version of Fetch that names topics by id (KIP-516).
const FETCH_BY_ID_SINCE: i16 = 13;

pub type Results<T> = Vec<Result<T, Failure>>;

/// An offset that ListOffsets returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    LogStart,
    HighWatermark,
    LastStable,
    /// The first record with this timestamp or a later one, or -1 if the leader finds none.
    Timestamp(i64),
}

/// Where a leader epoch ends in the leader's log (KIP-320).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The newest epoch that is not above the requested one.
    pub epoch: i32,
    /// The first offset of a later epoch, or the log end. It is -1 if the leader does not know it.
    pub offset: i64,
}

/// The limits of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub bytes: usize,
    pub partition_bytes: usize,
    pub wait: Span,
}

#[derive(Clone, Debug)]
pub enum Fetched {
    Records {
        bytes: Bytes,
        /// It is -1 while a new Thalweg leader does not know it.
        high_watermark: i64,
        log_start: i64,
    },
    OutOfRange,
    /// The response lacks the partition, as a throttled one does.
    Omitted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Appended {
    /// Everything is committed, and the log ends here.
    To(i64),
    /// Nothing was appended, because the log ends here.
    Mismatch(i64),
    /// The target cannot store a batch, for this reason.
    Refused(String),
}

/// Returns what `requests::produce` needs of a partition's batches.
fn batches_for<'a>(route: &'a Route, batches: &Bytes) -> ((&'a str, Uuid), i32, Bytes) {
    ((&route.topic, route.topic_id), route.index, batches.clone())
}

fn omitted(route: &Route) -> Failure {
    Failure::try_again(format!("the response lacks {route}"))
}

/// Sends one request to each leader, all at once.
async fn to_leaders<P: Clone, T>(
    context: &Context<'_>,
    items: &[(Route, P)],
    send: impl AsyncFn(&Peer, &[(Route, P)]) -> Result<Results<T>, Failure>,
) -> Results<T> {
    let mut by_leader = BTreeMap::<&Arc<Peer>, Vec<usize>>::new();
    for (position, (route, _)) in items.iter().enumerate() {
        by_leader.entry(&route.peer).or_default().push(position);
    }
    let send = &send;
    let requests = by_leader
        .into_iter()
        .map(|(peer, mut positions)| async move {
            // ListOffsets must not name a topic twice.
            positions.sort_by_key(|it| &items[*it].0.topic);
            let items = Vec::from_iter(positions.iter().map(|it| items[*it].clone()));
            let results = for_each(items.len(), send(peer, &items).await);
            positions.into_iter().zip(results)
        });
    let mut results = Vec::from_iter(join_all(context, requests).await.into_iter().flatten());
    results.sort_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, result)| result).collect()
}

/// Repeats the failure of a whole request for each of its partitions.
pub fn for_each<T>(count: usize, results: Result<Results<T>, Failure>) -> Results<T> {
    results.unwrap_or_else(|failure| (0..count).map(|_| Err(failure.clone())).collect())
}

/// The error code and the value of each partition in a response.
type Rows<'a, T> = HashMap<(&'a str, i32), (i16, T)>;

/// Returns the result of each requested partition. `action` names the request in a failure.
fn in_order<P, T: Copy>(items: &[(Route, P)], rows: &Rows<'_, T>, action: &str) -> Results<T> {
    let results = items.iter().map(|(route, _)| {
        let row = rows.get(&(&*route.topic, route.index));
        let (code, value) = row.ok_or_else(|| omitted(route))?;
        check_code(*code, None, format_args!("{action} of {route}")).map(|()| *value)
    });
    results.collect()
}

pub async fn list_offsets(context: &Context<'_>, routes: &[Route], bound: Bound) -> Results<i64> {
    let timestamp = match bound {
        Bound::LogStart => EARLIEST,
        Bound::HighWatermark | Bound::LastStable => LATEST,
        Bound::Timestamp(time_ms) => time_ms.max(0),
    };
    let items = Vec::from_iter(routes.iter().map(|route| (route.clone(), ())));
    let send = async |peer: &Peer, items: &[(Route, ())]| {
        let wanted = items
            .iter()
            .map(|(it, ())| (&it.topic, it.index, timestamp));
        let mut request = requests::list_offsets(wanted);
        request.isolation_level = i8::from(bound == Bound::LastStable);
        request.timeout_ms = request.timeout_ms.min(context.broker_timeout_ms());
        let partitions = request.topics.iter_mut().flat_map(|it| &mut it.partitions);
        for (partition, (route, ())) in partitions.zip(items) {
            partition.current_leader_epoch = route.leader_epoch;
        }
        // Version 4 has leader epochs. Every Kafka from 2.2 on offers version 5, with which a new
        // leader reports no offset rather than an outdated one (KIP-207). Version 10 has the
        // timeout.
        let response = context.call(peer, 4..=10, request).await?;
        let listed = responses::offsets(&response);
        let listed = listed.filter(|it| it.code != 0 || it.value >= 0 || timestamp >= 0);
        let rows = Rows::from_iter(listed.map(|it| ((it.topic, it.index), (it.code, it.value))));
        Ok(in_order(items, &rows, "listing the offsets"))
    };
    to_leaders(context, &items, send).await
}

/// Lists an offset of each partition, and fails if any is unknown.
pub async fn all_offsets(
    context: &Context<'_>,
    routes: &[Route],
    bound: Bound,
) -> Result<Vec<i64>, Failure> {
    list_offsets(context, routes, bound)
        .await
        .into_iter()
        .collect()
}

pub async fn offset_of(context: &Context<'_>, route: &Route, bound: Bound) -> Result<i64, Failure> {
    let routes = std::slice::from_ref(route);
    list_offsets(context, routes, bound).await.remove(0)
}

/// Returns the size of a partition on its leader and in the object store, which is what
/// `retention.bytes` limits.
pub async fn partition_size(context: &Context<'_>, route: &Route) -> Result<i64, Failure> {
    let request = log_dirs_request(&[(route.topic.to_string(), route.index)]);
    let response = context.call(&route.peer, 1..=4, request).await?;
    check_code(
        response.error_code,
        None,
        format_args!("reading the size of {route}"),
    )?;
    let sizes = responses::sizes(&response).map(|(_, _, size)| size);
    let size = sizes.max_by_key(|it| it.local);
    let size = size.ok_or_else(|| omitted(route))?;
    if size.remote == Remote::Unknown {
        let message = format!("the size of {route} in the object store is not known");
        return Err(Failure::try_again(message));
    }
    Ok(size.local.saturating_add(size.remote.bytes().unwrap_or(0)))
}

/// Returns where the given leader epoch ends in each partition.
pub async fn epoch_ends(context: &Context<'_>, items: &[(Route, i32)]) -> Results<EpochEnd> {
    let send = async |peer: &Peer, items: &[(Route, i32)]| {
        let partition = |(route, epoch): &(Route, i32)| {
            OffsetForLeaderPartition::default()
                .with_partition(route.index)
                .with_current_leader_epoch(route.leader_epoch)
                .with_leader_epoch(*epoch)
        };
        let partitions = items.iter().map(|it| (&it.0.topic, partition(it)));
        let topics = by_topic(partitions, |name, partitions| {
            let topic = OffsetForLeaderTopic::default().with_topic(topic_name(name));
            topic.with_partitions(partitions)
        });
        let request = OffsetForLeaderEpochRequest::default()
            .with_replica_id((-1).into())
            .with_topics(topics);
        let response = context.call(peer, 3..=4, request).await?;
        let mut rows = Rows::new();
        for topic in &response.topics {
            for it in &topic.partitions {
                let end = EpochEnd {
                    epoch: it.leader_epoch,
                    offset: it.end_offset,
                };
                rows.insert((topic.topic.as_str(), it.partition), (it.error_code, end));
            }
        }
        Ok(in_order(items, &rows, "checking the epoch"))
    };
    to_leaders(context, items, send).await
}

/// Fetches uncommitted records, up to the high watermark, from partitions that have one leader.
pub async fn fetch(
    context: &Context<'_>,
    channel: Channel,
    items: &[(Route, i64)],
    limits: FetchLimits,
) -> Result<Results<Fetched>, Failure> {
    let partitions = items.iter().map(|(route, offset)| {
        let partition = FetchPartition::default()
            .with_partition(route.index)
            .with_current_leader_epoch(route.leader_epoch)
            .with_fetch_offset(*offset)
            .with_partition_max_bytes(limits.partition_bytes as i32);
        ((&route.topic, route.topic_id), partition)
    });
    let topics = by_topic(partitions, |(name, id), partitions| {
        let topic = FetchTopic::default().with_topic(topic_name(name));
        topic.with_topic_id(id).with_partitions(partitions)
    });
    let request = FetchRequest::default()
        .with_max_wait_ms(millis(limits.wait) as i32)
        .with_min_bytes(1)
        .with_max_bytes(limits.bytes as i32)
        .with_topics(topics);
    let has_ids = items.iter().all(|(route, _)| !route.topic_id.is_nil());
    // Version 10 has zstd. From version 11 on, a leader may name a follower to read from instead,
    // but only to a client with a rack.
    let versions = 10..=FETCH_BY_ID_SINCE - i16::from(!has_ids);
    let peer = on_channel(&items[0].0, channel);
    let reply = context.call_by(&peer, versions, |_| request).await?;
    let what = format_args!("fetching from {}", peer.side);
    check_code(reply.response.error_code, None, what)?;
    let is_by_id = reply.version >= FETCH_BY_ID_SINCE;
    Ok(fetch_results(items, &reply.response, is_by_id))
}

fn fetch_results(
    items: &[(Route, i64)],
    response: &FetchResponse,
    is_by_id: bool,
) -> Results<Fetched> {
    let mut found = HashMap::new();
    for topic in &response.responses {
        let key = |index| (topic.topic.as_str(), topic.topic_id, index);
        found.extend(
            topic
                .partitions
                .iter()
                .map(|it| (key(it.partition_index), it)),
        );
    }
    let results = items.iter().map(|(route, offset)| {
        let key = match is_by_id {
            true => ("", route.topic_id, route.index),
            false => (&*route.topic, Uuid::nil(), route.index),
        };
        let Some(found) = found.get(&key) else {
            return Ok(Fetched::Omitted);
        };
        if found.error_code == ErrorCode::OffsetOutOfRange.code() {
            return Ok(Fetched::OutOfRange);
        }
        check_code(
            found.error_code,
            None,
            format_args!("reading offset {offset} of {route}"),
        )?;
        Ok(Fetched::Records {
            bytes: found.records.clone().unwrap_or_default(),
            high_watermark: found.high_watermark,
            log_start: found.log_start_offset,
        })
    });
    results.collect()
}

/// Sends mirror appends to partitions that have one leader.
pub async fn append(
    context: &Context<'_>,
    channel: Channel,
    items: &[(Route, (MirrorAppend, Bytes))],
) -> Result<Results<Appended>, Failure> {
    let batches = items.iter().map(|(route, (_, it))| batches_for(route, it));
    let mut request = requests::produce(batches, MIRROR_ACKS, context.broker_timeout_ms());
    let topics = request.topic_data.iter_mut();
    for (partition, (_, (append, _))) in topics.flat_map(|it| &mut it.partition_data).zip(items) {
        let tags = &mut partition.unknown_tagged_fields;
        tags.insert(MIRROR_APPEND, append.encode());
    }
    let peer = on_channel(&items[0].0, channel);
    let response = context.call(&peer, 13..=13, request).await?;
    let mut found = HashMap::new();
    for topic in &response.responses {
        let partitions = topic.partition_responses.iter();
        found.extend(partitions.map(|it| ((topic.topic_id, it.index), it)));
    }
    let results = items.iter().map(|(route, _)| {
        let found = found.get(&(route.topic_id, route.index));
        let found = found.ok_or_else(|| omitted(route))?;
        let what = format_args!("appending to {route}");
        let checked = check_code(found.error_code, found.error_message.as_deref(), what);
        match (ErrorCode::from_i16(found.error_code), checked) {
            (_, Ok(())) => Ok(Appended::To(found.base_offset)),
            (Some(ErrorCode::OffsetOutOfRange), _) => Ok(Appended::Mismatch(found.base_offset)),
            (Some(ErrorCode::InvalidRecord | ErrorCode::MessageTooLarge), Err(failure)) => {
                Ok(Appended::Refused(failure.message))
            }
            // The leader may not have applied a change of `mirror.state` yet.
            (Some(ErrorCode::PolicyViolation), Err(it)) => Err(Failure::try_again(it.message)),
            (_, Err(failure)) => Err(failure),
        }
    });
    Ok(results.collect())
}

/// Sends mirror appends to the leaders of any partitions.
pub async fn append_to_leaders(
    context: &Context<'_>,
    items: &[(Route, (MirrorAppend, Bytes))],
) -> Results<Appended> {
    let send = async |_: &Peer, items: &[(Route, (MirrorAppend, Bytes))]| {
        append(context, Channel::Admin, items).await
    };
    to_leaders(context, items, send).await
}

/// Fails unless the leader has this very topic in the state `mirroring`. It appends nothing.
pub async fn check_mirroring(context: &Context<'_>, target: &Route) -> Result<(), Failure> {
    let empty = [(target.clone(), (MirrorAppend::new(0, -1), Bytes::new()))];
    append_to_leaders(context, &empty).await.remove(0).map(drop)
}

/// Produces one batch to each partition with `acks=all`, and returns the offsets that they get.
/// There is none if the leader no longer knows the batch's producer.
pub async fn produce(context: &Context<'_>, items: &[(Route, Bytes)]) -> Results<Option<i64>> {
    let send = async |peer: &Peer, items: &[(Route, Bytes)]| {
        let batches = items.iter().map(|(route, it)| batches_for(route, it));
        let request = requests::produce(batches, ACKS_ALL, context.broker_timeout_ms());
        let response = context.call(peer, 7..=11, request).await?;
        let results = items.iter().map(|(route, _)| {
            let topics = response
                .responses
                .iter()
                .filter(|it| it.name.as_str() == &*route.topic);
            let mut partitions = topics.flat_map(|it| &it.partition_responses);
            let found = partitions
                .find(|it| it.index == route.index)
                .ok_or_else(|| omitted(route))?;
            let forgotten = [
                ErrorCode::UnknownProducerId,
                ErrorCode::OutOfOrderSequenceNumber,
            ];
            if forgotten.iter().any(|it| it.code() == found.error_code) {
                return Ok(None);
            }
            if found.error_code == ErrorCode::TopicAuthorizationFailed.code() {
                return Err(Failure::failed(format!(
                    "producing to {route} needs Write; remove any ACL that stops its producers"
                )));
            }
            let what = format_args!("producing to {route}");
            check_code(found.error_code, found.error_message.as_deref(), what)?;
            Ok(Some(found.base_offset))
        });
        Ok(results.collect())
    };
    to_leaders(context, items, send).await
}

fn on_channel(route: &Route, channel: Channel) -> Peer {
    Peer {
        channel,
        ..Peer::clone(&route.peer)
    }
}
