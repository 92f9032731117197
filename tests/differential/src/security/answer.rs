//! Reduces a response to the fields that are compared.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::fixture::NAMES;

/// Values by path, such as `Topics[a1].Partitions[0].ErrorCode`. Empty values are left out.
pub type Answer = BTreeMap<String, String>;

/// How much of a response is compared. The text of error messages never is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    Nothing,
    /// The denied resources only, for responses that may leave out an allowed one.
    Refusals,
    /// Which resources are denied, and every field of those.
    Denials,
    /// Also the names, ids and operations of the allowed resources, and which are unknown.
    Decisions,
    Everything,
}

/// The authorization errors of topics, groups, the cluster and transactional ids.
const DENIED: [i64; 4] = [29, 30, 31, 53];
/// UNKNOWN_SERVER_ERROR, UNKNOWN_TOPIC_OR_PARTITION, OPERATION_NOT_ATTEMPTED, UNKNOWN_TOPIC_ID.
const STATELESS: [i64; 4] = [-1, 3, 55, 100];

/// The fields that identify an element of an array.
const KEYS: &str = "ResourceType Name Topic TopicName GroupId TransactionalId Key ResourceName \
    PatternType User Principal Host Operation PermissionType PartitionIndex Partition Index \
    PartitionId EntityType EntityName Mechanism";
/// The fields of an allowed resource that authorization can change.
const DECIDED: &str = "TopicId AuthorizedOperations TopicAuthorizedOperations \
    ClusterAuthorizedOperations Records Timestamp StartOffset";
/// The fields of an allowed resource that hold no decision.
const UNDECIDED: &str = "Brokers Members NodeEndpoints ActiveProducers Nodes \
    AbortedTransactions CurrentVoters Observers RecordErrors PartitionsByUserEndpoint";
/// Fields that differ between brokers whatever is denied.
const IGNORED: &str = "ErrorMessage AcknowledgeErrorMessage ThrottleTimeMs Port";

fn is_in(list: &str, name: &str) -> bool {
    list.split_ascii_whitespace().any(|it| it == name)
}

pub fn reduce(request: &Value, response: &Value, detail: Detail) -> Answer {
    let mut reducer = Reducer {
        request: request.to_string(),
        answer: Answer::new(),
    };
    if let (Some(object), true) = (response.as_object(), detail != Detail::Nothing) {
        reducer.object("", object, detail);
    }
    if detail == Detail::Refusals {
        let denied = reducer
            .answer
            .iter()
            .filter(|(path, code)| is_denial(path, code));
        return denied
            .map(|(path, code)| (path.clone(), code.clone()))
            .collect();
    }
    reducer.answer
}

pub fn is_denial(path: &str, value: &str) -> bool {
    path.ends_with("ErrorCode") && value.parse().is_ok_and(|code| DENIED.contains(&code))
}

struct Reducer {
    request: String,
    answer: Answer,
}

impl Reducer {
    fn object(&mut self, path: &str, object: &Map<String, Value>, detail: Detail) {
        let code = object.get("ErrorCode").and_then(Value::as_i64);
        let is_denied = code.is_some_and(|code| DENIED.contains(&code));
        let detail = if is_denied {
            Detail::Everything
        } else {
            detail
        };
        let dot = if path.is_empty() { "" } else { "." };
        for (name, value) in object.iter().filter(|(name, _)| !is_in(IGNORED, name)) {
            let path = format!("{path}{dot}{name}");
            match value {
                _ if name.ends_with("ErrorCode") => self.code(path, value, detail),
                Value::Array(_) if name == "TopicId" && detail != Detail::Denials => {
                    self.answer.insert(path, "an unknown id".into());
                }
                // Only an assignment by regular expression depends on authorization.
                Value::Object(_) if self.request.contains("SubscribedTopicRegex") => {
                    self.value(path, value, detail);
                }
                _ if detail == Detail::Everything => self.value(path, value, detail),
                Value::Array(configs) if name == "Configs" && !configs.is_empty() => {
                    self.answer.insert(path, "some".into());
                }
                // The partitions of a topic that is being created appear at any time.
                Value::Array(_)
                    if detail == Detail::Denials && code.is_some() && name == "Partitions" => {}
                Value::Array(items)
                    if items.first().is_some_and(Value::is_object) && !is_in(UNDECIDED, name) =>
                {
                    self.value(path, value, detail);
                }
                _ if detail == Detail::Decisions && is_in(DECIDED, name) => {
                    self.value(path, value, detail);
                }
                _ => {}
            }
        }
    }

    fn code(&mut self, path: String, value: &Value, detail: Detail) {
        let code = value.as_i64().unwrap_or(0);
        let is_compared = match detail {
            Detail::Nothing | Detail::Refusals | Detail::Denials => {
                DENIED.contains(&code) || code == -1
            }
            Detail::Decisions => DENIED.contains(&code) || STATELESS.contains(&code),
            Detail::Everything => true,
        };
        let text = if is_compared {
            code.to_string()
        } else {
            "allowed".into()
        };
        self.answer.insert(path, text);
    }

    fn value(&mut self, path: String, value: &Value, detail: Detail) {
        match value {
            Value::Null => {}
            Value::String(text) if text.is_empty() => {}
            Value::Object(object) => self.object(&path, object, detail),
            Value::Array(items) => {
                let mut counts = BTreeMap::<String, usize>::new();
                for item in items {
                    if self.is_unrelated(item) {
                        continue;
                    }
                    let key = key(item);
                    let count = counts.entry(key.clone()).or_default();
                    *count += 1;
                    let path = match count {
                        1 => format!("{path}[{key}]"),
                        _ => format!("{path}[{key}#{count}]"),
                    };
                    self.answer.insert(path.clone(), "present".into());
                    if let Value::Object(object) = item {
                        self.object(&path, object, detail);
                    }
                }
            }
            _ => drop(self.answer.insert(path, value.to_string())),
        }
    }

    /// Returns whether a list shows a resource that is internal or is left from another case.
    fn is_unrelated(&self, item: &Value) -> bool {
        let names = ["Name", "GroupId", "TransactionalId", "ResourceName"];
        let name = names.iter().find_map(|it| item[it].as_str()).unwrap_or("");
        let is_acl = item.get("PatternType").is_some();
        let is_known = NAMES.contains(&name) || self.request.contains(&format!("\"{name}\""));
        !(name.is_empty() || is_acl || is_known)
    }
}

/// Returns what identifies an element of an array, so that the order does not matter.
fn key(item: &Value) -> String {
    let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_string);
    if !item.is_object() {
        return text(item);
    }
    let is_coordinator = item.get("NodeId").is_some();
    let names = KEYS.split_ascii_whitespace();
    let names = names.filter(|name| !(is_coordinator && *name == "Host"));
    let values = names.filter_map(|name| item.get(name).filter(|it| !it.is_null()));
    let mut parts: Vec<String> = values.map(text).collect();
    if let Some(entity) = item["Entity"].as_array() {
        parts.extend(entity.iter().map(key));
        parts.sort();
    }
    match item["TopicId"].as_str() {
        Some(id) if parts.concat().is_empty() => format!("id of {id}"),
        _ => parts.join(" "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(topics: Value, expected: &[&str]) {
        let request = json!({"Topics": ["a9"]});

        let answer = reduce(&request, &json!({"Topics": topics}), Detail::Decisions);

        let lines = answer.iter().map(|(path, value)| format!("{path}={value}"));
        assert_eq!(Vec::from_iter(lines), expected);
    }

    #[test]
    fn an_error_that_depends_on_state_counts_as_allowed() {
        check(
            json!([{"Name": "a1", "ErrorCode": 25, "Offset": 7}]),
            &["Topics[a1]=present", "Topics[a1].ErrorCode=allowed"],
        );
    }

    #[test]
    fn every_field_of_a_denied_resource_but_the_message_is_compared() {
        check(
            json!([{"TopicId": "a9", "ErrorCode": 29, "ErrorMessage": "no", "Offset": 7}]),
            &[
                "Topics[id of a9]=present",
                "Topics[id of a9].ErrorCode=29",
                "Topics[id of a9].Offset=7",
                "Topics[id of a9].TopicId=\"a9\"",
            ],
        );
    }

    #[test]
    fn a_list_keeps_only_the_fixture_and_what_the_request_names() {
        check(
            json!([{"Name": "b1"}, {"Name": "__consumer_offsets"}, {"Name": "a9"}]),
            &["Topics[a9]=present", "Topics[b1]=present"],
        );
    }
}
