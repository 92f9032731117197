//! Faults that the cluster cannot repair by itself, and what the operator can do about them.

use super::{Node, Status};

impl Status {
    pub(super) fn write_remedies(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let of_nodes = self.nodes.values().map(|node| self.shards_remedy(node));
        let others = [
            self.full_disk_remedy(),
            self.election_remedy(),
            self.sync_remedy(),
            self.recovery_remedy(),
        ];
        let mut remedies = of_nodes.chain(others).flatten();
        remedies.try_for_each(|remedy| writeln!(f, "{remedy}"))
    }

    pub(super) fn shards_remedy(&self, node: &Node) -> Option<String> {
        let count = node.shards_needed?;
        Some(format!(
            "Node {} has fewer than the {count} shards that partitions are on, and gets no \
             replicas of those: start it with --cores {count}, and without --shards.",
            self.numbers.of(node.id)
        ))
    }

    pub(super) fn election_remedy(&self) -> Option<String> {
        let remedy = "A partition gets a leader when a node with all of its records returns, or \
                      restarts with a disk that was not mounted. If none will, 'thalweg cluster \
                      elect' shows what an unclean election would lose.";
        let applies = self.nodes.len() > 1 && !self.has_no_controller;
        (applies && self.named.has_leaderless()).then(|| remedy.to_owned())
    }

    pub(super) fn sync_remedy(&self) -> Option<String> {
        let remedy = "All nodes are up. If these replicas do not catch up, run 'thalweg doctor' \
                      with each node's --peers and --node-id: the nodes may not reach each other.";
        let should_be_in_sync = |node: &Node| {
            node.is_up && !node.is_storage_offline && node.condition.demoted_by.is_none()
        };
        let applies = self.degraded() > 0 && self.nodes.values().all(should_be_in_sync);
        applies.then(|| remedy.to_owned())
    }

    pub(super) fn recovery_remedy(&self) -> Option<String> {
        let is_empty = |id: &&i32| self.nodes.get(id).is_some_and(|node| node.is_empty);
        let empty = self.voters.iter().filter(is_empty).count();
        (self.has_lost_majority() && empty * 2 >= self.voters.len()).then(|| {
            format!(
                "Most nodes have lost their data, and cannot rejoin automatically. Restore their \
                 disks; or stop node {}, and run 'thalweg cluster recover' on its data directory.",
                self.numbers.of(self.reported_by)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_wire::messages::metadata_response::MetadataResponsePartition;

    /// Returns the status text of node 1, which has no controller. Other nodes are down or `empty`.
    fn status_text(empty: &[i32], shards_needed: Option<i16>) -> String {
        let node = |id: i32| Node {
            id,
            is_up: id == 1,
            is_empty: empty.contains(&id),
            shards_needed: shards_needed.filter(|_| id == 2),
            ..Node::default()
        };
        let status = Status {
            nodes: (1..=3).map(|id| (id, node(id))).collect(),
            voters: vec![1, 2, 3],
            has_no_controller: true,
            reported_by: 1,
            ..Status::default()
        };
        status.to_string()
    }

    #[test]
    fn a_recovery_is_advised_only_if_the_nodes_with_data_are_no_majority() {
        let (one, two) = (status_text(&[2], None), status_text(&[2, 3], None));

        assert!(one.contains("back with an empty disk"), "{one}");
        assert!(!one.contains("recover"), "{one}");
        assert!(
            two.contains("stop node 1, and run 'thalweg cluster recover'"),
            "{two}"
        );
    }

    #[test]
    fn an_unclean_election_is_named_only_while_a_partition_has_no_leader() {
        let mut status = Status {
            nodes: (1..=3).map(|id| (id, Node::default())).collect(),
            ..Status::default()
        };
        let healthy = status.to_string();
        let offline = MetadataResponsePartition::default().with_leader_id((-1).into());

        status.named.add("t", 2, &offline);

        assert!(!healthy.contains("cluster elect"), "{healthy}");
        assert!(status.to_string().contains("cluster elect"), "{status}");
    }

    #[test]
    fn the_doctor_is_advised_if_replicas_are_out_of_sync_although_all_nodes_are_up() {
        let is_advised = |under_replicated, is_up| {
            let node = |id| Node {
                is_up: is_up || id == 1,
                ..Node::default()
            };
            let status = Status {
                nodes: (1..=3).map(|id| (id, node(id))).collect(),
                under_replicated,
                ..Status::default()
            };
            status.to_string().contains("thalweg doctor")
        };

        assert!(is_advised(5, true));
        assert!(!is_advised(0, true));
        assert!(!is_advised(5, false));
    }

    #[test]
    fn a_node_with_too_few_shards_is_reported_with_the_remedy() {
        let text = status_text(&[], Some(4));

        assert!(
            text.contains("Node 2 has fewer than the 4 shards"),
            "{text}"
        );
        assert!(text.contains("--cores 4"), "{text}");
    }
}
