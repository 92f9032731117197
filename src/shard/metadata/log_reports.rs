//! A shard's log reports to the controller: the journal's flushed position, and the log ends in
//! leaderless replica sets. They ensure that a rolled-back disk is never elected over a complete
//! one (`cluster::election`).

use std::collections::BTreeMap;

use super::MetadataCopy;
use super::start_position::StartPosition;
use crate::config::ShardConfig;
use crate::turn::Turn;
use thalweg_base::{NodeId, ShardId, Span, Ticks, is_planted};
use thalweg_cluster::{
    Command, FlushMark, LogDetail, LogEnd, LogPositions, LogReport, Metadata, ReplicaSet, SetId,
};
use thalweg_journal::{Journal, Sequence};
use thalweg_log::Partitions;

/// The minimum interval between reports of the flushed position. Reports follow metadata changes,
/// which occur at least once a minute. An ISR shrink triggers one immediately, because fewer
/// replicas remain for comparison.
const FLUSHED_INTERVAL: Span = Span::seconds(30);
/// A report that the metadata still lacks after this time is proposed again.
const REPORT_TIMEOUT: Span = Span::seconds(1);

/// The state of one shard's log reports.
#[derive(Debug, Default)]
pub struct LogReports {
    pub started: StartPosition,
    /// The flushed position that was last proposed, and when.
    sent: Option<(Sequence, Ticks)>,
    /// The ISR size at the last check, for each active replica set on this shard.
    isr_sizes: BTreeMap<SetId, usize>,
    /// Reports that the metadata lacks: the version and partition count of their set, and when they
    /// were proposed.
    pending: BTreeMap<SetId, ((u32, u32), Ticks)>,
    /// The count of truncated records at the last check.
    truncated: u64,
    /// The write group of a truncation that is not flushed yet.
    truncation: Option<Sequence>,
}

impl MetadataCopy {
    /// Returns the command with this shard's log reports, if one is due.
    pub fn due_log_report(
        &mut self,
        config: &ShardConfig,
        partitions: &Partitions,
        journal: &Journal,
        turn: &Turn,
    ) -> Option<Command> {
        let (state, image) = (&mut self.log_reports, self.image.as_ref()?);
        let mark = state.flush_mark(config, turn.shard_id, journal)?;
        let is_settled = self.is_current && self.changes.resume_at.is_none();
        if !is_settled {
            return None;
        }
        if image.has_report_of(&mark) {
            state.started.on_reported();
        }
        let (flushed, now) = (journal.flushed(), turn.now.ticks);
        let reports = state.due(mark.node, mark.shard, image, partitions, flushed, now)?;
        let ((reports, details), started) = (reports.into_iter().unzip(), state.started.group.0);
        let has_details = !is_planted("elections compare only sums");
        Some(match has_details {
            true => Command::ReportLogDetails {
                mark,
                started,
                reports,
                details,
                had_clean_shutdown: state.started.had_clean_shutdown,
            },
            false => Command::ReportLogs {
                mark,
                started,
                reports,
            },
        })
    }

    /// Returns whether the journal started before a position that it had reported as flushed.
    pub fn is_rolled_back(&self, config: &ShardConfig, shard: ShardId, journal: &Journal) -> bool {
        let started = self.log_reports.started.group.0;
        let mark = self.log_reports.flush_mark(config, shard, journal);
        (mark.zip(self.image())).is_some_and(|(mark, image)| image.is_rolled_back(&mark, started))
    }
}

impl LogReports {
    /// Returns true, and makes a report due, once the start position is cleared or a truncation has
    /// been flushed. A rollback to before a truncation must be recognised by the flushed position:
    /// it brings back records that differ from the committed ones, and a comparison of the logs
    /// cannot tell which are right.
    pub fn advance(&mut self, partitions: &Partitions, journal: &mut Journal) -> bool {
        if std::mem::replace(&mut self.truncated, partitions.truncated) != partitions.truncated {
            self.truncation = Some(journal.newest_staged());
        }
        let truncation = self.truncation.take_if(|group| *group <= journal.flushed());
        let is_due = self.started.advance(journal) || truncation.is_some();
        if is_due {
            self.sent = None;
        }
        is_due
    }

    /// Makes a report due once a truncation that `Partitions::truncated` does not count is flushed.
    pub fn note_truncation(&mut self, journal: &Journal) {
        self.truncation = Some(journal.newest_staged());
    }

    /// Returns the flushed position of the shard's journal, or `None` on a standalone node.
    fn flush_mark(
        &self,
        config: &ShardConfig,
        shard: ShardId,
        journal: &Journal,
    ) -> Option<FlushMark> {
        let cluster = config.cluster.as_ref()?;
        Some(FlushMark {
            node: config.node,
            shard,
            process: cluster.process,
            journal: *cluster.journals.get(usize::from(shard.0))?,
            group: self.started.reportable(journal).0,
        })
    }

    /// Returns the possibly empty log reports to propose with the position `flushed`, or `None` if
    /// no proposal is due.
    fn due(
        &mut self,
        node: NodeId,
        shard: ShardId,
        metadata: &Metadata,
        partitions: &Partitions,
        flushed: Sequence,
        now: Ticks,
    ) -> Option<Vec<(LogReport, LogDetail)>> {
        if !metadata.is_live(node) {
            // The controller rejects a fenced node's proposals, so everything must be reported
            // again.
            self.sent = None;
            self.pending.clear();
            return None;
        }
        let sets = metadata.sets_with_partitions().map(|set| &**set);
        let sets: Vec<&ReplicaSet> = sets.filter(|set| set.is_on(node, shard)).collect();
        let report = |set: &ReplicaSet| {
            let logs = partitions.stored_histories(set.id);
            let positions = LogPositions::of(&logs);
            let report = LogReport {
                set: set.id,
                epoch: set.epoch,
                end: LogEnd::of(metadata.set_load(set.id), &logs),
            };
            let detail = LogDetail {
                digest: positions.digest(),
                positions: metadata.awaits_positions(set, node).then_some(positions),
            };
            (report, detail)
        };
        let unreported = self.unreported(&sets, metadata, node, now).into_iter();
        let reports = Vec::from_iter(unreported.map(report));
        let has_shrunk = self.has_isr_shrunk(&sets);
        let is_due = self.sent.is_none_or(|(sent, at)| {
            sent != flushed && (has_shrunk || now.since(at) >= FLUSHED_INTERVAL)
        });
        if !is_due && reports.is_empty() {
            return None;
        }
        self.sent = Some((flushed, now));
        Some(reports)
    }

    /// Returns true if the ISR of one of these sets is smaller than at the last call.
    fn has_isr_shrunk(&mut self, sets: &[&ReplicaSet]) -> bool {
        let sizes = sets.iter().map(|set| (set.id, set.in_sync.len()));
        let before = std::mem::replace(&mut self.isr_sizes, sizes.collect());
        let had = |set: &ReplicaSet| before.get(&set.id).copied().unwrap_or(0);
        sets.iter().any(|set| set.in_sync.len() < had(set))
    }

    /// Returns the sets without a leader about which `node` has no report stored or in flight.
    fn unreported<'a>(
        &mut self,
        sets: &[&'a ReplicaSet],
        metadata: &Metadata,
        node: NodeId,
        now: Ticks,
    ) -> Vec<&'a ReplicaSet> {
        let before = std::mem::take(&mut self.pending);
        let mut unreported = Vec::new();
        for set in sets.iter().filter(|set| set.leader.is_none()) {
            let count = metadata.set_load(set.id);
            if set.has_report(node, count) && !metadata.awaits_positions(set, node) {
                continue;
            }
            let state = (set.version, count);
            let in_flight = before.get(&set.id).copied();
            let in_flight =
                in_flight.filter(|it| it.0 == state && now.since(it.1) < REPORT_TIMEOUT);
            if in_flight.is_none() {
                unreported.push(*set);
            }
            let entry = in_flight.unwrap_or((state, now));
            self.pending.insert(set.id, entry);
        }
        unreported
    }
}
