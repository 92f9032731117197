//! What producers hear while fewer replicas are in sync than `min.insync.replicas`.

use super::placing::MINIMUM;
use super::{Cluster, NODES, PATIENCE, Reply};
use crate::admin::ResourceKind;
use crate::base::Span;
use crate::cluster::ReplicaSet;
use crate::shard::tests::{batch_of, creation, fetch_of, name, produce_of, text, values_in};
use crate::wire::ErrorCode;
use crate::wire::batch::BatchBuilder;
use crate::wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use crate::wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use crate::wire::messages::{
    DeleteRecordsRequest, IncrementalAlterConfigsRequest, ProduceRequest, ProduceResponse,
};

/// A topic that needs all replicas.
struct World {
    cluster: Cluster,
    set: ReplicaSet,
    leader: usize,
    /// One that does not lead.
    away: usize,
}

impl World {
    fn begin(seed: u64) -> Self {
        let mut cluster = Cluster::formed(seed);
        let made = cluster.create(&creation("t", 1, &[(MINIMUM, "3")]));
        assert_eq!(made, Ok(3));
        let set = cluster.set_of("t", 0);
        let leader = usize::from(set.leader.expect("it is led").0);
        let away = (leader + 1) % NODES;
        Self {
            cluster,
            set,
            leader,
            away,
        }
    }

    fn lose_one(&mut self) {
        self.cluster.kill(self.away);
        let (leader, set) = (self.leader, self.set.id);
        self.cluster.until("the others go on", |cluster| {
            let known = cluster.metadata(leader).and_then(|known| known.set(set));
            known.is_some_and(|set| set.in_sync.len() == 2)
        });
    }

    fn heal(&mut self) {
        self.cluster.boot(self.away);
        let is_whole = Cluster::is_whole;
        self.cluster.until("the cluster is whole", is_whole);
    }

    fn send(&mut self, request: &ProduceRequest) -> ErrorCode {
        code_of(&self.cluster.ask(self.leader, request, 9))
    }

    fn values(&mut self) -> Vec<Vec<u8>> {
        let stream = self.cluster.place("t", 0).stream;
        self.cluster.values_on_disk(self.leader, stream)
    }
}

fn code_of(response: &ProduceResponse) -> ErrorCode {
    let code = response.responses[0].partition_responses[0].error_code;
    ErrorCode::from_i16(code).expect("a known code")
}

fn produce(value: &[u8]) -> ProduceRequest {
    produce_of("t", 0, -1, batch_of(value))
}

#[test]
fn below_the_minimum_records_are_refused_at_once_and_never_written() {
    let mut world = World::begin(27);
    assert_eq!(world.send(&produce(b"one")), ErrorCode::None);
    world.lose_one();

    let begun = world.cluster.net.now();
    let refused = [0; 3].map(|_| world.send(&produce(b"two")));
    let waited = world.cluster.net.now().since(begun);
    world.heal();
    let taken = world.send(&produce(b"two"));

    assert_eq!(refused, [ErrorCode::NotEnoughReplicas; 3]);
    assert!(waited < Span::millis(50), "{waited:?}");
    assert_eq!(taken, ErrorCode::None);
    assert_eq!(world.values(), [b"one", b"two"]);
}

#[test]
fn who_trusts_the_leader_alone_is_served_below_the_minimum_and_read_once_it_is_reached() {
    let mut world = World::begin(31);
    world.lose_one();
    let read = |world: &mut World| {
        let request = fetch_of(&[("t", 0, 0)], 0, 0);
        let response = world.cluster.ask(world.leader, &request, 11);
        values_in(response.responses[0].partitions[0].records.as_ref())
    };

    let begun = world.cluster.net.now();
    let taken = world.send(&produce_of("t", 0, 1, batch_of(b"one")));
    let waited = world.cluster.net.now().since(begun);
    let before = read(&mut world);
    world.heal();
    let after = read(&mut world);

    assert_eq!(taken, ErrorCode::None);
    assert!(waited < Span::millis(50), "{waited:?}");
    assert!(before.is_empty(), "{before:?}");
    assert_eq!(after, [b"one"]);
}

#[test]
fn another_minimum_holds_at_once_and_nothing_is_lost_by_it() {
    let mut world = World::begin(32);
    let ask_for = |world: &mut World, minimum: Option<&str>| {
        let config = AlterableConfig::default()
            .with_name(text(MINIMUM))
            .with_config_operation(i8::from(minimum.is_none()))
            .with_value(minimum.map(text));
        let resource = AlterConfigsResource::default()
            .with_resource_type(ResourceKind::Topic as i8)
            .with_resource_name(text("t"))
            .with_configs(vec![config]);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = world.cluster.ask(world.leader, &request, 1);
        assert_eq!(response.responses[0].error_code, 0, "{response:?}");
        let known = world.cluster.metadata(world.leader).expect("it is up");
        let place = known.topic("t").and_then(|topic| topic.partition(0));
        let set = place.and_then(|place| known.set(place.set?));
        set.expect("it is replicated").kind.min_in_sync
    };
    assert_eq!(world.send(&produce(b"one")), ErrorCode::None);
    world.lose_one();

    let refused = world.send(&produce(b"two"));
    let fewer = ask_for(&mut world, Some("1"));
    let taken = world.send(&produce(b"three"));
    let more = ask_for(&mut world, Some("3"));
    let refused_again = world.send(&produce(b"four"));
    let usual = ask_for(&mut world, None);
    let taken_again = world.send(&produce(b"five"));
    world.heal();

    assert_eq!((fewer, more, usual), (1, 3, 2));
    assert_eq!([refused, refused_again], [ErrorCode::NotEnoughReplicas; 2]);
    assert_eq!([taken, taken_again], [ErrorCode::None; 2]);
    let stream = world.cluster.place("t", 0).stream;
    for node in 0..NODES {
        let kept = world.cluster.values_on_disk(node, stream);
        assert_eq!(kept, [&b"one"[..], b"three", b"five"], "{node}");
    }
}

/// While it is not known yet that a replica is gone, a record is written, and waits.
#[test]
fn who_waits_when_replicas_get_too_few_is_told_so_in_time_or_served_if_they_are_back() {
    let mut world = World::begin(28);
    let patient = produce(b"patient");
    let hasty = produce(b"hasty").with_timeout_ms(700);

    world.cluster.kill(world.away);
    let begun = world.cluster.net.now();
    let asked = world.cluster.ask_later(world.leader, &patient, 9);
    let asked = asked.expect("it is up");
    let late = world.send(&hasty);
    let waited = world.cluster.net.now().since(begun);
    world.heal();
    let answer = loop {
        match world.cluster.reply::<ProduceRequest>(asked) {
            Reply::Pending => world.cluster.pass(Span::millis(1)),
            Reply::Lost => panic!("the connection has ended"),
            Reply::Came(response) => break code_of(&response),
        }
    };

    assert_eq!(late, ErrorCode::NotEnoughReplicasAfterAppend);
    let expected = Span::millis(700)..Span::millis(800);
    assert!(expected.contains(&waited), "{waited:?}");
    assert_eq!(answer, ErrorCode::None);
    // Two connections: either may have come first.
    let mut values = world.values();
    values.sort();
    assert_eq!(values, [&b"hasty"[..], b"patient"]);
}

#[test]
fn a_new_producer_whose_first_batch_was_refused_leaves_no_gap() {
    let mut world = World::begin(29);
    let numbered = |number: i32| {
        let batch = BatchBuilder::new().producer(9, 0, number);
        let batch = batch.value(1_760_000_000_000, &[number as u8]).build();
        produce_of("t", 0, -1, batch)
    };
    world.lose_one();

    let refused = [0, 1].map(|number| world.send(&numbered(number)));
    world.heal();
    let answers = [1, 0, 1, 2].map(|number| world.send(&numbered(number)));

    assert_eq!(refused, [ErrorCode::NotEnoughReplicas; 2]);
    let (early, fine) = (ErrorCode::NotEnoughReplicas, ErrorCode::None);
    assert_eq!(answers, [early, fine, fine, fine]);
    assert_eq!(world.values(), [[0], [1], [2]]);
}

#[test]
fn a_deletion_that_waits_for_a_replica_is_answered_in_time() {
    let mut world = World::begin(30);
    assert_eq!(world.send(&produce(b"one")), ErrorCode::None);
    world.lose_one();
    let delete = |world: &mut World, wait: Span| {
        let part = DeleteRecordsPartition::default().with_offset(1);
        let topic = DeleteRecordsTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![part]);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms((wait.0 / 1_000_000) as i32);
        let response = world.cluster.ask(world.leader, &request, 2);
        let part = &response.topics[0].partitions[0];
        (part.error_code, part.low_watermark)
    };

    let late = delete(&mut world, Span::millis(700));
    world.heal();
    let done = delete(&mut world, PATIENCE);

    assert_eq!(late, (ErrorCode::RequestTimedOut.code(), -1));
    assert_eq!(done, (0, 1));
}
