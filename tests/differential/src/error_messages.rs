//! Checks that Thalweg's responses have an error message exactly when they have an error, wherever
//! the protocol has the field.

use thalweg_wire::ApiKey;

use crate::compare::keyed;
use crate::run::Layout;
use crate::tree::Node;

/// The version in which each API gained its error message. Older versions decode the field as null.
const MESSAGE_SINCE: &[(ApiKey, i16)] = &[
    (ApiKey::Produce, 8),
    (ApiKey::FindCoordinator, 1),
    (ApiKey::DescribeGroups, 6),
    (ApiKey::DeleteTopics, 5),
    (ApiKey::DeleteGroups, 3),
    (ApiKey::DescribeQuorum, 2),
];

/// APIs that return the message "NONE" on success, as Kafka does.
const MESSAGE_ON_SUCCESS: &[ApiKey] = &[ApiKey::FindCoordinator];

/// Returns the path and a description of each missing or unexpected error message.
pub fn violations(layout: Layout, reply: &Node) -> Vec<String> {
    let is_this = |api: ApiKey| api as i16 == layout.key;
    let since = MESSAGE_SINCE.iter().find(|(api, _)| is_this(*api));
    let mut found = Vec::new();
    if since.is_none_or(|(_, since)| layout.version >= *since) {
        let allow_on_success = MESSAGE_ON_SUCCESS.iter().any(|api| is_this(*api));
        walk("", reply, allow_on_success, &mut found);
    }
    found
}

/// Collects violations under `node`. `allow_on_success` permits a message without an error.
fn walk(path: &str, node: &Node, allow_on_success: bool, found: &mut Vec<String>) {
    match node {
        Node::Leaf(_) => {}
        Node::List(items) => {
            for (key, item) in keyed(items) {
                walk(&format!("{path}[{key}]"), &item, allow_on_success, found);
            }
        }
        Node::Struct(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            for (name, field) in fields {
                let path = format!("{path}{dot}{name}");
                if let (Some(error), Node::Leaf(message)) = (name.strip_suffix("_message"), field) {
                    // An entry without a code, such as a Produce record error, always represents an
                    // error.
                    let code = node.field(&format!("{error}_code")).unwrap_or("any");
                    let is_empty = ["null", "\"\""].contains(&message.as_str());
                    let wrong = code != "0";
                    if is_empty == wrong && (wrong || !allow_on_success) {
                        found.push(format!("{path}: {message} beside error {code}"));
                    }
                }
                walk(&path, field, allow_on_success, found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(api: ApiKey, version: i16, reply: &str, expected: &[&str]) {
        let key = api as i16;

        let found = violations(Layout { key, version }, &Node::parse(reply));

        assert_eq!(found, expected);
    }

    #[test]
    fn an_error_without_a_message_is_a_violation_at_any_depth() {
        check(
            ApiKey::CreateTopics,
            7,
            "R { topics: [T { name: \"a\", error_code: 3, error_message: None }, \
             T { name: \"b\", error_code: 3, error_message: Some(\"\") }, \
             T { name: \"c\", error_code: 3, error_message: Some(\"no\") }] }",
            &[
                "topics[a].error_message: null beside error 3",
                "topics[b].error_message: \"\" beside error 3",
            ],
        );
    }

    #[test]
    fn a_message_without_an_error_is_a_violation() {
        check(
            ApiKey::DescribeCluster,
            2,
            "R { error_code: 0, error_message: Some(\"well\") }",
            &["error_message: \"well\" beside error 0"],
        );
        check(
            ApiKey::DescribeCluster,
            2,
            "R { error_code: 0, error_message: None }",
            &[],
        );
        check(
            ApiKey::FindCoordinator,
            3,
            "R { error_code: 0, error_message: Some(\"NONE\") }",
            &[],
        );
    }

    #[test]
    fn a_record_error_without_a_code_needs_a_message() {
        check(
            ApiKey::Produce,
            8,
            "R { record_errors: [E { batch_index: 4, batch_index_error_message: None }] }",
            &["record_errors[0].batch_index_error_message: null beside error any"],
        );
    }

    #[test]
    fn a_version_without_the_field_needs_no_message() {
        let reply = "R { error_code: 3, error_message: None }";

        check(ApiKey::DeleteTopics, 4, reply, &[]);
        check(
            ApiKey::DeleteTopics,
            5,
            reply,
            &["error_message: null beside error 3"],
        );
    }
}
