//! Builds and takes apart the library's structs as code written for commit 32f8b9c7 does. A new
//! field in one of them keeps this file from compiling.

use thalweg::base::{NodeId, ShardId};
use thalweg::cluster::{Candidates, Command, FlushMark, LogEnd, LogReport, SetId};
use thalweg::log::LeaderEpoch;
use thalweg::shard::{Message, ShardConfig};

const END: LogEnd = LogEnd {
    partitions: 1,
    epoch: LeaderEpoch(2),
    offsets: 3,
    starts: 0,
};

#[test]
fn a_log_report_can_be_copied_and_has_its_released_encoding() {
    let report = LogReport {
        set: SetId(4),
        epoch: LeaderEpoch(5),
        end: END,
    };
    let mark = FlushMark {
        node: NodeId(1),
        shard: ShardId(0),
        process: 6,
        journal: 7,
        group: 8,
    };

    let command = Command::ReportLogs {
        mark,
        started: 0,
        reports: [report; 1].to_vec(),
    };

    let json = serde_json::to_value(&command).expect("it is representable");
    let end = serde_json::json!({ "partitions": 1, "epoch": 2, "offsets": 3, "starts": 0 });
    let released = serde_json::json!([{ "set": report.set, "epoch": 5, "end": end }]);
    assert_eq!(json["ReportLogs"]["reports"], released);
}

#[test]
fn candidates_are_built_from_their_released_fields() {
    let candidates = Candidates {
        restarted: Vec::new(),
        suspect: Vec::new(),
        logs: vec![(NodeId(1), END)],
    };

    assert_eq!(candidates.log_of(NodeId(1)), Some(END));
}

const _: fn(Message) -> Option<Message> = |message| match message {
    Message::Propose { token, commands } => Some(Message::Propose { token, commands }),
    _ => None,
};

const _: fn(ShardConfig) -> ShardConfig = |it| ShardConfig {
    node: it.node,
    cluster_id: it.cluster_id,
    shards: it.shards,
    has_added_shards: it.has_added_shards,
    log_dirs: it.log_dirs,
    addresses: it.addresses,
    layout: it.layout,
    ids_max: it.ids_max,
    journal: it.journal,
    partitions: it.partitions,
    defaults: it.defaults,
    connections: it.connections,
    broker: it.broker,
    loggers: it.loggers,
    clock_accepted: it.clock_accepted,
    groups: it.groups,
    transactions: it.transactions,
    shares: it.shares,
    request_memory: it.request_memory,
    cluster: it.cluster,
    security: it.security,
};

#[test]
fn settings_are_resolved_by_a_function_of_the_released_type() {
    use thalweg::cli::{Failure, arguments::Serve, settings::Settings};

    let _: fn(&Serve) -> Result<Settings, Failure> = Settings::resolve;
}
