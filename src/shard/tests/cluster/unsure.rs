//! A leader that was replaced and has not heard of it: what it tells clients that are further.

use super::chance::{FULL, cluster_of};
use super::planted::{check, code_of, numbered};
use super::scripted::{TOPIC, with_topic};
use super::{Cluster, NODES};
use crate::base::Span;
use crate::shard::tests::{creation, fetch_of, name};
use crate::wire::ErrorCode;
use crate::wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::wire::messages::metadata_request::MetadataRequestTopic;
use crate::wire::messages::{ListOffsetsRequest, MetadataRequest};

impl Cluster {
    /// Who leads in its place, as the next node knows.
    fn until_replaced(&mut self, old: usize) -> usize {
        let known = |cluster: &mut Self| cluster.leader((old + 1) % NODES, TOPIC, 0);
        self.until("another leads", |cluster| {
            known(cluster).is_some_and(|leader| leader != old)
        });
        known(self).expect("it is led")
    }
}

/// It wakes up without links, and gives the others a session to answer.
#[test]
fn a_leader_that_hears_nobody_does_not_tell_clients_that_they_are_ahead() {
    let ends = [
        [ErrorCode::NotLeaderOrFollower; 2],
        [
            ErrorCode::OutOfOrderSequenceNumber,
            ErrorCode::OffsetOutOfRange,
        ],
    ];
    check("an unsure leader judges", ends, || {
        let (mut cluster, old) = with_topic(441);
        assert_eq!(code_of(&cluster.ask(old, &numbered(0), 9)), ErrorCode::None);
        let woken = cluster.net.now() + Span::seconds(4);
        cluster.net.world(old).pause(Span::seconds(4));
        cluster.cut_off(old);
        let next = cluster.until_replaced(old);
        let written = cluster.ask(next, &numbered(1), 9);
        assert_eq!(code_of(&written), ErrorCode::None);
        // Past the 200 ms in which it sends all producers away.
        cluster.pass((woken + Span::millis(300)).since(cluster.net.now()));

        // A gap is final only when the batch comes again.
        let [_, produced] = cluster.pipeline(old, [2, 2].map(numbered));
        let fetched = cluster.ask(old, &fetch_of(&[(TOPIC, 0, 2)], 100, 1), 11);

        let fetched = ErrorCode::from_i16(fetched.responses[0].partitions[0].error_code);
        [produced, fetched.expect("a known code")]
    });
}

#[test]
fn a_leader_that_was_paused_does_not_tell_clients_that_the_partition_is_shorter() {
    let (mut cluster, old) = with_topic(443);
    cluster.pass(Span::seconds(1));
    let woken = cluster.net.now() + Span::seconds(4);
    cluster.net.world(old).pause(Span::seconds(4));
    cluster.cut_off(old);
    let next = cluster.until_replaced(old);
    assert_eq!(
        code_of(&cluster.ask(next, &numbered(0), 9)),
        ErrorCode::None
    );
    let latest = ListOffsetsPartition::default().with_timestamp(-1);
    let topic = ListOffsetsTopic::default()
        .with_name(name(TOPIC))
        .with_partitions(vec![latest]);
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_topics(vec![topic]);

    for after in [Span::millis(1), Span::millis(300)] {
        cluster.pass((woken + after).since(cluster.net.now()));
        let response = cluster.ask(old, &request, 3);

        let code = response.topics[0].partitions[0].error_code;
        assert_eq!(code, ErrorCode::NotLeaderOrFollower.code());
    }
}

/// Not even the room that is kept for the metadata is left: another program has taken it.
#[test]
fn a_node_that_can_not_write_who_leads_now_names_no_leader() {
    let ends = [false, true];
    check("old metadata is believed", ends, || {
        // Its segments are small, and soon full.
        let mut cluster = cluster_of(442);
        let old = cluster.leader(0, TOPIC, 0).expect("it is led");
        cluster.set_faults(old, 0, FULL);
        let large = ".".repeat(20_000);
        cluster.until("another leads", |cluster| {
            cluster.produce_within(Span::millis(100), old, &large);
            cluster.leader((old + 1) % NODES, TOPIC, 0) != Some(old)
        });
        let (other, mut made) = ((old + 1) % NODES, 0);
        cluster.until("it does not follow", |cluster| {
            made += 1;
            let topic = format!("{made:0>200}");
            cluster.ask(other, &creation(&topic, 1, &[]), 7);
            cluster.pass(Span::millis(100));
            let known = cluster.metadata(old).expect("it is up");
            known.topic(&topic).is_none()
        });

        let topic = MetadataRequestTopic::default().with_name(Some(name(TOPIC)));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let told = cluster.ask(old, &request, 12);

        told.topics[0].partitions[0].leader_id.0 >= 0
    });
}
