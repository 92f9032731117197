//! Intended differences in ApiVersions, Metadata, transactions and the small admin APIs.

use super::{Listed, listed, varying};

const BROKER: &str = "{node_id=1000 host=\"127.0.0.1\" port=<some> rack=null}";
const NIL: &str = "00000000-0000-0000-0000-000000000000";
const ONLINE_PARTITION: &str = "{error_code=0 partition_index=0 leader_id=1000 leader_epoch=0 \
                   replica_nodes[0]=1000 isr_nodes[0]=1000 offline_replicas=[]}";

#[rustfmt::skip]
pub const LISTED: &[Listed] = &[
    // ApiVersions.
    listed("UpdateFeatures", &["unknown/as it is"],
        &[["results[0].error_message", "<some>", "null"]], "a success has no message"),
    listed("ApiVersions", &["list/all"], &[
        ["supported_features[eligible.leader.replicas.version]", "{*}", "absent"],
        ["supported_features[kraft.version]", "{*}", "absent"],
        ["finalized_features[eligible.leader.replicas.version]", "{*}", "absent"],
    ],  "controller features, which do not affect clients"),
    varying("ApiVersions", &["list/all"], &[["finalized_features_epoch", "*", "*"]],
        "the two metadata logs have different lengths"),
    listed("ApiVersions", &["produce-of-old/version *"], &[["answer", "closed", "a reply"]],
        "advertised for old librdkafka: UNSUPPORTED_VERSION is clearer than a disconnect"),

    listed("ApiVersions", &[
        "admin-of-old/*",
        "versions-that-do-not-exist/CreateTopics 1",
        "versions-that-do-not-exist/DeleteTopics 0",
        "versions-that-do-not-exist/DescribeConfigs 0",
    ], &[["answer", "closed", "a reply"]],
        "accepted though not advertised: old tools do not check ApiVersions"),

    // Metadata.
    listed("Metadata", &["auto-created/first"], &[
        ["topics[~-new].error_code", "3", "0"],
        ["topics[~-new].topic_id", NIL, "<some>"],
        ["topics[~-new].partitions[0]", "absent", ONLINE_PARTITION],
        // Responses before version 7 have no leader epoch.
        ["topics[~-new].partitions[0]", "absent",
            "{error_code=0 partition_index=0 leader_id=1000 leader_epoch=-1 \
             replica_nodes[0]=1000 isr_nodes[0]=1000 offline_replicas=[]}"],
    ],  "an auto-created topic is in the first response; Kafka makes the client retry"),
    listed("Metadata", &["by-id/known", "by-id/unknown", "by-id/id and name", "by-id/neither"], &[
        ["brokers[1000]", "absent", BROKER],
        ["cluster_id", "null", "<some>"],
        ["controller_id", "-1", "<some>"],
    ],  "the brokers are listed even if a topic has an error"),
    listed("Metadata", &["by-id/known"], &[
        ["topics[<topic>]", "{error_code=42 name=\"\" topic_id=<topic> *}", "absent"],
        ["topics[~-topic]", "absent",
            "{error_code=0 name=\"~-topic\" topic_id=<topic> is_internal=false \
             partitions[0].error_code=0 partitions[0].partition_index=0 \
             partitions[0].leader_id=1000 partitions[0].leader_epoch=0 \
             partitions[0].replica_nodes[0]=1000 partitions[0].isr_nodes[0]=1000 \
             partitions[0].offline_replicas=[] topic_authorized_operations=-2147483648}"],
    ],  "ids are answered from version 10 on, which has them; Kafka does so from 12"),
    listed("Metadata", &["by-id/unknown"], &[["topics[<some>].error_code", "42", "100"]],
        "ids are answered from version 10 on, which has them; Kafka does so from 12"),
    listed("Metadata", &["by-id/id and name"], &[
        ["topics[~-topic].error_code", "42", "0"],
        ["topics[~-topic].partitions[0]", "absent", ONLINE_PARTITION],
    ],  "ids are answered from version 10 on, which has them; Kafka does so from 12"),
    listed("Metadata", &["by-id/neither"], &[
        ["topics[0].name", "\"\"", "null"],
        ["topics[0].error_code", "-1", "42"],
        ["error_code", "-1", "0"],
    ],  "a per-topic error with the requested name; Kafka fails the whole request"),

    // Small admin APIs and transactions.
    listed("AlterPartitionReassignments", &["moves/none"], &[["error_message", "\"\"", "null"]],
        "the message is null on success"),
    listed("AlterPartitionReassignments", &["moves/none in progress"],
        &[["responses[~-topic].partitions[0].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
    listed("DescribeAcls", &["filters/0 1 1 1"], &[["answer", "closed", "a reply"]],
        "kind 0 makes Kafka hang up; that there is no authorizer is true of any filter"),
    listed("DescribeProducers", &["producers/unknown partitions"],
        &[["topics[~-topic].partitions[*].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
    listed("DescribeQuorum", &["metadata/metadata"], &[
        ["nodes[1000].listeners[CONTROLLER]",
            "{name=\"CONTROLLER\" host=\"127.0.0.1\" port=<some>}", "absent"],
        ["nodes[1000].listeners[PLAINTEXT]",
            "absent", "{name=\"PLAINTEXT\" host=\"127.0.0.1\" port=<some>}"],
    ],  "there is no listener for controllers"),
    varying("DescribeQuorum", &["metadata/metadata"], &[
        ["topics[__cluster_metadata].partitions[0].high_watermark", "*", "*"],
        ["topics[__cluster_metadata].partitions[0].current_voters[0].log_end_offset", "*", "*"],
    ],  "how much metadata there is, which grows as scripts make topics"),
    listed("DescribeQuorum", &["metadata/metadata"],
        &[["topics[__cluster_metadata].partitions[0].leader_epoch", "1", "0"]],
        "one node needs no election"),
    listed("DescribeTopicPartitions", &["topics/\"\""], &[
        ["topics[0].error_code", "-1", "17"],
        ["topics[0].topic_authorized_operations", "-2147483648", "3576"],
    ],  "an empty name is an invalid one, as \"..\" is, rather than UNKNOWN_SERVER_ERROR"),
    listed("DescribeTopicPartitions", &["pages/from the end of one"], &[
        ["topics[~-b].partitions[1]",
            "{error_code=0 partition_index=1 leader_id=1000 leader_epoch=0 *}", "absent"],
        ["next_cursor", "null", "{topic_name=\"~-b\" partition_index=1}"],
    ],  "a topic counts against the limit even without partitions: a request may name very many"),
    varying("EndTxn", &["ends/then read"], &[
        ["responses[~-topic].partitions[0].records[*].base_timestamp", "*", "*"],
        ["responses[~-topic].partitions[0].records[*].max_timestamp", "*", "*"],
    ],  "a marker has the time at which it was written"),
    varying("EndTxn", &["renewals/then read"], &[
        ["responses[*].partitions[0].records[1].base_timestamp", "*", "*"],
        ["responses[*].partitions[0].records[1].max_timestamp", "*", "*"],
        ["responses[*].partitions[1].records[1].base_timestamp", "*", "*"],
        ["responses[*].partitions[1].records[1].max_timestamp", "*", "*"],
    ],  "a marker has the time at which it was written"),
    listed("EndTxn", &["ends/then described", "renewals/described", "renewals/then described",
            "replaced/described"],
        &[["transaction_states[0].unknown_tagged_fields", "absent", "{10000=*}"]],
        "the client that holds the id, for `thalweg transaction`"),
    listed("EndTxn", &["replaced/described"],
        &[["transaction_states[0].producer_epoch", "2", "3"]],
        "fencing skips an epoch, so that it cannot be mistaken for the bump of an EndTxn"),
    listed("EndTxn", &["replaced/the new one commits"], &[["producer_epoch", "3", "4"]],
        "fencing skips an epoch, so that it cannot be mistaken for the bump of an EndTxn"),
    listed("EndTxn", &["renewals/a late batch", "replaced/the old one writes"],
        &[["responses[*].partition_responses[0].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
    listed("EndTxn", &["renewals/late elsewhere"],
        &[["responses[*].partition_responses[1].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
    listed("Produce", &["not-added/a batch"],
        &[["responses[*].partition_responses[0].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
];
