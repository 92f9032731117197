//! `thalweg inspect`: shows the contents of a data directory and reports corruption.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use thalweg_base::NodeId;
use thalweg_journal::{Index, SegmentFacts, StreamFacts, StreamId};
use thalweg_server::data_dir::{self, DataDir};
use thalweg_server::offline::inspection::{Inspection, ShardJournal, StreamNames};
use thalweg_server::offline::replicas::{HighWatermark, Replicas, Truncations};

use super::arguments::Output;
use super::table::Table;
use super::{Failure, paths};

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

/// Prints the report. Returns 1 if acknowledged data cannot be read.
pub fn run(options: &Inspect) -> Result<u8, Failure> {
    let dir = data_dir::hold(&options.directory)?;
    let node = Inspection::read(&dir, options.verify)?;
    match options.output {
        Output::Text => print_text(&dir, &node),
        Output::Json => println!("{}", to_json(&dir, &node)),
    }
    Ok(u8::from(node.damage_count() > 0))
}

fn segment_row(shard: &ShardJournal, segment: &SegmentFacts) -> Vec<String> {
    let is_due = shard.sort_due.contains(&segment.number);
    let state = match (segment.open, segment.indexed) {
        (true, _) => "open",
        (false, true) if segment.sorted && is_due => "sorted, due again",
        (false, true) if segment.sorted => "sorted",
        (false, true) if is_due => "sealed, due for sorting",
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
    if let Some(check) = shard.checks.get(&segment.number) {
        row.push(check.groups.len().to_string());
        row.push(check.rows.to_string());
        let bad = Vec::from_iter(check.bad.iter().map(|at| at.0.to_string()));
        row.push(match bad.is_empty() {
            true => "none".to_owned(),
            false => bad.join(", "),
        });
    }
    row
}

fn print_shard(shard: &ShardJournal, node: &Inspection) {
    let names = &node.names;
    println!("\nshard {}", shard.shard.0);
    let mut headings = vec!["segment", "file", "first group", "used", "live", "state"];
    if !shard.checks.is_empty() {
        headings.extend(["groups", "rows", "bad at"]);
    }
    let mut table = Table::new(&headings);
    for segment in shard.journal.segments() {
        table.row(segment_row(shard, &segment));
    }
    println!("{table}");
    println!("{}", stream_table(shard, node));
    if node.replicas.is_some() {
        truncation_lines(&shard.truncations, names).for_each(|line| println!("{line}"));
    }
    for (stream, from, to) in shard.journal.recovered_from_write_buffer() {
        let (name, first, last) = (name_of(names, *stream), from.0, to.0 - 1);
        println!("  {name} offsets {first} to {last} are only in the write buffer");
    }
    for damage in shard.journal.damage() {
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
    for (stream, from, to) in shard.checks.values().flat_map(|check| &check.spoilt) {
        let name = name_of(names, *stream);
        let last = to.0 - 1;
        println!(
            "  DAMAGE: {name} offsets {} to {last} do not match their checksums",
            from.0
        );
    }
}

fn stream_table(shard: &ShardJournal, node: &Inspection) -> Table {
    let mut headings = vec!["stream", "partition", "first", "end", "bytes"];
    if node.replicas.is_some() {
        headings.extend(["set", "committed"]);
    }
    let mut table = Table::new(&headings);
    for stream in shard.journal.streams() {
        let mut row = vec![
            stream.stream.0.to_string(),
            name_of(&node.names, stream.stream),
            stream.first.0.to_string(),
            stream.end.0.to_string(),
            stream.bytes.to_string(),
        ];
        if let Some(replicas) = &node.replicas {
            let set = replicas.set_of(stream.stream);
            row.push(set.map_or("-".to_owned(), |set| set.id.0.to_string()));
            row.push(match replicas.committed(&stream) {
                HighWatermark::Known(end) => end.0.to_string(),
                HighWatermark::AtLeast(end) => format!("at least {}", end.0),
            });
        }
        table.row(row);
    }
    table
}

fn shard_json(shard: &ShardJournal, node: &Inspection) -> Value {
    let names = &node.names;
    let segments = shard.journal.segments();
    let segments = segments
        .iter()
        .map(|segment| segment_json(shard, segment, names));
    let streams = shard.journal.streams();
    let streams = streams.iter().map(|stream| stream_json(stream, node));
    let damage = shard.journal.damage().iter().map(|damage| {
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
        "shard": shard.shard.0,
        "segments": segments.collect::<Vec<_>>(),
        "streams": streams.collect::<Vec<_>>(),
        "write_buffer": ranges_json(shard.journal.recovered_from_write_buffer(), names),
        "damage": damage.collect::<Vec<_>>(),
    });
    if node.replicas.is_some() {
        json["cuts"] = json!(truncations_json(&shard.truncations, names));
    }
    json
}

fn segment_json(shard: &ShardJournal, segment: &SegmentFacts, names: &StreamNames) -> Value {
    let check = shard.checks.get(&segment.number).map(|check| {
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
        "sorted": segment.sorted,
        "sort_due": shard.sort_due.contains(&segment.number),
        "verified": check,
    })
}

/// Converts half-open offset ranges of partitions to JSON.
fn ranges_json(ranges: &[(StreamId, Index, Index)], names: &StreamNames) -> Vec<Value> {
    let ranges = ranges.iter().map(|(stream, from, to)| {
        json!({ "partition": name_of(names, *stream), "from": from.0, "until": to.0 })
    });
    ranges.collect()
}

fn stream_json(stream: &StreamFacts, node: &Inspection) -> Value {
    let mut json = json!({
        "stream": stream.stream.0,
        "partition": name_of(&node.names, stream.stream),
        "first": stream.first.0,
        "end": stream.end.0,
        "bytes": stream.bytes.0,
    });
    if let Some(replicas) = &node.replicas {
        json["replica_set"] = json!(replicas.set_of(stream.stream).map(|set| set.id.0));
        let (end, min) = match replicas.committed(stream) {
            HighWatermark::Known(end) => (Some(end.0), end.0),
            HighWatermark::AtLeast(end) => (None, end.0),
        };
        json["committed_end"] = json!(end);
        json["committed_at_least"] = json!(min);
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

fn print_text(dir: &DataDir, node: &Inspection) {
    println!(
        "{}: cluster {}, node {}, {} shards",
        dir.path.display(),
        node.cluster,
        dir.manifest.node.0,
        node.shards.len()
    );
    if let Some(replicas) = &node.replicas {
        println!(
            "\nreplica sets, as this node last knew them; 'at least' means that more was written \
             since its last clean shutdown\n{}",
            set_table(replicas)
        );
    }
    node.shards.iter().for_each(|one| print_shard(one, node));
    match node.damage_count() {
        0 => println!("\nNo damage found. Nothing was changed."),
        1 => println!("\n1 location cannot be read. Nothing was changed."),
        count => println!("\n{count} locations cannot be read. Nothing was changed."),
    }
}

fn to_json(dir: &DataDir, node: &Inspection) -> Value {
    let mut json = json!({
        "cluster": node.cluster,
        "node": dir.manifest.node.0,
        "damages": node.damage_count(),
        "shards": node.shards.iter().map(|one| shard_json(one, node)).collect::<Vec<_>>(),
    });
    if let Some(replicas) = &node.replicas {
        json["replica_sets"] = json!(sets_json(replicas));
    }
    json
}

fn sets_json(replicas: &Replicas) -> Vec<Value> {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Vec<_>>();
    let sets = replicas.sets.values().map(|(set, partitions)| {
        json!({
            "id": set.id.0,
            "shard": set.shard_on(replicas.local).0,
            "nodes": numbers(&set.nodes),
            "leader": set.leader.map(|node| node.0),
            "epoch": set.epoch.0,
            "in_sync": numbers(&set.in_sync),
            "min_in_sync": set.kind.min_in_sync,
            "partitions": partitions,
        })
    });
    sets.collect()
}

fn set_table(replicas: &Replicas) -> Table {
    let numbers = |nodes: &[NodeId]| {
        let numbers: Vec<String> = nodes.iter().map(|node| node.0.to_string()).collect();
        numbers.join(" ")
    };
    let headings = [
        "set",
        "shard",
        "nodes",
        "leader",
        "epoch",
        "in sync",
        "partitions",
    ];
    let mut table = Table::new(&headings);
    for (set, partitions) in replicas.sets.values() {
        table.row(vec![
            set.id.0.to_string(),
            set.shard_on(replicas.local).0.to_string(),
            numbers(&set.nodes),
            set.leader.map_or("none".to_owned(), |it| it.0.to_string()),
            set.epoch.0.to_string(),
            numbers(&set.in_sync),
            partitions.to_string(),
        ]);
    }
    table
}

fn truncation_lines(all: &Truncations, names: &StreamNames) -> impl Iterator<Item = String> {
    all.0.iter().map(|(stream, end)| {
        let (name, from) = (name_of(names, *stream), end.0);
        format!("  CUT: {name} from offset {from} on, truncated to match a new leader's log")
    })
}

fn truncations_json(all: &Truncations, names: &StreamNames) -> Vec<Value> {
    let to_json =
        |&(stream, Index(end))| json!({ "partition": name_of(names, stream), "from": end });
    all.0.iter().map(to_json).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_log::test_world::{P, World, batch};

    #[test]
    fn a_truncation_is_reported_by_partition_and_offset() {
        let mut world = World::with(&[]);
        for value in 1..=4 {
            world.append(&batch(&[value])).expect("enough free space");
        }
        world.flush();
        world
            .journal
            .truncate(P, Index(3))
            .expect("enough free space");
        world.flush();
        let names = StreamNames::from([(P, "orders-0".to_owned())]);
        let mut truncations = Truncations::default();

        world.replay(&mut truncations);

        let expected = [json!({ "partition": "orders-0", "from": 3 })];
        assert_eq!(truncations_json(&truncations, &names), expected);
        let lines: Vec<String> = truncation_lines(&truncations, &names).collect();
        assert!(
            lines[0].contains("CUT: orders-0 from offset 3 on"),
            "{lines:?}"
        );
    }
}
