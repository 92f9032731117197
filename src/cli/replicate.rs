//! `thalweg topic replicate`: changes the replication factor of an existing topic.

use std::collections::BTreeMap;

use serde_json::json;

use super::Failure;
use super::arguments::Broker;
use thalweg_client::admin::assignments::{self, Assignment, Reassignment};
use thalweg_client::admin::configs::{ConfigResource, number_of};
use thalweg_client::{Admin, Client, Connector, shown};
use thalweg_cluster::balance::{Host, Loads};
use thalweg_wire::codes::{CORDONED, SHARD_COUNT};
use thalweg_wire::messages::MetadataResponse;

/// Sets the topic's replication factor to `wanted`. `None` raises it to the broker's default.
pub fn run(
    name: &str,
    wanted: Option<usize>,
    broker: &Broker,
    connector: &Connector,
) -> Result<(), Failure> {
    let admin = broker.admin(connector);
    let mut client = admin.connect()?;
    // Raising the factor needs no permission to list reassignments.
    let listed = assignments::list(&mut client).unwrap_or_default();
    let reply = client.describe_topics(Some(name))?;
    let hosts = hosts(&reply, &mut client);
    let available = hosts.iter().filter(|(_, host)| host.is_available);
    let brokers: Vec<i32> = available.map(|(id, _)| *id).collect();
    let partitions = Assignment::all(&listed, &reply);
    let count = match wanted {
        Some(count) => count,
        None => default_factor(&brokers, &admin)?,
    };
    let current_max = partitions.iter().map(|it| it.target().len()).max();
    let current_max = current_max.unwrap_or(0);
    if let Some(why) = refusal(count, current_max, brokers.len(), wanted.is_some()) {
        return Err(Failure::failed(format!("{}: {why}", shown(name))));
    }
    let all = Assignment::all(&listed, &client.metadata(None)?);
    let mut chooser = Chooser::new(hosts, all.iter().chain(&partitions));
    all.iter().for_each(|it| chooser.add(it));
    let assigned = chooser.plan(&partitions, count, wanted.is_some());
    if !assigned.is_empty() {
        admin.reassign(&assigned)?;
    }
    report(name, count, assigned.len(), &partitions, broker)
}

/// Returns the brokers with their racks and sizes. Those that are down are not available.
fn hosts(metadata: &MetadataResponse, client: &mut Client) -> BTreeMap<i32, Host> {
    // An old broker cannot describe its cluster. Its Metadata has all that it could tell.
    let described = client.describe_cluster(&[SHARD_COUNT]).unwrap_or_default();
    let live = metadata.brokers.iter();
    let live = live.map(|it| (it.node_id.0, host(it.rack.as_deref(), true)));
    let mut hosts: BTreeMap<i32, Host> = live.collect();
    for it in &described.brokers {
        let (entry, tags) = (hosts.entry(it.broker_id.0), &it.unknown_tagged_fields);
        let entry = entry.or_insert_with(|| host(it.rack.as_deref(), false));
        let shards = tags.get(&SHARD_COUNT).and_then(|it| it.first_chunk());
        entry.shards = shards.map_or(1, |it| u16::from_be_bytes(*it).into());
        entry.is_available &= !tags.contains_key(&CORDONED);
    }
    hosts
}

fn host(rack: Option<&str>, is_available: bool) -> Host {
    Host {
        shards: 1,
        rack: rack.map(str::to_owned),
        is_available,
        free_bytes: None,
    }
}

/// Chooses replicas as the controller's balancer does, by rack and by the number of replicas.
struct Chooser {
    /// The broker id of each host of `loads`, in ascending order.
    ids: Vec<i32>,
    loads: Loads,
}

impl Chooser {
    /// Creates a chooser without any load, which knows every broker that `partitions` name.
    fn new<'a>(
        mut hosts: BTreeMap<i32, Host>,
        partitions: impl Iterator<Item = &'a Assignment>,
    ) -> Self {
        for id in partitions.flat_map(|it| &it.replicas) {
            hosts.entry(*id).or_insert_with(|| host(None, false));
        }
        Self {
            ids: hosts.keys().copied().collect(),
            loads: Loads::new(hosts.into_values().collect()),
        }
    }

    fn list_of(&self, it: &Assignment) -> Vec<usize> {
        let host = |id: i32| self.ids.binary_search(&id).ok();
        it.target().into_iter().filter_map(host).collect()
    }

    fn add(&mut self, it: &Assignment) {
        self.loads.add(&self.list_of(it), 0);
    }

    /// Returns the reassignments that give each partition `count` replicas, or at least that many
    /// without `may_shrink`.
    fn plan(&mut self, of: &[Assignment], count: usize, may_shrink: bool) -> Vec<Reassignment> {
        let reassign = |it: &Assignment| {
            let before = self.list_of(it);
            let mut list = self.extended(&before, count);
            while may_shrink && list.len() > count {
                let is_behind = |host: &usize| !it.isr.contains(&self.ids[*host]);
                let behind = list.iter().rposition(is_behind);
                list.remove(behind.unwrap_or_else(|| self.loads.most_dispensable(&list)));
            }
            self.loads.change(0, &before, &list);
            let ids = list.iter().map(|host| self.ids[*host]);
            (list != before).then(|| it.reassigned_to(ids.collect()))
        };
        of.iter().filter_map(reassign).collect()
    }

    /// Extends a list to `count` replicas. For an unreplicated partition it also chooses the
    /// preferred leader, so that the leaders are spread over the nodes.
    fn extended(&self, before: &[usize], count: usize) -> Vec<usize> {
        let mut list = before.to_vec();
        while list.len() < count
            && let Some(host) = self.loads.successors(&list, 0).first()
        {
            list.push(*host);
        }
        if before.len() == 1 {
            let leader = self.loads.best_leader(&list);
            list.rotate_left(leader);
        }
        list
    }
}

/// Returns the broker's `default.replication.factor`.
fn default_factor(brokers: &[i32], admin: &Admin) -> Result<usize, Failure> {
    let resource = brokers.first().copied().map(ConfigResource::Broker);
    let configs = admin.describe_configs(resource.unwrap_or(ConfigResource::AllBrokers))?;
    let factor = number_of(&configs, "default.replication.factor");
    Ok(factor.and_then(|it| it.try_into().ok()).unwrap_or(1))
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

fn report(
    name: &str,
    count: usize,
    changed: usize,
    partitions: &[Assignment],
    broker: &Broker,
) -> Result<(), Failure> {
    let is_behind = |it: &&Assignment| it.isr.len() < it.replicas.len();
    let behind = partitions.iter().filter(is_behind).count();
    let next = format!("`thalweg topic describe {name}` shows which replicas are in sync.");
    let text = match (changed, behind) {
        (0, 0) => format!("Topic {name} has {count} replicas already."),
        (0, _) => format!(
            "Topic {name} has {count} replicas already, and {behind} of {} partitions are still \
             being copied: {next}",
            partitions.len()
        ),
        _ if partitions.iter().all(|it| it.target().len() >= count) => format!(
            "Topic {name} keeps {count} of its replicas. The others are deleted once those are in \
             sync: `thalweg cluster status` shows the moves."
        ),
        _ => format!(
            "Topic {name} gets {count} replicas. They are copied while it is in use: {next}"
        ),
    };
    let json = json!({ "replicated": name, "replicas": count, "partitions_changed": changed });
    broker.print(text, json)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans a factor for a topic. Each letter of `racks` is the rack of one broker, from 1 on.
    fn plan(
        racks: &str,
        lists: &[(&[i32], &[i32])],
        count: usize,
        may_shrink: bool,
    ) -> Vec<Vec<i32>> {
        let assignment = |(replicas, isr): &(&[i32], &[i32])| Assignment {
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            ..Assignment::default()
        };
        let partitions = Vec::from_iter(lists.iter().map(assignment));
        let hosts = racks.chars().map(|it| host(Some(&it.to_string()), true));
        let mut chooser = Chooser::new((1..).zip(hosts).collect(), partitions.iter());
        partitions.iter().for_each(|it| chooser.add(it));
        let planned = chooser.plan(&partitions, count, may_shrink).into_iter();
        planned.map(|it| it.replicas).collect()
    }

    #[test]
    fn partitions_keep_their_replicas_and_unreplicated_ones_get_spread_leaders() {
        let alone = plan("aaaa", &[(&[1][..], &[1][..]); 4], 3, false);
        let pair = plan("aaaa", &[(&[4, 1][..], &[4, 1][..]); 4], 3, false);

        assert_eq!(alone, [[2, 3, 1], [4, 2, 1], [3, 4, 1], [1, 2, 3]]);
        assert_eq!(pair, [[4, 1, 2], [4, 1, 3], [4, 1, 2], [4, 1, 3]]);
    }

    #[test]
    fn replicas_are_added_in_other_racks_and_removed_from_shared_ones() {
        let more = plan("aabbc", &[(&[1, 3][..], &[1, 3][..]); 2], 3, true);
        let fewer = plan("aab", &[(&[1, 2, 3][..], &[1, 2, 3][..]); 2], 2, true);

        assert_eq!(more, [[1, 3, 5]; 2]);
        assert_eq!(fewer, [[1, 3]; 2]);
    }

    #[test]
    fn a_lower_factor_removes_replicas_outside_the_isr_first_and_then_followers_evenly() {
        let all = &[1, 2, 3][..];
        let lists = [(all, &[2, 3][..]), (&[2, 3, 1], all), (&[3, 1, 2], all)];

        assert_eq!(plan("aaa", &lists, 2, true), [[2, 3], [2, 1], [3, 1]]);
        assert!(plan("aaa", &lists, 2, false).is_empty());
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
