//! Joins a consumer group through its coordinator.

use super::clients::node_of;
use super::{Cluster, Reply, SentRequest};
use crate::broker::text;
use thalweg_wire::StrBytes;
use thalweg_wire::messages::join_group_request::JoinGroupRequestProtocol;
use thalweg_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use thalweg_wire::messages::*;

const GROUP: &str = "a-group";

pub fn group() -> GroupId {
    GroupId(text(GROUP))
}

impl Cluster {
    /// Returns the group's coordinator according to `node`, or `None` if FindCoordinator fails.
    pub fn coordinator(&mut self, node: usize) -> Option<usize> {
        let request = FindCoordinatorRequest::default().with_key(text(GROUP));
        let response = self.call(node, &request, 3);
        (response.error_code == 0).then(|| node_of(&response.host))
    }

    fn wait_for<R: kafka_protocol::protocol::Request>(&mut self, sent: SentRequest) -> R::Response {
        let mut received = None;
        self.until("a reply comes", |cluster| {
            match cluster.reply::<R>(sent) {
                Reply::Received(response) => received = Some(response),
                Reply::Pending => {}
                Reply::Lost => panic!("the connection is lost"),
            }
            received.is_some()
        });
        received.expect("it came")
    }

    /// Joins and syncs two members. Returns their ids and the generation.
    pub fn join(&mut self, node: usize) -> (Vec<StrBytes>, i32) {
        let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
        let join = JoinGroupRequest::default()
            .with_group_id(group())
            .with_session_timeout_ms(10_000)
            .with_rebalance_timeout_ms(20_000)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        let sent = [(); 2].map(|()| self.send_request(node, &join, 3).expect("it listens"));
        let joined = sent.map(|sent| self.wait_for::<JoinGroupRequest>(sent));
        let ids: Vec<StrBytes> = joined.iter().map(|it| it.member_id.clone()).collect();
        let generation = joined[0].generation_id;
        let all = joined.iter().map(|it| (it.error_code, it.generation_id));
        assert_eq!(all.collect::<Vec<_>>(), [(0, generation); 2]);
        let assignments = ids.iter().map(|id| {
            SyncGroupRequestAssignment::default()
                .with_member_id(id.clone())
                .with_assignment(id.as_bytes().to_vec().into())
        });
        let assignments: Vec<_> = assignments.collect();
        let sent = [0, 1].map(|index| {
            let is_leader = joined[index].leader == ids[index];
            let sync = SyncGroupRequest::default()
                .with_group_id(group())
                .with_member_id(ids[index].clone())
                .with_generation_id(generation)
                .with_assignments(if is_leader {
                    assignments.clone()
                } else {
                    Vec::new()
                });
            self.send_request(node, &sync, 3).expect("it listens")
        });
        for (sent, id) in sent.into_iter().zip(&ids) {
            let synced = self.wait_for::<SyncGroupRequest>(sent);
            assert_eq!(synced.error_code, 0);
            assert_eq!(&synced.assignment[..], id.as_bytes());
        }
        (ids, generation)
    }
}
