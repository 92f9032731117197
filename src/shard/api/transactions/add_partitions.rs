//! AddPartitionsToTxn 0-5. From version 4 on a request has several transactions, and may only
//! verify that partitions belong to them (KIP-890). Only Kafka's brokers send those versions.

use std::sync::Arc;

use super::{FENCED_SINCE, ReplyKind, code_of};
use crate::api::fields::{Encoded, owned};
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::metadata::MetadataCopy;
use thalweg_cluster::Uuid;
use thalweg_txn::{Producer, TxnRequest, TxnResponse};
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use thalweg_wire::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use thalweg_wire::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, TopicName};
use thalweg_wire::{ErrorCode, ReplyTo, reply};

const SEVERAL_SINCE: i16 = 4;

/// One transaction of a request.
#[derive(Debug)]
pub struct Addition {
    transaction: AddPartitionsToTxnTransaction,
    /// The error of each partition if one of them does not exist. None is added then.
    refused: Option<Vec<ErrorCode>>,
}

impl Addition {
    /// Builds the coordinator requests: one to add all partitions, or one per partition to verify.
    fn requests(&self) -> Vec<TxnRequest> {
        let transaction = &self.transaction;
        let id = owned(&transaction.transactional_id);
        let producer = Producer {
            id: transaction.producer_id.0,
            epoch: transaction.producer_epoch,
        };
        let partitions = transaction.topics.iter().flat_map(|topic| {
            let name: Arc<str> = topic.name.as_str().into();
            (topic.partitions.iter()).map(move |index| (name.clone(), *index))
        });
        match (&self.refused, transaction.verify_only) {
            (Some(_), _) => Vec::new(),
            (None, true) => partitions
                .map(|partition| TxnRequest::Verify {
                    id: id.clone(),
                    producer,
                    place: partition,
                })
                .collect(),
            (None, false) => vec![TxnRequest::Add {
                id,
                producer,
                places: partitions.collect(),
            }],
        }
    }

    /// Builds this transaction's result, consuming one response for each of its `requests`.
    fn into_result(
        self,
        version: i16,
        responses: &mut impl Iterator<Item = TxnResponse>,
    ) -> AddPartitionsToTxnResult {
        let mut next = || code_of(responses.next(), version >= FENCED_SINCE);
        let is_shared = self.refused.is_none() && !self.transaction.verify_only;
        let shared = is_shared.then(&mut next);
        let mut refused = self.refused.into_iter().flatten();
        let mut code = || {
            let first_error = shared.or_else(|| refused.next());
            first_error.unwrap_or_else(|| match next() {
                ErrorCode::InvalidTxnState => ErrorCode::TransactionAbortable,
                code => code,
            })
        };
        let topics = self.transaction.topics.into_iter().map(|topic| {
            let results = topic.partitions.into_iter().map(|index| {
                AddPartitionsToTxnPartitionResult::default()
                    .with_partition_index(index)
                    .with_partition_error_code(code().code())
            });
            AddPartitionsToTxnTopicResult::default()
                .with_name(topic.name)
                .with_results_by_partition(results.collect())
        });
        AddPartitionsToTxnResult::default()
            .with_transactional_id(self.transaction.transactional_id)
            .with_topic_results(topics.collect())
    }
}

impl Shard {
    pub(in crate::api) fn add_partitions_to_txn(
        &mut self,
        context: RequestContext,
        request: AddPartitionsToTxnRequest,
    ) {
        let mut transactions = request.transactions;
        if context.to.version < SEVERAL_SINCE {
            let only = AddPartitionsToTxnTransaction::default()
                .with_transactional_id(request.v3_and_below_transactional_id)
                .with_producer_id(request.v3_and_below_producer_id)
                .with_producer_epoch(request.v3_and_below_producer_epoch)
                .with_topics(request.v3_and_below_topics);
            transactions = vec![only];
        }
        let additions = transactions
            .into_iter()
            .map(|it| check_addition(&self.metadata, it));
        let additions: Vec<_> = additions.collect();
        let requests = additions.iter().flat_map(Addition::requests).collect();
        self.route_txn_requests(context, ReplyKind::Add(additions), requests);
    }
}

fn check_addition(metadata: &MetadataCopy, transaction: AddPartitionsToTxnTransaction) -> Addition {
    let code = |name: &TopicName, index| match metadata.locate(name, Uuid::nil(), index) {
        Some(_) => ErrorCode::OperationNotAttempted,
        None => ErrorCode::UnknownTopicOrPartition,
    };
    let topics = transaction.topics.iter();
    let codes = topics.flat_map(|it| it.partitions.iter().map(|index| code(&it.name, *index)));
    let codes: Vec<_> = codes.collect();
    let refused = (codes.contains(&ErrorCode::UnknownTopicOrPartition)).then_some(codes);
    Addition {
        transaction,
        refused,
    }
}

pub(super) fn response(
    to: ReplyTo,
    additions: Vec<Addition>,
    mut responses: impl Iterator<Item = TxnResponse>,
) -> Encoded {
    let additions = additions.into_iter();
    let results = additions.map(|it| it.into_result(to.version, &mut responses));
    let mut response = AddPartitionsToTxnResponse::default();
    if to.version >= SEVERAL_SINCE {
        response.results_by_transaction = results.collect();
    } else {
        response.results_by_topic_v3_and_below = results.flat_map(|it| it.topic_results).collect();
    }
    reply::encode(to, &response)
}
