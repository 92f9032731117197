//! Group requests: forwarded to the shards that coordinate the groups, answered when all have
//! replied.
//!
//! Each file converts its requests to those of the `groups` room, and the results to replies.

pub(in crate::shard::api) mod describe;
pub mod find_coordinator;

mod consumer_groups;
mod members;
mod offset_fetch;
mod offsets;
mod streams_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::base::{ShardId, is_planted};
use crate::cluster::{PartitionPlace, Uuid};
use crate::groups::{Answer, Ask, GroupError, OFFSETS_TOPIC, partition_of};
use crate::shard::api::calls::Call;
use crate::shard::api::error::ApiError;
use crate::shard::machine::Shard;
use crate::shard::message::{Message, Place, RequestContext};
use crate::shard::timers::Token;
use crate::wire::messages::delete_groups_response::DeletableGroupResult;
use crate::wire::messages::list_groups_response::ListedGroup;
use crate::wire::{ErrorCode, StrBytes, WireError};

/// A request that waits for coordinators.
#[derive(Debug)]
pub struct GroupCall {
    context: RequestContext,
    shape: Shape,
    answers: Vec<Option<Answer>>,
    missing: usize,
}

/// The coordinator of a group: a shard, and its partition of `__consumer_offsets`.
pub(in crate::shard) type Target = Result<(ShardId, u32), GroupError>;

/// The groups to describe, and whether the reply has `authorized_operations`.
#[derive(Debug)]
struct Described {
    groups: Vec<Arc<str>>,
    operations: bool,
}

impl Described {
    /// Each group once: repeated, a large one would fill the memory.
    fn new<'a>(groups: impl Iterator<Item = &'a StrBytes>, operations: bool) -> Self {
        let mut names = BTreeSet::new();
        let groups = groups.map(owned);
        let groups = groups.filter(|name| names.insert(name.clone())).collect();
        Self { groups, operations }
    }

    fn asks(&self, ask: fn(Arc<str>) -> Ask) -> Vec<Ask> {
        self.groups.iter().cloned().map(ask).collect()
    }
}

/// The kind of reply, with the parts of the request that it repeats.
#[derive(Debug)]
enum Shape {
    Join,
    Sync,
    Heartbeat,
    Beat,
    DescribeConsumers(Described),
    StreamsBeat,
    DescribeStreams(Described),
    Leave(members::Leavers),
    Commit(offsets::Places),
    CommitInTransaction(offsets::Places),
    Fetch(Vec<offset_fetch::FetchOf>),
    Describe(Described),
    /// With the share groups.
    List(Vec<ListedGroup>),
    /// With what became of others.
    Delete(Vec<Arc<str>>, Vec<DeletableGroupResult>),
    DeleteOffsets(offsets::Places),
}

impl GroupCall {
    /// True if it waits for other members, which may take minutes.
    pub fn waits(&self) -> bool {
        matches!(self.shape, Shape::Join | Shape::Sync)
    }
}

impl Shard {
    /// Sends each request to the coordinator of its group.
    fn ask_coordinators(&mut self, context: RequestContext, shape: Shape, asks: Vec<Ask>) {
        let targets = asks.iter().map(|ask| {
            let group = ask.group().map_or("", |group| group);
            // Before there is a coordinator a client hears all the same what none would accept.
            let target = self.coordinator_of(group);
            target.or_else(|error| self.config.groups.check(ask).and(Err(error)))
        });
        let targets: Vec<_> = targets.collect();
        let shards = targets.iter().flatten().map(|(shard, _)| *shard);
        self.note_routed(context.connection, shards);
        self.ask_shards(context, shape, asks.into_iter().zip(targets).collect());
    }

    fn ask_shards(&mut self, context: RequestContext, shape: Shape, asks: Vec<(Ask, Target)>) {
        let mut call = GroupCall {
            context,
            shape,
            answers: vec![None; asks.len()],
            missing: 0,
        };
        let mut questions = Vec::new();
        for (index, (ask, target)) in asks.into_iter().enumerate() {
            match target {
                Ok((shard, partition)) => {
                    questions.push((shard, Place(index as u32), partition, ask));
                }
                Err(error) => call.answers[index] = Some(ask.refused(error)),
            }
        }
        call.missing = questions.len();
        if questions.is_empty() {
            return self.answer_groups(call);
        }
        let token = self.turn.next_token();
        self.requests.calls.open(token, Call::Group(Box::new(call)));
        for (shard, place, partition, ask) in questions {
            let message = Message::Group {
                token,
                place,
                partition,
                topic_ids: self.committed_topic_ids(&ask),
                ask: Box::new(ask),
            };
            self.turn.tell(shard, message);
        }
    }

    /// The ids of the topics to which a request commits offsets.
    fn committed_topic_ids(&self, ask: &Ask) -> Box<[Uuid]> {
        let (Ask::Commit(commit), Some(known)) = (ask, self.metadata.known()) else {
            return Box::default();
        };
        let topics = (commit.offsets).chunk_by(|one, next| one.place.0 == next.place.0);
        let topics = topics.filter_map(|offsets| known.topic(&offsets[0].place.0));
        topics.map(|topic| topic.id).collect()
    }

    /// Hands a request to this shard's coordinator. A commit is refused with a retriable error if
    /// this shard does not know one of its topics: offsets are stored by topic name, so one that
    /// arrived after the deletion would be left to the next topic of that name.
    pub(in crate::shard) fn group_asked(
        &mut self,
        (from, token, place): (ShardId, Token, Place),
        partition: u32,
        ask: Ask,
        topic_ids: &[Uuid],
    ) {
        if topic_ids.iter().all(|id| self.find_topic("", *id).is_ok()) {
            return (self.coordinator).asked((from, token, place), partition, ask, &mut self.turn);
        }
        let message = Message::Grouped {
            token,
            place,
            answer: Box::new(ask.refused(GroupError::Loading)),
        };
        self.turn.tell(from, message);
    }

    /// The coordinator of a group.
    pub(super) fn coordinator_of(&self, group: &str) -> Target {
        self.home_of(OFFSETS_TOPIC, group)
    }

    /// The shard of this node that has the partition of an internal topic to which `key` belongs.
    pub(in crate::shard) fn home_of(&self, topic: &str, key: &str) -> Target {
        let place = self.place_of(topic, key);
        let place = place.ok_or(GroupError::NotCoordinator)?;
        if self.metadata.is_leaderless(place.shard) {
            return Err(GroupError::NotAvailable);
        }
        let is_in_doubt = self.owner.may_be_deposed(self.turn.now.ticks);
        let is_sole =
            self.metadata.is_led_here(place) && !(is_in_doubt && self.metadata.is_shared(place));
        if !is_sole && !is_planted("two coordinators") {
            return Err(GroupError::NotCoordinator);
        }
        Ok((place.shard, place.partition))
    }

    /// The partition of an internal topic to which `key` belongs, whichever node leads it. None:
    /// the topic has not been made yet.
    pub(in crate::shard) fn place_of(&self, topic: &str, key: &str) -> Option<PartitionPlace> {
        let topic = self.metadata.known()?.topic(topic)?;
        topic.partition(partition_of(key, topic.partition_count()))
    }

    /// Every shard of this node that has partitions of an internal topic, with one of them each.
    pub(in crate::shard::api) fn homes_of(&self, topic: &str) -> Vec<(ShardId, u32)> {
        let topic = self.metadata.known().and_then(|known| known.topic(topic));
        let places = topic.into_iter().flat_map(|topic| topic.partitions());
        // Another node may have more shards.
        let places = places.filter(|place| self.config.shards.contains(&place.shard));
        let places = places.filter(|place| !self.metadata.is_leaderless(place.shard));
        let homes: BTreeMap<ShardId, u32> =
            places.map(|place| (place.shard, place.partition)).collect();
        homes.into_iter().collect()
    }

    /// A coordinator has replied.
    pub(in crate::shard) fn grouped(&mut self, token: Token, place: Place, answer: Answer) {
        if let Some(Call::ShareGroup(_)) = self.requests.calls.get_mut(token) {
            return self.share_id_claimed(token, answer);
        }
        let Some(Call::Group(call)) = self.requests.calls.get_mut(token) else {
            return;
        };
        let slot = &mut call.answers[place.0 as usize];
        if slot.replace(answer).is_none() {
            call.missing -= 1;
        }
        if call.missing > 0 {
            return;
        }
        if let Some(Call::Group(call)) = self.requests.calls.close(token) {
            self.answer_groups(*call);
            self.after_brief_call();
        }
    }

    fn answer_groups(&mut self, call: GroupCall) {
        let to = call.context.to;
        let answers = call.answers.into_iter().flatten();
        let frame: Result<Bytes, WireError> = match call.shape {
            Shape::Join => members::join_reply(to, answers),
            Shape::Sync => members::sync_reply(to, answers),
            Shape::Heartbeat => members::heartbeat_reply(to, answers),
            Shape::Beat => consumer_groups::beat_reply(to, answers),
            Shape::DescribeConsumers(groups) => {
                consumer_groups::describe_reply(to, groups, answers)
            }
            Shape::StreamsBeat => {
                let answers = answers.map(|answer| self.with_internal_topics(answer));
                streams_groups::beat_reply(to, answers)
            }
            Shape::DescribeStreams(groups) => streams_groups::describe_reply(to, groups, answers),
            Shape::Leave(leavers) => members::leave_reply(to, leavers, answers),
            Shape::Commit(places) => offsets::commit_reply(to, places, answers),
            Shape::CommitInTransaction(places) => {
                offsets::txn_commit_reply(call.context, places, answers)
            }
            Shape::Fetch(groups) => {
                let has_ids = offsets::has_topic_ids(call.context);
                let ids_from = self.metadata.known().filter(|_| has_ids);
                offset_fetch::fetch_reply(to, ids_from, groups, answers)
            }
            Shape::Describe(groups) => describe::describe_reply(to, groups, answers),
            Shape::List(shares) => describe::list_reply(to, shares, answers),
            Shape::Delete(groups, shares) => describe::delete_reply(to, groups, shares, answers),
            Shape::DeleteOffsets(places) => offsets::delete_reply(to, places, answers),
        };
        self.send_reply(call.context, frame.map(|frame| vec![frame]));
    }
}

fn code(error: GroupError) -> i16 {
    ApiError::from(error).code.code()
}

fn code_of<T>(result: &Result<T, GroupError>) -> i16 {
    result
        .as_ref()
        .err()
        .map_or(ErrorCode::None.code(), |error| code(*error))
}

/// Copied, so that long-lived group state does not keep the receive buffer alive.
fn owned(text: &StrBytes) -> Arc<str> {
    text.as_str().into()
}

fn owned_or_null(text: Option<&StrBytes>) -> Option<Arc<str>> {
    text.map(owned)
}

fn text(shared: &Arc<str>) -> StrBytes {
    StrBytes::from_string(shared.to_string())
}
