//! Whether a cluster is healthy, and if not, why.

use super::disks::{self, FULL_REMEDY};
use super::{Node, Status};
use crate::{Connector, Failure, NodeNumbers};
use thalweg_base::roles::{Role, voters_max};

/// A health problem of the cluster.
pub(super) struct Finding {
    pub message: String,
    /// Whether some requests fail because of it.
    pub is_outage: bool,
    pub remedy: Option<String>,
}

/// Writes the message as a sentence, and the remedy.
impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (first, rest) = self.message.split_at(1);
        let remedy = self.remedy.as_deref().unwrap_or_default();
        write!(f, "{}{rest}. {remedy}", first.to_uppercase())
    }
}

impl Status {
    /// Confirms a healthy status with every other node, and returns the first view that has a
    /// problem. A single node may not know of a restart yet, and a node registers shortly before it
    /// serves clients. Also collects the faults that only each node knows.
    pub fn most_critical_view(mut self, connector: &Connector) -> Self {
        if !self.is_healthy_apart_from_slow_nodes() {
            return self;
        }
        let (reported_by, is_healthy) = (self.reported_by, self.is_replication_healthy());
        let is_worse = |other: &Self| match is_healthy {
            true => !other.is_replication_healthy(),
            false => !other.is_healthy_apart_from_slow_nodes(),
        };
        let nodes = self.nodes.values_mut();
        for node in nodes.filter(|node| node.id != reported_by && node.role != Role::Controller) {
            let client = connector.connect_advertised(&node.address);
            match client.and_then(|mut it| Ok((Self::gather(&mut it)?, it))) {
                Ok((other, _)) if is_worse(&other) => return other,
                Ok((_, mut client)) if self.numbers == NodeNumbers::OfThalweg => {
                    node.apply_required_report(disks::query(&mut client));
                }
                Ok(_) => {}
                Err(_) => node.is_unreachable = true,
            }
        }
        self
    }

    /// Returns true if there is no problem, apart from the faults that only single nodes know.
    pub(super) fn is_replication_healthy(&self) -> bool {
        self.problems().len() == self.fault_findings().count()
    }

    /// Like `is_replication_healthy`, but slow and demoted nodes do not count either.
    pub(super) fn is_healthy_apart_from_slow_nodes(&self) -> bool {
        self.problems().len()
            == self
                .fault_findings()
                .chain(self.condition_findings())
                .count()
    }

    /// Returns the cluster's health problems, and the moves, whose end `--wait` awaits too.
    pub fn problems(&self) -> Vec<String> {
        let count = self.moves.assignments().len();
        let is_moving = self.copying > 0 || self.moves.removing() > 0;
        let moving = is_moving.then(|| format!("partitions that are moving: {count}"));
        let faults = self.findings().into_iter().map(|it| it.message);
        faults.chain(moving).collect()
    }

    /// Returns the faults, with what the operator can do. A move is not one.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.unknown_findings());
        if self.has_no_controller {
            let remedy = || match self.nodes.values().all(|it| it.is_up) {
                true => Some("Check the voters' disks, and the links between them.".to_owned()),
                false => Some("Start a majority of the nodes.".to_owned()),
            };
            findings.push(Finding {
                message: "there is no controller".to_owned(),
                is_outage: true,
                remedy: self.recovery_remedy().or_else(remedy),
            });
        } else if self.is_stalled {
            findings.push(Finding {
                message: "the controller cannot commit metadata changes".to_owned(),
                is_outage: true,
                remedy: Some("Check whether the voters' disks hang or are full.".to_owned()),
            });
        }
        findings.extend(self.nodes.values().filter_map(|it| self.finding_of(it)));
        findings.extend(self.condition_findings());
        findings.extend(self.fault_findings());
        if self.under_min_isr > 0 {
            let count = self.under_min_isr;
            findings.push(Finding {
                message: format!("partitions that cannot be written with acks=all: {count}"),
                is_outage: true,
                remedy: self.election_remedy(),
            });
        }
        if self.degraded() > 0 {
            let count = self.degraded();
            findings.push(Finding {
                message: format!("partitions that lack a replica in sync: {count}"),
                is_outage: false,
                remedy: self.sync_remedy(),
            });
        }
        findings
    }

    fn finding_of(&self, node: &Node) -> Option<Finding> {
        if node.is_disk_full {
            return Some(Finding {
                message: format!("node {} has a full disk", self.numbers.of(node.id)),
                // In a cluster, other findings say whether the other nodes can take over.
                is_outage: self.nodes.len() == 1,
                remedy: Some(FULL_REMEDY.to_owned()),
            });
        }
        // Voters are added two at a time, so with an even number of nodes one stays an observer.
        let may_vote = |node: &Node| node.is_up && node.is_observer && !node.is_vote_removed;
        let candidates = self.nodes.values().filter(|node| may_vote(node)).count();
        let voters = self.voters.len();
        let could_vote = self.nodes.values().filter(|it| !it.is_vote_removed);
        let limit = voters_max(could_vote.map(|it| it.rack.as_deref()));
        let are_votes_due = voters < limit && (candidates > 1 || voters.is_multiple_of(2));
        let start = "Start the node. If it is running, 'thalweg doctor --peers LIST' shows why it \
                     cannot connect.";
        let disk = "See the node's log: its disk is full, has failed or hangs.";
        let shards = self.shards_remedy(node);
        let [start, restart, disk] =
            [start, "Start the node.", disk].map(|remedy| match &node.replacement {
                Some(replacement) => format!("{remedy} {}", replacement.text),
                None => remedy.to_owned(),
            });
        let faults = [
            (node.is_empty, "has an empty disk", None),
            (
                node.condition.is_stopped,
                "is stopped",
                Some(restart.as_str()),
            ),
            (!node.is_up, "is missing", Some(start.as_str())),
            (node.is_unreachable, "does not answer clients", None),
            (
                node.is_storage_offline,
                "has a disk that takes no records",
                Some(disk.as_str()),
            ),
            (shards.is_some(), "has too few shards", shards.as_deref()),
            (may_vote(node) && are_votes_due, "has no vote yet", None),
        ];
        let (_, fault, remedy) = faults.into_iter().find(|(applies, ..)| *applies)?;
        Some(Finding {
            message: format!("node {} {fault}", self.numbers.of(node.id)),
            is_outage: false,
            remedy: remedy.map(str::to_owned),
        })
    }

    /// Fails unless the cluster is healthy.
    pub fn verdict(&self) -> Result<(), Failure> {
        match self.problems().join("; ") {
            problems if problems.is_empty() => Ok(()),
            problems => Err(Failure::failed(format!(
                "the cluster is not healthy: {problems}"
            ))),
        }
    }
}
