//! `thalweg cluster recover`: rebuilds a cluster from one node's data after a majority of nodes
//! have lost theirs. Other survivors can join it and keep their records.
//!
//! The command reports what the node has, and with `--execute` writes a recovery request to its
//! manifest. The next startup applies the request as a normal metadata change (`cluster::recover`).
//! A stale request is ignored.

use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;
use serde_json::json;

use super::accept_metadata::{self, accepting, survey};
use super::arguments::Output;
use super::{Failure, paths, print_line};
use thalweg_base::NodeId;
use thalweg_cluster::lineage::{JoinRefusal, MetadataEnd};
use thalweg_cluster::quorum_log::BootJournal;
use thalweg_cluster::{Metadata, MetadataLog, QuorumLog, Recovery, Remains};
use thalweg_journal::StreamId;
use thalweg_server::data_dir::journals::{Nothing, open_journal, unreadable};
use thalweg_server::data_dir::{self, DataDir};

/// Maximum number of partitions listed in text output. JSON lists all.
const NAMED_MAX: usize = 20;

/// Flags of `cluster recover`.
#[derive(Args, Clone, Debug)]
pub struct Recover {
    /// Data directories of the surviving node, separated by commas; its broker must be stopped.
    #[arg(long, value_name = "DIR", value_parser = paths::parser())]
    pub data_dir: PathBuf,
    /// Another node that still has its data and will rejoin with --join; may be repeated.
    #[arg(long, value_name = "NODE_ID", conflicts_with = "join")]
    pub survivor: Vec<u16>,
    /// On an additional survivor: join the recovered cluster with this id, keeping the records.
    #[arg(long, value_name = "CLUSTER_ID", allow_hyphen_values = true)]
    pub join: Option<String>,
    /// Instead of a recovery: let a node start whose shard 0 is older than its other shards.
    #[arg(long, conflicts_with_all = ["join", "survivor"])]
    pub accept_metadata: bool,
    /// Perform the recovery. Data that existed only on other nodes is permanently lost.
    #[arg(long)]
    pub execute: bool,
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

/// Reports what would be recovered and, with `--execute`, schedules the recovery.
pub fn run(options: &Recover) -> Result<u8, Failure> {
    if options.accept_metadata {
        return accept_metadata::run(options);
    }
    let mut dir = data_dir::hold(&options.data_dir)?;
    let (metadata, end, committed) = read_metadata(&dir)?;
    let recovery = plan_recovery(options, &metadata, end)?;
    check_same_history(&recovery, committed)?;
    let (node, mut shards) = (dir.manifest.node, survey(&dir, &metadata));
    let unknown = shards.iter().map(|it| it.unknown).sum();
    let report = RecoveryReport {
        needs_acceptance: (shards.iter()).any(|it| it.lacked.is_some() && it.unknown > 0),
        has_newer_shards: shards.iter().any(|it| it.lacked.is_some()),
        ..RecoveryReport::of((&metadata, end), node, &recovery.survivors, unknown)
    };
    if options.execute {
        // A recovery accepts the loss of changes, but not that of the records on this node.
        shards.retain(|it| it.unknown == 0);
        let mut manifest = accepting(&dir.manifest, &shards);
        manifest.recovery = Some(recovery.clone());
        dir.rewrite(manifest)?;
    }
    match options.output {
        Output::Text if recovery.joins => print_line(report.to_join_text(options, &recovery.to))?,
        Output::Text => print_line(report.to_text(options, &recovery.to))?,
        Output::Json => print_line(report.to_json(options.execute.then_some(&recovery.to)))?,
    }
    Ok(0)
}

/// Validates the flags against the node's metadata, and returns the recovery request.
fn plan_recovery(
    options: &Recover,
    metadata: &Metadata,
    end: MetadataEnd,
) -> Result<Recovery, Failure> {
    let named = |typed: &u16| NodeId(*typed).or_by_broker_id(|it| metadata.member(it).is_some());
    let mut survivors: Vec<NodeId> = options.survivor.iter().map(named).collect();
    if let Some(unknown) = survivors.iter().find(|it| metadata.member(**it).is_none()) {
        let message = format!("--survivor: the cluster has no node {}", unknown.0);
        return Err(Failure::failed(message));
    }
    if options.join.is_none() {
        let brokers = separate_brokers(metadata);
        survivors.extend(Vec::from_iter(brokers.filter(|it| !survivors.contains(it))));
    }
    if options.join.as_deref() == Some(metadata.cluster_id()) {
        return Err(Failure::failed(
            "--join: this node belongs to that cluster already; name the new id that 'cluster \
             recover --execute' printed on the first survivor",
        ));
    }
    let from = metadata.cluster_id();
    if let Some(id) = &options.join {
        let checked = end.check_join(from, id);
        checked.map_err(|refusal| Failure::failed(explain(refusal, end)))?;
    }
    let new_id = || end.recovered_id(from, uuid::Uuid::new_v4().as_u64_pair().1);
    Ok(Recovery {
        from: from.to_owned(),
        to: options.join.clone().unwrap_or_else(new_id),
        survivors,
        joins: options.join.is_some(),
    })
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
    let version = archive.metadata().version();
    Ok((
        archive.metadata().clone(),
        MetadataEnd { term, version },
        committed,
    ))
}

/// A summary of the data that the surviving nodes hold.
#[derive(Debug)]
struct RecoveryReport {
    cluster: String,
    node: NodeId,
    others: Vec<u16>,
    has_separate_brokers: bool,
    end: MetadataEnd,
    /// The latest timestamp in the node's metadata, in milliseconds since the Unix epoch.
    known_until: Option<i64>,
    /// The number of partitions with a survivor in the ISR, according to the node's metadata.
    in_sync: usize,
    /// Partitions whose surviving replicas had dropped out of the ISR.
    older: Vec<String>,
    /// Partitions without a surviving replica.
    lost: Vec<String>,
    /// The number of partitions with records on this node that its metadata does not know.
    unknown: usize,
    /// Whether a shard with such records refuses to start without `--accept-metadata`.
    needs_acceptance: bool,
    /// Whether a shard has applied changes that the metadata lacks.
    has_newer_shards: bool,
}

impl RecoveryReport {
    /// Classifies each partition by its best replica on `node` and the other `survivors`.
    fn of(
        (metadata, end): (&Metadata, MetadataEnd),
        node: NodeId,
        survivors: &[NodeId],
        unknown: usize,
    ) -> Self {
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
            cluster: metadata.cluster_id().to_owned(),
            node,
            others: others.filter(|it| *it != node).map(|it| it.0).collect(),
            has_separate_brokers: separate_brokers(metadata).next().is_some(),
            end,
            known_until: metadata.retention_clock().map(|at| at.0),
            in_sync,
            older,
            lost,
            unknown,
            needs_acceptance: false,
            has_newer_shards: false,
        }
    }

    /// Returns the report as JSON. `new_id` is the recovered cluster's id, or `None` in a dry run.
    fn to_json(&self, new_id: Option<&String>) -> serde_json::Value {
        json!({
            "cluster_id": self.cluster,
            "node": self.node.0,
            "other_nodes": self.others,
            "metadata_term": self.end.term,
            "metadata_version": self.end.version,
            "known_until_ms": self.known_until,
            "in_sync": self.in_sync,
            "older": self.older,
            "lost": self.lost,
            "unknown_to_metadata": self.unknown,
            "executed": new_id.is_some(),
            "new_cluster_id": new_id,
        })
    }

    fn to_join_text(&self, options: &Recover, new_id: &str) -> String {
        let (directory, node) = (options.data_dir.display(), self.node.0);
        let next = if options.execute {
            "Start it as before."
        } else {
            "Nothing was changed: add --execute to proceed."
        };
        format!(
            "{directory} has node {node} of cluster {}. It joins cluster {new_id} with its \
             records, and discards its metadata, which is not newer than the first survivor's.\n\
             {next}{}",
            self.cluster,
            self.unknown_warning(", unless the first survivor's does")
        )
    }

    fn to_text(&self, options: &Recover, new_id: &str) -> String {
        let directory = options.data_dir.display();
        let until = self.known_until.map(Timestamp::from_millisecond);
        let until = match until {
            Some(Ok(until)) => format!("until about {until:.0}"),
            _ => "until an unknown time".to_owned(),
        };
        let mut text = format!(
            "{directory} has node {} of cluster {}, with metadata ({}) that is current {until}. \
             According to it:\n",
            self.node.0, self.cluster, self.end
        );
        let flags = options
            .survivor
            .iter()
            .map(|id| format!(" --survivor {id}"));
        let flags: String = flags.collect();
        let here = if flags.is_empty() && !self.has_separate_brokers {
            "here"
        } else {
            "on the survivors"
        };
        text += &format!("  {} partitions were in sync {here}.\n", self.in_sync);
        text += &listed(
            &format!("were behind {here}, and lose their newest records"),
            &self.older,
        );
        text += &listed(
            "were on other nodes only: they are lost, and have no leader",
            &self.lost,
        );
        text += "Records, topics and settings that the other nodes accepted without this node are \
             lost, too. Retention and compaction pause for an hour, or until this node restarts, \
             so that you can check their configs.\n";
        let others = if self.has_separate_brokers {
            "Do not empty the brokers' data directories: they have the only records."
        } else {
            "Start the others with empty data directories: they replicate everything from it."
        };
        text += &if options.execute {
            format!(
                "The next start of this node with --peers rebuilds the cluster with a new id. \
                 {others} A node that still has its data keeps its records after this, which comes \
                 before any start:\n  thalweg cluster recover --data-dir DIR --join {new_id} \
                 --execute"
            )
        } else {
            format!(
                "Nothing was changed. If most of the other nodes' disks are permanently lost, \
                 recover from this node:\n  thalweg cluster recover --data-dir {directory}{flags} \
                 --execute"
            )
        };
        text + &self.unknown_warning("")
    }

    /// Returns the report's last line, or an empty string if the metadata is as new as the shards.
    fn unknown_warning(&self, exception: &str) -> String {
        let acceptance = match self.needs_acceptance {
            true => {
                " The node refuses to delete them, and stops, until you run this command \
                     again with only --data-dir, --accept-metadata and --execute."
            }
            false => "",
        };
        match self.unknown {
            0 if self.has_newer_shards => "\nWARNING: the directory of shard 0 is older than the \
                others, and so are its partitions and the configs of topics. Retention and \
                compaction pause for an hour, or until this node restarts: check those configs."
                .to_owned(),
            0 => String::new(),
            count => format!(
                "\nWARNING: the recovery also deletes the records of {count} partitions on this \
                 node, which its metadata does not know{exception}. The directory of shard 0 may \
                 be older than the others: copy the data directory first.{acceptance}"
            ),
        }
    }
}

/// Formats a line that lists `names`, or returns an empty string if there are none.
fn listed(what: &str, names: &[String]) -> String {
    if names.is_empty() {
        return String::new();
    }
    let more = match names.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(", and {more} more (--output json names them)"),
    };
    let named = names[..names.len().min(NAMED_MAX)].join(", ");
    format!("  {} partitions {what}: {named}{more}.\n", names.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::ShardId;
    use thalweg_cluster::Command;
    use thalweg_cluster::roles::{Role, RoleRequest};
    use thalweg_cluster::roster::RosterCommand;

    /// Recovers from node 1 of three, which has this role. Returns the survivors and the report.
    fn recover_from(role: Role, unknown: usize) -> (Vec<NodeId>, String) {
        let mut metadata = Metadata::default();
        let request = RoleRequest {
            role,
            ..RoleRequest::default()
        };
        let _ = metadata.apply(&Command::Roster(NodeId(1), RosterCommand::SetRole(request)));
        for node in (1..=3).map(NodeId) {
            let shards = vec![ShardId::ZERO];
            let registered = metadata.apply(&Command::RegisterNode { node, shards });
            registered.expect("it is new");
        }
        let options = Recover {
            data_dir: "n1".into(),
            survivor: Vec::new(),
            join: None,
            accept_metadata: false,
            execute: true,
            output: Output::Text,
        };
        let end = MetadataEnd {
            term: 1,
            version: metadata.version(),
        };
        let recovery = plan_recovery(&options, &metadata, end).expect("it is valid");
        let report = RecoveryReport::of((&metadata, end), NodeId(1), &recovery.survivors, unknown);
        (recovery.survivors, report.to_text(&options, &recovery.to))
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

    #[test]
    fn the_report_warns_only_if_the_metadata_lacks_partitions() {
        let [complete, lacking] = [0, 2].map(|unknown| recover_from(Role::Combined, unknown).1);

        assert!(!complete.contains("WARNING"));
        assert!(lacking.contains("\nWARNING: the recovery also deletes the records of 2 "));
    }

    #[test]
    fn separate_brokers_survive_without_being_named_and_keep_their_directories() {
        let [combined, separate] = [Role::Combined, Role::Controller].map(|it| recover_from(it, 0));

        assert_eq!(
            (combined.0, separate.0),
            (vec![], vec![NodeId(2), NodeId(3)])
        );
        assert!(combined.1.contains("Start the others with empty"));
        assert!(separate.1.contains("Do not empty the brokers'"));
    }
}
