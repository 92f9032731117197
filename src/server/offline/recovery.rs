//! Rebuilds a cluster from one node's data, after a majority of nodes have lost theirs.
//!
//! `recover` reports what the node has, and with `execute` writes a recovery request to its
//! manifest. The next startup applies the request as a normal metadata change (`cluster::recover`).
//! A stale request is ignored.

use thalweg_base::NodeId;
use thalweg_base::failure::Failure;
use thalweg_cluster::lineage::{JoinRefusal, MetadataEnd};
use thalweg_cluster::quorum_log::BootJournal;
use thalweg_cluster::{Metadata, MetadataLog, QuorumLog, Recovery, Remains};
use thalweg_journal::StreamId;

use super::accept_metadata::{ShardSurvey, accepting, survey};
use crate::data_dir::DataDir;
use crate::data_dir::journals::{Nothing, open_journal, unreadable};

/// A summary of the data that the surviving nodes hold.
#[derive(Debug)]
pub struct RecoveryReport {
    /// The request for the next start, with the old and the new cluster id.
    pub recovery: Recovery,
    pub node: NodeId,
    pub others: Vec<u16>,
    pub has_separate_brokers: bool,
    pub end: MetadataEnd,
    /// The latest timestamp in the node's metadata, in milliseconds since the Unix epoch.
    pub current_until: Option<i64>,
    /// The number of partitions with a survivor in the ISR, according to the node's metadata.
    pub in_sync: usize,
    /// Partitions whose surviving replicas had dropped out of the ISR.
    pub older: Vec<String>,
    /// Partitions without a surviving replica.
    pub lost: Vec<String>,
    /// The names of the tiered topics.
    pub tiered: Vec<String>,
    /// The number of partitions with records on this node that its metadata does not know.
    pub unknown: usize,
    /// Whether a shard with such records refuses to start without `--accept-metadata`.
    pub needs_acceptance: bool,
    /// Whether a shard has applied changes that the metadata lacks.
    pub has_newer_shards: bool,
}

/// Plans a recovery with the other `survivors`, or a join of the recovered cluster with the id
/// `join`. With `execute`, schedules it.
pub fn recover(
    dir: &mut DataDir,
    survivors: &[u16],
    join: Option<&str>,
    execute: bool,
) -> Result<RecoveryReport, Failure> {
    let (metadata, end, committed) = read_metadata(dir)?;
    let recovery = plan(survivors, join, &metadata, end)?;
    check_not_first_survivor(&recovery, dir.manifest.recovery.as_ref())?;
    check_same_history(&recovery, committed)?;
    let mut shards = survey(dir, &metadata);
    let report = RecoveryReport::of(recovery, &metadata, end, dir.manifest.node, &shards);
    if execute {
        // A recovery accepts the loss of changes, but not that of the records on this node.
        shards.retain(|it| it.unknown == 0);
        let mut manifest = accepting(&dir.manifest, &shards);
        manifest.recovery = Some(report.recovery.clone());
        dir.rewrite(manifest)?;
    }
    Ok(report)
}

/// Returns the names of the tiered topics.
pub fn tiered_topics(metadata: &Metadata) -> Vec<String> {
    let tiered = metadata.topics().filter(|it| it.config.tier.id.is_some());
    tiered.map(|it| it.name.to_string()).collect()
}

/// Validates `survivors` and `join` against the node's metadata, and returns the recovery request.
pub fn plan(
    survivors: &[u16],
    join: Option<&str>,
    metadata: &Metadata,
    end: MetadataEnd,
) -> Result<Recovery, Failure> {
    let named = |typed: &u16| NodeId(*typed).or_by_broker_id(|it| metadata.member(it).is_some());
    let mut survivors: Vec<NodeId> = survivors.iter().map(named).collect();
    if let Some(unknown) = survivors.iter().find(|it| metadata.member(**it).is_none()) {
        let message = format!("--survivor: the cluster has no node {}", unknown.0);
        return Err(Failure::failed(message));
    }
    if join.is_none() {
        let brokers = separate_brokers(metadata);
        survivors.extend(Vec::from_iter(brokers.filter(|it| !survivors.contains(it))));
    }
    if join == Some(metadata.cluster_id()) {
        return Err(Failure::failed(
            "--join: this node belongs to that cluster already; name the new id that 'cluster \
             recover --execute' printed on the first survivor",
        ));
    }
    let from = metadata.cluster_id();
    if let Some(id) = join {
        let checked = end.check_join(from, id);
        checked.map_err(|refusal| Failure::failed(explain(refusal, end)))?;
    }
    let new_id = || end.recovered_id(from, uuid::Uuid::new_v4().as_u64_pair().1);
    Ok(Recovery {
        from: from.to_owned(),
        to: join.map_or_else(new_id, str::to_owned),
        survivors,
        joins: join.is_some(),
    })
}

/// Refuses a join of the cluster that this node is `scheduled` to create. The join would replace
/// that request, and all nodes would wait for a cluster that none creates.
fn check_not_first_survivor(
    recovery: &Recovery,
    scheduled: Option<&Recovery>,
) -> Result<(), Failure> {
    if scheduled.is_some_and(|it| !it.joins && it.to == recovery.to) {
        return Err(Failure::failed(
            "--join: this node is the first survivor, whose next start creates that cluster. \
             Nothing was changed. Run --join only on the other survivors",
        ));
    }
    Ok(())
}

/// Refuses a join if this node has applied the version `committed`, and the first survivor's log
/// ends before it. Its higher term then comes from a start on a backup.
fn check_same_history(recovery: &Recovery, committed: u64) -> Result<(), Failure> {
    let first = MetadataEnd::of_first_survivor(&recovery.from, &recovery.to);
    match first.filter(|first| first.version < committed) {
        None => Ok(()),
        Some(first) => Err(Failure::failed(format!(
            "--join: this node has committed metadata up to version {committed}, which the first \
             survivor ({first}) lacks, so that one was restored from a backup. A join would delete \
             the topics that it does not know. Nothing was changed. Recover from this node \
             instead; then copy the other's directory, and start it with an empty one"
        ))),
    }
}

/// Returns the brokers of a cluster with separate controllers. The loss of controllers takes none
/// of their records, so they survive without being named. One that has lost its disk as well leaves
/// the ISRs when it registers.
fn separate_brokers(metadata: &Metadata) -> impl Iterator<Item = NodeId> {
    let is_separate = !metadata.roster().controllers.is_empty();
    metadata.brokers().filter(move |_| is_separate)
}

/// Says why a node whose metadata ends at `end` must not join, and what to do instead.
fn explain(refusal: JoinRefusal, end: MetadataEnd) -> String {
    match refusal {
        JoinRefusal::UnknownId => {
            "--join: no recovery of this node's cluster has that id; name the \
            one that 'cluster recover --execute' printed on the first survivor. If this node has \
            been recovered and started too, copy its directory, and start it with an empty one"
                .to_owned()
        }
        JoinRefusal::Newer(first) => format!(
            "--join: this node's metadata ({end}) is newer than the first survivor's ({first}). It \
             would delete the topics and replicas that the other does not know, and may have their \
             last copies. Nothing was changed. Recover from this node instead, with --survivor for \
             each of the others, and then run --join with the new id on those. If they have been \
             started since, copy this directory, and start the node with an empty one"
        ),
    }
}

/// Reads the node's copy of the cluster metadata without writing anything. Also returns its end,
/// and the version up to which it is known to be committed.
fn read_metadata(dir: &DataDir) -> Result<(Metadata, MetadataEnd, u64), Failure> {
    let shard = &dir.manifest.shards[0];
    let (mut journal, mut shadow) = open_journal(dir, shard, &mut Nothing)?;
    let unreadable = |error: &dyn std::fmt::Debug| unreadable(dir, shard, error);
    if journal.range(StreamId::QUORUM).is_none() {
        return Err(Failure::data_dir(format!(
            "{} was never part of a cluster: start it normally",
            dir.path.display()
        )));
    }
    let log = MetadataLog::open(&mut journal, &mut shadow).map_err(|it| unreadable(&it))?;
    let committed = log.metadata().version();
    let opened = QuorumLog::open(dir.manifest.node, log, &mut journal, &mut shadow, 0);
    let opened = opened.map_err(|it| unreadable(&it))?;
    let term = opened.as_ref().map_or(0, |quorum| quorum.end().term);
    let archive = match opened {
        Ok(quorum) => quorum.into_archive_at_boot(&mut BootJournal {
            journal: &mut journal,
            directory: Some(&mut shadow),
        }),
        Err(archive) => Ok(archive),
    };
    let archive = archive.map_err(|it| unreadable(&it))?;
    let metadata = archive.metadata().clone();
    let version = metadata.version();
    Ok((metadata, MetadataEnd { term, version }, committed))
}

impl RecoveryReport {
    /// Classifies each partition by its best replica on `node` and the other survivors.
    pub fn of(
        recovery: Recovery,
        metadata: &Metadata,
        end: MetadataEnd,
        node: NodeId,
        shards: &[ShardSurvey],
    ) -> Self {
        let survivors = &recovery.survivors;
        let (mut in_sync, mut older, mut lost) = (0, Vec::new(), Vec::new());
        for topic in metadata.topics() {
            for partition in topic.partitions() {
                let name = || format!("{}-{}", topic.name, partition.partition);
                let further = survivors.iter().map(|it| metadata.remains(*it, partition));
                match further.fold(metadata.remains(node, partition), Remains::min) {
                    Remains::All => in_sync += 1,
                    Remains::Older => older.push(name()),
                    Remains::Nothing => lost.push(name()),
                }
            }
        }
        let others = metadata.nodes().map(|(other, _)| other);
        Self {
            recovery,
            node,
            others: others.filter(|it| *it != node).map(|it| it.0).collect(),
            tiered: tiered_topics(metadata),
            has_separate_brokers: separate_brokers(metadata).next().is_some(),
            end,
            current_until: metadata.retention_clock().map(|at| at.0),
            in_sync,
            older,
            lost,
            unknown: shards.iter().map(|it| it.unknown).sum(),
            needs_acceptance: (shards.iter()).any(|it| it.lacked.is_some() && it.unknown > 0),
            has_newer_shards: shards.iter().any(|it| it.lacked.is_some()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_survivor_does_not_join_its_own_recovery() {
        let request = |to: &str, joins| Recovery {
            to: to.to_owned(),
            joins,
            ..Recovery::default()
        };
        let scheduled = [request("a", false), request("a", true), request("b", false)];

        let join = request("a", true);
        let may_join = scheduled.map(|it| check_not_first_survivor(&join, Some(&it)).is_ok());

        assert_eq!(may_join, [false, true, true]);
    }

    #[test]
    fn a_survivor_joins_none_whose_log_ends_before_its_committed_changes() {
        let (term, version) = (2_311, 24);
        let recovery = Recovery {
            from: "old".to_owned(),
            to: MetadataEnd { term, version }.recovered_id("old", 7),
            survivors: Vec::new(),
            joins: true,
        };

        let may_join = [24, 25].map(|committed| check_same_history(&recovery, committed).is_ok());

        assert_eq!(may_join, [true, false]);
    }
}
