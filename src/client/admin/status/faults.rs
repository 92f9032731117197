//! What makes reads or writes fail on a node although the metadata shows no problem, such as the
//! object store or damaged records. Only each node knows its own faults.

use std::fmt;

use super::copies::TIMEOUT;
use super::health::Finding;
use super::{Node, Status, disks, holds};
use crate::{Client, NodeNumbers};
use thalweg_wire::disk_use::Fault;

/// The prefix of the reasons for which a node cannot use the object store at all.
const STORE_REASON: &str = "remote_store";

impl Node {
    /// Returns true if the node cannot use the object store, or does not know yet.
    pub(super) fn has_store_fault(&self) -> bool {
        (self.faults.iter()).any(|it| it.reason.starts_with(STORE_REASON))
    }
}

impl Status {
    /// Queries the node that has reported this status, whose advertised address may not be
    /// reachable from here.
    pub(super) fn query_own_faults(&mut self, client: &mut Client) {
        if let Some(node) = self.nodes.get_mut(&self.reported_by)
            && self.numbers == NodeNumbers::OfThalweg
        {
            node.apply_required_report(disks::query(client));
        }
    }

    /// Queries all running brokers for their faults and holds, the others at once.
    pub(super) fn query_all_faults(&mut self, client: &mut Client) {
        self.query_own_faults(client);
        if let Some(node) = self.nodes.get_mut(&self.reported_by) {
            node.holds = holds::query(client);
        }
        let others = self
            .running_brokers()
            .filter(|it| it.id != self.reported_by);
        let others = Vec::from_iter(others.map(|it| (it.address.clone(), it.id)));
        let query = |mut client| Some((disks::query(&mut client)?, holds::query(&mut client)));
        let mut reports = (client.connector()).query_each(others.clone(), TIMEOUT, query);
        for (_, id) in others {
            let report = reports.extract_if(.., |it| it.0 == id).next();
            if let Some(node) = self.nodes.get_mut(&id) {
                let (report, holds) = report.map(|(_, answers)| answers).unzip();
                node.apply_required_report(report);
                node.holds = holds.flatten();
            }
        }
    }

    fn faults(&self) -> impl Iterator<Item = (&Node, &Fault)> {
        let nodes = self.nodes.values();
        nodes.flat_map(|node| node.faults.iter().map(move |fault| (node, fault)))
    }

    pub(super) fn fault_findings(&self) -> impl Iterator<Item = Finding> + '_ {
        self.faults().map(|(node, fault)| Finding {
            message: format!("node {} {}", self.numbers.of(node.id), fault.message),
            // The partitions of offline storage have moved, or else another finding names them.
            is_outage: !node.is_storage_offline,
            remedy: Some(fault.remedy.clone()),
        })
    }

    pub(super) fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (node, fault) in self.faults() {
            write!(f, "Node {} {}.", self.numbers.of(node.id), fault.message)?;
            let mut holds = node.holds.iter().flat_map(|it| it.values());
            match holds.any(|text| *text == fault.remedy) {
                true => writeln!(f)?,
                false => writeln!(f, " {}", fault.remedy)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_with(fault: Fault) -> Status {
        let node = |id| Node {
            id,
            is_up: true,
            faults: Vec::from_iter((id == 2000).then(|| fault.clone())),
            ..Node::default()
        };
        Status {
            nodes: [1000, 2000].map(|id| (id, node(id))).into(),
            numbers: NodeNumbers::OfThalweg,
            ..Status::default()
        }
    }

    #[test]
    fn a_fault_of_any_reason_fails_the_check_and_is_shown_with_its_remedy() {
        let status = status_with(Fault::new("of_a_later_release", "is slow", "Fix it."));

        let (text, json) = (status.to_string(), status.to_json());

        assert_eq!(status.problems(), ["node 2 is slow"]);
        assert!(text.contains("\nNode 2 is slow. Fix it.\n"), "{text}");
        assert_eq!(json["nodes"][1]["faults"][0]["remedy"], "Fix it.");
        assert_eq!(json["nodes"][1]["has_store_fault"], false);
    }

    #[test]
    fn a_node_that_does_not_report_its_faults_fails_the_check() {
        let mut status = status_with(Fault::new("any", "is slow", ""));
        status.nodes.remove(&2000);

        (status.nodes.values_mut()).for_each(|it| it.apply_required_report(None));

        assert_eq!(status.problems(), ["node 1 does not answer clients"]);
    }

    #[test]
    fn the_json_distinguishes_a_fault_of_the_store_from_a_problem_of_the_replicas() {
        let mut status = status_with(Fault::new("remote_store", "lacks the store", ""));
        let alone = status.to_json();

        status.under_replicated = 1;

        assert_eq!(alone["nodes"][1]["has_store_fault"], true);
        assert_eq!(alone["is_replication_healthy"], true);
        assert_eq!(status.to_json()["is_replication_healthy"], false);
    }
}
