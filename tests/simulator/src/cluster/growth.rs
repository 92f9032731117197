//! Starts a single node that later grows into a cluster.

use super::Cluster;
use super::clients::{Committer, Producer};
use super::scripted::TOPIC;
use crate::broker::{create_topic_request, name};
use thalweg_base::random::Random;
use thalweg_base::{ShardId, Span};
use thalweg_shard::testing::ListenState;
use thalweg_wire::messages::DeleteTopicsRequest;

impl Cluster {
    /// Runs node 0 standalone for a while, then restarts it as the first of three.
    pub fn of_a_single_node(seed: u64) -> Self {
        let mut cluster = Self::down(seed, 1);
        cluster.boot_as(0, false);
        cluster.advance(Span::seconds(1));
        cluster.create_topic(0, TOPIC, 1);
        cluster.kill(0);
        cluster.boot(0);
        cluster
    }

    pub fn until_ready(&mut self) {
        self.until("the node is ready", |cluster| {
            let machine = cluster.net.world(0).machine(ShardId::ZERO);
            machine.is_some_and(|it| it.parts().clients.listeners.state == ListenState::Listening)
        });
    }

    /// Asserts that node 0 serves topic creation and deletion, produces and offset commits.
    #[track_caller]
    pub fn assert_serves_alone(&mut self, what: &str) {
        let random = || Random::with_seed(9);
        let new = format!("made-{what}");
        self.until_ready();
        // By default it would have three replicas, and there are not as many nodes.
        let mut request = create_topic_request(&new, 2, &[]);
        request.topics[0].replication_factor = 1;
        let created = self.call(0, &request, 7);
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
        for topic in [TOPIC, &new] {
            let mut producer = Producer::new(topic, 0, random());
            self.until("an idempotent producer writes", |cluster| {
                producer.step(cluster);
                producer.acked >= 3
            });
        }
        let mut committer = Committer::new(TOPIC, what, random());
        self.until("a group commits", |cluster| {
            committer.step(cluster);
            committer.acked >= 3
        });
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name(&new)]);
        let deleted = self.call(0, &request, 5);
        assert_eq!(deleted.responses[0].error_code, 0, "{deleted:?}");
    }
}
