//! Tests of the controller's background tasks: applying the cluster's `min.insync.replicas`, and
//! deleting unused replica sets.

use super::Cluster;
use super::placement::MIN_ISR;
use super::scripted::{TOPIC, with_topic};
use simulator::broker::configs::describe_of;
use simulator::broker::{create_topic_request, text};
use thalweg_admin::ResourceKind;
use thalweg_base::Span;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::IncrementalAlterConfigsRequest;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

/// Sets or deletes the cluster-wide min ISR, and waits until `TOPIC` has `expected`.
#[track_caller]
fn set_min_isr(cluster: &mut Cluster, value: Option<&str>, expected: u16) {
    let config = AlterableConfig::default()
        .with_name(text(MIN_ISR))
        .with_config_operation(i8::from(value.is_none()))
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(ResourceKind::Broker as i8)
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = cluster.call(0, &request, 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
    cluster.until("the topic has the new minimum", |cluster| {
        min_isr_of(cluster, TOPIC) == expected
    });
}

fn min_isr_of(cluster: &mut Cluster, topic: &str) -> u16 {
    let set = cluster.place(topic, 0).set.expect("it is replicated");
    let set = cluster.metadata(0).and_then(|known| known.set(set));
    set.expect("it exists").min_isr()
}

#[test]
fn the_cluster_min_isr_applies_to_existing_topics_without_an_override() {
    let (mut cluster, leader) = with_topic(41);
    assert_eq!(leader, 0);
    let overridden = create_topic_request("own", 1, &[(MIN_ISR, "2")]);
    cluster.create(&overridden).expect("it is created");
    cluster.produce("one");
    cluster.kill(2);
    cluster.until_fenced(2);

    set_min_isr(&mut cluster, Some("3"), 3);
    let refused = cluster.produce_within(Span::seconds(2), leader, "refused");
    let overridden = min_isr_of(&mut cluster, "own");
    set_min_isr(&mut cluster, None, 2);
    cluster.produce("two");

    assert_eq!(refused, Some(ErrorCode::NotEnoughReplicas.code()));
    assert_eq!(overridden, 2);
    cluster.boot(2);
    cluster.until_healthy();
    cluster.check_everywhere(&["one", "two"]);
}

#[test]
fn a_cluster_min_isr_of_one_allows_writes_to_one_replica_and_is_described() {
    let mut cluster = Cluster::formed(43);
    let mut request = create_topic_request(TOPIC, -1, &[]);
    let replicas = vec![2000.into(), 0.into()];
    let assignment = CreatableReplicaAssignment::default().with_broker_ids(replicas);
    request.topics[0].assignments = vec![assignment];
    assert_eq!(cluster.create(&request), Ok(2));
    cluster.produce("one");
    cluster.kill(2);
    cluster.until_fenced(2);
    let check = |cluster: &mut Cluster, minimum: &str, expected: ErrorCode| {
        cluster.advance(Span::seconds(1));
        let request = describe_of(ResourceKind::Topic as i8, TOPIC, Some(&[MIN_ISR]));
        let response = cluster.call(0, &request, 4);
        assert_eq!(
            response.results[0].configs[0].value.as_deref(),
            Some(minimum)
        );
        let code = cluster.produce_within(Span::seconds(2), 0, "two");
        assert_eq!(code, Some(expected.code()), "minimum {minimum}");
    };
    check(&mut cluster, "2", ErrorCode::NotEnoughReplicas);

    set_min_isr(&mut cluster, Some("1"), 1);

    check(&mut cluster, "1", ErrorCode::None);
}

#[test]
fn unused_sets_are_deleted_while_a_node_is_offline_and_replication_continues() {
    let (mut cluster, _) = with_topic(42);
    let count = |cluster: &mut Cluster| cluster.metadata(0).map(|known| known.sets().count());
    let usual = count(&mut cluster);
    set_min_isr(&mut cluster, Some("1"), 1);
    set_min_isr(&mut cluster, None, 2);
    cluster.until_healthy();
    assert!(count(&mut cluster) > usual);
    cluster.isolate(2);

    cluster.advance(Span::seconds(30));
    cluster.until("the usual sets are left", |it| count(it) == usual);

    cluster.net.heal();
    cluster.until_healthy();
    cluster.produce("one");
    cluster.check_everywhere(&["one"]);
    set_min_isr(&mut cluster, Some("1"), 1);
    cluster.produce("two");
}
