//! Tests of the guarantee that an `acks=1` producer has.

use super::Cluster;
use super::replicas::panic_message;
use super::scripted::{TOPIC, with_topic};
pub use simulator::cluster::acks_one::*;
use thalweg_base::random::Random;

#[test]
fn an_acks_1_record_can_be_lost_only_by_a_failover() {
    let (mut cluster, leader) = with_topic(411);
    let mut client = AcksOneProducer::new(TOPIC, 0, Random::with_seed(411));
    let mut write = |cluster: &mut Cluster, more: usize| {
        let goal = client.acked() + more;
        cluster.until("records are acknowledged", |cluster| {
            client.step(cluster);
            client.acked() >= goal
        });
    };
    write(&mut cluster, 3);
    cluster.isolate(leader);
    write(&mut cluster, 2);
    cluster.kill(leader);
    write(&mut cluster, 3);

    let stream = cluster.place(TOPIC, 0).stream;
    let mut records = cluster.on_disk(client.client.node.expect("it has answered"), stream);

    assert!(records.len() < client.acked(), "nothing is lost");
    client.check(&records);
    records[0].2 = b"another".to_vec();
    let found = panic_message(|| client.check(&records)).expect("it is noticed");
    assert!(found.contains("lost without a failover"), "{found}");
}
