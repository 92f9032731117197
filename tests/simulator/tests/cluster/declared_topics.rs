//! Tests of `create.topics` in a cluster whose nodes all have the key.

use super::{Cluster, NODES};
use simulator::broker::name;
use thalweg_base::Span;
use thalweg_base::limits::TICK_WAIT;
use thalweg_wire::messages::DeleteTopicsRequest;

const KEY: &str = "create.topics";

/// Returns a topic's partition count and replication factor in the metadata of `node`.
fn counts(cluster: &mut Cluster, node: usize, topic: &str) -> Option<(u32, usize)> {
    let metadata = cluster.metadata(node)?;
    let topic = metadata.topic(topic)?;
    let set = metadata.set(topic.partition(0)?.set?)?;
    Some((topic.partition_count(), set.nodes.len()))
}

fn start(seed: u64, declared: &str) -> Cluster {
    let mut cluster = Cluster::down(seed, 2);
    cluster.broker_configs.push((KEY, declared.to_owned()));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster
}

fn restart(cluster: &mut Cluster, node: usize) {
    cluster.kill(node);
    cluster.boot(node);
    cluster.until_healthy();
}

#[test]
fn no_node_serves_clients_before_the_declared_topics_exist_in_any_order_of_starts() {
    for seed in 0..24 {
        let mut cluster = Cluster::down(seed, 2);
        let declared = "orders:6:3,state:1:-1:compact,single:6:1";
        cluster.broker_configs.push((KEY, declared.to_owned()));
        let step = 1 + seed as usize / NODES % 2;
        let pause = Span::millis([0, 20, 700, 8_000][seed as usize / 6]);

        for index in 0..NODES {
            cluster.advance(pause);
            cluster.boot((seed as usize + index * step) % NODES);
        }

        cluster.until("all nodes serve", |cluster| {
            let serving = Vec::from_iter((0..NODES).filter(|node| cluster.serves(*node)));
            for node in &serving {
                let found = ["orders", "state", "single"].map(|it| counts(cluster, *node, it));
                assert_eq!(found, [(6, 3), (1, 3), (6, 1)].map(Some), "seed {seed}");
            }
            serving.len() == NODES
        });
        let mut leaders = Vec::from_iter((0..6).flat_map(|it| cluster.leader(0, "single", it)));
        leaders.sort_unstable();
        leaders.dedup();
        assert_eq!(leaders, [0, 1, 2], "seed {seed}");
    }
}

#[test]
fn a_changed_entry_leaves_its_topic_as_it_is_and_a_new_one_is_created() {
    let mut cluster = start(1, "orders:6:3");
    let orders = |cluster: &mut Cluster| {
        let topic = cluster.metadata(0).and_then(|it| it.topic("orders"));
        topic.map(|it| (it.id, it.overrides.clone()))
    };
    let before = orders(&mut cluster);

    cluster.broker_configs = vec![(KEY, "orders:9:2:compact,new:2:3".to_owned())];
    restart(&mut cluster, 1);

    assert_eq!(counts(&mut cluster, 0, "orders"), Some((6, 3)));
    assert_eq!(orders(&mut cluster), before);
    assert_eq!(counts(&mut cluster, 0, "new"), Some((2, 3)));
}

#[test]
fn a_deleted_topic_returns_only_when_a_node_starts() {
    let mut cluster = start(2, "orders:6:3");
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("orders")]);
    assert_eq!(cluster.call(0, &request, 5).responses[0].error_code, 0);

    cluster.advance(Span(3 * TICK_WAIT.0));
    assert_eq!(counts(&mut cluster, 0, "orders"), None);

    restart(&mut cluster, 2);
    assert_eq!(counts(&mut cluster, 0, "orders"), Some((6, 3)));
}

#[test]
fn a_topic_that_needs_more_brokers_delays_no_start_and_is_created_when_they_join() {
    let mut cluster = Cluster::elastic(3, &[1; 3], 1);
    cluster.separate_first(1);
    // The broker that joins last lacks the key, so only a retry can create the topic.
    cluster.node_configs.push((1, KEY, "one:1:1,two:4:2"));
    cluster.boot(0);
    cluster.start_broker();
    cluster.until("the first broker serves", |it| it.serves(1));
    assert_eq!(counts(&mut cluster, 1, "one"), Some((1, 1)));
    assert_eq!(counts(&mut cluster, 1, "two"), None);

    cluster.start_broker();

    cluster.until("the topic exists", |it| {
        counts(it, 1, "two") == Some((4, 2))
    });
}
