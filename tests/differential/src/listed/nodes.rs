//! Intended differences between three-node clusters.

use super::{Listed, listed};

const LONG_MAX: &str = "\"9223372036854775807\"";
const ELR: &str = "with ELR (KIP-966), Kafka makes this a cluster-wide config";

#[rustfmt::skip]
pub const LISTED: &[Listed] = &[
    listed("*", &["*"], &[["*leader_epoch", "0", "*"]],
        "partitions on the same nodes have one epoch, which is older than the topic"),

    // Topics.
    listed("CreateTopics", &["replicas/*", "places/*"],
        &[["topics[*].configs[flush.messages].value", LONG_MAX, "\"1\""]],
        "durable before acknowledged"),
    listed("CreateTopics", &["replicas/*", "places/*"],
        &[["topics[*].configs[min.insync.replicas].config_source", "3", "4"]], ELR),
    listed("CreateTopics", &["replicas/*", "places/*"], &[
        ["topics[*].configs[compression.validation.enable]", "absent",
            "{name=\"compression.validation.enable\" *}"],
    ],  "Thalweg's topic config for validating compressed records"),
    listed("DescribeConfigs", &["nodes/topic, by *", "nodes/broker 2000, by 2000"], &[
        ["results[*].configs[min.insync.replicas].config_source", "3", "4"],
        ["results[*].configs[min.insync.replicas].synonyms[min.insync.replicas].source", "3", "4"],
        ["results[*].configs[min.insync.replicas].synonyms[min.insync.replicas#2].source",
            "4", "5"],
        ["results[*].configs[min.insync.replicas].synonyms[min.insync.replicas#2].value",
            "\"2\"", "\"1\""],
        ["results[*].configs[min.insync.replicas].synonyms[min.insync.replicas#3]",
            "{*}", "absent"],
    ],  ELR),
    listed("DescribeConfigs", &["nodes/all brokers, by *"],
        &[["results[0].configs[min.insync.replicas]", "{*}", "absent"]], ELR),

    // Partition reassignments.
    listed("AlterPartitionReassignments", &["nodes/none in progress"],
        &[["responses[~-topic].partitions[0].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),

    // Records.
    listed("Produce", &["nodes/*"],
        &[["responses[*].partition_responses[*].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
    listed("DescribeProducers", &["nodes/one, by 3000"],
        &[["topics[~-topic].partitions[0].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
    listed("OffsetForLeaderEpoch", &[
        "nodes/this epoch, as if the next had begun, by 1000",
        "nodes/this epoch, as if the next had begun, by 3000",
    ],  &[["topics[~-topic].partitions[1].error_code", "75", "6"]],
        "leadership is checked before the epoch"),
];
