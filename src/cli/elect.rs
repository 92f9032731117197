//! `thalweg cluster elect`: an unclean election for partitions that have no leader.
//!
//! Without `--execute` it only shows which replica would lead each partition, from which offset on
//! records would be lost, and which running replicas have more.
//! With it, the election is limited to those partitions, leaders and offsets (`plan`).
//! The election itself is Kafka's ElectLeaders of type UNCLEAN.

use clap::Args;
use serde_json::{Value, json};

use super::Failure;
use super::arguments::Broker;
use super::plan::Confirmation;
use super::recover::tiered_advice;
use super::table::Table;
use thalweg_client::admin::Admin;
use thalweg_client::admin::configs::ConfigResource;
use thalweg_client::admin::elections::{Offline, find_offline};
use thalweg_client::{Connector, NodeNumbers};
use thalweg_log::REMOTE_STORAGE_ENABLE;

/// Flags of `cluster elect`.
#[derive(Args, Clone, Debug)]
pub struct Elect {
    /// Only partitions of this topic [default: all topics].
    #[arg(long, value_name = "NAME")]
    pub topic: Option<String>,
    /// Only this partition of the topic.
    #[arg(long, value_name = "N", requires = "topic")]
    pub partition: Option<i32>,
    #[command(flatten)]
    pub confirmation: Confirmation,
    #[command(flatten)]
    pub broker: Broker,
}

/// Shows the partitions without a leader, and elects if asked to. Returns 1 if a partition stays
/// without a leader after `--execute`.
pub fn run(options: &Elect, connector: &Connector) -> Result<u8, Failure> {
    let admin = options.broker.admin(connector);
    let mut client = admin.connect()?;
    let mut offline = find_offline(&mut client, options.topic.as_deref(), options.partition)?;
    let numbers = client.node_numbers();
    let losses = offline.iter().filter_map(|it| loss_of(it, numbers));
    let plan = options.confirmation.review(losses);
    if plan.is_confirmed() {
        admin.elect_unclean(&mut offline)?;
    }
    let partitions = Value::from_iter(offline.iter().map(to_json));
    let losing = offline.iter().filter(|it| it.may_lose_records());
    let mut tiered = Vec::from_iter(losing.map(|it| it.topic.clone()));
    tiered.dedup();
    // The election must work for a user who may not read configs.
    tiered.retain(|topic| is_tiered(&admin, topic).unwrap_or(false));
    let json = json!({ "partitions": partitions, "tiered": tiered });
    let text = report(&offline, plan.is_confirmed(), numbers) + &tiered_advice(&tiered);
    plan.print(&options.broker, text, json)?;
    let has_failed = |it: &Offline| matches!(it.outcome, Some(Err(_)));
    Ok(u8::from(offline.iter().any(has_failed)))
}

/// Names what an election would give up: `orders-0.e7:2@10` if node 2 would lead from offset 10 on.
/// Until a candidate is chosen, every running replica is named. Returns `None` if none runs.
///
/// The 7 is the leader epoch. If the complete replica returns, takes more records and fails again,
/// the offset is the same, but more would be lost.
fn loss_of(one: &Offline, numbers: NodeNumbers) -> Option<String> {
    let may_lead = |broker: &i32| one.candidate.is_none_or(|chosen| chosen == *broker);
    let leaders = (one.log_ends.iter()).filter(|(broker, _)| may_lead(broker));
    let leaders = leaders.map(|(broker, end)| {
        let from = match end {
            _ if !one.may_lose_records() => "complete".to_owned(),
            Some(end) => end.to_string(),
            None => "unknown".to_owned(),
        };
        format!("{}@{from}", numbers.of(*broker))
    });
    let leaders = Vec::from_iter(leaders).join("+");
    let (topic, partition, epoch) = (&one.topic, one.partition, one.leader_epoch);
    (one.has_running_replica()).then(|| format!("{topic}-{partition}.e{epoch}:{leaders}"))
}

fn is_tiered(admin: &Admin, topic: &str) -> Result<bool, Failure> {
    let configs = admin.describe_configs(ConfigResource::Topic(topic))?;
    let found = (configs.iter()).find(|it| it.name.as_str() == REMOTE_STORAGE_ENABLE);
    Ok(found
        .and_then(|it| it.value.as_deref())
        .is_some_and(|it| it.eq_ignore_ascii_case("true")))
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
            effect(one) + &other_replicas(one, numbers),
        ]);
    }
    let next = if is_executed {
        "Other replicas truncate their logs to those of the new leaders when they return. \
         `thalweg cluster set-aside list` then shows the records that they have kept."
    } else {
        "A node under 'complete on' brings its partitions back without a loss. Elect only if none \
         will return."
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

/// Names the running replicas that have more than the candidate, or may have.
fn other_replicas(one: &Offline, numbers: NodeNumbers) -> String {
    let longer = one.longer().map(|(broker, end)| {
        format!(
            "; node {} is running and ends at offset {end}",
            numbers.of(broker)
        )
    });
    let unknown = (one.unknown())
        .map(|broker| format!("; node {} is running and may have more", numbers.of(broker)));
    longer.chain(unknown).collect()
}

fn effect(one: &Offline) -> String {
    match (&one.outcome, one.candidate, one.log_end()) {
        (Some(Err(why)), ..) => format!("not elected: {why}"),
        (Some(Ok(())), None, _) => "elected; the loss is unknown".to_owned(),
        (None, None, _) if !one.has_running_replica() => "no replica can lead now".to_owned(),
        (None, None, _) => "unknown: no running replica is chosen yet".to_owned(),
        _ if !one.may_lose_records() => "loses no acknowledged record".to_owned(),
        (.., Some(end)) => format!("loses any records from offset {end} on"),
        (.., None) => "loses the records that the new leader lacks".to_owned(),
    }
}

fn to_json(one: &Offline) -> Value {
    json!({
        "topic": one.topic,
        "partition": one.partition,
        "new_leader": one.candidate,
        "log_end_offset": one.log_end(),
        "longer_on": one.longer().map(|(broker, _)| broker).collect::<Vec<_>>(),
        "unknown_on": one.unknown().collect::<Vec<_>>(),
        "complete_on": one.eligible,
        "may_lose_records": one.may_lose_records(),
        "elected": one.outcome.as_ref().map(Result::is_ok),
        "error": one.outcome.as_ref().and_then(|outcome| outcome.as_ref().err()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dry_run_names_the_new_leader_and_the_first_lost_offset() {
        let offline = |partition, candidate, eligible: &[i32]| Offline {
            topic: "t".to_owned(),
            partition,
            leader_epoch: 7,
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
        let losses = all.map(|it| loss_of(&it, NodeNumbers::OfThalweg));
        assert_eq!(
            losses.each_ref().map(Option::as_deref),
            [Some("t-0.e7:1@12"), Some("t-1.e7:1@complete"), None]
        );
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
        assert_eq!(to_json(&all[0])["longer_on"], json!([2000]));
        assert_eq!(to_json(&all[1])["unknown_on"], json!([3000]));
        assert_eq!(to_json(&all[3])["may_lose_records"], json!(true));
        let loss = |index: usize| loss_of(&all[index], NodeNumbers::OfThalweg).unwrap();
        assert_eq!(loss(2), "-0.e0:1@unknown");
        assert_eq!(loss(3), "-0.e0:1@5+2@5+3@5");
    }
}
