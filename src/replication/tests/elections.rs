//! Stands in for the shards and the controller in fencing and in elections.

use super::{Cluster, NODES, Node};
use thalweg_base::{NodeId, ShardId, WallMs};
use thalweg_cluster::{Command, FlushMark, LogEnd, LogReport, SetId};
use thalweg_log::LeaderEpoch;

impl Cluster {
    /// Fences a node, which may still run.
    pub(super) fn fence(&mut self, index: usize) {
        let Node { id, process, .. } = self.nodes[index];
        let _ = self.decide(&Command::FenceNode {
            node: id,
            process,
            at: WallMs(1),
            also: Vec::new(),
        });
        self.elect_restarted();
    }

    /// Elects the first eligible replica that runs, whatever its log holds and without a wait. So
    /// the replication protocol is tested without the protection of that comparison.
    pub(super) fn elect_restarted(&mut self) {
        for node in NODES {
            if let Some(command) = self.report_of(node) {
                let _ = self.decide(&command);
            }
        }
        let overdue: Vec<SetId> = self.latest().sets().map(|set| set.id).collect();
        let _ = self.decide(&Command::ElectReported { overdue });
    }

    /// Builds a log report in which more preferred replicas have longer logs.
    fn report_of(&self, node: NodeId) -> Option<Command> {
        let known = self.latest();
        let facts = known.member(node)?;
        let leaderless = known.sets().filter(|set| set.leader.is_none());
        let reports = leaderless.filter_map(|set| {
            let behind = set.nodes.iter().rev().position(|other| *other == node)?;
            let end = LogEnd {
                partitions: known.set_load(set.id),
                epoch: LeaderEpoch(set.candidates.suspect.contains(&node).into()),
                offsets: behind as u64,
                starts: 0,
            };
            let (set, epoch) = (set.id, set.epoch);
            Some(LogReport { set, epoch, end })
        });
        let reports: Vec<LogReport> = reports.collect();
        let mark = FlushMark {
            node,
            shard: ShardId(0),
            process: facts.process,
            journal: facts.journals[0],
            group: 0,
        };
        (!reports.is_empty()).then_some(Command::ReportLogs {
            mark,
            started: 0,
            reports,
        })
    }
}
