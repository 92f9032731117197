//! `thalweg inspect`: shows the contents of a data directory and reports corruption.
//!
//! The journals go through normal recovery on an in-memory overlay, so truncations and repairs are
//! reported but nothing is written. A directory in use by a broker is rejected, because concurrent
//! writes would make the result inconsistent.

mod replicas;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use thalweg_base::{Position, ShardId};
use thalweg_cluster::{Metadata, MetadataLog};
use thalweg_journal::{
    Index, Journal, JournalError, SegmentCheck, SegmentFacts, StreamFacts, StreamId,
};
use thalweg_runtime::FileId;
use thalweg_server::data_dir::journals::{open_journal, unreadable};
use thalweg_shard::{Committed, ShardPlace, read_committed};

use self::replicas::{Replicas, Truncations};
use super::arguments::Output;
use super::table::Table;
use super::{Failure, paths};
use thalweg_server::data_dir::{self, DataDir};

pub use thalweg_server::data_dir::journals::Nothing;

/// Flags of `inspect`.
#[derive(Args, Clone, Debug)]
pub struct Inspect {
    /// A data directory, or all of a node separated by commas; its broker must be stopped.
    #[arg(value_name = "DIR", value_parser = paths::parser())]
    pub directory: PathBuf,
    /// Read every write group and verify its checksums.
    #[arg(long)]
    pub verify: bool,
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

/// One shard's journal.
struct ShardJournal {
    shard: ShardId,
    journal: Journal,
    truncations: Truncations,
    committed: Committed,
    checks: BTreeMap<u32, SegmentCheck>,
}

/// The display name of each stream: topic and partition.
type StreamNames = BTreeMap<StreamId, String>;

/// The cluster metadata needed to describe the journals' streams.
struct ClusterInfo {
    /// The cluster id from the metadata, which overrides one generated before the node joined.
    cluster: String,
    names: StreamNames,
    /// The replica sets, or `None` for a standalone node.
    replicas: Option<Replicas>,
}

/// Prints the report. Returns 1 if acknowledged data cannot be read.
pub fn run(options: &Inspect) -> Result<u8, Failure> {
    let dir = data_dir::hold(&options.directory)?;
    let mut metadata = Metadata::default();
    let mut opened = Vec::new();
    for shard in &dir.manifest.shards {
        opened.push(open(&dir, shard, options.verify, &mut metadata)?);
    }
    let mut names = StreamNames::from([
        (StreamId::METADATA, "(metadata)".to_owned()),
        (StreamId::QUORUM, "(quorum)".to_owned()),
        (StreamId::COMMITTED, "(committed)".to_owned()),
        (StreamId::STARTS, "(starts)".to_owned()),
        (StreamId::SWITCHES, "(switches)".to_owned()),
        (StreamId::SET_ASIDE_COUNT, "(set-aside count)".to_owned()),
        (StreamId::HISTORY, "(history)".to_owned()),
        (StreamId::MISSING_SEGMENTS, "(missing segments)".to_owned()),
    ]);
    for topic in metadata.topics() {
        for partition in topic.partitions() {
            names.insert(
                partition.stream,
                format!("{}-{}", topic.name, partition.partition),
            );
        }
    }
    let node = dir.manifest.node;
    metadata.localize(node);
    let committed = opened.iter_mut();
    let committed = committed.flat_map(|one| std::mem::take(&mut one.committed));
    let replicas = Replicas::of(&metadata, node, committed.collect());
    for one in &mut opened {
        let partitions = metadata.topics().flat_map(|topic| topic.partitions());
        let is_held = |partition| replicas.is_none() || metadata.holds(node, partition);
        let here =
            partitions.filter(|partition| partition.shard == one.shard && is_held(*partition));
        let mut streams = here.map(|partition| partition.stream);
        one.journal.reconcile(&mut streams, &mut Nothing);
    }
    let cluster = match metadata.cluster_id() {
        "" => dir.manifest.cluster_id.clone(),
        info => info.to_owned(),
    };
    let info = ClusterInfo {
        cluster,
        names,
        replicas,
    };
    match options.output {
        Output::Text => print_text(&dir, &opened, &info),
        Output::Json => println!("{}", to_json(&dir, &opened, &info)),
    }
    let damaged = opened.iter().any(|one| one.damage_count() > 0);
    Ok(u8::from(damaged))
}

fn open(
    dir: &DataDir,
    shard: &ShardPlace,
    verify: bool,
    metadata: &mut Metadata,
) -> Result<ShardJournal, Failure> {
    let broken = |error: JournalError| unreadable(dir, shard, &error);
    let mut cuts = Truncations::default();
    let (mut journal, mut shadow) = open_journal(dir, shard, &mut cuts)?;
    if shard.id == ShardId::ZERO {
        let log = MetadataLog::open(&mut journal, &mut shadow)
            .map_err(|error| unreadable(dir, shard, &format_args!("the metadata: {error:?}")))?;
        *metadata = log.metadata().clone();
    }
    // Corruption in this stream is reported together with all other corruption.
    let committed = read_committed(&mut journal, &mut shadow).unwrap_or_default();
    let mut checks = BTreeMap::new();
    if verify {
        for segment in journal.segments() {
            let check = journal
                .check_segment(&mut shadow, &segment)
                .map_err(broken)?;
            checks.insert(segment.number, check);
        }
    }
    Ok(ShardJournal {
        shard: shard.id,
        journal,
        truncations: cuts,
        committed,
        checks,
    })
}

impl ShardJournal {
    /// Counts the corrupt locations found by recovery, plus those found only by `--verify`.
    fn damage_count(&self) -> usize {
        let segments = self.journal.segments();
        let unnoticed = segments.iter().map(|segment| {
            let check = self.checks.get(&segment.number);
            let bad = check.map_or(&[][..], |check| &check.bad);
            let new = (0..bad.len()).filter(|number| !self.is_reported(segment.file, bad, *number));
            new.count()
        });
        self.journal.damage().len() + unnoticed.sum::<usize>()
    }

    /// Returns true if recovery already reported `bad[number]`. Recovery detects a lost write group
    /// at the following group, which lies before the next corrupt position.
    fn is_reported(&self, file: FileId, bad: &[Position], number: usize) -> bool {
        let (at, next) = (bad[number], bad.get(number + 1));
        self.journal.damage().iter().any(|damage| {
            let before_next = next.is_none_or(|next| damage.at < *next);
            damage.file == file && damage.at >= at && before_next
        })
    }

    fn segment_row(&self, segment: &SegmentFacts) -> Vec<String> {
        let state = match (segment.open, segment.indexed) {
            (true, _) => "open",
            (false, true) => "sealed",
            (false, false) => "sealed, without index",
        };
        let mut row = vec![
            segment.number.to_string(),
            segment.file.name(),
            segment.first.0.to_string(),
            segment.used.to_string(),
            segment.live.to_string(),
            state.to_owned(),
        ];
        if let Some(check) = self.checks.get(&segment.number) {
            row.push(check.groups.len().to_string());
            row.push(check.rows.to_string());
            row.push(match check.bad.as_slice() {
                [] => "none".to_owned(),
                bad => bad
                    .iter()
                    .map(|at| at.0.to_string())
                    .collect::<Vec<_>>()
                    .join(", "),
            });
        }
        row
    }

    fn print(&self, info: &ClusterInfo) {
        let names = &info.names;
        println!("\nshard {}", self.shard.0);
        let mut headings = vec!["segment", "file", "first group", "used", "live", "state"];
        if !self.checks.is_empty() {
            headings.extend(["groups", "rows", "bad at"]);
        }
        let mut table = Table::new(&headings);
        for segment in self.journal.segments() {
            table.row(self.segment_row(&segment));
        }
        println!("{table}");
        println!("{}", self.stream_table(info));
        if info.replicas.is_some() {
            self.truncations
                .lines(names)
                .for_each(|line| println!("{line}"));
        }
        for (stream, from, to) in self.journal.recovered_from_write_buffer() {
            let (name, first, last) = (name_of(names, *stream), from.0, to.0 - 1);
            println!("  {name} offsets {first} to {last} are only in the write buffer");
        }
        for damage in self.journal.damage() {
            let (first, last) = (damage.first.0, damage.last.0);
            let (file, at) = (damage.file.name(), damage.at.0);
            println!(
                "  DAMAGE: {}",
                if damage.gone {
                    format!("{file} is gone, with groups {first} to {last}")
                } else {
                    format!("groups {first} to {last} cannot be read, in {file} at {at}")
                }
            );
            for (stream, from, to) in &damage.streams {
                let name = name_of(names, *stream);
                println!("    {name} misses offsets {} to {}", from.0, to.0 - 1);
            }
        }
        for (stream, from, to) in self.checks.values().flat_map(|check| &check.spoilt) {
            let name = name_of(names, *stream);
            let last = to.0 - 1;
            println!(
                "  DAMAGE: {name} offsets {} to {last} do not match their checksums",
                from.0
            );
        }
    }

    fn stream_table(&self, info: &ClusterInfo) -> Table {
        let mut headings = vec!["stream", "partition", "first", "end", "bytes"];
        if info.replicas.is_some() {
            headings.extend(["set", "committed"]);
        }
        let mut table = Table::new(&headings);
        for stream in self.journal.streams() {
            let mut row = vec![
                stream.stream.0.to_string(),
                name_of(&info.names, stream.stream),
                stream.first.0.to_string(),
                stream.end.0.to_string(),
                stream.bytes.to_string(),
            ];
            if let Some(replicas) = &info.replicas {
                row.extend(replicas.cells(&stream));
            }
            table.row(row);
        }
        table
    }

    fn to_json(&self, info: &ClusterInfo) -> Value {
        let names = &info.names;
        let segments = self.journal.segments();
        let segments = segments
            .iter()
            .map(|segment| self.segment_json(segment, names));
        let streams = self.journal.streams();
        let streams = streams.iter().map(|stream| stream_json(stream, info));
        let damage = self.journal.damage().iter().map(|damage| {
            json!({
                "file": damage.file.0,
                "at": damage.at.0,
                "first_group": damage.first.0,
                "last_group": damage.last.0,
                "streams": ranges_json(&damage.streams, names),
                "gone": damage.gone,
            })
        });
        let mut json = json!({
            "shard": self.shard.0,
            "segments": segments.collect::<Vec<_>>(),
            "streams": streams.collect::<Vec<_>>(),
            "write_buffer": ranges_json(self.journal.recovered_from_write_buffer(), names),
            "damage": damage.collect::<Vec<_>>(),
        });
        if info.replicas.is_some() {
            json["cuts"] = json!(self.truncations.to_json(names));
        }
        json
    }

    fn segment_json(&self, segment: &SegmentFacts, names: &StreamNames) -> Value {
        let check = self.checks.get(&segment.number).map(|check| {
            json!({
                "groups": check.groups.len(),
                "rows": check.rows,
                "bytes": check.bytes.0,
                "bad": check.bad.iter().map(|at| at.0).collect::<Vec<_>>(),
                "spoilt": ranges_json(&check.spoilt, names),
            })
        });
        json!({
            "segment": segment.number,
            "file": segment.file.0,
            "first_group": segment.first.0,
            "used": segment.used.0,
            "live": segment.live.0,
            "indexed": segment.indexed,
            "open": segment.open,
            "verified": check,
        })
    }
}

/// Converts half-open offset ranges of partitions to JSON.
fn ranges_json(ranges: &[(StreamId, Index, Index)], names: &StreamNames) -> Vec<Value> {
    let ranges = ranges.iter().map(|(stream, from, to)| {
        json!({ "partition": name_of(names, *stream), "from": from.0, "until": to.0 })
    });
    ranges.collect()
}

fn stream_json(stream: &StreamFacts, info: &ClusterInfo) -> Value {
    let mut json = json!({
        "stream": stream.stream.0,
        "partition": name_of(&info.names, stream.stream),
        "first": stream.first.0,
        "end": stream.end.0,
        "bytes": stream.bytes.0,
    });
    if let Some(replicas) = &info.replicas {
        replicas.add_to(stream, &mut json);
    }
    json
}

/// Returns a stream's display name. An unknown stream belongs to a deleted topic, and is dropped at
/// the next startup.
fn name_of(names: &StreamNames, stream: StreamId) -> String {
    if let Some(copy) = thalweg_log::CopyId::of(stream) {
        return format!("{} (set aside)", name_of(names, copy.original));
    }
    names
        .get(&stream)
        .cloned()
        .unwrap_or_else(|| "(deleted)".to_owned())
}

fn print_text(dir: &DataDir, opened: &[ShardJournal], info: &ClusterInfo) {
    println!(
        "{}: cluster {}, node {}, {} shards",
        dir.path.display(),
        info.cluster,
        dir.manifest.node.0,
        opened.len()
    );
    if let Some(replicas) = &info.replicas {
        println!("{replicas}");
    }
    opened.iter().for_each(|one| one.print(info));
    let damages: usize = opened.iter().map(ShardJournal::damage_count).sum();
    match damages {
        0 => println!("\nNo damage found. Nothing was changed."),
        1 => println!("\n1 location cannot be read. Nothing was changed."),
        count => println!("\n{count} locations cannot be read. Nothing was changed."),
    }
}

fn to_json(dir: &DataDir, opened: &[ShardJournal], info: &ClusterInfo) -> Value {
    let mut json = json!({
        "cluster": info.cluster,
        "node": dir.manifest.node.0,
        "damages": opened.iter().map(ShardJournal::damage_count).sum::<usize>(),
        "shards": opened.iter().map(|one| one.to_json(info)).collect::<Vec<_>>(),
    });
    if let Some(replicas) = &info.replicas {
        json["replica_sets"] = json!(replicas.to_json());
    }
    json
}
