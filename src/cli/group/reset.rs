//! `thalweg group reset-offsets`: changes the offsets at which a group resumes.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Deserialize;
use serde_json::json;

use super::description::offset_name;
use crate::arguments::{Broker, Output};
use crate::table::Table;
use crate::time::parse_time;
use crate::{Failure, print_line};
use thalweg_base::{ByteCount, Quoted};
use thalweg_client::Connector;
use thalweg_client::admin::groups::{ALL_TOPICS, OffsetReset, Outdated, ResetOffsets, ResetTo};

/// The limit of `--from-file`, which is enough for about a million partitions.
const PREVIEW_BYTES_MAX: ByteCount = ByteCount::mib(128);

/// Flags of `group reset-offsets`, named as in `kafka-consumer-groups.sh`.
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("where").required(true).args(
    ["to_earliest", "to_latest", "to_offset", "to_datetime", "shift_by", "to_current", "from_file"]
), arg = clap::Arg::new("all_topics")
    .long("all-topics")
    .action(clap::ArgAction::SetTrue)
    .conflicts_with("topic")
    .help("Every partition in which the group has an offset. This is the default")
)]
pub struct Reset {
    pub group: String,
    /// The topic, optionally with a list of partitions: orders:0,1.
    #[arg(long, value_name = "TOPIC[:PARTITION,...]")]
    #[arg(default_value = ALL_TOPICS, hide_default_value = true)]
    pub topic: String,
    /// Reset to the earliest offset.
    #[arg(long)]
    pub to_earliest: bool,
    /// Reset to the latest offset, so that only new records are read.
    #[arg(long)]
    pub to_latest: bool,
    /// Reset to this offset, or to the nearest valid one.
    #[arg(long, value_name = "N")]
    pub to_offset: Option<i64>,
    /// Reset to the first record at or after this time: 2026-11-22T18:30:00Z, 2026-11-22 (UTC if no
    /// zone is given), milliseconds since 1970, or -5m for five minutes ago.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    pub to_datetime: Option<i64>,
    /// Shift the committed offsets by N, which may be negative; each partition must have one.
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub shift_by: Option<i64>,
    /// Recommit the current offsets; partitions without one are reset to the latest offset.
    #[arg(long)]
    pub to_current: bool,
    /// Commit exactly the offsets of a dry run that was saved with --output json, unless the
    /// group's offsets have changed since.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "topic",
        requires = "execute"
    )]
    pub from_file: Option<PathBuf>,
    /// Apply the reset; without this flag the new offsets are only shown.
    #[arg(long)]
    pub execute: bool,
    #[command(flatten)]
    pub broker: Broker,
}

/// What a dry run prints as JSON.
#[derive(Deserialize)]
struct SavedPreview {
    group: String,
    offsets: Vec<SavedOffset>,
}

#[derive(Deserialize)]
struct SavedOffset {
    topic: String,
    partition: i32,
    was: Option<i64>,
    offset: i64,
}

impl Reset {
    pub(crate) fn run_as(&self, connector: &Connector) -> Result<(), Failure> {
        if let Some(path) = &self.from_file {
            let admin = self.broker.admin(connector);
            let done = admin.commit_previewed(&self.group, read_preview(path, &self.group)?)?;
            return self.print(&done.map_err(|Outdated(why)| {
                Failure::failed(format!("nothing was changed: {why}; repeat the dry run"))
            })?);
        }
        let to = match (self.to_offset, self.shift_by, self.to_datetime) {
            _ if self.to_earliest => ResetTo::Earliest,
            _ if self.to_latest => ResetTo::Latest,
            (Some(offset), ..) => ResetTo::Offset(offset),
            (_, Some(by), _) => ResetTo::Shift(by),
            _ if self.to_current => ResetTo::Current,
            (.., Some(time)) => ResetTo::Timestamp(time),
            _ => return Err(Failure::usage("no flag says where to reset the offsets to")),
        };
        let done = self.broker.admin(connector).reset_offsets(&OffsetReset {
            group: &self.group,
            topic: &self.topic,
            topic_option: "--topic",
            to,
            execute: self.execute,
        })?;
        self.print(&done)
    }

    /// Prints the old and new offsets.
    fn print(&self, done: &ResetOffsets) -> Result<(), Failure> {
        let (targets, current, name) = (&done.targets, &done.current, offset_name(done.is_shared));
        if self.broker.output == Output::Json {
            let rows = targets.iter().map(|((topic, partition), offset)| {
                let was = current.get(&(topic.clone(), *partition));
                json!({ "topic": topic, "partition": partition, "was": was, "offset": offset })
            });
            let rows: Vec<_> = rows.collect();
            let (group, executed) = (&self.group, self.execute);
            return print_line(json!({ "group": group, "executed": executed, "offsets": rows }));
        }
        let mut table = Table::new(&["topic", "partition", name, "new"]);
        for ((topic, partition), offset) in targets {
            let was = current.get(&(topic.clone(), *partition));
            table.row(vec![
                topic.clone(),
                partition.to_string(),
                was.map_or_else(|| "-".to_owned(), i64::to_string),
                offset.to_string(),
            ]);
        }
        print_line(table)?;
        if self.execute {
            Ok(())
        } else {
            print_line(
                "Nothing was changed; add --execute to compute the offsets again and commit them.\n\
                 To commit what you have seen, save it with --output json, and use --from-file.",
            )
        }
    }
}

/// Reads what a dry run for `group` has printed as JSON.
fn read_preview(path: &Path, group: &str) -> Result<ResetOffsets, Failure> {
    let text = thalweg_files::read_text(path, PREVIEW_BYTES_MAX).map_err(|it| it.cause.to_string());
    let preview = text.and_then(|text| parse_preview(&text, group));
    preview.map_err(|why| Failure::usage(format!("--from-file {}: {why}", path.display())))
}

fn parse_preview(text: &str, group: &str) -> Result<ResetOffsets, String> {
    let saved: SavedPreview = serde_json::from_str(text)
        .map_err(|error| format!("{error}; save a dry run with --output json"))?;
    if saved.group != group {
        let (theirs, ours) = (Quoted(&saved.group), Quoted(group));
        return Err(format!(
            "it is a dry run for the group {theirs}, not {ours}"
        ));
    }
    let mut preview = ResetOffsets::default();
    for row in saved.offsets {
        preview.add((row.topic, row.partition), row.was, row.offset);
    }
    Ok(preview)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAVED: &str = r#"{"group": "g", "executed": false,
        "offsets": [{"topic": "t", "partition": 0, "was": null, "offset": 7}]}"#;

    fn read(bytes: &[u8]) -> Result<Vec<i64>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let preview = read_preview(file.path(), "g").map_err(|it| it.message)?;
        Ok(preview.targets.into_values().collect())
    }

    #[test]
    fn a_dry_run_is_read_however_the_shell_has_saved_it() {
        let marked = format!("\u{feff}{SAVED}\r\n");
        let utf_16 = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));

        for bytes in [SAVED.as_bytes(), marked.as_bytes(), &utf_16] {
            assert_eq!(read(bytes), Ok(vec![7]));
        }
    }

    #[test]
    fn a_refusal_names_the_cause_and_the_line() {
        for (old, new, cause) in [
            ("7}", "7,}", "trailing comma at line 2"),
            ("\"offset\"", "\"new\"", "missing field `offset` at line 2"),
            ("\"g\"", "\"h\"", "for the group 'h', not 'g'"),
        ] {
            let refusal = read(SAVED.replace(old, new).as_bytes()).unwrap_err();

            assert!(refusal.contains(cause), "{refusal}");
        }
    }
}
