//! ACLs, and the random sets of them.

use std::fmt;

use serde_json::{Value, json};
use thalweg_base::random::Random;

use super::fixture::{MISSING, NAMES, SCRATCH};
use crate::sequences::draw::{below, pick};

/// The users without special rights. Some names are prefixes of others.
pub const USERS: [&str; 16] = [
    "u", "u1", "u2", "u3", "u4", "u5", "u6", "u7", "u8", "u9", "u10", "u11", "u12", "u13", "U1",
    "Admin",
];

pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 3;
pub const CLUSTER: i8 = 4;
pub const TRANSACTIONAL_ID: i8 = 5;

pub const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;

pub const DENY: i8 = 2;
pub const ALLOW: i8 = 3;

pub const ALL: i8 = 2;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
pub const CREATE: i8 = 5;
pub const DELETE: i8 = 6;
pub const ALTER: i8 = 7;
pub const DESCRIBE: i8 = 8;
pub const CLUSTER_ACTION: i8 = 9;
pub const DESCRIBE_CONFIGS: i8 = 10;
pub const ALTER_CONFIGS: i8 = 11;
pub const IDEMPOTENT_WRITE: i8 = 12;

/// The names of the operations, by code.
const OPERATIONS: &str = "Unknown Any All Read Write Create Delete Alter Describe ClusterAction \
    DescribeConfigs AlterConfigs IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit";

#[derive(Clone)]
pub struct Acl {
    pub user: &'static str,
    pub host: &'static str,
    pub permission: i8,
    pub operation: i8,
    pub resource_type: i8,
    pub pattern_type: i8,
    pub name: &'static str,
}

impl Acl {
    pub fn allow(user: &'static str, operation: i8, resource_type: i8, name: &'static str) -> Self {
        Self {
            user,
            host: "*",
            permission: ALLOW,
            operation,
            resource_type,
            pattern_type: LITERAL,
            name,
        }
    }

    pub fn prefixed(self) -> Self {
        Self {
            pattern_type: PREFIXED,
            ..self
        }
    }

    pub fn creation(&self) -> Value {
        json!({
            "ResourceType": self.resource_type, "ResourceName": self.name,
            "ResourcePatternType": self.pattern_type, "Principal": format!("User:{}", self.user),
            "Host": self.host, "Operation": self.operation, "PermissionType": self.permission,
        })
    }

    /// Returns the filter that matches only this ACL.
    pub fn filter(&self) -> Value {
        json!({
            "ResourceTypeFilter": self.resource_type, "ResourceNameFilter": self.name,
            "PatternTypeFilter": self.pattern_type, "HostFilter": self.host,
            "PrincipalFilter": format!("User:{}", self.user), "Operation": self.operation,
            "PermissionType": self.permission,
        })
    }
}

/// Returns the filter that matches every ACL.
pub fn any() -> Value {
    json!({
        "ResourceTypeFilter": 1, "ResourceNameFilter": null, "PatternTypeFilter": 1,
        "PrincipalFilter": null, "HostFilter": null, "Operation": 1, "PermissionType": 1,
    })
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |words: &'static str, code: i8| {
            let word = words.split_ascii_whitespace().nth(code as usize);
            word.unwrap_or("?")
        };
        let permission = word("Unknown Any Deny Allow", self.permission);
        let operation = word(OPERATIONS, self.operation);
        let kind = word(
            "Unknown Any Topic Group Cluster TransactionalId",
            self.resource_type,
        );
        let pattern = word("Unknown Any Match literal prefixed", self.pattern_type);
        let Self {
            user, host, name, ..
        } = self;
        write!(
            f,
            "{permission} User:{user} from {host}: {operation} on {kind} {pattern} {name}"
        )
    }
}

/// Draws the ACLs of all users. `is_sparse` leaves some resources without any ACL.
pub fn draw(random: &mut Random, is_sparse: bool) -> Vec<Acl> {
    let mut acls = Vec::new();
    for (resource_type, count_max) in [(TOPIC, 8), (GROUP, 6), (TRANSACTIONAL_ID, 5), (CLUSTER, 4)]
    {
        if is_sparse {
            for _ in 0..below(random, count_max) {
                let user = pick(random, &[&USERS[..], &["*"; 6]].concat());
                acls.push(draw_one(random, user, resource_type));
            }
            continue;
        }
        for user in USERS {
            for _ in 0..below(random, count_max + 1) {
                acls.push(draw_one(random, user, resource_type));
            }
        }
        while random.one_in(3) {
            acls.push(draw_one(random, "*", resource_type));
        }
    }
    acls
}

fn draw_one(random: &mut Random, user: &'static str, resource_type: i8) -> Acl {
    let operations: &[i8] = match resource_type {
        _ if random.one_in(20) => &[3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15],
        TOPIC => &[2, 2, 2, 3, 3, 4, 4, 5, 6, 7, 8, 10, 11],
        GROUP => &[2, 2, 3, 3, 3, 6, 8, 10, 11],
        CLUSTER => &[2, 5, 6, 7, 7, 8, 9, 9, 10, 11, 12],
        _ => &[2, 4, 4, 8],
    };
    let (pattern_type, name) = match below(random, 10) {
        0 if resource_type == CLUSTER => (PREFIXED, "kafka-cluster"),
        _ if resource_type == CLUSTER => (LITERAL, "kafka-cluster"),
        0..3 => (LITERAL, "*"),
        3..7 => (
            PREFIXED,
            pick(random, &["a", "a", "a", "b", "b", "b", "ab", "a1", "*"]),
        ),
        _ => (
            LITERAL,
            pick(random, &[&NAMES[..], &MISSING, &SCRATCH, &["a"]].concat()),
        ),
    };
    let hosts = [
        "127.0.0.1",
        "127.0.0.1",
        "127.0.0.0/8",
        "192.0.2.1",
        "192.0.2.0/24",
        "localhost",
    ];
    Acl {
        user,
        host: if random.one_in(4) {
            pick(random, &hosts)
        } else {
            "*"
        },
        permission: if random.one_in(6) { DENY } else { ALLOW },
        operation: pick(random, operations),
        resource_type,
        pattern_type,
        name,
    }
}
