//! `thalweg group reset-offsets`: where a group will go on reading.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;

use super::offsets::{self, EARLIEST, Identity, LATEST, PartitionOf};
use super::shares;
use super::shown::offset_name;
use crate::cli::arguments::{Broker, Output};
use crate::cli::client::check;
use crate::cli::coordinator::Coordinator;
use crate::cli::table::Table;
use crate::cli::time::parse_time;
use crate::cli::{Failure, say};

/// Flags of `group reset-offsets`, by the names that Kafka's own tool has.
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
    /// The topic, or some partitions of it: orders:0,1.
    #[arg(long, value_name = "TOPIC[:PARTITION,...]")]
    #[arg(default_value = ALL_TOPICS, hide_default_value = true)]
    pub topic: String,
    /// To the oldest record that is kept.
    #[arg(long)]
    pub to_earliest: bool,
    /// To the end: only what comes from now on is read.
    #[arg(long)]
    pub to_latest: bool,
    /// To this offset, or to the nearest that there is.
    #[arg(long, value_name = "N")]
    pub to_offset: Option<i64>,
    /// To the first record of that time or later: 2026-11-22T18:30:00Z, 2026-11-22 (UTC, if no zone
    /// is given), milliseconds since 1970, or -5m for five minutes ago.
    #[arg(long, value_name = "TIME", value_parser = parse_time, allow_hyphen_values = true)]
    pub to_datetime: Option<i64>,
    /// By N records forward, or back if N is negative; the group must have offsets there.
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub shift_by: Option<i64>,
    /// To where the group is: commits that again. Where it has no offset, to the end.
    #[arg(long)]
    pub to_current: bool,
    /// Do it; without this flag it is only shown.
    #[arg(long)]
    pub execute: bool,
    #[command(flatten)]
    pub broker: Broker,
}

/// Stands for every topic of the group. No topic can have this name.
const ALL_TOPICS: &str = "*";

type Offsets = BTreeMap<PartitionOf, i64>;

impl Reset {
    pub fn run(&self) -> Result<(), Failure> {
        let named = (self.topic != ALL_TOPICS).then(|| parse_partitions(&self.topic));
        let named = named.transpose()?;
        let mut coordinator = Coordinator::connect(&self.broker.bootstrap_server, &self.group)?;
        let is_shared = shares::described(&mut coordinator, &self.group)?.is_some();
        let current = match is_shared {
            true => {
                let standings = shares::standings(&mut coordinator)?.into_iter();
                let starts = standings.filter_map(|(at, standing)| Some((at, standing.offset?)));
                starts.collect()
            }
            false => offsets::committed(&mut coordinator)?,
        };
        let mut aim = Offsets::new();
        for (topic, only) in self.scope(named, &current)? {
            aim.extend(self.aim_in(topic, &only, &current)?);
        }
        if self.execute && !aim.is_empty() {
            let what = format!("group {} (it must have no members)", self.group);
            if is_shared {
                shares::begin_at(&mut coordinator, &aim, &what)?;
            } else {
                let code = offsets::commit(&mut coordinator, &Identity::nobody(), &aim)?;
                check(code, None, &what)?;
            }
        }
        self.print(&aim, &current, offset_name(is_shared))
    }

    /// The named partitions, or else those in which the group has offsets.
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
            let group = &self.group;
            let words = format!("group {group} has no offsets; name a topic with --topic");
            return Err(Failure::failed(words));
        }
        Ok(scope)
    }

    /// The new offsets in these partitions of a topic; none: in all.
    fn aim_in(&self, topic: &str, only: &[i32], current: &Offsets) -> Result<Offsets, Failure> {
        let server = &self.broker.bootstrap_server;
        let mut earliest = offsets::at(server, topic, EARLIEST)?;
        let latest = offsets::at(server, topic, LATEST)?;
        let is_there = |number: &&i32| earliest.contains_key(&(topic.to_owned(), **number));
        if let Some(absent) = only.iter().find(|number| !is_there(number)) {
            return Err(Failure::failed(format!(
                "there is no partition {topic}:{absent}; `thalweg topic describe` shows those \
                 there are"
            )));
        }
        earliest.retain(|(_, number), _| only.is_empty() || only.contains(number));
        self.aim(topic, &earliest, &latest, current)
    }

    fn aim(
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
        let aims = earliest.iter().filter_map(|(at, first)| {
            let end = *latest.get(at)?;
            let aim = if self.to_earliest {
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
            Some((at.clone(), aim.clamp(*first, end.max(*first))))
        });
        Ok(aims.collect())
    }

    /// There is nothing to shift from where the group has committed nothing; Kafka's tool refuses
    /// that, too.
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

    /// `name`: what an offset of such a group is called.
    fn print(&self, aim: &Offsets, current: &Offsets, name: &str) -> Result<(), Failure> {
        if self.broker.output == Output::Json {
            let rows = aim.iter().map(|((topic, partition), offset)| {
                let was = current.get(&(topic.clone(), *partition));
                json!({ "topic": topic, "partition": partition, "was": was, "offset": offset })
            });
            let rows: Vec<_> = rows.collect();
            return say(json!({ "executed": self.execute, "offsets": rows }));
        }
        let mut table = Table::new(&["topic", "partition", name, "new"]);
        for ((topic, partition), offset) in aim {
            let was = current.get(&(topic.clone(), *partition));
            table.row(vec![
                topic.clone(),
                partition.to_string(),
                was.map_or_else(|| "-".to_owned(), i64::to_string),
                offset.to_string(),
            ]);
        }
        say(table)?;
        match self.execute {
            true => Ok(()),
            false => say("Nothing was changed; --execute does it."),
        }
    }
}

/// The topic, and which of its partitions; none: all. A topic's own name has no colon.
fn parse_partitions(flag: &str) -> Result<(&str, Vec<i32>), Failure> {
    let Some((topic, numbers)) = flag.split_once(':') else {
        return Ok((flag, Vec::new()));
    };
    let numbers = numbers.split(',').map(|number| {
        let number = number.trim();
        number.parse().map_err(|_| {
            Failure::usage(format!(
                "--topic '{flag}': '{number}' is no partition; write it like orders:0,1"
            ))
        })
    });
    Ok((topic, numbers.collect::<Result<_, _>>()?))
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

    /// Where group g, which has committed 5 in partition 0 only, would be in a topic of two
    /// partitions that hold 2 to 9.
    fn aim(flags: &[&str]) -> Result<Vec<i64>, Failure> {
        let words = [&["reset-offsets", "g", "--topic", "t"], flags].concat();
        let reset = Flags::parse_from(words).reset;
        let all = |offset| Offsets::from([0, 1].map(|number| (("t".to_owned(), number), offset)));
        let current = Offsets::from([(("t".to_owned(), 0), 5)]);
        let aim = reset.aim("t", &all(2), &all(9), &current)?;
        Ok(aim.into_values().collect())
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
    fn without_a_committed_offset_nothing_is_shifted_and_the_current_place_is_the_end() {
        let refused = aim(&["--shift-by", "-1"]).expect_err("partition 1 has none");

        let words = "no current committed offset in t partition 1;";
        assert!(refused.message.contains(words), "{refused:?}");
        assert_eq!(aim(&["--to-current"]), Ok(vec![5, 9]));
    }
}
