//! `thalweg group reset-offsets`: changes the offsets at which a group resumes.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::description::offset_name;
use super::offsets::{self, EARLIEST, LATEST, PartitionOf};
use super::shares;
use crate::arguments::{Broker, Output};
use crate::client::check;
use crate::console::caller;
use crate::coordinator::Coordinator;
use crate::table::Table;
use crate::time::parse_time;
use crate::{Failure, print_line};
use thalweg_client::member::GroupMember;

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

/// The `--topic` value for all of the group's topics. It is not a legal topic name.
pub(crate) const ALL_TOPICS: &str = "*";

type Offsets = BTreeMap<PartitionOf, i64>;

/// A group's offsets before and after a reset.
pub(crate) struct ResetOffsets {
    pub current: Offsets,
    pub targets: Offsets,
    is_shared: bool,
}

impl Reset {
    pub fn run(&self) -> Result<(), Failure> {
        let done = self.perform()?;
        self.print(&done.targets, &done.current, offset_name(done.is_shared))
    }

    /// Computes the new offsets, and with `execute` commits them.
    pub(crate) fn perform(&self) -> Result<ResetOffsets, Failure> {
        let named = (self.topic != ALL_TOPICS).then(|| parse_partitions(&self.topic));
        let named = named.transpose()?;
        let mut coordinator = Coordinator::connect(&self.broker.bootstrap_server, &self.group)?;
        let is_shared = shares::described(&mut coordinator, &self.group)?.is_some();
        let current = if is_shared {
            let positions = shares::positions(&mut coordinator)?.into_iter();
            let starts = positions.filter_map(|(at, position)| Some((at, position.offset?)));
            starts.collect()
        } else {
            offsets::committed(&mut coordinator)?
        };
        let mut targets = Offsets::new();
        for (topic, only) in self.scope(named, &current)? {
            targets.extend(self.targets_in(topic, &only, &current)?);
        }
        if self.execute && !targets.is_empty() {
            let what = format!("group {} (it must have no members)", self.group);
            if is_shared {
                shares::alter_offsets(&mut coordinator, &targets, &what)?;
            } else {
                let code = offsets::commit(&mut coordinator, &GroupMember::nobody(), &targets)?;
                check(code, None, &what)?;
            }
        }
        Ok(ResetOffsets {
            current,
            targets,
            is_shared,
        })
    }

    /// Returns the named partitions, or else those in which the group has offsets.
    fn scope<'a>(
        &self,
        named: Option<(&'a str, Vec<i32>)>,
        current: &'a Offsets,
    ) -> Result<BTreeMap<&'a str, Vec<i32>>, Failure> {
        let mut scope = BTreeMap::from_iter(named);
        if scope.is_empty() {
            for (topic, number) in current.keys() {
                scope.entry(topic).or_default().push(*number);
            }
        }
        if scope.is_empty() {
            let (group, option) = (&self.group, topic_option());
            let group = crate::escape::name(group);
            let message = format!("group {group} has no offsets; name a topic with {option}");
            return Err(Failure::failed(message));
        }
        Ok(scope)
    }

    /// Returns the target offsets for the partitions `only` of a topic, or for all if it is empty.
    fn targets_in(&self, topic: &str, only: &[i32], current: &Offsets) -> Result<Offsets, Failure> {
        let server = &self.broker.bootstrap_server;
        let mut earliest = offsets::at(server, topic, EARLIEST)?;
        let latest = offsets::at(server, topic, LATEST)?;
        let exists = |number: &&i32| earliest.contains_key(&(topic.to_owned(), **number));
        if let Some(absent) = only.iter().find(|number| !exists(number)) {
            return Err(Failure::failed(format!(
                "there is no partition {topic}:{absent}; `thalweg topic describe` shows the \
                 existing partitions"
            )));
        }
        earliest.retain(|(_, number), _| only.is_empty() || only.contains(number));
        self.targets(topic, &earliest, &latest, current)
    }

    fn targets(
        &self,
        topic: &str,
        earliest: &Offsets,
        latest: &Offsets,
        current: &Offsets,
    ) -> Result<Offsets, Failure> {
        if self.shift_by.is_some() {
            self.check_committed(topic, earliest, current)?;
        }
        let by_time = match self.to_datetime {
            Some(time) => offsets::at(&self.broker.bootstrap_server, topic, time)?,
            None => BTreeMap::new(),
        };
        let targets = earliest.iter().filter_map(|(at, first)| {
            let end = *latest.get(at)?;
            let target = if self.to_earliest {
                *first
            } else if self.to_latest {
                end
            } else if let Some(offset) = self.to_offset {
                offset
            } else if let Some(by) = self.shift_by {
                current.get(at)?.saturating_add(by)
            } else if self.to_current {
                current.get(at).copied().unwrap_or(end)
            } else {
                *by_time.get(at)?
            };
            Some((at.clone(), target.clamp(*first, end.max(*first))))
        });
        Ok(targets.collect())
    }

    /// Rejects `--shift-by` for partitions without a committed offset, as Kafka's tool does.
    fn check_committed(
        &self,
        topic: &str,
        wanted: &Offsets,
        current: &Offsets,
    ) -> Result<(), Failure> {
        let absent = wanted.keys().filter(|at| !current.contains_key(*at));
        let absent: Vec<String> = absent.map(|(_, number)| number.to_string()).collect();
        if absent.is_empty() {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "--shift-by: group {} has no current committed offset in {topic} partition {}; \
             'thalweg group describe {}' shows where it has one, and --to-earliest, --to-latest \
             and --to-offset need none",
            self.group,
            absent.join(", "),
            self.group
        )))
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

/// Parses `TOPIC[:PARTITION,...]`; an empty list means all. Topic names cannot contain a colon.
fn parse_partitions(flag: &str) -> Result<(&str, Vec<i32>), Failure> {
    let Some((topic, numbers)) = flag.split_once(':') else {
        return Ok((flag, Vec::new()));
    };
    let numbers = numbers.split(',').map(|number| {
        let number = number.trim();
        number.parse().map_err(|_| {
            Failure::usage(format!(
                "{} '{flag}': '{number}' is not a partition number; write it like orders:0,1",
                topic_option()
            ))
        })
    });
    Ok((topic, numbers.collect::<Result<_, _>>()?))
}

/// Returns how the user names the topic: on the command line, or in the console's API.
fn topic_option() -> &'static str {
    caller::current().map_or("--topic", |_| "the field topic")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        reset: Reset,
    }

    /// Returns the target offsets in two partitions that span offsets 2 to 9, for a group that has
    /// committed 5 in partition 0 only.
    fn targets(flags: &[&str]) -> Result<Vec<i64>, Failure> {
        let args = [&["reset-offsets", "g", "--topic", "t"], flags].concat();
        let reset = Flags::parse_from(args).reset;
        let all = |offset| Offsets::from([0, 1].map(|number| (("t".to_owned(), number), offset)));
        let current = Offsets::from([(("t".to_owned(), 0), 5)]);
        let targets = reset.targets("t", &all(2), &all(9), &current)?;
        Ok(targets.into_values().collect())
    }

    #[test]
    fn some_partitions_of_a_topic_are_named_as_for_kafkas_tool() {
        assert_eq!(parse_partitions("orders"), Ok(("orders", vec![])));
        assert_eq!(parse_partitions("orders:0"), Ok(("orders", vec![0])));
        assert_eq!(
            parse_partitions("orders:0, 12"),
            Ok(("orders", vec![0, 12]))
        );
        for wrong in ["orders:", "orders:0,", "orders:a"] {
            let refusal = parse_partitions(wrong).expect_err(wrong);
            assert!(refusal.message.contains("orders:0,1"), "{refusal:?}");
        }
    }

    #[test]
    fn without_a_committed_offset_shift_by_fails_and_to_current_uses_the_end() {
        let refused = targets(&["--shift-by", "-1"]).expect_err("partition 1 has none");

        let expected = "no current committed offset in t partition 1;";
        assert!(refused.message.contains(expected), "{refused:?}");
        assert_eq!(targets(&["--to-current"]), Ok(vec![5, 9]));
    }
}
