//! Fields shared by several APIs, and detection of duplicate resources in a request.

use std::borrow::Cow;
use std::collections::BTreeMap;

use thalweg_log::{Isolation, LeaderEpoch};
use thalweg_wire::StrBytes;

/// One resource of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Named<T> {
    Once(T),
    /// A duplicate. This is the first entry; the others are left out, so that the reply has one
    /// result per name, as in Kafka.
    Repeatedly(T),
}

/// Returns a request's resources in order, with one entry per name and duplicates marked.
pub fn dedup_by_name<T>(resources: Vec<T>, name: impl Fn(&T) -> StrBytes) -> Vec<Named<T>> {
    let mut times = BTreeMap::<StrBytes, u32>::new();
    for resource in &resources {
        *times.entry(name(resource)).or_default() += 1;
    }
    let mut unique = Vec::with_capacity(times.len());
    for resource in resources {
        match times.get_mut(&name(&resource)) {
            Some(1) => unique.push(Named::Once(resource)),
            Some(times @ 2..) => {
                *times = 0;
                unique.push(Named::Repeatedly(resource));
            }
            Some(0) | None => {}
        }
    }
    unique
}

/// Parses a request's `isolation_level`.
pub fn isolation(level: i8) -> Isolation {
    match level {
        1 => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    }
}

/// Parses a request's `current_leader_epoch`: -1 is absent, lower values precede any epoch.
pub fn leader_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch != -1).then_some(LeaderEpoch(epoch))
}

pub fn text_of(name: Cow<'static, str>) -> StrBytes {
    match name {
        Cow::Borrowed(name) => StrBytes::from_static_str(name),
        Cow::Owned(name) => StrBytes::from_string(name),
    }
}

// `authorized_operations` (KIP-430), as Kafka's bit fields: all operations of each resource type.
// `authorize` replaces them in the responses to restricted clients.
const READ: i32 = 1 << 3;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

pub const GROUP_OPERATIONS: i32 = READ | DELETE | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;
pub const CLUSTER_OPERATIONS: i32 = CREATE
    | ALTER
    | DESCRIBE
    | CLUSTER_ACTION
    | DESCRIBE_CONFIGS
    | ALTER_CONFIGS
    | IDEMPOTENT_WRITE;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_name_gets_one_result_at_its_first_position() {
        let found = dedup_by_name(vec!["a", "b", "a", "c", "a"], |name| {
            StrBytes::from_static_str(name)
        });

        assert_eq!(
            found,
            [Named::Repeatedly("a"), Named::Once("b"), Named::Once("c")]
        );
    }
}
