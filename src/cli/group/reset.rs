//! `thalweg group reset-offsets`: changes the offsets at which a group resumes.

use clap::Args;
use serde_json::json;

use super::description::offset_name;
use crate::arguments::{Broker, Output};
use crate::table::Table;
use crate::time::parse_time;
use crate::{Failure, print_line};
use thalweg_client::Connector;
use thalweg_client::admin::groups::{ALL_TOPICS, OffsetReset, Offsets, ResetTo};

/// Flags of `group reset-offsets`, named as in `kafka-consumer-groups.sh`.
#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("where").required(true).args(
    ["to_earliest", "to_latest", "to_offset", "to_datetime", "shift_by", "to_current"]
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
    /// Apply the reset; without this flag the new offsets are only shown.
    #[arg(long)]
    pub execute: bool,
    #[command(flatten)]
    pub broker: Broker,
}

impl Reset {
    pub(crate) fn run_as(&self, connector: &Connector) -> Result<(), Failure> {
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
        self.print(&done.targets, &done.current, offset_name(done.is_shared))
    }

    /// Prints the old and new offsets. `name` is the heading of the old offsets' column.
    fn print(&self, targets: &Offsets, current: &Offsets, name: &str) -> Result<(), Failure> {
        if self.broker.output == Output::Json {
            let rows = targets.iter().map(|((topic, partition), offset)| {
                let was = current.get(&(topic.clone(), *partition));
                json!({ "topic": topic, "partition": partition, "was": was, "offset": offset })
            });
            let rows: Vec<_> = rows.collect();
            return print_line(json!({ "executed": self.execute, "offsets": rows }));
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
            print_line("Nothing was changed; add --execute to apply the reset.")
        }
    }
}
