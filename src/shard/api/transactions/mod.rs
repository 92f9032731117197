//! Requests about transactions: AddPartitionsToTxn 0-5, AddOffsetsToTxn 0-4, EndTxn 0-5,
//! DescribeTransactions 0 and ListTransactions 0-2, and InitProducerId with a transactional id.
//!
//! Each goes to the coordinators of the ids that it names, and is answered when all have replied.

mod add_partitions;
pub mod links;
pub mod markers;
pub mod relay;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use regex::Regex;

use crate::base::ShardId;
use crate::base::re2::{self, Alphabet};
use crate::groups::{GroupError, OFFSETS_TOPIC};
use crate::journal::StreamId;
use crate::shard::api::calls::Call;
use crate::shard::api::error::ApiError;
use crate::shard::machine::Shard;
use crate::shard::message::{Message, Place, RequestContext, TxnMessage};
use crate::shard::timers::Token;
use crate::txn::ask::{Described, Filter, Listed};
use crate::txn::{Answer, Ask, CLIENT_TAG, Producer, TRANSACTIONS_TOPIC, Then, TxnError};
use crate::wire::messages::describe_transactions_response::{TopicData, TransactionState};
use crate::wire::messages::*;
use crate::wire::{ErrorCode, ReplyTo, StrBytes, WireError, reply};

/// Before these versions a producer that was shut out knows another code for it (KIP-588).
const FENCED_SINCE: i16 = 2;
const INIT_FENCED_SINCE: i16 = 4;
/// From this version on EndTxn answers with the producer as it goes on (KIP-890).
const RENEWED_SINCE: i16 = 5;

/// States that no transaction has here for long enough to be seen.
const OTHER_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// A request that waits for coordinators.
#[derive(Debug)]
pub struct TransactionCall {
    context: RequestContext,
    shape: Shape,
    answers: Vec<Option<Answer>>,
    missing: usize,
}

/// The kind of reply, with the parts of the request that it repeats.
#[derive(Debug)]
pub(in crate::shard::api) enum Shape {
    Begin,
    Add(Vec<add_partitions::Addition>),
    AddOffsets,
    End,
    Describe(Vec<TransactionalId>),
    /// Unknown states, and what ids must look like.
    List(Vec<StrBytes>, Option<Regex>),
}

type Target = Result<(ShardId, u32), TxnError>;

impl Shard {
    pub(in crate::shard::api) fn add_offsets_to_txn(
        &mut self,
        context: RequestContext,
        request: AddOffsetsToTxnRequest,
    ) {
        let Some(place) = self.place_of(OFFSETS_TOPIC, &request.group_id) else {
            // Who commits offsets has looked for the group's coordinator, which makes the topic.
            let code = ErrorCode::CoordinatorNotAvailable.code();
            let response = AddOffsetsToTxnResponse::default().with_error_code(code);
            let frame = reply::encode(context.to, &response);
            return self.send_reply(context, frame.map(|frame| vec![frame]));
        };
        let ask = Ask::Add {
            id: owned(&request.transactional_id),
            producer: Producer {
                id: request.producer_id.0,
                epoch: request.producer_epoch,
            },
            places: vec![(OFFSETS_TOPIC.into(), place.partition as i32)],
        };
        self.ask_about_transactions(context, Shape::AddOffsets, vec![ask]);
    }

    pub(in crate::shard::api) fn end_txn(
        &mut self,
        context: RequestContext,
        request: EndTxnRequest,
    ) {
        let producer = Producer {
            id: request.producer_id.0,
            epoch: request.producer_epoch,
        };
        let is_renewed = context.to.version >= RENEWED_SINCE;
        let ask = Ask::End {
            id: owned(&request.transactional_id),
            producer,
            commits: request.committed,
            then: match is_renewed {
                true => Then::NextEpoch { fresh: -1 },
                false => Then::SameEpoch,
            },
        };
        match is_renewed && producer.needs_fresh() {
            true => self.ask_with_fresh_id(context, Shape::End, ask),
            false => self.ask_about_transactions(context, Shape::End, vec![ask]),
        }
    }

    /// There is no id with which the producer could go on: it asks again.
    pub(in crate::shard::api) fn refuse_end(&mut self, context: RequestContext) {
        let frame = ended(context.to, None);
        self.send_reply(context, frame.map(|frame| vec![frame]));
    }

    pub(in crate::shard::api) fn describe_transactions(
        &mut self,
        context: RequestContext,
        request: DescribeTransactionsRequest,
    ) {
        let ids = request.transactional_ids;
        let asks = ids.iter().map(|id| Ask::Describe { id: owned(id) });
        let asks = asks.collect();
        self.ask_about_transactions(context, Shape::Describe(ids), asks);
    }

    /// Asks every shard that coordinates transactions.
    pub(in crate::shard::api) fn list_transactions(
        &mut self,
        context: RequestContext,
        request: ListTransactionsRequest,
    ) {
        let state_of = |name: &StrBytes| {
            let mut states = crate::txn::ask::State::ALL.into_iter();
            states.find(|state| state.name() == name.as_str())
        };
        let wanted = request.state_filters;
        let states: Vec<_> = wanted.iter().filter_map(state_of).collect();
        let is_unknown =
            |name: &StrBytes| state_of(name).is_none() && !OTHER_STATES.contains(&name.as_str());
        let is_none = !wanted.is_empty() && states.is_empty();
        let pattern = request.transactional_id_pattern.unwrap_or_default();
        let Some(regex) = re2::compile(&pattern, Alphabet::Unicode) else {
            let code = ErrorCode::InvalidRegularExpression.code();
            let response = ListTransactionsResponse::default().with_error_code(code);
            let frame = reply::encode(context.to, &response);
            return self.send_reply(context, frame.map(|frame| vec![frame]));
        };
        let pattern = (!pattern.is_empty()).then_some(regex);
        let ask = Ask::List(Filter {
            states,
            producers: request.producer_id_filters.iter().map(|id| id.0).collect(),
            longer_than_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        });
        let unknown = wanted.into_iter().filter(is_unknown).collect();
        let homes = match is_none {
            true => Vec::new(),
            false => self.homes_of(TRANSACTIONS_TOPIC),
        };
        let homes = homes.into_iter();
        let asks = homes.map(|target| (ask.clone(), Ok(target))).collect();
        self.ask_transactions_of(context, Shape::List(unknown, pattern), asks);
    }

    /// Sends each question to the coordinator of its id.
    pub(in crate::shard::api) fn ask_about_transactions(
        &mut self,
        context: RequestContext,
        shape: Shape,
        asks: Vec<Ask>,
    ) {
        let target = |ask: &Ask| {
            let id = ask.id().map_or("", |id| id);
            let home = self.home_of(TRANSACTIONS_TOPIC, id);
            home.map_err(|error| match error {
                _ if id.is_empty() => TxnError::NoId,
                GroupError::NotAvailable => TxnError::NotAvailable,
                _ => TxnError::NotCoordinator,
            })
        };
        let targets: Vec<Target> = asks.iter().map(target).collect();
        let shards = targets.iter().flatten().map(|(shard, _)| *shard);
        self.note_routed(context.connection, shards);
        self.ask_transactions_of(context, shape, asks.into_iter().zip(targets).collect());
    }

    fn ask_transactions_of(
        &mut self,
        context: RequestContext,
        shape: Shape,
        asks: Vec<(Ask, Target)>,
    ) {
        let mut call = TransactionCall {
            context,
            shape,
            answers: vec![None; asks.len()],
            missing: 0,
        };
        let mut questions = Vec::new();
        for (index, (ask, target)) in asks.into_iter().enumerate() {
            match target {
                Ok(target) => questions.push((Place(index as u32), target, ask)),
                Err(error) => call.answers[index] = Some(ask.refused(error)),
            }
        }
        call.missing = questions.len();
        if questions.is_empty() {
            return self.answer_about_transactions(call);
        }
        let token = self.turn.next_token();
        self.requests
            .calls
            .open(token, Call::Transaction(Box::new(call)));
        for (place, coordinator, ask) in questions {
            self.ask_coordinator((token, place), coordinator, ask, None);
        }
    }

    /// `coordinator`: the shard, and the id's partition there. The answer comes to `transacted`.
    pub(in crate::shard) fn ask_coordinator(
        &mut self,
        (token, place): (Token, Place),
        (shard, partition): (ShardId, u32),
        ask: Ask,
        newest: Option<StreamId>,
    ) {
        let message = TxnMessage::Ask {
            token,
            place,
            partition,
            ask: Box::new(ask),
            newest,
        };
        self.turn.tell(shard, Message::Txn(message));
    }

    /// Hands a request to this shard's coordinator. A partition that this shard's metadata does not
    /// have yet is not admitted to a transaction, because `mark` takes an unknown partition for
    /// deleted and writes no marker. The error is retriable.
    pub(in crate::shard) fn coordinator_asked(
        &mut self,
        (from, token, place): (ShardId, Token, Place),
        partition: u32,
        ask: Ask,
        newest: Option<StreamId>,
    ) {
        if self.knows_partitions(&ask, newest) {
            let asked = (from, token, place);
            let known = self.metadata.known();
            let home = known.and_then(|it| it.partition(TRANSACTIONS_TOPIC, partition));
            let is_shared = home.is_some_and(|it| self.metadata.is_shared(it));
            return (self.transactions).asked(asked, (partition, is_shared), ask, &mut self.turn);
        }
        let message = TxnMessage::Answer {
            token,
            place,
            answer: Box::new(ask.refused(TxnError::Concurrent)),
        };
        self.turn.tell(from, Message::Txn(message));
    }

    /// `newest` tells a topic that was created again from the deleted one of the same name.
    fn knows_partitions(&self, ask: &Ask, newest: Option<StreamId>) -> bool {
        let Some(known) = self.metadata.known() else {
            return true;
        };
        if newest.is_some_and(|stream| stream >= known.next_stream()) {
            return false;
        }
        let Ask::Add { places, .. } = ask else {
            return true;
        };
        places.iter().all(|(topic, index)| {
            u32::try_from(*index).is_ok_and(|index| known.partition(topic, index).is_some())
        })
    }

    /// A coordinator has replied.
    pub(in crate::shard) fn transacted(&mut self, token: Token, place: Place, answer: Answer) {
        let Some(Call::Transaction(call)) = self.requests.calls.get_mut(token) else {
            return self.verified(token, answer);
        };
        let slot = &mut call.answers[place.0 as usize];
        if slot.replace(answer).is_none() {
            call.missing -= 1;
        }
        if call.missing > 0 {
            return;
        }
        if let Some(Call::Transaction(call)) = self.requests.calls.close(token) {
            self.answer_about_transactions(*call);
            self.after_brief_call();
        }
    }

    fn answer_about_transactions(&mut self, call: TransactionCall) {
        let to = call.context.to;
        let mut answers = call.answers.into_iter().flatten();
        let frame = match call.shape {
            Shape::Begin => begun(to, answers.next()),
            Shape::Add(additions) => add_partitions::response(to, additions, answers),
            Shape::AddOffsets => {
                let code = code_of(answers.next(), to.version >= FENCED_SINCE).code();
                reply::encode(
                    to,
                    &AddOffsetsToTxnResponse::default().with_error_code(code),
                )
            }
            Shape::End => ended(to, answers.next()),
            Shape::Describe(ids) => described(to, ids, answers),
            Shape::List(unknown, pattern) => listed(to, unknown, pattern.as_ref(), answers),
        };
        self.send_reply(call.context, frame.map(|frame| vec![frame]));
    }
}

fn code_of(answer: Option<Answer>, knows_fenced: bool) -> ErrorCode {
    let error = match answer {
        Some(Answer::Begun(result) | Answer::Ended(result)) => result.err(),
        Some(Answer::Done(result)) => result.err(),
        Some(Answer::Described(_) | Answer::Listed(_)) | None => Some(TxnError::NotAvailable),
    };
    match error {
        None => ErrorCode::None,
        Some(TxnError::Fenced) if !knows_fenced => ErrorCode::InvalidProducerEpoch,
        Some(error) => ApiError::from(error).code,
    }
}

fn begun(to: ReplyTo, answer: Option<Answer>) -> Result<Bytes, WireError> {
    let response = match answer {
        Some(Answer::Begun(Ok(producer))) => InitProducerIdResponse::default()
            .with_producer_id(producer.id.into())
            .with_producer_epoch(producer.epoch),
        answer => InitProducerIdResponse::default()
            .with_error_code(code_of(answer, to.version >= INIT_FENCED_SINCE).code())
            .with_producer_id((-1).into())
            .with_producer_epoch(-1),
    };
    reply::encode(to, &response)
}

fn ended(to: ReplyTo, answer: Option<Answer>) -> Result<Bytes, WireError> {
    let producer = match answer {
        Some(Answer::Ended(Ok(producer))) if to.version >= RENEWED_SINCE => producer,
        _ => Producer { id: -1, epoch: -1 },
    };
    let response = EndTxnResponse::default()
        .with_error_code(code_of(answer, to.version >= FENCED_SINCE).code())
        .with_producer_id(producer.id.into())
        .with_producer_epoch(producer.epoch);
    reply::encode(to, &response)
}

fn described(
    to: ReplyTo,
    ids: Vec<TransactionalId>,
    answers: impl Iterator<Item = Answer>,
) -> Result<Bytes, WireError> {
    let states = ids.into_iter().zip(answers).map(|(id, answer)| {
        let state = TransactionState::default().with_transactional_id(id);
        match answer {
            Answer::Described(Ok(found)) => state_of(state, *found),
            Answer::Described(Err(error)) => {
                state.with_error_code(ApiError::from(error).code.code())
            }
            _ => state.with_error_code(ErrorCode::CoordinatorNotAvailable.code()),
        }
    });
    let response =
        DescribeTransactionsResponse::default().with_transaction_states(states.collect());
    reply::encode(to, &response)
}

fn state_of(state: TransactionState, found: Described) -> TransactionState {
    let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in found.places {
        topics.entry(topic).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicData::default()
            .with_topic(StrBytes::from_string(name.to_string()).into())
            .with_partitions(partitions)
    });
    let client = Bytes::copy_from_slice(found.client.as_bytes());
    state
        .with_unknown_tagged_fields([(CLIENT_TAG as i32, client)].into())
        .with_transaction_state(StrBytes::from_static_str(found.state.name()))
        .with_transaction_timeout_ms(found.timeout_ms)
        .with_transaction_start_time_ms(found.since.map_or(-1, |since| since.0))
        .with_producer_id(found.producer.id.into())
        .with_producer_epoch(found.producer.epoch)
        .with_topics(topics.collect())
}

fn listed(
    to: ReplyTo,
    unknown: Vec<StrBytes>,
    pattern: Option<&Regex>,
    answers: impl Iterator<Item = Answer>,
) -> Result<Bytes, WireError> {
    let mut response = ListTransactionsResponse::default().with_unknown_state_filters(unknown);
    for answer in answers {
        match answer {
            Answer::Listed(Ok(found)) => {
                let is_meant = |one: &Listed| pattern.is_none_or(|it| it.is_match(&one.id));
                let found = found.into_iter().filter(is_meant).map(|one: Listed| {
                    list_transactions_response::TransactionState::default()
                        .with_transactional_id(StrBytes::from_string(one.id.to_string()).into())
                        .with_producer_id(one.producer.into())
                        .with_transaction_state(StrBytes::from_static_str(one.state.name()))
                });
                response.transaction_states.extend(found);
            }
            _ => response.error_code = ErrorCode::CoordinatorLoadInProgress.code(),
        }
    }
    reply::encode(to, &response)
}

/// Copied, so that what is kept does not keep the receive buffer alive.
fn owned(id: &TransactionalId) -> Arc<str> {
    id.as_str().into()
}
