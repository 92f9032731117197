//! Resolves the partitions of a query, one slice per turn.

use std::fmt;

use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::PartitionQuery;
use crate::reservation::Reservation;
use thalweg_base::limits::ELEMENTS_PER_TURN_MAX;
use thalweg_wire::messages::TopicName;

use super::QueryCall;

/// One element of a query request.
pub enum QueryItem {
    /// The topic of the partitions that follow.
    Topic(TopicName),
    /// A partition with its query, or with the error to return if the partition exists.
    Partition(i32, Result<PartitionQuery, ApiError>),
    /// A partition with the error to return whether or not it exists.
    Refused(i32, ApiError),
    /// A duplicate partition that has already been rejected.
    Repeated,
}

/// A lazy iterator over the elements of a query request.
type QueryItems = Box<dyn Iterator<Item = QueryItem> + Send>;

/// A query whose partitions are not all resolved yet. Its connection is paused meanwhile.
pub struct LongQuery {
    call: QueryCall,
    items: QueryItems,
    /// The request memory of the query, once it has outlasted its first slice.
    reserved: Option<Reservation>,
}

impl fmt::Debug for LongQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.call.fmt(f)
    }
}

impl Shard {
    /// Looks up the partitions, then queries their owners.
    pub(in crate::api) fn start_query(
        &mut self,
        call: QueryCall,
        items: impl Iterator<Item = QueryItem> + Send + 'static,
    ) {
        self.resolve_query_slice(LongQuery {
            call,
            items: Box::new(items),
            reserved: None,
        });
    }

    /// Reads the next slice of the next query.
    pub(crate) fn continue_long_queries(&mut self) {
        if let Some(long) = self.requests.long.queries.pop_front()
            && !self.clients.is_gone(long.call.context.connection)
        {
            self.resolve_query_slice(long);
        }
    }

    fn resolve_query_slice(&mut self, mut long: LongQuery) {
        let call = &mut long.call;
        for _ in 0..ELEMENTS_PER_TURN_MAX {
            match long.items.next() {
                Some(QueryItem::Topic(name)) => call.topic(name),
                Some(QueryItem::Repeated) => {}
                Some(QueryItem::Refused(index, error)) => call.part(index, Err(error)),
                Some(QueryItem::Partition(index, query)) => {
                    let found = self.metadata.replica_query(
                        call.last_topic(),
                        index,
                        query,
                        call.any_replica,
                    );
                    call.part(index, found);
                }
                None => {
                    call.pauses_connection = long.reserved.take().is_some();
                    self.note_routed(call.context.connection, call.owners());
                    return self.query(long.call);
                }
            }
        }
        if long.reserved.is_none() {
            let bytes = long.call.context.bytes + long.call.expected_bytes();
            long.reserved = Some(self.clients.reserve_request(bytes));
            self.clients.hold_decoding(long.call.context.connection);
        }
        self.requests.long.queries.push_back(long);
    }
}
