//! Tests of link traffic: large frames, heartbeats among records on a slow network, and the
//! reconnect of many shards.

use super::elastic::LINK_FRAME_BYTES_MAX;
use super::scripted::TOPIC;
use super::{Cluster, NODES, Reply, SentRequest};
use simulator::broker::{batch_of, create_topic_request, produce_of};
use thalweg_base::limits::FRAME_BYTES_MAX_BUT_PRODUCE;
use thalweg_base::scale::scale_down;
use thalweg_base::{ByteCount, NodeId, ShardId, Span};
use thalweg_runtime::sim::LinkSpeed;
use thalweg_wire::messages::ProduceRequest;

fn set_links(cluster: &mut Cluster, speed: LinkSpeed) {
    for from in 0..NODES {
        (0..NODES).for_each(|to| cluster.net.set_link(from, to, speed));
    }
}

/// Returns the epoch and version of every replica set, which any election or ISR change bumps.
fn leaderships(cluster: &mut Cluster) -> Vec<(i32, u32)> {
    let sets = cluster.metadata(0).expect("it is up").sets();
    sets.map(|set| (set.epoch.0, set.version)).collect()
}

/// Sends a batch with `acks=all` to the leader of a partition of `TOPIC`.
fn produce(cluster: &mut Cluster, partition: u32, bytes: usize) -> SentRequest {
    let leader = cluster.leader(0, TOPIC, partition).expect("it is led");
    let request = produce_of(TOPIC, partition as i32, -1, batch_of(&vec![7; bytes]));
    cluster
        .send_request(leader, &request, 9)
        .expect("it listens")
}

fn error_code(cluster: &mut Cluster, sent: SentRequest) -> i16 {
    let mut code = None;
    cluster.until("the batch is answered", |cluster| {
        if let Reply::Received(response) = cluster.reply::<ProduceRequest>(sent) {
            code = Some(response.responses[0].partition_responses[0].error_code);
        }
        code.is_some()
    });
    code.expect("it was answered")
}

/// Boots the cluster and creates a topic that allows large batches, with one leader on each node.
fn with_large_topic(mut cluster: Cluster) -> Cluster {
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    let topic = create_topic_request(TOPIC, NODES as i32, &[("max.message.bytes", "20000000")]);
    assert_eq!(cluster.call(0, &topic, 7).topics[0].error_code, 0);
    cluster.until_healthy();
    cluster.advance(Span::seconds(1));
    cluster
}

#[test]
fn a_batch_above_the_limit_of_other_requests_is_replicated() {
    let mut cluster = Cluster::down(801, 1);
    cluster.journal.segment_bytes = ByteCount::mib(40);
    cluster.journal.cache_bytes = ByteCount::mib(64);
    let mut cluster = with_large_topic(cluster);
    let before = leaderships(&mut cluster);

    let sent = produce(&mut cluster, 0, FRAME_BYTES_MAX_BUT_PRODUCE.as_usize() + 1);

    assert_eq!(error_code(&mut cluster, sent), 0);
    assert_eq!(leaderships(&mut cluster), before);
}

#[test]
fn an_empty_node_gets_a_snapshot_that_is_larger_than_a_frame() {
    // The leader keeps few entries, so a node that lacks all of them needs a snapshot.
    scale_down(Some(true));
    let mut cluster = Cluster::formed(802);
    for number in 0..2 * LINK_FRAME_BYTES_MAX.0 / 200 {
        cluster.create_topic(0, &format!("{number:0>200}"), 1);
    }

    cluster.kill(2);
    cluster.wipe(2);
    cluster.boot(2);

    cluster.until_healthy();
    scale_down(None);
}

/// Sends batches of these partitions and sizes over links of 500 KB/s, and creates a topic
/// meanwhile. True if that takes under 300 ms, all batches are acknowledged, and no leader or ISR
/// changes.
fn is_undisturbed_by(batches: &[(u32, usize)]) -> bool {
    scale_down(Some(false));
    let mut cluster = with_large_topic(Cluster::down(803, 1));
    let speed = LinkSpeed {
        bytes_per_second: Some(500_000),
        ..LinkSpeed::default()
    };
    set_links(&mut cluster, speed);
    let before = leaderships(&mut cluster);

    let mut all = Vec::new();
    for (partition, bytes) in batches {
        all.push(produce(&mut cluster, *partition, *bytes));
    }
    cluster.advance(Span::millis(500));
    let created = cluster.call_within(
        Span::millis(300),
        1,
        &create_topic_request("another", 1, &[]),
        7,
    );
    let codes: Vec<i16> = all.iter().map(|it| error_code(&mut cluster, *it)).collect();
    cluster.advance(Span::seconds(1));

    scale_down(None);
    let is_created = created.is_some_and(|it| it.topics[0].error_code == 0);
    is_created && codes.iter().all(|code| *code == 0) && leaderships(&mut cluster) == before
}

#[test]
fn seconds_of_records_on_every_link_delay_no_metadata_and_shrink_no_isr() {
    let batches: Vec<(u32, usize)> = (0..18).map(|it| (it % 3, 400_000)).collect();
    assert!(is_undisturbed_by(&batches));
}

/// The small batch arrives at once, and its acknowledgement waits behind the large one.
#[test]
fn one_batch_that_takes_seconds_to_arrive_shrinks_no_isr_in_either_direction() {
    assert!(is_undisturbed_by(&[(0, 2_500_000), (1, 300_000)]));
}

#[test]
fn a_silent_follower_leaves_the_isr_as_soon_on_a_slow_link_as_on_a_fast_one() {
    scale_down(Some(false));
    let mut cluster = with_large_topic(Cluster::down(804, 1));
    // The leader must not be the controller, which would fence the follower anyway.
    let controller = cluster.controller_node();
    let (leader, follower) = ((controller + 1) % NODES, (controller + 2) % NODES);
    let led = (0..NODES as u32).find(|it| cluster.leader(0, TOPIC, *it) == Some(leader));
    let partition = led.expect("each node leads one");
    let speed = LinkSpeed {
        bytes_per_second: Some(100_000),
        ..LinkSpeed::default()
    };
    cluster.net.set_link(leader, follower, speed);
    let sent = produce(&mut cluster, partition, 2_000_000);
    cluster.advance(Span::seconds(4));
    assert!(cluster.is_healthy());

    let began = cluster.net.now();
    cluster.net.cut(leader, follower);

    assert_eq!(error_code(&mut cluster, sent), 0);
    assert!(cluster.net.now().since(began) < Span::millis(1_700));
    scale_down(None);
}

#[test]
fn after_a_reset_all_of_sixteen_shards_have_their_link_again_within_one_dial() {
    let mut cluster = Cluster::start_with(805, 16);
    cluster.until_healthy();
    let speed = LinkSpeed {
        delay: Span::millis(5),
        ..LinkSpeed::default()
    };
    set_links(&mut cluster, speed);
    cluster.advance(Span::seconds(1));
    let links = |cluster: &mut Cluster| {
        let link = |shard| {
            let nodes = cluster.net.world(1).machine(shard)?.parts().cluster?;
            nodes.peers.contact(NodeId(0))?.link
        };
        (0..16).map(ShardId).map(link).collect::<Vec<_>>()
    };
    let before = (links(&mut cluster), leaderships(&mut cluster));

    cluster.net.reset(0, 1);
    cluster.advance(Span::millis(40));

    let mut pairs = links(&mut cluster).into_iter().zip(before.0);
    assert!(pairs.all(|(new, old)| new.is_some() && new != old));
    cluster.advance(Span::seconds(1));
    assert_eq!(leaderships(&mut cluster), before.1);
}
