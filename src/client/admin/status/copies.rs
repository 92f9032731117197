//! The copies of records that the nodes have set aside. Only each node knows its own.
//!
//! A copy is no health problem, because a rolling restart must not wait for its expiry.

use std::fmt;
use std::time::Duration;

use super::{Node, Status, disk_retention, disks, holds};
use crate::{Client, Connector, NodeNumbers};
use thalweg_base::roles::Role;

/// The status is needed most while a node hangs, so it waits no longer than this for the others.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the number of copies on the client's node, if it answers.
pub(super) fn count(client: &mut Client) -> Option<usize> {
    let listing = client.list_set_aside().ok()?;
    Some(listing.map_or(0, |it| it.copies.len()))
}

impl Status {
    /// Returns the running brokers, if the cluster is Thalweg's.
    pub(super) fn running_brokers(&self) -> impl Iterator<Item = &Node> {
        let nodes = self.nodes.values();
        let nodes = nodes.filter(|_| self.numbers == NodeNumbers::OfThalweg);
        nodes.filter(|it| it.is_up && it.role != Role::Controller)
    }

    /// Returns the running brokers whose copies are not counted.
    fn uncounted(&self) -> impl Iterator<Item = &Node> {
        self.running_brokers().filter(|it| it.copies.is_none())
    }

    /// Queries those brokers for their copies, holds on cleanup and disk use, all at once.
    pub fn count_copies(mut self, connector: &Connector) -> Self {
        let nodes = self.uncounted().map(|it| (it.address.clone(), it.id));
        let query = |mut client| {
            let client = &mut client;
            let (count, holds) = (count(client)?, holds::query(client));
            let retention = disk_retention::query(client);
            Some((count, holds, retention, disks::query(client)))
        };
        for (id, (count, holds, retention, disks)) in connector.query_each(nodes, TIMEOUT, query) {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.copies = Some(count);
                node.holds = holds;
                node.disk_retention = retention;
                node.apply_disk_report(disks);
            }
        }
        self
    }

    pub(super) fn write_copies(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keeping = self.nodes.values().filter(|it| it.copies > Some(0));
        let keeping = self.numbers.join(keeping.map(|it| it.id), ", ");
        if !keeping.is_empty() {
            writeln!(
                f,
                "These nodes have records that are set aside: {keeping}. 'thalweg cluster \
                 set-aside list' shows them."
            )?;
        }
        let unknown = self.numbers.join(self.uncounted().map(|it| it.id), ", ");
        if !unknown.is_empty() {
            writeln!(
                f,
                "These nodes did not answer whether they have records set aside: {unknown}."
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(copies: [Option<usize>; 2]) -> String {
        let node = |(id, copies)| Node {
            id,
            is_up: true,
            copies,
            holds: (id == 1000).then(holds::Holds::new),
            ..Node::default()
        };
        let nodes = [1000, 2000].into_iter().zip(copies).map(node);
        let status = Status {
            nodes: nodes.map(|it| (it.id, it)).collect(),
            numbers: NodeNumbers::OfThalweg,
            ..Status::default()
        };
        assert!(status.problems().is_empty());
        status.to_string()
    }

    #[test]
    fn a_broker_that_reports_its_copies_but_not_its_holds_is_named() {
        let text = text_of([Some(0); 2]);

        assert!(text.contains("whether cleanup is held back: 2."), "{text}");
    }

    #[test]
    fn nodes_with_copies_and_nodes_that_did_not_answer_are_named() {
        let (none, some) = (text_of([Some(0); 2]), text_of([None, Some(3)]));

        assert!(!none.contains("aside"), "{none}");
        assert!(some.contains("that are set aside: 2."), "{some}");
        assert!(some.contains("have records set aside: 1."), "{some}");
    }
}
