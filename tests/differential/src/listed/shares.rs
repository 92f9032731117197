//! Intended differences in share groups.

use super::{Listed, listed};

const ADDS_MESSAGE: &str = "Thalweg adds an error message";
const MESSAGE: [&str; 3] = ["error_message", "null", "<some>"];
const OF_PARTITION: [&str; 3] = ["responses[*].partitions[0].error_message", "null", "<some>"];

#[rustfmt::skip]
pub const LISTED: &[Listed] = &[
    listed("ShareGroupDescribe", &["described/one and none"], &[
        ["groups[~-group].group_epoch", "3", "1"],
        ["groups[~-group].assignment_epoch", "3", "1"],
        ["groups[~-group].members[*].member_epoch", "3", "1"],
    ],  "Kafka counts the new group, its first member and its topic, we the member"),
    listed("ShareGroupHeartbeat", &["members/no member"], &[MESSAGE], ADDS_MESSAGE),

    listed("ShareFetch", &[
        "fetches/no session", "fetches/acknowledgements first", "fetches/old epoch",
        "fetches/after the end",
    ],  &[MESSAGE], ADDS_MESSAGE),
    listed("ShareFetch", &["fetches/nothing"], &[["responses[*]", "{*}", "absent"]],
        "a partition without records is left out of a session's first reply, too"),
    listed("ShareAcknowledge", &["verdicts/begin"], &[["responses[*]", "{*}", "absent"]],
        "a partition without records is left out of a session's first reply, too"),
    listed("DescribeShareGroupOffsets", &["offsets/begin"], &[["responses[*]", "{*}", "absent"]],
        "a partition without records is left out of a session's first reply, too"),
    listed("ShareFetch", &["fetches/unknown topic", "fetches/two of four"], &[OF_PARTITION],
        ADDS_MESSAGE),
    listed("ShareFetch", &["fetches/no group"], &[MESSAGE], ADDS_MESSAGE),

    listed("ShareAcknowledge", &["verdicts/no session", "verdicts/first epoch"], &[MESSAGE],
        ADDS_MESSAGE),
    listed("ShareAcknowledge", &[
        "verdicts/backwards", "verdicts/unknown type", "verdicts/too few types",
        "verdicts/renewed unsaid",
    ],  &[OF_PARTITION], ADDS_MESSAGE),
    listed("ShareAcknowledge", &["verdicts/renewed with records"], &[MESSAGE], ADDS_MESSAGE),
    listed("ShareAcknowledge", &["verdicts/beyond the end"], &[
        ["responses[*].partitions[0].error_code", "42", "121"],
    ],  "the same error for all records that the member does not have"),
];
