//! What the controller does to replica sets by itself: it applies the cluster's
//! `min.insync.replicas`, and deletes unused sets.

use super::Cluster;
use super::placing::MINIMUM;
use super::scripted::{TOPIC, with_topic};
use crate::admin::ResourceKind;
use crate::base::Span;
use crate::shard::tests::configs::describe_of;
use crate::shard::tests::{creation, text};
use crate::wire::ErrorCode;
use crate::wire::messages::IncrementalAlterConfigsRequest;
use crate::wire::messages::create_topics_request::CreatableReplicaAssignment;
use crate::wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

/// Sets or deletes the value for all brokers, and waits until `TOPIC` has `expected`.
#[track_caller]
fn set_minimum(cluster: &mut Cluster, value: Option<&str>, expected: u16) {
    let config = AlterableConfig::default()
        .with_name(text(MINIMUM))
        .with_config_operation(i8::from(value.is_none()))
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(ResourceKind::Broker as i8)
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = cluster.ask(0, &request, 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    cluster.until("the topic has the new minimum", |cluster| {
        minimum_of(cluster, TOPIC) == expected
    });
}

fn minimum_of(cluster: &mut Cluster, topic: &str) -> u16 {
    let set = cluster.place(topic, 0).set.expect("it is replicated");
    let set = cluster.metadata(0).and_then(|known| known.set(set));
    set.expect("it exists").minimum()
}

#[test]
fn the_clusters_minimum_holds_for_existing_topics_without_their_own() {
    let (mut cluster, leader) = with_topic(41);
    assert_eq!(leader, 0);
    let own = creation("own", 1, &[(MINIMUM, "2")]);
    cluster.create(&own).expect("it is created");
    cluster.produce("one");
    cluster.kill(2);
    cluster.until_given_up(2);

    set_minimum(&mut cluster, Some("3"), 3);
    let refused = cluster.produce_within(Span::seconds(2), leader, "refused");
    let own = minimum_of(&mut cluster, "own");
    set_minimum(&mut cluster, None, 2);
    cluster.produce("two");

    assert_eq!(refused, Some(ErrorCode::NotEnoughReplicas.code()));
    assert_eq!(own, 2);
    cluster.boot(2);
    cluster.until_whole();
    cluster.check_everywhere(&["one", "two"]);
}

#[test]
fn a_cluster_wide_minimum_of_one_lets_one_of_two_replicas_take_a_record_and_is_described() {
    let mut cluster = Cluster::formed(43);
    let mut request = creation(TOPIC, -1, &[]);
    let replicas = vec![2000.into(), 0.into()];
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(replicas);
    request.topics[0].assignments = vec![assignment];
    assert_eq!(cluster.create(&request), Ok(2));
    cluster.produce("one");
    cluster.kill(2);
    cluster.until_given_up(2);
    let check = |cluster: &mut Cluster, minimum: &str, expected: ErrorCode| {
        cluster.pass(Span::seconds(1));
        let request = describe_of(ResourceKind::Topic as i8, TOPIC, Some(&[MINIMUM]));
        let response = cluster.ask(0, &request, 4);
        assert_eq!(
            response.results[0].configs[0].value.as_deref(),
            Some(minimum)
        );
        let code = cluster.produce_within(Span::seconds(2), 0, "two");
        assert_eq!(code, Some(expected.code()), "minimum {minimum}");
    };
    check(&mut cluster, "2", ErrorCode::NotEnoughReplicas);

    set_minimum(&mut cluster, Some("1"), 1);

    check(&mut cluster, "1", ErrorCode::None);
}

#[test]
fn unused_sets_are_deleted_while_a_node_is_away_and_replication_goes_on() {
    let (mut cluster, _) = with_topic(42);
    let count = |cluster: &mut Cluster| cluster.metadata(0).map(|known| known.sets().count());
    let usual = count(&mut cluster);
    set_minimum(&mut cluster, Some("1"), 1);
    set_minimum(&mut cluster, None, 2);
    cluster.until_whole();
    assert!(count(&mut cluster) > usual);
    cluster.cut_off(2);

    cluster.pass(Span::seconds(30));
    cluster.until("the usual sets are left", |it| count(it) == usual);

    cluster.net.heal();
    cluster.until_whole();
    cluster.produce("one");
    cluster.check_everywhere(&["one"]);
    set_minimum(&mut cluster, Some("1"), 1);
    cluster.produce("two");
}
