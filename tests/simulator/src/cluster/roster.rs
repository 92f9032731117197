//! Adds, moves and unregisters nodes, and observes the voters.

use super::Cluster;
use super::elastic::Joiner;
use super::scripted::TOPIC;
use crate::broker::create_topic_request;
use thalweg_base::NodeId;
use thalweg_shard::JoinProgress;
use thalweg_wire::messages::create_topics_request::CreatableReplicaAssignment;
use thalweg_wire::messages::*;

pub fn broker(node: usize) -> i32 {
    NodeId(node as u16).broker_id()
}

pub fn unregistration(node: usize) -> UnregisterBrokerRequest {
    UnregisterBrokerRequest::default().with_broker_id(broker(node).into())
}

impl Cluster {
    pub fn request_id(&mut self, machine: usize, id: Option<usize>) -> JoinProgress {
        let (mut joiner, mut progress) = (Joiner::new(self, machine, id), None);
        self.until("the join is decided", |cluster| {
            let seed = (0..cluster.nodes).find(|it| cluster.is_up(*it));
            progress = joiner.poll(cluster, seed.expect("a node is up"));
            !matches!(progress, None | Some(JoinProgress::Pending(_)))
        });
        progress.expect("it is decided")
    }

    /// Joins the next machine, and waits until it is live.
    pub fn join_next(&mut self) {
        let (node, id) = (self.nodes, NodeId(self.nodes as u16));
        assert_eq!(self.request_id(node, None), JoinProgress::Admitted(id));
        self.nodes += 1;
        self.boot(node);
        self.until("the new node is live", |cluster| {
            cluster.metadata(node).is_some_and(|it| it.is_live(id))
        });
    }

    pub fn unregister(&mut self, at: usize, node: usize) -> (i16, String) {
        self.may_exit.push(node);
        let response = self.call(at, &unregistration(node), 0);
        let message = response.error_message.unwrap_or_default();
        (response.error_code, message.to_string())
    }

    pub fn voters(&mut self, at: usize) -> Vec<u16> {
        let voters = self
            .quorum_of(at)
            .into_iter()
            .flat_map(|it| it.voters().all());
        let mut voters: Vec<u16> = voters.map(|node| node.0).collect();
        voters.sort_unstable();
        voters
    }

    #[track_caller]
    pub fn until_voters(&mut self, at: usize, expected: &[u16]) {
        self.until("the voters are as expected", |it| it.voters(at) == expected);
    }

    /// Creates `TOPIC` with one partition on these nodes.
    pub fn create_assigned(&mut self, nodes: &[usize]) {
        let mut request = create_topic_request(TOPIC, -1, &[]);
        let brokers = nodes.iter().map(|node| broker(*node).into()).collect();
        let topic = &mut request.topics[0];
        topic.replication_factor = -1;
        topic.assignments = vec![CreatableReplicaAssignment::default().with_broker_ids(brokers)];
        let response = self.call(nodes[0], &request, 7);
        assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    }

    pub fn move_node(&mut self, node: usize) {
        self.kill(node);
        self.readdress(node);
        self.boot(node);
    }

    /// Waits until the cluster is healthy with the present process and address of every node.
    #[track_caller]
    pub fn until_settled(&mut self) {
        self.until("all addresses are registered", |cluster| {
            (0..cluster.nodes).all(|node| {
                let address = cluster.peer_on(node).address();
                let member = cluster
                    .metadata(0)
                    .and_then(|it| it.member(NodeId(node as u16)));
                member.is_some_and(|it| it.peer == address)
            })
        });
        self.until_healthy();
    }
}
