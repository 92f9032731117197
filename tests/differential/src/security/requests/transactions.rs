//! Requests of transactions. Their producer id is unknown, so that the allowed ones change nothing.

use serde_json::{Value, json};

use crate::security::answer::Detail;
use crate::security::case::{Case, Generator, generator};
use crate::security::codec::UNKNOWN_PRODUCER;
use crate::security::fixture::{IDLE, SCRATCH};

pub const GENERATORS: &[Generator] = &[
    generator("InitProducerId", "idempotent", |case| {
        case.send(json!({"TransactionalId": null}))
    }),
    generator("InitProducerId", "transactional", init),
    generator("AddPartitionsToTxn", "topics", add_partitions),
    generator("AddOffsetsToTxn", "group", add_offsets),
    generator("TxnOffsetCommit", "topics", commit),
    generator("EndTxn", "abort", end),
    generator("DescribeTransactions", "ids", describe),
    generator("ListTransactions", "all", |case| case.send(json!({}))),
    generator("WriteTxnMarkers", "abort", markers),
];

fn of_producer(case: &mut Case) -> Value {
    json!({"TransactionalId": case.resource(), "ProducerId": UNKNOWN_PRODUCER})
}

fn init(case: &mut Case) {
    let id = case.pick(&SCRATCH);
    case.send(json!({"TransactionalId": id, "TransactionTimeoutMs": 60_000}));
}

/// Versions from 4 on are those of brokers, which need ClusterAction.
fn add_partitions(case: &mut Case) {
    let (id, topics) = (
        case.resource(),
        case.each(|it| json!({"Name": it, "Partitions": [1]})),
    );
    case.send(json!({
        "V3AndBelowTransactionalId": id, "V3AndBelowProducerId": UNKNOWN_PRODUCER,
        "V3AndBelowTopics": topics,
        "Transactions": [{"TransactionalId": id, "ProducerId": UNKNOWN_PRODUCER, "Topics": topics}],
    }));
}

fn add_offsets(case: &mut Case) {
    let mut request = of_producer(case);
    request["GroupId"] = json!(case.resource());
    case.send(request);
}

fn commit(case: &mut Case) {
    let mut request = of_producer(case);
    request["GroupId"] = json!(case.pick(&IDLE));
    request["Topics"] = case.each(|it| json!({"Name": it, "TopicId": it, "Partitions": [{}]}));
    case.send(request);
}

fn end(case: &mut Case) {
    let request = of_producer(case);
    case.send(request);
}

fn describe(case: &mut Case) {
    let ids = case.some(&["a1", "b1", "a9", "b9"]);
    case.send(json!({"TransactionalIds": ids}));
}

fn markers(case: &mut Case) {
    let topics = case.each(|name| json!({"Name": name, "PartitionIndexes": [1]}));
    let marker = json!({"ProducerId": UNKNOWN_PRODUCER, "Topics": topics});
    case.send_with("request", Detail::Denials, json!({"Markers": [marker]}));
}
