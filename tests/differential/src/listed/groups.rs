//! Intended differences in consumer groups, streams groups and transactions.

use super::{Listed, listed};

const EPOCHS: &str = "Kafka counts the new group, too: its first member has epoch 2";

#[rustfmt::skip]
pub const LISTED: &[Listed] = &[
    listed("ConsumerGroupHeartbeat", &["*"], &[
        ["member_epoch", "2", "1"],
        ["member_epoch", "3", "2"],
        ["member_epoch", "4", "3"],
    ],  EPOCHS),
    listed("ConsumerGroupDescribe", &["states/stable", "states/operations"], &[
        ["groups[~-group].group_epoch", "2", "1"],
        ["groups[~-group].assignment_epoch", "2", "1"],
        ["groups[~-group].members[*].member_epoch", "2", "1"],
    ],  EPOCHS),
    listed("ConsumerGroupDescribe", &["states/empty"],
        &[["groups[~-group].group_epoch", "3", "2"]], EPOCHS),
    listed("ConsumerGroupDescribe", &["states/empty"],
        &[["groups[~-group].assignment_epoch", "3", "1"]],
        "no assignment is computed for an empty group"),
    listed("StreamsGroupHeartbeat", &["works/it leaves"],
        &[["acceptable_recovery_lag", "-1", "0"]],
        "it means nothing to a member that leaves"),
    listed("ListTransactions", &["open/described"],
        &[["transaction_states[0].unknown_tagged_fields", "absent", "{10000=*}"]],
        "whose transaction it is, for our own command"),
    listed("StreamsGroupDescribe", &["unknown/no such group"],
        &[["groups[0].error_message", "null", "<some>"]],
        "Thalweg adds an error message"),
];
