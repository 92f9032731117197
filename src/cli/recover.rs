//! `thalweg cluster recover`: rebuilds a cluster from one node's data after a majority of nodes
//! have lost theirs. Other survivors can join it and keep their records.

use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;
use serde_json::json;
use thalweg_client::nonblocking::tasks::some_of;
use thalweg_server::data_dir::{self, DataDir, disks, journals};
use thalweg_server::offline::accept_metadata::accept;
use thalweg_server::offline::recovery::{self, RecoveryReport, tiered_topics};

use super::arguments::Output;
use super::{Failure, paths, print_line};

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
    /// Instead of a recovery: declare that the directories were restored from a backup.
    #[arg(long, conflicts_with_all = ["join", "survivor", "accept_metadata"])]
    pub restored: bool,
    /// With --restored: let the node write to the bucket of tiered storage, because no other
    /// cluster uses it any more.
    #[arg(long, requires = "restored")]
    pub write_bucket: bool,
    /// Instead of a recovery: create the shards of a replaced disk again, without their records.
    #[arg(long, conflicts_with_all = ["join", "survivor", "accept_metadata", "restored"])]
    pub replaced_disk: bool,
    /// Perform the recovery. Data that existed only on other nodes is permanently lost.
    #[arg(long)]
    pub execute: bool,
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

/// Reports what would be recovered and, with `--execute`, schedules the recovery.
pub fn run(options: &Recover) -> Result<u8, Failure> {
    let mut dir = data_dir::hold(&options.data_dir)?;
    if options.accept_metadata {
        return accept_metadata(options, &mut dir);
    }
    if options.restored {
        return declare_restore(options, &mut dir);
    }
    if options.replaced_disk {
        return replace_disk(options, &mut dir);
    }
    let (survivors, join) = (&options.survivor, options.join.as_deref());
    let report = recovery::recover(&mut dir, survivors, join, options.execute)?;
    match options.output {
        Output::Text if join.is_some() => print_line(to_join_text(&report, options))?,
        Output::Text => print_line(to_text(&report, options))?,
        Output::Json => print_line(to_json(&report, options.execute))?,
    }
    Ok(0)
}

/// With `--execute`, makes the coordinators replace each producer id of the backup once, and keeps
/// the node from writing to the bucket, which its original may still use.
fn declare_restore(options: &Recover, dir: &mut DataDir) -> Result<u8, Failure> {
    let log = journals::open_metadata(dir)?;
    let (next_id, tiered) = (
        log.metadata().next_producer_id(),
        tiered_topics(log.metadata()),
    );
    let uses_bucket = !tiered.is_empty() || log.metadata().tiers().identity.is_some();
    let is_read_only = uses_bucket && !options.write_bucket;
    drop(log);
    if options.execute {
        let mut manifest = dir.manifest.clone();
        manifest.restored_below = Some(next_id);
        manifest.is_bucket_read_only = is_read_only;
        dir.rewrite(manifest)?;
    }
    let text = "The next producer of each transactional id gets a new producer id, which fences \
                the earlier ones. In a cluster, run this on every node before any starts.";
    let bucket = match is_read_only {
        true => {
            "\nThe node only reads the bucket of tiered storage, because the original may still \
             use it. If that is gone for good, repeat this command with --write-bucket."
        }
        false => "",
    };
    let json = json!({
        "replaces_producer_ids_below": next_id,
        "tiered": tiered,
        "bucket_read_only": is_read_only,
    });
    let text = format!("{text}{bucket}{}", tiered_advice(&tiered));
    print_outcome(options, &with_next_step(options, &text), json)
}

/// Returns the lines on what a loss of local records means for the `tiered` topics, if any.
pub(super) fn tiered_advice(tiered: &[String]) -> String {
    if tiered.is_empty() {
        return String::new();
    }
    format!(
        "\nThese topics are tiered: {}. Their objects stay in the bucket, unless you delete the \
         topic. A partition that loses records which the bucket has does not serve those, and \
         stops moving. Save them with 'thalweg tier restore TOPIC --to NAME', and then run \
         'thalweg tier abandon TOPIC --conflicting'.",
        some_of(tiered)
    )
}

/// Names the missing shards and, with `--execute`, creates them again.
fn replace_disk(options: &Recover, dir: &mut DataDir) -> Result<u8, Failure> {
    let shards = disks::replace_missing(dir, false)?;
    let log = journals::open_metadata(dir)?;
    let lost = disks::unreplicated(log.metadata(), dir.manifest.node, &shards);
    let mut tiered = tiered_topics(log.metadata());
    tiered.retain(|topic| {
        (lost.iter()).any(|it| it.rsplit_once('-').is_some_and(|it| it.0 == topic))
    });
    let json = json!({ "shards": shards, "lost": lost, "tiered": tiered });
    if shards.is_empty() {
        return print_outcome(options, "No shard is missing.", json);
    }
    if options.execute {
        disks::replace_missing(dir, true)?;
    }
    let refill = if log.metadata().nodes().len() > 1 {
        ", and copy their replicas from the other nodes"
    } else {
        ""
    };
    let advice = if lost.iter().any(|it| it.starts_with("__transaction_state-")) {
        "\nAfter the start, restart the transactional producers, and abort each transaction that \
         `thalweg transaction list` shows as Hanging."
    } else {
        ""
    };
    let text = format!(
        "The shards {shards:?} start empty{refill}.\n{}The old disk cannot be put back.{advice}{}",
        listed("have no other replica, and lose all their records", &lost),
        tiered_advice(&tiered)
    );
    print_outcome(options, &with_next_step(options, &text), json)
}

fn with_next_step(options: &Recover, text: &str) -> String {
    if options.execute {
        return text.to_owned();
    }
    format!("{text}\nNothing was changed: add --execute to proceed.")
}

fn print_outcome(
    options: &Recover,
    text: &str,
    mut json: serde_json::Value,
) -> Result<u8, Failure> {
    json["executed"] = options.execute.into();
    match options.output {
        Output::Text => print_line(text)?,
        Output::Json => print_line(json)?,
    }
    Ok(0)
}

/// Reports what a start with this metadata would lose and, with `--execute`, allows that start.
fn accept_metadata(options: &Recover, dir: &mut DataDir) -> Result<u8, Failure> {
    let shards = accept(dir, options.execute)?;
    let unknown: usize = shards.iter().map(|it| it.unknown).sum();
    let shards = Vec::from_iter(shards.iter().map(|it| it.shard.0));
    let mut tiered = tiered_topics(journals::open_metadata(dir)?.metadata());
    tiered.retain(|_| !shards.is_empty());
    let text = acceptance_text(&shards, unknown, options.execute) + &tiered_advice(&tiered);
    let json = json!({ "shards": shards, "unknown_to_metadata": unknown, "tiered": tiered });
    print_outcome(options, &text, json)
}

fn acceptance_text(shards: &[u16], unknown: usize, is_executed: bool) -> String {
    if shards.is_empty() {
        return "The metadata has all changes that the shards have applied. Nothing was changed."
            .to_owned();
    }
    let next = match is_executed {
        true => "The next start does so.",
        false => "Nothing was changed: copy the data directory, and add --execute to proceed.",
    };
    format!(
        "The metadata lacks changes that the shards {shards:?} have applied. A start with it:\n  \
         deletes the records of {unknown} partitions that it does not know;\n  \
         has shard 0's partitions as they were in its backup, and uses later offsets again;\n  \
         may serve the records of a lost topic as those of one that was created on a backup;\n  \
         applies its own topic configs. Retention and compaction pause for an hour, so that you \
         can correct them.\n{next}"
    )
}

fn to_json(report: &RecoveryReport, is_executed: bool) -> serde_json::Value {
    json!({
        "cluster_id": report.recovery.from,
        "node": report.node.0,
        "other_nodes": report.others,
        "metadata_term": report.end.term,
        "metadata_version": report.end.version,
        "known_until_ms": report.current_until,
        "in_sync": report.in_sync,
        "older": report.older,
        "lost": report.lost,
        "tiered": report.tiered,
        "unknown_to_metadata": report.unknown,
        "executed": is_executed,
        "new_cluster_id": is_executed.then_some(&report.recovery.to),
    })
}

fn to_join_text(report: &RecoveryReport, options: &Recover) -> String {
    let new_id = &report.recovery.to;
    let (directory, node) = (options.data_dir.display(), report.node.0);
    let next = if options.execute {
        "Start it as before."
    } else {
        "Nothing was changed: add --execute to proceed."
    };
    format!(
        "{directory} has node {node} of cluster {}. It joins cluster {new_id} with its \
         records, and discards its metadata, which is not newer than the first survivor's.\n\
         {next}{}",
        report.recovery.from,
        unknown_warning(report, ", unless the first survivor's does")
    )
}

fn to_text(report: &RecoveryReport, options: &Recover) -> String {
    let new_id = &report.recovery.to;
    let directory = options.data_dir.display();
    let until = report.current_until.map(Timestamp::from_millisecond);
    let until = match until {
        Some(Ok(until)) => format!("until about {until:.0}"),
        _ => "until an unknown time".to_owned(),
    };
    let mut text = format!(
        "{directory} has node {} of cluster {}, with metadata ({}) that is current {until}. \
         According to it:\n",
        report.node.0, report.recovery.from, report.end
    );
    let flag = |id| format!(" --survivor {id}");
    let flags: String = options.survivor.iter().map(flag).collect();
    let here = if flags.is_empty() && !report.has_separate_brokers {
        "here"
    } else {
        "on the survivors"
    };
    text += &format!("  {} partitions were in sync {here}.\n", report.in_sync);
    text += &listed(
        &format!("were behind {here}, and lose their newest records"),
        &report.older,
    );
    text += &listed(
        "were on other nodes only: they are lost, and have no leader",
        &report.lost,
    );
    text += "Records, topics and settings that the other nodes accepted without this node are \
         lost, too. Retention and compaction pause for an hour, \
         so that you can check their configs.\n";
    let others = if report.has_separate_brokers {
        "Do not empty the brokers' data directories: they have the only records."
    } else {
        "Start the others with empty data directories: they replicate everything from it."
    };
    text += &if options.execute {
        format!(
            "The next start of this node with --peers rebuilds the cluster with a new id. \
             {others} Another node that still has its data keeps its records after this, which \
             comes before any start:\n  thalweg cluster recover --data-dir DIR --join {new_id} \
             --execute"
        )
    } else {
        format!(
            "Nothing was changed. If most of the other nodes' disks are permanently lost, \
             recover from this node:\n  thalweg cluster recover --data-dir {directory}{flags} \
             --execute"
        )
    };
    text + &tiered_advice(&report.tiered) + &unknown_warning(report, "")
}

/// Returns the report's last line, or an empty string if the metadata is as new as the shards.
fn unknown_warning(report: &RecoveryReport, exception: &str) -> String {
    let acceptance = match report.needs_acceptance {
        true => {
            " The node refuses to delete them, and stops, until you run this command \
                 again with only --data-dir, --accept-metadata and --execute."
        }
        false => "",
    };
    match report.unknown {
        0 if report.has_newer_shards => "\nWARNING: the directory of shard 0 is older than the \
            others, and so are its partitions and the configs of topics. Retention and \
            compaction pause for an hour: check those configs."
            .to_owned(),
        0 => String::new(),
        count => format!(
            "\nWARNING: the recovery also deletes the records of {count} partitions on this \
             node, which its metadata does not know{exception}. The directory of shard 0 may \
             be older than the others: copy the data directory first.{acceptance}"
        ),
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
    use thalweg_base::{NodeId, ShardId};
    use thalweg_cluster::lineage::MetadataEnd;
    use thalweg_cluster::roles::{Role, RoleRequest};
    use thalweg_cluster::roster::RosterCommand;
    use thalweg_cluster::{Command, Metadata};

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
            restored: false,
            write_bucket: false,
            replaced_disk: false,
            execute: true,
            output: Output::Text,
        };
        let end = MetadataEnd {
            term: 1,
            version: metadata.version(),
        };
        let recovery = recovery::plan(&[], None, &metadata, end).expect("it is valid");
        let mut report = RecoveryReport::of(recovery, &metadata, end, NodeId(1), &[]);
        report.unknown = unknown;
        let text = to_text(&report, &options);
        (report.recovery.survivors, text)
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
