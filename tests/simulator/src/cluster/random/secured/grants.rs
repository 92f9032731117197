//! The ACLs that the clients of a run need, by Kafka's rules, and no others.

use super::super::super::logins::APPLICATION;
use super::super::admin::{FIRST_TOPIC, TEMPORARY_TOPIC};
use super::super::run::GROUP;
use super::super::scenario::{TOMBSTONES_TOPIC, UNCLEAN_TOPIC};
use crate::broker::security::allow;
use thalweg_access::acl::Operation::{Alter, AlterConfigs, Create, Delete, Read, Write};
use thalweg_access::acl::{Acl, Action, PatternType};

/// The user of the clients that change topics and configs, and elect leaders.
pub const OPERATOR: &str = "operator";

/// The names of the ledger's topics. A final `-` marks a prefix, here and in `GROUPS`.
const TOPICS: [&str; 5] = [
    FIRST_TOPIC,
    TEMPORARY_TOPIC,
    "second",
    "later-",
    "older-than-the-cluster",
];
const GROUPS: [&str; 8] = [
    GROUP,
    "owners",
    "classic",
    "streams",
    "g",
    "temporary-readers",
    "copiers-",
    "last-",
];

pub fn all() -> Vec<Acl> {
    let mut of_application = vec![
        Write.on_transactional_id("tx-"),
        Write.on_topic(UNCLEAN_TOPIC),
        Write.on_topic(TOMBSTONES_TOPIC),
    ];
    of_application.extend(GROUPS.map(|group| Read.on_group(group)));
    let mut of_operator = vec![
        Alter.on_cluster(),
        AlterConfigs.on_cluster(),
        Create.on_topic(TEMPORARY_TOPIC),
        Create.on_topic("later-"),
    ];
    for topic in TOPICS {
        of_application.extend([Read, Write].map(|it| it.on_topic(topic)));
        of_operator.push(AlterConfigs.on_topic(topic));
        if topic != FIRST_TOPIC {
            of_operator.extend([Alter, Delete].map(|it| it.on_topic(topic)));
        }
    }
    let of_application = of_application.into_iter().map(|it| grant(APPLICATION, it));
    let of_operator = of_operator.into_iter().map(|it| grant(OPERATOR, it));
    of_application.chain(of_operator).collect()
}

fn grant(user: &str, action: Action<'_>) -> Acl {
    let mut acl = allow(user, action);
    if action.name.ends_with('-') {
        acl.pattern = PatternType::Prefixed;
    }
    acl
}
