//! Tests that transactions across several leaders stay atomic while nodes die and return.

use super::clients::node_of;
use super::{Cluster, NODES};
use simulator::broker::{create_topic_request, name, produce_of, text};
pub use simulator::cluster::transactions::*;
use thalweg_base::Span;
use thalweg_base::random::Random;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use thalweg_wire::messages::*;

/// librdkafka keeps up to five requests in flight.
#[test]
fn a_batch_does_not_overtake_one_rejected_while_its_coordinator_was_down() {
    let mut cluster = Cluster::formed(5);
    cluster.create_topic(0, TOPIC, PARTITIONS);
    let tx = || TransactionalId(text("tx"));
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(tx()))
        .with_transaction_timeout_ms(600_000);
    let session = cluster.call_coordinator((1, "tx"), &request, 4, |it| it.error_code);
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(name(TOPIC))
        .with_partitions((0..PARTITIONS).collect());
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(tx())
        .with_v3_and_below_producer_id(session.producer_id)
        .with_v3_and_below_producer_epoch(session.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    let code = |it: &AddPartitionsToTxnResponse| {
        it.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    cluster.call_coordinator((1, "tx"), &add, 3, code);
    let find = FindCoordinatorRequest::default()
        .with_key(text("tx"))
        .with_key_type(1);
    let coordinator = node_of(&cluster.call(0, &find, 3).host);
    let mut others = (0..PARTITIONS).filter_map(|partition| {
        let leader = cluster.leader(0, TOPIC, partition as u32)?;
        (leader != coordinator).then_some((partition, leader))
    });
    let (partition, leader) = others.next().expect("each node leads one");
    let send = |cluster: &mut Cluster, sequence: i32| {
        let batch = BatchBuilder::new()
            .producer(session.producer_id.0, session.producer_epoch, sequence)
            .transactional()
            .value(1_760_000_000_000, b"x");
        let request = produce_of(TOPIC, partition, -1, batch.build());
        let request = request.with_transactional_id(Some(tx()));
        let response = cluster.call(leader, &request, 9);
        let code = response.responses[0].partition_responses[0].error_code;
        ErrorCode::from_i16(code)
    };

    cluster.kill(coordinator);
    assert_eq!(send(&mut cluster, 0), Some(ErrorCode::NotEnoughReplicas));
    cluster.call_coordinator((1, "tx"), &add, 3, code);

    assert_eq!(send(&mut cluster, 1), Some(ErrorCode::NotEnoughReplicas));
    assert_eq!(send(&mut cluster, 0), Some(ErrorCode::None));
    assert_eq!(send(&mut cluster, 1), Some(ErrorCode::None));
}

#[test]
fn a_transaction_across_nodes_is_atomic() {
    for seed in 0..6 {
        println!("seed {seed}");
        let mut cluster = Cluster::formed(seed);
        // For some seeds the partitions start with one replica and get more later.
        let grows = seed % 3 == 2;
        let mut topic = create_topic_request(TOPIC, PARTITIONS, &[]);
        topic.topics[0].replication_factor = if grows { 1 } else { 3 };
        assert_eq!(cluster.call(0, &topic, 7).topics[0].error_code, 0);
        let mut client = Transactor::new(Random::with_seed(seed), seed % 2 == 1);
        let mut random = Random::with_seed(seed).fork(3);
        for round in 0..5 {
            client.run_for(&mut cluster, Span::millis(500 + random.below(1_500)));
            if grows && round == 1 {
                let all: &[i32] = &[0, 1000, 2000];
                cluster.add_replicas(TOPIC, &[0, 1, 2].map(|partition| (partition, all)));
            }
            let node = random.below(NODES as u64) as usize;
            cluster.kill(node);
            client.run_for(&mut cluster, Span::millis(500 + random.below(2_500)));
            cluster.boot(node);
            cluster.until("the cluster is healthy", |cluster| {
                client.step(cluster);
                cluster.is_healthy()
            });
        }
        let goal = client.ended() + 5;
        cluster.until("transactions continue", |cluster| {
            client.step(cluster);
            client.ended() >= goal && client.is_idle()
        });
        cluster.advance(Span::seconds(1));

        client.check(&mut cluster);
        assert!(client.with_outcome(true).count() > 20, "seed {seed}");
    }
}
