//! `thalweg topic replicate`: changes the replication factor of an existing topic.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::json;

use super::arguments::{Broker, Output};
use super::assignments::{self, Assignment, Reassignment};
use super::client::{Client, NEWEST, check, shown};
use super::config::{self, Resource};
use super::topic::{call_controller, fetch_metadata};
use super::{Failure, print_line};

/// Sets the topic's replication factor to `wanted`. `None` raises it to the broker's default.
pub fn run(name: &str, wanted: Option<usize>, broker: &Broker) -> Result<(), Failure> {
    let mut client = Client::connect(&broker.bootstrap_server)?;
    // Raising the factor needs no permission to list reassignments.
    let listed = assignments::list(&mut client).unwrap_or_default();
    let reply = fetch_metadata(Some(name), &mut client)?;
    let mut brokers: Vec<i32> = reply.brokers.iter().map(|node| node.node_id.0).collect();
    brokers.sort_unstable();
    for topic in &reply.topics {
        check(topic.error_code, None, &shown(name))?;
    }
    let partitions = Assignment::all(&listed, &reply);
    let count = match wanted {
        Some(count) => count,
        None => default_factor(&brokers, broker)?,
    };
    let current_max = partitions.iter().map(|it| it.target().len()).max();
    if let Some(why) = refusal(
        count,
        current_max.unwrap_or(0),
        brokers.len(),
        wanted.is_some(),
    ) {
        return Err(Failure::failed(format!("{}: {why}", shown(name))));
    }
    let assigned = plan(&partitions, &brokers, count, wanted.is_some());
    if !assigned.is_empty() {
        let request = assignments::request_of(&assigned);
        let reply = call_controller(broker, &request, NEWEST, |reply| Some(reply.error_code))?;
        assignments::check_response(&reply, |_| false)?;
    }
    report(name, count, assigned.len(), &partitions, broker)
}

/// Returns the reassignments that give each partition `count` replicas, or at least that many
/// without `may_shrink`.
fn plan(
    partitions: &[Assignment],
    brokers: &[i32],
    count: usize,
    may_shrink: bool,
) -> Vec<Reassignment> {
    let mut loads = BTreeMap::<i32, usize>::new();
    for id in partitions.iter().flat_map(Assignment::target) {
        *loads.entry(id).or_default() += 1;
    }
    let reassign = |it: &Assignment| {
        let current = it.target();
        let replicas = match current.len().cmp(&count) {
            Ordering::Less => extend_replicas(&current, brokers, count, it.partition as usize),
            Ordering::Greater if may_shrink => shrink_replicas(it, count, &mut loads),
            Ordering::Greater | Ordering::Equal => return None,
        };
        Some(it.reassigned_to(replicas))
    };
    partitions.iter().filter_map(reassign).collect()
}

/// Shortens a partition's replica list to `count`. Replicas outside the ISR go first, then the
/// followers on the brokers with the highest `loads`.
fn shrink_replicas(it: &Assignment, count: usize, loads: &mut BTreeMap<i32, usize>) -> Vec<i32> {
    let mut replicas = it.target();
    while replicas.len() > count {
        let rank = |at: &usize| {
            (
                !it.isr.contains(&replicas[*at]),
                *at > 0,
                loads[&replicas[*at]],
            )
        };
        let removed = (0..replicas.len()).max_by_key(rank).unwrap_or(0);
        loads
            .entry(replicas.remove(removed))
            .and_modify(|load| *load -= 1);
    }
    replicas
}

/// Returns the broker's `default.replication.factor`.
fn default_factor(brokers: &[i32], broker: &Broker) -> Result<usize, Failure> {
    let resource = Resource {
        topic: None,
        broker_id: brokers.first().copied(),
        all_brokers: false,
    };
    let configs = config::fetch_configs(&resource, broker)?;
    let mut values = configs.iter().filter_map(|config| {
        let is_match = &*config.name == "default.replication.factor";
        config.value.as_ref().filter(|_| is_match)?.parse().ok()
    });
    Ok(values.next().unwrap_or(1))
}

/// Returns why a topic with up to `current_max` replicas cannot have `count`, if it cannot.
fn refusal(count: usize, current_max: usize, nodes: usize, is_explicit: bool) -> Option<String> {
    if nodes == 1 && current_max <= 1 && count != 1 || nodes == 1 && !is_explicit {
        return Some(
            "the cluster has one node, and each replica needs a separate node; to grow it into a \
             cluster, restart it with --peers or --peer-address"
                .to_owned(),
        );
    }
    (count > nodes)
        .then(|| format!("{count} replicas need as many nodes, and only {nodes} are available"))
}

/// Extends a partition's replica list to `count`. For an unreplicated topic, also rotates the list
/// so that preferred leaders are spread across the nodes.
fn extend_replicas(current: &[i32], brokers: &[i32], count: usize, index: usize) -> Vec<i32> {
    let others = brokers.iter().filter(|id| !current.contains(id));
    let others: Vec<i32> = others.copied().collect();
    let added = count.saturating_sub(current.len()).min(others.len());
    let from = index / count.max(1);
    let next = (from..from + added).map(|position| others[position % others.len()]);
    let mut all: Vec<i32> = current.iter().copied().chain(next).collect();
    if current.len() == 1 {
        let turn = index % all.len();
        all.rotate_left(turn);
    }
    all
}

fn report(
    name: &str,
    count: usize,
    changed: usize,
    partitions: &[Assignment],
    broker: &Broker,
) -> Result<(), Failure> {
    let is_behind = |it: &&Assignment| it.isr.len() < it.replicas.len();
    let behind = partitions.iter().filter(is_behind).count();
    if broker.output == Output::Json {
        return print_line(json!({
            "replicated": name,
            "replicas": count,
            "partitions_changed": changed,
        }));
    }
    let next = format!("`thalweg topic describe {name}` shows which replicas are in sync.");
    match (changed, behind) {
        (0, 0) => print_line(format_args!("Topic {name} has {count} replicas already.")),
        (0, _) => print_line(format_args!(
            "Topic {name} has {count} replicas already, and {behind} of {} partitions are still \
             being copied: {next}",
            partitions.len()
        )),
        _ if partitions.iter().all(|it| it.target().len() >= count) => print_line(format_args!(
            "Topic {name} keeps {count} of its replicas. The others are deleted once those are in \
             sync: `thalweg cluster status` shows the moves."
        )),
        _ => print_line(format_args!(
            "Topic {name} gets {count} replicas. They are copied while it is in use: {next}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_keep_their_replicas_and_unreplicated_ones_get_spread_leaders() {
        let brokers = [1, 2, 3, 4];
        let alone = [0, 1, 2, 3].map(|index| extend_replicas(&[1], &brokers, 3, index));
        let pair = [0, 1, 2, 3].map(|index| extend_replicas(&[4, 1], &brokers, 3, index));

        assert_eq!(alone, [[1, 2, 3], [2, 3, 1], [3, 1, 2], [1, 3, 4]]);
        assert_eq!(pair, [[4, 1, 2], [4, 1, 2], [4, 1, 2], [4, 1, 3]]);
    }

    #[test]
    fn a_lower_factor_removes_replicas_outside_the_isr_first_and_then_followers_evenly() {
        let assignment = |(replicas, isr): ([i32; 3], &[i32])| Assignment {
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            ..Assignment::default()
        };
        let all = &[1, 2, 3][..];
        let lists = [([1, 2, 3], &[2, 3][..]), ([2, 3, 1], all), ([3, 1, 2], all)];
        let partitions = lists.map(assignment);

        let planned = plan(&partitions, all, 2, true).into_iter();

        assert_eq!(
            Vec::from_iter(planned.map(|it| it.replicas)),
            [[2, 3], [2, 1], [3, 1]]
        );
        assert_eq!(plan(&partitions, all, 2, false), []);
    }

    #[test]
    fn an_impossible_replication_factor_is_rejected_with_the_reason() {
        let check = |count, current_max, nodes, is_explicit| {
            refusal(count, current_max, nodes, is_explicit)
        };

        assert_eq!(check(3, 1, 3, true), None);
        assert_eq!(check(3, 3, 3, false), None);
        assert_eq!(check(1, 3, 3, false), None);
        assert_eq!(check(2, 3, 3, true), None);
        for (refused, word) in [
            (check(3, 1, 1, true), "--peers"),
            (check(1, 1, 1, false), "--peers"),
            (check(3, 1, 2, false), "2 are available"),
        ] {
            assert!(refused.expect("it is refused").contains(word), "{word}");
        }
    }
}
