use super::*;
use thalweg_base::random::Random;

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

/// Returns nodes with `shards` shards each, in racks of these sizes.
fn hosts_in(sizes: &[usize], shards: usize) -> Vec<Host<'static>> {
    let racks = sizes.iter().zip(NAMES);
    let racks = racks.flat_map(|(size, name)| std::iter::repeat_n(Some(name), *size));
    let host = |(node, rack)| Host {
        node: NodeId(node),
        shards,
        rack,
    };
    (0..).zip(racks).map(host).collect()
}

/// A drawn cluster and its layout. Node ids are indexes into `hosts`.
#[derive(Debug)]
struct Case {
    hosts: Vec<Host<'static>>,
    factor: usize,
    layout: Vec<ShardAndNodes>,
}

impl Case {
    fn rack(&self, node: NodeId) -> Option<&str> {
        self.hosts[usize::from(node.0)].rack
    }

    /// Counts for each node the sets in which it has one of these positions.
    fn counts(&self, positions: std::ops::Range<usize>) -> Vec<usize> {
        let mut counts = vec![0; self.hosts.len()];
        for (_, nodes) in &self.layout {
            for node in &nodes[positions.clone()] {
                counts[usize::from(node.0)] += 1;
            }
        }
        counts
    }
}

/// Checks a property in 400 clusters, whose racks have equal sizes if `is_even`.
fn check(is_even: bool, holds: impl Fn(&Case) -> bool) {
    for seed in 0..400 {
        let mut random = Random::with_seed(seed);
        let mut draw = |max: u64| 1 + random.below(max) as usize;
        let (racks, size, shards) = (draw(6), draw(6), draw(8));
        let sizes: Vec<usize> = (0..racks)
            .map(|_| if is_even { size } else { draw(6) })
            .collect();
        let mut hosts = hosts_in(&sizes, shards);
        for index in 0..hosts.len() {
            let other = draw(hosts.len() as u64) - 1;
            (hosts[index].rack, hosts[other].rack) = (hosts[other].rack, hosts[index].rack);
        }
        let factor = draw(5).min(hosts.len());
        let case = Case {
            layout: layout(&hosts, shards, factor),
            hosts,
            factor,
        };
        let counts = case.counts(0..factor);
        assert!(holds(&case), "seed {seed}: {sizes:?} {factor} {counts:?}");
    }
}

fn spread(counts: impl Iterator<Item = usize> + Clone) -> usize {
    counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0)
}

#[test]
fn no_replica_could_move_to_a_rack_that_has_two_fewer() {
    check(false, |case| {
        case.layout.iter().all(|(_, nodes)| {
            let in_rack = |rack| nodes.iter().filter(|it| case.rack(**it) == rack).count();
            let most = nodes.iter().map(|it| in_rack(case.rack(*it))).max();
            let mut others = case.hosts.iter().filter(|it| !nodes.contains(&it.node));
            BTreeSet::from_iter(nodes).len() == case.factor
                && others.all(|it| Some(in_rack(it.rack) + 1) >= most)
        })
    });
}

#[test]
fn every_shard_of_every_node_leads_as_many_sets_and_at_most_four() {
    check(false, |case| {
        let mut led = BTreeMap::<(ShardId, NodeId), usize>::new();
        for (shard, nodes) in &case.layout {
            *led.entry((*shard, nodes[0])).or_default() += 1;
        }
        led.len() == case.hosts.len() * case.hosts[0].shards
            && spread(led.values().copied()) == 0
            && led.values().all(|count| *count <= SUCCESSORS_MIN)
    });
}

#[test]
fn nodes_in_racks_of_one_size_differ_by_two_replicas_at_most() {
    check(true, |case| {
        spread(case.counts(0..case.factor).into_iter()) <= 2
    });
}

#[test]
fn the_nodes_of_one_rack_differ_by_two_replicas_at_most() {
    check(false, |case| {
        let counts = case.counts(0..case.factor);
        case.hosts.iter().all(|host| {
            let in_rack = case.hosts.iter().filter(|it| it.rack == host.rack);
            spread(in_rack.map(|it| counts[usize::from(it.node.0)])) <= 2
        })
    });
}

#[test]
fn the_sets_of_a_dead_node_fail_over_to_four_others_if_other_racks_have_as_many() {
    check(false, |case| {
        let is_spread = |host: &Host<'_>| {
            let led = case.layout.iter().filter(|(_, it)| it[0] == host.node);
            let successors = BTreeSet::from_iter(led.map(|(_, nodes)| nodes[1]));
            let outside = case.hosts.iter().filter(|it| it.rack != host.rack).count();
            let others = if outside > 0 {
                outside
            } else {
                case.hosts.len() - 1
            };
            successors.len() >= others.min(SUCCESSORS_MIN)
        };
        case.factor == 1 || case.hosts.iter().all(is_spread)
    });
}

#[test]
fn three_nodes_form_a_ring_in_both_directions_whatever_their_racks() {
    let ring = [
        [0, 1, 2],
        [1, 2, 0],
        [2, 0, 1],
        [0, 2, 1],
        [1, 0, 2],
        [2, 1, 0],
    ];
    let expected = ring.map(|nodes| (ShardId(0), nodes.map(NodeId).to_vec()));

    for sizes in [&[3][..], &[1, 1, 1], &[2, 1]] {
        assert_eq!(layout(&hosts_in(sizes, 1), 1, 3), expected, "{sizes:?}");
    }
}

#[test]
fn a_shard_has_sets_only_among_the_nodes_that_have_it() {
    let mut hosts = hosts_in(&[2, 2, 2], 2);
    (hosts[0].shards, hosts[5].shards) = (1, 3);

    let layout = layout(&hosts, 1, 3);

    let nodes_of = |shard| {
        let sets = layout.iter().filter(|it| it.0 == ShardId(shard));
        BTreeSet::from_iter(sets.flat_map(|it| &it.1)).len()
    };
    assert_eq!([0, 1, 2].map(nodes_of), [6, 5, 0]);
}
