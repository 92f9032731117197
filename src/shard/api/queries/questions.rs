//! The partitions that a query names, looked up in slices: one per turn.

use std::collections::VecDeque;
use std::fmt;

use crate::base::limits::ELEMENTS_PER_TURN_MAX;
use crate::shard::api::error::ApiError;
use crate::shard::machine::Shard;
use crate::shard::message::PartitionQuery;
use crate::wire::messages::TopicName;

use super::QueryCall;

/// What a request says, in its order.
pub enum Question {
    /// The partitions that follow are of this topic.
    Topic(TopicName),
    /// What is asked about a partition, or why that can not be, should there be such a partition.
    Partition(i32, Result<PartitionQuery, ApiError>),
    /// The answer about a partition, whether there is one or not.
    Refused(i32, ApiError),
    /// It was refused before.
    Repeated,
}

/// All of a request, each made when it is its turn.
type Questions = Box<dyn Iterator<Item = Question> + Send>;

/// A query that is not read to the end.
struct LongQuery {
    call: QueryCall,
    questions: Questions,
    /// The memory of the request and of what is made of it; 0: it is not counted yet.
    held: usize,
}

/// Served round robin. Their connections are not read meanwhile.
#[derive(Default)]
pub struct LongQueries(VecDeque<LongQuery>);

impl LongQueries {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for LongQueries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.0.iter().map(|long| &long.call))
            .finish()
    }
}

impl Shard {
    /// Looks up the partitions, then queries their owners.
    pub(in crate::shard::api) fn ask(
        &mut self,
        call: QueryCall,
        questions: impl Iterator<Item = Question> + Send + 'static,
    ) {
        self.ask_slice(LongQuery {
            call,
            questions: Box::new(questions),
            held: 0,
        });
    }

    /// Reads the next slice of the next query.
    pub(in crate::shard) fn continue_long_queries(&mut self) {
        let Some(long) = self.requests.long.queries.0.pop_front() else {
            return;
        };
        match self.clients.connections.get(long.call.context.connection) {
            Some(_) => self.ask_slice(long),
            None => self.clients.connections.request_memory.release(long.held),
        }
    }

    fn ask_slice(&mut self, mut long: LongQuery) {
        let call = &mut long.call;
        for _ in 0..ELEMENTS_PER_TURN_MAX {
            match long.questions.next() {
                Some(Question::Topic(name)) => call.topic(name),
                Some(Question::Repeated) => {}
                Some(Question::Refused(index, error)) => call.part(index, Err(error)),
                Some(Question::Partition(index, query)) => {
                    let found =
                        self.replica_query(call.last_topic(), index, query, call.any_replica);
                    call.part(index, found);
                }
                None => return self.questions_read(long),
            }
        }
        if long.held == 0 {
            long.held = long.call.context.bytes + long.call.expected_bytes();
            self.clients.connections.request_memory.reserve(long.held);
            self.clients.hold_decoding(long.call.context.connection);
        }
        self.requests.long.queries.0.push_back(long);
    }

    fn questions_read(&mut self, long: LongQuery) {
        let LongQuery { mut call, held, .. } = long;
        self.clients.connections.request_memory.release(held);
        call.holds = held > 0;
        self.note_routed(call.context.connection, call.owners());
        self.query(call);
    }
}
