//! A cluster with `listener.layout=auto`: producers see a broker for each shard, and their
//! connections move to it.

use std::collections::BTreeSet;

use kafka_protocol::protocol::Request;

use super::handover::identify;
use super::{ClientSocket, Cluster, NODES, Reply};
use simulator::broker::{batch_of, name, produce_of};
use thalweg_base::Span;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;
use thalweg_wire::messages::{MetadataRequest, MetadataResponse};

const PARTITIONS: u32 = 6;

fn start(layout: &str) -> Cluster {
    let mut cluster = Cluster::down(1, 2);
    cluster
        .broker_configs
        .push(("listener.layout", layout.into()));
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, "t", PARTITIONS as i32);
    cluster.until_healthy();
    cluster
}

fn call<R: Request>(cluster: &mut Cluster, client: ClientSocket, request: &R) -> R::Response {
    let sent = cluster.send_on(client, request, 10);
    loop {
        match cluster.reply::<R>(sent) {
            Reply::Pending => cluster.advance(Span::millis(1)),
            Reply::Lost => panic!("it was not answered"),
            Reply::Received(response) => return response,
        }
    }
}

/// Connects as librdkafka's producer does, and returns its metadata.
fn connect(cluster: &mut Cluster, node: usize) -> (ClientSocket, MetadataResponse) {
    let client = (node, cluster.net.world(node).connect().expect("it is up"));
    identify(cluster, client);
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    (client, call(cluster, client, &request))
}

fn brokers(metadata: &MetadataResponse) -> Vec<i32> {
    metadata.brokers.iter().map(|it| it.node_id.0).collect()
}

#[test]
fn every_shard_of_a_live_node_is_a_broker_and_leads_its_partitions() {
    let mut cluster = start("auto");
    let leaders = |metadata: &MetadataResponse| {
        let leaders = metadata.topics[0]
            .partitions
            .iter()
            .map(|it| it.leader_id.0);
        Vec::from_iter(BTreeSet::from_iter(leaders))
    };

    let (_, before) = connect(&mut cluster, 2);
    cluster.kill(1);
    cluster.until_fenced(1);
    cluster.advance(Span::millis(300));
    let (_, after) = connect(&mut cluster, 2);

    assert_eq!(brokers(&before), [0, 1, 1000, 1001, 2000, 2001]);
    assert_eq!(leaders(&before), brokers(&before));
    assert_eq!(brokers(&after), [0, 1, 2000, 2001]);
    assert_eq!(leaders(&after), brokers(&after));
}

#[test]
fn the_layout_node_shows_one_broker_for_each_node() {
    let (_, metadata) = connect(&mut start("node"), 0);

    assert_eq!(brokers(&metadata), [0, 1000, 2000]);
}

#[test]
fn a_follower_names_the_leaders_shard_and_the_connection_moves_there() {
    let mut cluster = start("auto");
    for partition in 0..PARTITIONS {
        let leader = cluster.leader(0, "t", partition).expect("it is led");
        let shard = cluster.place("t", partition).shard;
        let request = produce_of("t", partition as i32, -1, batch_of(b"x"));
        let [wrong, right] = [(leader + 1) % NODES, leader].map(|it| connect(&mut cluster, it).0);
        let local = |cluster: &mut Cluster| {
            let machine = cluster.net.world(leader).machine(shard);
            machine.expect("it runs").parts().clients.routing.local
        };

        let refusal = call(&mut cluster, wrong, &request);
        call(&mut cluster, right, &request);
        let before = local(&mut cluster);
        call(&mut cluster, right, &request);

        let named = &refusal.node_endpoints[0];
        assert_eq!(named.node_id.0, 1000 * leader as i32 + i32::from(shard.0));
        assert_eq!(named.host.as_str(), format!("node-{leader}"));
        assert_eq!(local(&mut cluster), before + 1);
    }
}
