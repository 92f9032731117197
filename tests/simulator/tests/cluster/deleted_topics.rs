//! Offsets that are committed while their topic is being deleted.

use super::clients::Committer;
use super::scripted::TOPIC;
use super::{Cluster, NODES};
use simulator::broker::groups::commit_of;
use simulator::broker::{name, text};
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_wire::messages::{DeleteTopicsRequest, GroupId, OffsetFetchRequest};

/// The shard of a connection may still know a topic that the coordinator's shard has deleted. A
/// topic of the same name would inherit such an offset, and its consumers would skip records.
#[test]
fn a_commit_that_races_with_topic_deletion_leaves_no_offset() {
    let mut cluster = Cluster::down(7, 2);
    (0..NODES).for_each(|node| cluster.boot(node));
    cluster.until_healthy();
    cluster.create_topic(0, TOPIC, 1);
    let mut groups = Vec::new();
    for number in 0..24 {
        let group = format!("group-{number}");
        let mut committer = Committer::new(TOPIC, &group, Random::with_seed(number));
        committer.commit_up_to(&mut cluster, 1);
        let node = committer.coordinator().expect("it has answered");
        let socket = cluster.net.world(node).connect().expect("it is up");
        groups.push((group, (node, socket)));
    }

    let deletion = DeleteTopicsRequest::default().with_topic_names(vec![name(TOPIC)]);
    let admin = (0, cluster.net.world(0).connect().expect("it is up"));
    cluster.send_on(admin, &deletion.with_timeout_ms(5_000), 5);
    for _ in 0..200 {
        for (group, connection) in &groups {
            cluster.send_on(*connection, &commit_of(group, TOPIC, &[(0, 9)]), 7);
        }
        cluster.advance(Span::micros(25));
    }
    cluster.advance(Span::seconds(1));

    for (group, (node, _)) in groups {
        let all = OffsetFetchRequest::default().with_topics(None);
        let response = cluster.call(node, &all.with_group_id(GroupId(text(&group))), 5);
        assert_eq!(
            (response.error_code, response.topics),
            (0, vec![]),
            "{group}"
        );
    }
}
