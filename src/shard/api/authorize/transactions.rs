//! The rules for producer ids and transactions.

use super::check::{Check, Verdict};
use crate::api::init_producer_id;
use crate::api::transactions::markers;
use thalweg_access::acl::Operation::{
    Alter, ClusterAction, Describe, IdempotentWrite, Read, Write,
};
use thalweg_access::acl::ResourceType;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::add_partitions_to_txn_response as added;
use thalweg_wire::messages::describe_transactions_response::TransactionState;
use thalweg_wire::messages::*;

/// The first version of AddPartitionsToTxn, which is for brokers only (KIP-890).
const FOR_BROKERS_SINCE: i16 = 4;

pub fn init_producer_id(check: &mut Check<'_>, request: &InitProducerIdRequest) -> Verdict {
    let action = match &request.transactional_id {
        Some(id) => Write.on_transactional_id(id),
        None if may_write_some_topic(check) => return Verdict::Allow,
        None => IdempotentWrite.on_cluster(),
    };
    let verdict = check.whole(action, |error| init_producer_id::refusal(error.code));
    if request.transactional_id.is_none() {
        check.suggest("; Write on any topic is enough instead");
    }
    verdict
}

/// Returns whether the client may write at least one topic (KIP-679).
fn may_write_some_topic(check: &mut Check<'_>) -> bool {
    let (acls, caller) = (&check.metadata.access().acls, check.caller());
    let may = || caller.is_none_or(|it| it.may_some(acls, Write, ResourceType::Topic));
    *check.cache().may_write_some.get_or_insert_with(may)
}

pub fn add_partitions(check: &mut Check<'_>, request: &AddPartitionsToTxnRequest) -> Verdict {
    if check.version() >= FOR_BROKERS_SINCE {
        return check.whole(ClusterAction.on_cluster(), |error| {
            AddPartitionsToTxnResponse::default().with_error_code(error.code.code())
        });
    }
    let id = &request.v3_and_below_transactional_id;
    let of_id = check.denial(Write.on_transactional_id(id));
    let topics = &request.v3_and_below_topics;
    let denials = topics.iter().map(|topic| {
        let denial = (of_id.clone()).or_else(|| check.denial(Write.on_topic(&topic.name)));
        denial.map(|error| error.code)
    });
    let denials: Vec<Option<ErrorCode>> = denials.collect();
    if of_id.is_none() && denials.iter().all(Option::is_none) {
        return Verdict::Allow;
    }
    let results = topics.iter().zip(denials).map(|(topic, denial)| {
        let found = check.metadata.topic_named(&topic.name).ok();
        let partitions = topic.partitions.iter().map(|index| {
            let location = found.and_then(|it| check.metadata.find_partition(it, *index).ok());
            let otherwise = match location {
                Some(_) => ErrorCode::OperationNotAttempted,
                None => ErrorCode::UnknownTopicOrPartition,
            };
            added::AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(denial.unwrap_or(otherwise).code())
        });
        added::AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions.collect())
    });
    let response = AddPartitionsToTxnResponse::default();
    check.respond(&response.with_results_by_topic_v3_and_below(results.collect()))
}

pub fn add_offsets(check: &mut Check<'_>, request: &AddOffsetsToTxnRequest) -> Verdict {
    let denial = check.denial(Write.on_transactional_id(&request.transactional_id));
    let denial = denial.or_else(|| check.denial(Read.on_group(&request.group_id)));
    let response = AddOffsetsToTxnResponse::default();
    check.refuse_if(denial.map(|error| response.with_error_code(error.code.code())))
}

pub fn end_txn(check: &mut Check<'_>, request: &EndTxnRequest) -> Verdict {
    let action = Write.on_transactional_id(&request.transactional_id);
    check.whole(action, |error| {
        EndTxnResponse::default().with_error_code(error.code.code())
    })
}

pub fn write_markers(check: &mut Check<'_>, request: &WriteTxnMarkersRequest) -> Verdict {
    let Some(error) = check.denial_unless(ClusterAction.on_cluster(), Alter.on_cluster()) else {
        return Verdict::Allow;
    };
    let codes = std::iter::repeat(error.code);
    check.respond(&markers::response(request.markers.clone(), codes))
}

pub fn describe(check: &mut Check<'_>, request: &mut DescribeTransactionsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.transactional_ids, |check, id| {
        let error = check.denial(Describe.on_transactional_id(id))?;
        let result = TransactionState::default().with_transactional_id(id.clone());
        Some(result.with_error_code(error.code.code()))
    });
    check.amend(|visible, response: &mut DescribeTransactionsResponse| {
        for state in &mut response.transaction_states {
            state.topics.retain(|it| visible.describes_topic(&it.topic));
        }
        response.transaction_states.extend(refused);
    })
}

pub fn list(check: &Check<'_>) -> Verdict {
    check.amend(|visible, response: &mut ListTransactionsResponse| {
        let states = &mut response.transaction_states;
        states.retain(|it| visible.allows(Describe.on_transactional_id(&it.transactional_id)));
    })
}
