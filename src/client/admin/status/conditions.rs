//! Slow and demoted nodes in the status.

use super::health::Finding;
use super::{Node, Status};
use thalweg_base::condition::{DemotedBy, SlowCause};

impl Node {
    /// Returns the words for the table, if the node is slow or demoted.
    pub(super) fn condition_text(&self) -> Option<String> {
        let slow = self.condition.slow.filter(|_| self.is_up);
        let slow = slow.map(|it| format!("slow {}", it.name()));
        let demoted = self.condition.demoted_by.map(|_| "demoted".to_owned());
        let words = Vec::from_iter(slow.into_iter().chain(demoted));
        (!words.is_empty()).then(|| words.join(", "))
    }
}

impl Status {
    /// Returns how many partitions a broker leads, and how many of them another node could lead.
    pub fn leaderships_of(&self, broker: i32) -> (usize, usize) {
        let node = self.nodes.get(&broker);
        node.map_or((0, 0), |it| (it.leads, it.transferable))
    }

    pub fn slow_cause_of(&self, broker: i32) -> Option<SlowCause> {
        self.nodes.get(&broker)?.condition.slow
    }

    /// Returns the status with no node named slow. A demotion stays.
    pub fn without_slow_nodes(mut self) -> Self {
        (self.nodes.values_mut()).for_each(|it| it.condition.slow = None);
        self
    }

    /// Returns why the controller does not demote the slow node `id`.
    fn why_not_demoted(&self, id: i32) -> String {
        let mut others = self.nodes.values().filter(|it| it.id != id);
        let unfit = others.find(|it| !it.is_up || it.condition.demoted_by.is_some());
        match unfit.map(|it| (self.numbers.of(it.id), it.is_up)) {
            Some((number, true)) => format!("node {number} is demoted"),
            Some((number, false)) => format!("node {number} is down"),
            None => "auto.demote.enable is false".to_owned(),
        }
    }

    pub(super) fn condition_findings(&self) -> impl Iterator<Item = Finding> + '_ {
        self.nodes.values().filter_map(|node| {
            let (number, condition) = (self.numbers.of(node.id), node.condition);
            let meaning = self.explain_demotion(node);
            let advice = match condition.demoted_by {
                Some(DemotedBy::Operator) => {
                    format!("{meaning} 'thalweg cluster promote {number}' takes it back.")
                }
                Some(DemotedBy::Controller) => {
                    format!("{meaning} It is taken back once it is well.")
                }
                None => format!(
                    "It is not demoted, because {}. 'thalweg cluster demote {number}' does that.",
                    self.why_not_demoted(node.id)
                ),
            };
            let demoted = condition.demoted_by.map(|_| ", and is demoted");
            // A node with a wrong MTU is fenced too, and its cause still needs repair.
            let slow = condition.slow.filter(|_| node.is_up || demoted.is_some());
            let tense = if node.is_up { "is" } else { "was" };
            let (message, remedy) = match slow {
                Some(cause) => (
                    format!(
                        "node {number} {tense} slow, probably because of its {}{}",
                        cause.name(),
                        demoted.unwrap_or_default()
                    ),
                    format!("{} {advice}", cause.remedy()),
                ),
                None => demoted.map(|_| (format!("node {number} is demoted"), advice))?,
            };
            Some(Finding {
                message,
                is_outage: false,
                remedy: Some(remedy),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeNumbers;
    use thalweg_base::condition::Condition;

    fn status_with(is_up: bool, condition: Condition) -> Status {
        let node = Node {
            id: 2000,
            is_up,
            condition,
            ..Node::default()
        };
        Status {
            nodes: [(2000, node)].into(),
            numbers: NodeNumbers::OfThalweg,
            ..Status::default()
        }
    }

    #[test]
    fn a_slow_node_is_named_with_its_cause_and_fails_the_check_even_if_it_is_not_demoted() {
        let slow = Condition {
            slow: Some(SlowCause::Disk),
            ..Condition::default()
        };

        let status = status_with(true, slow);

        let (text, json) = (status.to_string(), status.to_json());
        let problem = "node 2 is slow, probably because of its disk";
        assert_eq!(status.problems(), [problem]);
        assert!(
            text.contains("up, slow disk") && text.contains("cluster demote 2"),
            "{text}"
        );
        assert_eq!(json["nodes"][0]["slow_cause"], "disk");
        assert!(status.without_slow_nodes().problems().is_empty());
    }

    #[test]
    fn a_demoted_node_that_is_missing_too_keeps_its_cause() {
        let condition = Condition {
            slow: Some(SlowCause::Network),
            demoted_by: Some(DemotedBy::Controller),
            ..Condition::default()
        };

        let text = status_with(false, condition).to_string();

        let sentence = "Node 2 was slow, probably because of its network, and is demoted.";
        assert!(text.contains(sentence) && text.contains("MTU"), "{text}");
    }

    #[test]
    fn the_reason_why_a_slow_node_is_not_demoted_is_named() {
        let reason = |is_up, demoted_by| {
            let other = Condition {
                demoted_by,
                ..Condition::default()
            };
            status_with(is_up, other).why_not_demoted(1000)
        };

        assert_eq!(reason(true, None), "auto.demote.enable is false");
        assert_eq!(reason(false, None), "node 2 is down");
        assert_eq!(reason(true, Some(DemotedBy::Operator)), "node 2 is demoted");
    }

    #[test]
    fn the_replicas_of_a_demoted_node_are_not_expected_to_be_in_sync() {
        let demoted = Condition {
            demoted_by: Some(DemotedBy::Operator),
            ..Condition::default()
        };
        let advises_doctor = |condition| {
            let mut status = status_with(true, condition);
            status.under_replicated = 5;
            status.to_string().contains("thalweg doctor")
        };

        assert!(advises_doctor(Condition::default()) && !advises_doctor(demoted));
    }

    #[test]
    fn a_cleanly_stopped_node_is_not_called_missing_or_slow() {
        let stopped = Condition {
            is_stopped: true,
            slow: Some(SlowCause::Process),
            ..Condition::default()
        };

        let status = status_with(false, stopped);

        assert_eq!(status.problems(), ["node 2 is stopped"]);
        assert!(!status.to_string().contains("missing"), "{status}");
    }
}
