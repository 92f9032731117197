//! `thalweg cluster recover`: the data of one node becomes the beginning of the cluster again, as
//! most of the others have lost theirs. Further survivors join it with their records.
//!
//! This tells what the node has, and with `--execute` leaves an order in its data directory. The
//! next start carries it out, where it can be decided and written like any other change
//! (`cluster::recover`). An order without effect harms nothing.

use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;
use serde_json::json;

use super::arguments::Output;
use super::data_dir::{self, DataDir, random_id};
use super::inspect::Nothing;
use super::{Failure, paths, say};
use crate::base::{NodeId, Now};
use crate::cluster::{Metadata, MetadataLog, QuorumLog, Recovery, Remains};
use crate::journal::{Journal, StreamId};
use crate::runtime::BlockPool;
use crate::runtime::real::FileDirectory;
use crate::runtime::shadow::Shadow;

/// Partitions that are named to people; programs get all.
const NAMED_MAX: usize = 20;

/// Flags of `cluster recover`.
#[derive(Args, Clone, Debug)]
pub struct Recover {
    /// The data directory of the node that is left; its broker must be stopped.
    #[arg(long, value_name = "DIR", value_parser = paths::parser())]
    pub data_dir: PathBuf,
    /// Another node that still has its data, and will join with --join; may be given several times.
    #[arg(long, value_name = "NODE_ID", conflicts_with = "join")]
    pub survivor: Vec<u16>,
    /// For a further survivor: join the recovered cluster of this id, and keep the records.
    #[arg(long, value_name = "CLUSTER_ID", allow_hyphen_values = true)]
    pub join: Option<String>,
    /// Do it. What only other nodes had stays lost.
    #[arg(long)]
    pub execute: bool,
    /// For people, or for programs.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

/// Tells what the node has, and does what is asked.
pub fn run(options: &Recover) -> Result<u8, Failure> {
    let mut held = data_dir::hold(&options.data_dir)?;
    let known = read(&held)?;
    let order = order(options, &known)?;
    let left = Left::of(&known, held.manifest.node, &order.survivors);
    if options.execute {
        let mut manifest = held.manifest.clone();
        manifest.recovery = Some(order.clone());
        held.rewrite(manifest)?;
    }
    match options.output {
        Output::Text if order.joins => say(left.joining(options, &order.to))?,
        Output::Text => say(left.told(options, &order.to))?,
        Output::Json => say(left.to_json(options.execute.then_some(&order.to)))?,
    }
    Ok(0)
}

/// Checks the flags against the node's metadata, and returns the order for its next start.
fn order(options: &Recover, known: &Metadata) -> Result<Recovery, Failure> {
    let named = |typed: &u16| NodeId(*typed).or_by_broker_id(|it| known.member(it).is_some());
    let survivors: Vec<NodeId> = options.survivor.iter().map(named).collect();
    if let Some(unknown) = survivors.iter().find(|it| known.member(**it).is_none()) {
        let message = format!("--survivor: the cluster has no node {}", unknown.0);
        return Err(Failure::failed(message));
    }
    if options.join.as_deref() == Some(known.cluster_id()) {
        return Err(Failure::failed(
            "--join: this node belongs to that cluster already; name the new id that 'cluster \
             recover --execute' printed on the first survivor",
        ));
    }
    Ok(Recovery {
        from: known.cluster_id().to_owned(),
        to: options.join.clone().unwrap_or_else(random_id),
        survivors,
        joins: options.join.is_some(),
    })
}

/// All that the node knows of its cluster. Nothing is written.
fn read(held: &DataDir) -> Result<Metadata, Failure> {
    let place = &held.manifest.shards[0];
    let path = held.path.join(&place.directory);
    let unreadable = |error: &dyn std::fmt::Debug| {
        let path = path.display();
        Failure::data_dir(format!("{path} can not be read: {error:?}"))
    };
    let pool = BlockPool::default();
    let files = FileDirectory::open(&path, pool.clone(), true).map_err(|it| unreadable(&it))?;
    let mut shadow = Shadow::over(files, pool.clone());
    let settings = held.manifest.journal_of(place);
    let journal = Journal::open(settings, &mut shadow, pool, Now::default(), &mut Nothing);
    let mut journal = journal.map_err(|it| unreadable(&it))?;
    if journal.range(StreamId::QUORUM).is_none() {
        return Err(Failure::data_dir(format!(
            "{} was never one of several nodes: start it as it is",
            held.path.display()
        )));
    }
    let log = MetadataLog::open(&mut journal, &mut shadow).map_err(|it| unreadable(&it))?;
    let opened = QuorumLog::open(held.manifest.node, log, &mut journal, &mut shadow, 0);
    let archive = match opened.map_err(|it| unreadable(&it))? {
        Ok(quorum) => quorum.into_archive(&mut journal),
        Err(archive) => Ok(archive),
    };
    let archive = archive.map_err(|it| unreadable(&it))?;
    Ok(archive.metadata().clone())
}

/// What one node has of its cluster.
#[derive(Debug)]
struct Left {
    cluster: String,
    node: NodeId,
    others: Vec<u16>,
    /// The newest time that its metadata name, in milliseconds since 1970.
    known_until: Option<i64>,
    /// It was in sync, as far as it knows.
    whole: usize,
    /// Others went on without it.
    older: Vec<String>,
    /// They were on other nodes only.
    lost: Vec<String>,
}

impl Left {
    /// A partition counts by the best replica of `node` and the further `survivors`.
    fn of(known: &Metadata, node: NodeId, survivors: &[NodeId]) -> Self {
        let (mut whole, mut older, mut lost) = (0, Vec::new(), Vec::new());
        for topic in known.topics() {
            for place in topic.partitions() {
                let name = || format!("{}-{}", topic.name, place.partition);
                let further = survivors.iter().map(|it| known.remains(*it, place));
                match further.fold(known.remains(node, place), Remains::min) {
                    Remains::All => whole += 1,
                    Remains::Older => older.push(name()),
                    Remains::Nothing => lost.push(name()),
                }
            }
        }
        let others = known.nodes().map(|(other, _)| other);
        Self {
            cluster: known.cluster_id().to_owned(),
            node,
            others: others.filter(|it| *it != node).map(|it| it.0).collect(),
            known_until: known.retention_clock().map(|at| at.0),
            whole,
            older,
            lost,
        }
    }

    /// `new_id`: that of the recovered cluster; None for a dry run.
    fn to_json(&self, new_id: Option<&String>) -> serde_json::Value {
        json!({
            "cluster_id": self.cluster,
            "node": self.node.0,
            "other_nodes": self.others,
            "known_until_ms": self.known_until,
            "in_sync": self.whole,
            "older": self.older,
            "lost": self.lost,
            "executed": new_id.is_some(),
            "new_cluster_id": new_id,
        })
    }

    fn joining(&self, options: &Recover, new_id: &str) -> String {
        let (directory, node) = (options.data_dir.display(), self.node.0);
        let next = match options.execute {
            true => "Start it with --peers as before.",
            false => "Nothing was changed: add --execute to go on.",
        };
        format!(
            "{directory} has node {node} of cluster {}. It joins cluster {new_id} with its \
             records, and discards its metadata: topics that the first survivor does not know are \
             deleted.\n{next}",
            self.cluster
        )
    }

    fn told(&self, options: &Recover, new_id: &str) -> String {
        let directory = options.data_dir.display();
        let until = self.known_until.map(Timestamp::from_millisecond);
        let until = match until {
            Some(Ok(until)) => format!("until about {until:.0}"),
            _ => "for a while".to_owned(),
        };
        let mut text = format!(
            "{directory} has node {} of cluster {}, and knows the others {until}. As it knows:\n",
            self.node.0, self.cluster
        );
        let flags = options
            .survivor
            .iter()
            .map(|id| format!(" --survivor {id}"));
        let flags: String = flags.collect();
        let here = match flags.is_empty() {
            true => "here",
            false => "on the survivors",
        };
        text += &format!("  {} partitions were in sync {here}.\n", self.whole);
        text += &listed(
            &format!("were behind {here}, and lose their newest records"),
            &self.older,
        );
        text += &listed(
            "were on other nodes only: they are lost, and have no leader",
            &self.lost,
        );
        text += "Records, topics and settings that the others took without this node are lost, \
                 too.\n";
        text += &match options.execute {
            false => format!(
                "Nothing was changed. If most of the other nodes' disks are lost for good, go on \
                 with this one:\n  thalweg cluster recover --data-dir {directory}{flags} \
                 --execute"
            ),
            true => format!(
                "The next start of this node with --peers begins the cluster anew, under another \
                 id. Start the others with empty data directories: they get everything from it. A \
                 node that still has its data keeps its records after:\n  thalweg cluster recover \
                 --data-dir DIR --join {new_id} --execute"
            ),
        };
        text
    }
}

/// Nothing, if there are none.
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
