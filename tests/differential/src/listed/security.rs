//! Intended differences between brokers with SASL and an authorizer.

use super::{Listed, listed};

const ANSWERED: &[[&str; 3]] = &[["answer", "Closed", "absent"]];
const UNKNOWN_CODE: &str = "the code 0 makes Kafka hang up; INVALID_REQUEST names the field";
const NO_IP_QUOTAS: &str = "quotas are per user and client id, not per IP address";

#[rustfmt::skip]
pub const LISTED: &[Listed] = &[
    // Authorization.
    listed("AlterConfigs", &["validated/request"], &[
        ["Responses[8 1000].ErrorCode", "allowed", "31"],
        ["Responses[8 1000].Resource*", "absent", "*"],
    ],  "both refuse loggers in this API; Thalweg checks the permission first"),
    listed("AlterShareGroupOffsets", &["topics/request"],
        &[["Responses[*].TopicId", "\"*\"", "absent"]],
        "a denied topic gets the zero id, as in other APIs; Kafka reveals its id here"),
    listed("DescribeUserScramCredentials", &["named/request"], &[
        ["Results[]", "present", "absent"],
        ["Results[#*]", "present", "absent"],
        ["Results[a*]", "absent", "present"],
        ["Results[b*]", "absent", "present"],
    ],  "the results of a denied request name their users; Kafka leaves the names empty"),

    // Logins.
    listed("SaslAuthenticate", &["states/another mechanism: token"], ANSWERED,
        "a re-authentication with another mechanism fails with an error before the close"),
    listed("SaslAuthenticate", &["states/no token"], &[["answer", "absent", "Closed"]],
        "a request during a login is not decoded, so it gets no ILLEGAL_SASL_STATE"),

    // ACLs.
    listed("CreateAcls", &["values/*:0}"], ANSWERED, UNKNOWN_CODE),
    listed("DescribeAcls", &["filters/*:0*"], ANSWERED, UNKNOWN_CODE),
    listed("DeleteAcls", &["filters/*:0*"], ANSWERED, UNKNOWN_CODE),
    listed("CreateAcls", &["values/*:1}", "values/*PatternType\":2}"], &[
        ["Results[].ErrorCode", "-1", "42"],
        ["Results[#2].ErrorCode", "-1", "0"],
    ],  "ANY and MATCH fail their own ACL; Kafka fails the request with UNKNOWN_SERVER_ERROR"),
    listed("CreateAcls", &["values/effect"], &[
        ["Resources[2 *:0} 3]", "absent", "present"],
        ["Resources[2 *:1} 3]", "absent", "present"],
        ["Resources[2 *PatternType\":2} 3]", "absent", "present"],
    ],  "the valid ACLs of those requests are created"),
    listed("DescribeAcls", &[
        "filters/{\"Operation\":99}",
        "filters/{\"PatternTypeFilter\":5,*",
        "filters/{\"PermissionType\":4}",
        "filters/{\"ResourceTypeFilter\":8}",
    ], &[["ErrorCode", "0", "42"]],
        "an unknown code is an error, as in DeleteAcls; Kafka matches nothing"),

    // Quotas.
    listed("AlterClientQuotas", &["values/every entity", "values/ip=* connection* 1000.0"],
        &[["Entries[ip*].ErrorCode", "0", "42"]], NO_IP_QUOTAS),
    listed("AlterClientQuotas", &["values/effect"], &[["Entries[ip*]", "present", "absent"]],
        NO_IP_QUOTAS),
    listed("DescribeClientQuotas", &["filters/*"], &[["Entries[ip*]", "present", "absent"]],
        NO_IP_QUOTAS),
    listed("AlterClientQuotas", &["values/an entity twice"], &[
        ["Entries[client-id c].ErrorCode", "42", "0"],
        ["Entries[client-id c#2]", "absent", "present"],
    ],  "each entry has a result, and only the repeated one fails"),
    listed("AlterClientQuotas", &["values/entity user=x user=y"], &[
        ["Entries[user y]", "present", "absent"],
        ["Entries[user x user y]", "absent", "present"],
    ],  "an invalid entity is returned as it was sent"),
    listed("AlterClientQuotas", &["values/an unknown key removed"],
        &[["Entries[client-id c].ErrorCode", "0", "42"]],
        "a misspelled key would otherwise leave the quota in force without an error"),
];
