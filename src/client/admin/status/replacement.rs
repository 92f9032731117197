//! What happens to the replicas of the nodes that are down. Only the controller knows that.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::progress::CURRENT_PLAN;
use super::{Node, Status};
use crate::{Client, NodeNumbers};
use thalweg_base::NodeId;

/// The balancer's `DownNode`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Replacement {
    #[serde(skip_serializing)]
    node: u16,
    state: String,
    seconds_left: Option<u64>,
    pub text: String,
}

impl Node {
    /// Returns true if the controller replaces the node, should this state last.
    fn may_be_replaced(&self) -> bool {
        !self.is_up || self.is_storage_offline
    }
}

impl Status {
    /// Queries the controller, if a node is down.
    pub(super) fn query_replacements(&mut self, client: &mut Client) {
        let has_balancer = self.numbers == NodeNumbers::OfThalweg && self.metadata_leader.is_some();
        if has_balancer
            && self.nodes.len() > 1
            && self.nodes.values().any(Node::may_be_replaced)
            && let Ok(Some(body)) = client.call_balancer(Bytes::from_static(CURRENT_PLAN), true)
        {
            self.apply_replacements(&body);
        }
    }

    /// Takes a `BalanceResponse`.
    fn apply_replacements(&mut self, body: &[u8]) {
        let response: Value = serde_json::from_slice(body).unwrap_or_default();
        let all = Vec::<Replacement>::deserialize(&response["Plan"]["down_nodes"]);
        for it in all.unwrap_or_default() {
            let node = self.nodes.get_mut(&NodeId(it.node).broker_id());
            if let Some(node) = node.filter(|node| node.may_be_replaced()) {
                node.replacement = Some(it);
            }
        }
    }

    pub(super) fn write_replacements(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all = self.nodes.values().filter_map(|it| it.replacement.as_ref());
        all.try_for_each(|it| writeln!(f, "{}", it.text))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_controllers_text_is_in_the_status_and_in_the_remedy_of_a_missing_node() {
        let mut status = Status {
            nodes: [(3000, Node::default())].into(),
            ..Status::default()
        };
        let down = json!({"node": 3, "state": "waiting", "seconds_left": 9, "text": "In 9 s."});

        for other in [r#""Unavailable""#, r#"{"Plan": {"hold": null}}"#, "{"] {
            status.apply_replacements(other.as_bytes());
            assert!(status.to_json()["nodes"][0]["replacement"].is_null());
        }
        status.apply_replacements(
            json!({"Plan": {"down_nodes": [down]}})
                .to_string()
                .as_bytes(),
        );

        assert!(status.to_string().contains("\nIn 9 s.\n"), "{status}");
        assert_eq!(
            status.to_json()["nodes"][0]["replacement"]["seconds_left"],
            9
        );
        let remedy = status.findings().remove(0).remedy;
        assert!(remedy.is_some_and(|it| it.ends_with("connect. In 9 s.")));
    }
}
