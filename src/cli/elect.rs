//! `thalweg cluster elect`: an unclean election for partitions that have no leader.
//!
//! Without `--execute` it only shows which replica would lead each partition, from which offset on
//! records would be lost, and which running replicas have more.
//! The election itself is Kafka's ElectLeaders of type UNCLEAN.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use serde_json::{Value, json};

use super::arguments::{Broker, Output};
use super::client::{Client, NEWEST, check, shown, text};
use super::node_numbers::NodeNumbers;
use super::table::Table;
use super::topic::{ADMIN_TIMEOUT, call_controller};
use super::{Failure, print_line};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::{LOG_END_OFFSET, UNCLEAN_CANDIDATE};
use thalweg_wire::messages::describe_log_dirs_request::DescribableLogDirTopic;
use thalweg_wire::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use thalweg_wire::messages::describe_topic_partitions_response as described;
use thalweg_wire::messages::elect_leaders_request::TopicPartitions;
use thalweg_wire::messages::{
    BrokerId, DescribeLogDirsRequest, DescribeTopicPartitionsRequest, ElectLeadersRequest,
    TopicName,
};

/// `election_type` of ElectLeaders.
const UNCLEAN: i8 = 1;
/// Partitions per DescribeTopicPartitions response, Kafka's default limit.
const PAGE_PARTITIONS: i32 = 2_000;

/// Flags of `cluster elect`.
#[derive(Args, Clone, Debug)]
pub struct Elect {
    /// Only partitions of this topic [default: all topics].
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// Only this partition of the topic.
    #[arg(long, value_name = "N", requires = "topic")]
    pub partition: Option<i32>,
    /// Run the election. Records that exist only on other replicas are permanently lost.
    #[arg(long)]
    pub execute: bool,
    #[command(flatten)]
    pub broker: Broker,
}

/// A partition without a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Offline {
    topic: String,
    partition: i32,
    /// The broker that would become leader, or `None` if that is not known yet or none runs.
    candidate: Option<i32>,
    /// The log end offset of each running replica, or `None` if it is unknown.
    log_ends: BTreeMap<i32, Option<i64>>,
    /// The brokers in the ISR or ELR, which have all acknowledged records.
    eligible: Vec<i32>,
    /// The election result, or `None` before the election.
    outcome: Option<Result<(), String>>,
}

/// Shows the partitions without a leader, and elects if asked to. Returns 1 if a partition stays
/// without a leader after `--execute`.
pub fn run(options: &Elect) -> Result<u8, Failure> {
    let mut client = Client::connect(&options.broker.bootstrap_server)?;
    let mut offline = find_offline(&mut client, options)?;
    let running = BTreeSet::from_iter(offline.iter().flat_map(|it| it.log_ends.keys()).copied());
    for broker in running {
        // The log ends of a broker that does not answer are shown as unknown.
        let _ = read_log_ends(&mut client, broker, &mut offline);
    }
    if options.execute && !offline.is_empty() {
        elect(&options.broker, &mut offline)?;
    }
    match options.broker.output {
        Output::Text => print_line(report(&offline, options.execute, client.node_numbers()))?,
        Output::Json => print_line(json!({
            "executed": options.execute,
            "partitions": offline.iter().map(Offline::to_json).collect::<Vec<_>>(),
        }))?,
    }
    let has_failed = |it: &Offline| matches!(it.outcome, Some(Err(_)));
    Ok(u8::from(offline.iter().any(has_failed)))
}

fn find_offline(client: &mut Client, options: &Elect) -> Result<Vec<Offline>, Failure> {
    let topics = options.topic.iter();
    let topics = topics.map(|name| TopicRequest::default().with_name(TopicName(text(name))));
    let mut request = DescribeTopicPartitionsRequest::default()
        .with_topics(topics.collect())
        .with_response_partition_limit(PAGE_PARTITIONS);
    let (mut offline, mut exists) = (Vec::new(), false);
    loop {
        let (_, reply) = client.call(&request)?;
        for topic in &reply.topics {
            let name = topic.name.as_ref().map_or("", |name| name.as_str());
            check(topic.error_code, None, &shown(name))?;
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let is_wanted = options.partition.is_none_or(|wanted| wanted == index);
                exists |= is_wanted;
                if is_wanted && partition.leader_id.0 < 0 {
                    offline.push(Offline::of(name, partition));
                }
            }
        }
        let Some(next) = reply.next_cursor else { break };
        let cursor = Cursor::default().with_topic_name(next.topic_name);
        request.cursor = Some(cursor.with_partition_index(next.partition_index));
    }
    match (&options.topic, options.partition) {
        (Some(topic), Some(index)) if !exists => Err(Failure::failed(format!(
            "{} has no partition {index}",
            shown(topic)
        ))),
        _ => Ok(offline),
    }
}

/// Fetches from `broker` the log end offsets of its replicas.
fn read_log_ends(client: &mut Client, broker: i32, offline: &mut [Offline]) -> Result<(), Failure> {
    let topics = by_topic(
        offline
            .iter()
            .filter(|it| it.log_ends.contains_key(&broker)),
    );
    let topics = topics.map(|(name, partitions)| {
        DescribableLogDirTopic::default()
            .with_topic(name)
            .with_partitions(partitions)
    });
    let request = DescribeLogDirsRequest::default().with_topics(Some(topics.collect()));
    let (_, reply) = client.connect_other(|_| broker)?.call(&request)?;
    let mut ends = BTreeMap::new();
    for topic in reply.results.iter().flat_map(|directory| &directory.topics) {
        for partition in &topic.partitions {
            let tag = partition.unknown_tagged_fields.get(&LOG_END_OFFSET);
            if let Some(end) = tag.and_then(|bytes| bytes.first_chunk()) {
                let key = (topic.name.to_string(), partition.partition_index);
                ends.insert(key, i64::from_be_bytes(*end));
            }
        }
    }
    for one in offline {
        if let Some(end) = one.log_ends.get_mut(&broker) {
            *end = ends.remove(&(one.topic.clone(), one.partition));
        }
    }
    Ok(())
}

fn elect(broker: &Broker, offline: &mut [Offline]) -> Result<(), Failure> {
    let topics = by_topic(offline.iter()).map(|(name, partitions)| {
        TopicPartitions::default()
            .with_topic(name)
            .with_partitions(partitions)
    });
    let request = ElectLeadersRequest::default()
        .with_election_type(UNCLEAN)
        .with_topic_partitions(Some(topics.collect()))
        .with_timeout_ms(ADMIN_TIMEOUT.as_millis() as i32);
    let reply = call_controller(broker, &request, NEWEST, |reply| Some(reply.error_code))?;
    check(reply.error_code, None, "the election")?;
    let mut outcomes = BTreeMap::new();
    for topic in &reply.replica_election_results {
        for result in &topic.partition_result {
            let outcome = match ErrorCode::from_i16(result.error_code) {
                Some(ErrorCode::None | ErrorCode::ElectionNotNeeded) => Ok(()),
                code => {
                    let name = code.map_or("an unknown error", ErrorCode::name);
                    Err(result.error_message.as_deref().unwrap_or(name).to_owned())
                }
            };
            outcomes.insert((topic.topic.to_string(), result.partition_id), outcome);
        }
    }
    for one in offline {
        let outcome = outcomes.remove(&(one.topic.clone(), one.partition));
        one.outcome = outcome.or_else(|| Some(Err("the broker gave no result".to_owned())));
    }
    Ok(())
}

fn by_topic<'a>(
    partitions: impl Iterator<Item = &'a Offline>,
) -> impl Iterator<Item = (TopicName, Vec<i32>)> {
    let mut topics = BTreeMap::<&str, Vec<i32>>::new();
    for one in partitions {
        topics.entry(&one.topic).or_default().push(one.partition);
    }
    let named = |(name, partitions)| (TopicName(text(name)), partitions);
    topics.into_iter().map(named)
}

fn report(offline: &[Offline], is_executed: bool, numbers: NodeNumbers) -> String {
    if offline.is_empty() {
        return "No election is needed: the partitions have leaders.".to_owned();
    }
    let mut table = Table::new(&["partition", "new leader", "complete on", "effect"]);
    for one in offline {
        table.row(vec![
            format!("{}-{}", one.topic, one.partition),
            one.candidate
                .map_or("none".to_owned(), |id| numbers.of(id).to_string()),
            if one.eligible.is_empty() {
                "no known node".to_owned()
            } else {
                numbers.join(one.eligible.iter().copied(), ", ")
            },
            one.effect() + &one.other_replicas(numbers),
        ]);
    }
    let next = if is_executed {
        "Other replicas truncate their logs to those of the new leaders when they return."
    } else {
        "Nothing was changed. A node under 'complete on' brings its partitions back without a \
             loss. If none will return, run this again with --execute."
    };
    let has_longer = offline.iter().any(|it| it.longer().next().is_some());
    let advice = match has_longer && !is_executed {
        true => {
            "\nA running replica with a higher offset would truncate its log. To elect it instead, \
             stop the node under 'new leader' until the election is over."
        }
        false => "",
    };
    format!("{table}\n{next}{advice}")
}

impl Offline {
    fn of(topic: &str, partition: &described::DescribeTopicPartitionsResponsePartition) -> Self {
        let tag = partition.unknown_tagged_fields.get(&UNCLEAN_CANDIDATE);
        let candidate = tag.and_then(|bytes| bytes.first_chunk());
        let eligible = partition.eligible_leader_replicas.iter().flatten();
        let eligible = partition.isr_nodes.iter().chain(eligible);
        let running = partition.replica_nodes.iter();
        let running = running.filter(|id| !partition.offline_replicas.contains(id));
        Self {
            topic: topic.to_owned(),
            partition: partition.partition_index,
            candidate: candidate.copied().map(i32::from_be_bytes),
            eligible: eligible.map(|id: &BrokerId| id.0).collect(),
            log_ends: running.map(|id| (id.0, None)).collect(),
            outcome: None,
        }
    }

    /// True if the candidate may lack acknowledged records. While the replicas compare their logs
    /// any running one may become the candidate.
    fn may_lose_records(&self) -> bool {
        let is_incomplete = |broker: &i32| !self.eligible.contains(broker);
        match &self.candidate {
            Some(candidate) => is_incomplete(candidate),
            None => self.log_ends.keys().any(is_incomplete),
        }
    }

    /// Returns the candidate's log end offset.
    fn log_end(&self) -> Option<i64> {
        *self.log_ends.get(&self.candidate?)?
    }

    /// Returns the running replicas whose logs end at a higher offset than the candidate's.
    fn longer(&self) -> impl Iterator<Item = (i32, i64)> {
        let is_longer = |end: &i64| self.log_end().is_some_and(|elected| *end > elected);
        let ends = self.log_ends.iter();
        ends.filter_map(move |(broker, end)| Some((*broker, end.filter(is_longer)?)))
    }

    /// Returns the other running replicas that cannot be compared with the candidate.
    fn unknown(&self) -> impl Iterator<Item = i32> {
        let others =
            (self.log_ends.iter()).filter(|it| self.candidate.is_some_and(|id| id != *it.0));
        let unknown = others.filter(|(_, end)| end.is_none() || self.log_end().is_none());
        unknown.map(|(broker, _)| *broker)
    }

    /// Names the running replicas that have more than the candidate, or may have.
    fn other_replicas(&self, numbers: NodeNumbers) -> String {
        let longer = self.longer().map(|(broker, end)| {
            format!(
                "; node {} is running and ends at offset {end}",
                numbers.of(broker)
            )
        });
        let unknown = (self.unknown())
            .map(|broker| format!("; node {} is running and may have more", numbers.of(broker)));
        longer.chain(unknown).collect()
    }

    fn effect(&self) -> String {
        match (&self.outcome, self.candidate, self.log_end()) {
            (Some(Err(why)), ..) => format!("not elected: {why}"),
            (Some(Ok(())), None, _) => "elected; the loss is unknown".to_owned(),
            (None, None, _) if self.log_ends.is_empty() => "no replica can lead now".to_owned(),
            (None, None, _) => "unknown: no running replica is chosen yet".to_owned(),
            _ if !self.may_lose_records() => "loses no acknowledged record".to_owned(),
            (.., Some(end)) => format!("loses any records from offset {end} on"),
            (.., None) => "loses the records that the new leader lacks".to_owned(),
        }
    }

    fn to_json(&self) -> Value {
        json!({
            "topic": self.topic,
            "partition": self.partition,
            "new_leader": self.candidate,
            "log_end_offset": self.log_end(),
            "longer_on": self.longer().map(|(broker, _)| broker).collect::<Vec<_>>(),
            "unknown_on": self.unknown().collect::<Vec<_>>(),
            "complete_on": self.eligible,
            "may_lose_records": self.may_lose_records(),
            "elected": self.outcome.as_ref().map(Result::is_ok),
            "error": self.outcome.as_ref().and_then(|outcome| outcome.as_ref().err()),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_names_the_new_leader_and_the_first_lost_offset() {
        let offline = |partition, candidate, eligible: &[i32]| Offline {
            topic: "t".to_owned(),
            partition,
            candidate,
            log_ends: Option::into_iter(candidate)
                .map(|it| (it, Some(12)))
                .collect(),
            eligible: eligible.to_vec(),
            outcome: None,
        };
        let all = [
            offline(0, Some(1000), &[2000]),
            offline(1, Some(1000), &[1000, 2000]),
            offline(2, None, &[]),
        ];

        let text = report(&all, false, NodeNumbers::OfThalweg);

        let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
        assert!(
            lines[1].ends_with("any records from offset 12 on"),
            "{text}"
        );
        assert!(lines[2].contains(" 1, 2 "), "{text}");
        assert!(lines[2].ends_with("no acknowledged record"), "{text}");
        assert!(lines[3].ends_with("no replica can lead now"), "{text}");
        assert!(text.contains("Nothing was changed"), "{text}");
    }

    #[test]
    fn a_dry_run_names_the_running_replicas_that_have_more_or_are_unknown() {
        let offline = |candidate, ends: [Option<i64>; 3]| Offline {
            candidate,
            log_ends: [1000, 2000, 3000].into_iter().zip(ends).collect(),
            ..Offline::default()
        };
        let all = [
            offline(Some(1000), [Some(5), Some(200), Some(5)]),
            offline(Some(1000), [Some(5), Some(4), None]),
            offline(Some(1000), [None, Some(4), Some(4)]),
            offline(None, [Some(5); 3]),
        ];

        let text = report(&all, false, NodeNumbers::OfThalweg);

        let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
        assert!(
            lines[1].ends_with("5 on; node 2 is running and ends at offset 200"),
            "{text}"
        );
        assert!(
            lines[2].ends_with("5 on; node 3 is running and may have more"),
            "{text}"
        );
        assert_eq!(lines[3].matches("may have more").count(), 2, "{text}");
        assert!(lines[4].contains("unknown"), "{text}");
        assert!(text.contains("To elect it instead"), "{text}");
        assert_eq!(all[0].to_json()["longer_on"], json!([2000]));
        assert_eq!(all[1].to_json()["unknown_on"], json!([3000]));
        assert_eq!(all[3].to_json()["may_lose_records"], json!(true));
    }
}
