//! Tests of the responses to producers while the ISR is below `min.insync.replicas`.

use super::placement::MIN_ISR;
use super::planted::code_of;
use super::{Cluster, NODES, Reply, TIMEOUT};
use simulator::broker::{
    batch_of, create_topic_request, fetch_of, name, produce_of, text, values_in,
};
use thalweg_admin::ResourceKind;
use thalweg_base::Span;
use thalweg_cluster::ReplicaSet;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use thalweg_wire::messages::{
    DeleteRecordsRequest, IncrementalAlterConfigsRequest, ProduceRequest,
};

/// A cluster with a topic whose `min.insync.replicas` equals its replication factor.
struct Fixture {
    cluster: Cluster,
    set: ReplicaSet,
    leader: usize,
    /// The follower that the tests take down.
    follower: usize,
}

impl Fixture {
    fn start(seed: u64) -> Self {
        let mut cluster = Cluster::formed(seed);
        let created = cluster.create(&create_topic_request("t", 1, &[(MIN_ISR, "3")]));
        assert_eq!(created, Ok(3));
        let set = cluster.set_of("t", 0);
        let leader = usize::from(set.leader.expect("it is led").0);
        let follower = (leader + 1) % NODES;
        Self {
            cluster,
            set,
            leader,
            follower,
        }
    }

    fn kill_follower(&mut self) {
        self.cluster.kill(self.follower);
        let (leader, set) = (self.leader, self.set.id);
        self.cluster.until("the ISR shrinks", |cluster| {
            let metadata = cluster
                .metadata(leader)
                .and_then(|metadata| metadata.set(set));
            metadata.is_some_and(|set| set.in_sync.len() == 2)
        });
    }

    fn heal(&mut self) {
        self.cluster.boot(self.follower);
        let is_healthy = Cluster::is_healthy;
        self.cluster.until("the cluster is healthy", is_healthy);
    }

    fn send(&mut self, request: &ProduceRequest) -> ErrorCode {
        code_of(&self.cluster.call(self.leader, request, 9))
    }

    fn values(&mut self) -> Vec<Vec<u8>> {
        let stream = self.cluster.place("t", 0).stream;
        self.cluster.values_on_disk(self.leader, stream)
    }
}

fn produce(value: &[u8]) -> ProduceRequest {
    produce_of("t", 0, -1, batch_of(value))
}

#[test]
fn below_min_isr_records_are_rejected_at_once_and_never_written() {
    let mut fixture = Fixture::start(27);
    assert_eq!(fixture.send(&produce(b"one")), ErrorCode::None);
    fixture.kill_follower();

    let start = fixture.cluster.net.now();
    let refused = [0; 3].map(|_| fixture.send(&produce(b"two")));
    let waited = fixture.cluster.net.now().since(start);
    fixture.heal();
    let accepted = fixture.send(&produce(b"two"));

    assert_eq!(refused, [ErrorCode::NotEnoughReplicas; 3]);
    assert!(waited < Span::millis(50), "{waited:?}");
    assert_eq!(accepted, ErrorCode::None);
    assert_eq!(fixture.values(), [b"one", b"two"]);
}

#[test]
fn below_min_isr_acks_1_succeeds_and_is_readable_once_the_isr_recovers() {
    let mut fixture = Fixture::start(31);
    fixture.kill_follower();
    let read = |fixture: &mut Fixture| {
        let request = fetch_of(&[("t", 0, 0)], 0, 0);
        let response = fixture.cluster.call(fixture.leader, &request, 11);
        values_in(response.responses[0].partitions[0].records.as_ref())
    };

    let start = fixture.cluster.net.now();
    let accepted = fixture.send(&produce_of("t", 0, 1, batch_of(b"one")));
    let waited = fixture.cluster.net.now().since(start);
    let before = read(&mut fixture);
    fixture.heal();
    let after = read(&mut fixture);

    assert_eq!(accepted, ErrorCode::None);
    assert!(waited < Span::millis(50), "{waited:?}");
    assert!(before.is_empty(), "{before:?}");
    assert_eq!(after, [b"one"]);
}

#[test]
fn a_changed_min_isr_applies_at_once_and_loses_nothing() {
    let mut fixture = Fixture::start(32);
    let set_min_isr = |fixture: &mut Fixture, minimum: Option<&str>| {
        let config = AlterableConfig::default()
            .with_name(text(MIN_ISR))
            .with_config_operation(i8::from(minimum.is_none()))
            .with_value(minimum.map(text));
        let resource = AlterConfigsResource::default()
            .with_resource_type(ResourceKind::Topic as i8)
            .with_resource_name(text("t"))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = fixture.cluster.call(fixture.leader, &request, 1);
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        let metadata = fixture.cluster.metadata(fixture.leader).expect("it is up");
        let place = metadata.topic("t").and_then(|topic| topic.partition(0));
        let set = place.and_then(|place| metadata.set(place.set?));
        set.expect("it is replicated").kind.min_in_sync
    };
    assert_eq!(fixture.send(&produce(b"one")), ErrorCode::None);
    fixture.kill_follower();

    let refused = fixture.send(&produce(b"two"));
    let fewer = set_min_isr(&mut fixture, Some("1"));
    let accepted = fixture.send(&produce(b"three"));
    let more = set_min_isr(&mut fixture, Some("3"));
    let refused_again = fixture.send(&produce(b"four"));
    let usual = set_min_isr(&mut fixture, None);
    let accepted_again = fixture.send(&produce(b"five"));
    fixture.heal();

    assert_eq!((fewer, more, usual), (1, 3, 2));
    assert_eq!([refused, refused_again], [ErrorCode::NotEnoughReplicas; 2]);
    assert_eq!([accepted, accepted_again], [ErrorCode::None; 2]);
    let stream = fixture.cluster.place("t", 0).stream;
    for node in 0..NODES {
        let kept = fixture.cluster.values_on_disk(node, stream);
        assert_eq!(kept, [&b"one"[..], b"three", b"five"], "{node}");
    }
}

/// Until the ISR shrinks, a record is still appended and waits for replication.
#[test]
fn a_write_pending_when_the_isr_shrinks_times_out_or_succeeds_after_recovery() {
    let mut fixture = Fixture::start(28);
    let long_timeout = produce(b"patient");
    let short_timeout = produce(b"hasty").with_timeout_ms(700);

    fixture.cluster.kill(fixture.follower);
    let start = fixture.cluster.net.now();
    let sent = fixture
        .cluster
        .send_request(fixture.leader, &long_timeout, 9);
    let sent = sent.expect("it is up");
    let late = fixture.send(&short_timeout);
    let waited = fixture.cluster.net.now().since(start);
    fixture.heal();
    let code = loop {
        match fixture.cluster.reply::<ProduceRequest>(sent) {
            Reply::Pending => fixture.cluster.advance(Span::millis(1)),
            Reply::Lost => panic!("the connection has ended"),
            Reply::Received(response) => break code_of(&response),
        }
    };

    assert_eq!(late, ErrorCode::NotEnoughReplicasAfterAppend);
    let expected = Span::millis(700)..Span::millis(800);
    assert!(expected.contains(&waited), "{waited:?}");
    assert_eq!(code, ErrorCode::None);
    // Two connections: either may have come first.
    let mut values = fixture.values();
    values.sort();
    assert_eq!(values, [&b"hasty"[..], b"patient"]);
}

#[test]
fn a_new_producer_whose_first_batch_was_refused_leaves_no_gap() {
    let mut fixture = Fixture::start(29);
    let numbered = |number: i32| {
        let batch = BatchBuilder::new().producer(9, 0, number);
        let batch = batch.value(1_760_000_000_000, &[number as u8]).build();
        produce_of("t", 0, -1, batch)
    };
    fixture.kill_follower();

    let refused = [0, 1].map(|number| fixture.send(&numbered(number)));
    fixture.heal();
    let codes = [1, 0, 1, 2].map(|number| fixture.send(&numbered(number)));

    assert_eq!(refused, [ErrorCode::NotEnoughReplicas; 2]);
    let (early, fine) = (ErrorCode::NotEnoughReplicas, ErrorCode::None);
    assert_eq!(codes, [early, fine, fine, fine]);
    assert_eq!(fixture.values(), [[0], [1], [2]]);
}

#[test]
fn a_deletion_that_waits_for_a_replica_is_answered_in_time() {
    let mut fixture = Fixture::start(30);
    assert_eq!(fixture.send(&produce(b"one")), ErrorCode::None);
    fixture.kill_follower();
    let delete = |fixture: &mut Fixture, wait: Span| {
        let part = DeleteRecordsPartition::default().with_offset(1);
        let topic = DeleteRecordsTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![part]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms((wait.0 / 1_000_000) as i32);
        let response = fixture.cluster.call(fixture.leader, &request, 2);
        let part = &response.topics[0].partitions[0];
        (part.error_code, part.low_watermark)
    };

    let late = delete(&mut fixture, Span::millis(700));
    fixture.heal();
    let done = delete(&mut fixture, TIMEOUT);

    assert_eq!(late, (ErrorCode::RequestTimedOut.code(), -1));
    assert_eq!(done, (0, 1));
}
