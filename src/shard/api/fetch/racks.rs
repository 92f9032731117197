//! Fetching from a replica in the consumer's rack (KIP-392).
//!
//! A leader in another rack reads the partition as usual, which validates the request. In place of
//! the records it then names a follower as the preferred read replica. A follower that cannot serve
//! the consumer names the leader in the same way. `Partitions::plan_replica_read` decides what a
//! follower serves.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::calls::Call;
use crate::machine::Shard;
use crate::message::{FetchedPart, PartIndex};
use crate::timers::Token;
use crate::view::BrokerView;
use thalweg_base::NodeId;
use thalweg_cluster::{PartitionLocation, SetId};
use thalweg_journal::StreamId;
use thalweg_log::{LogError, ReadPlan};
use thalweg_runtime::ConnectionId;
use thalweg_wire::ErrorCode;
use thalweg_wire::fetch_reply::PartitionReply;
use thalweg_wire::fetch_request::FetchBody;

/// The rack of a fetch's consumer, compared with this node's.
#[derive(Debug, Default)]
pub enum ClientRack {
    /// The consumer has no rack, or nothing depends on it.
    #[default]
    Unused,
    /// The consumer may read from the followers on this node for as long as it likes.
    Local,
    /// The consumer is sent to followers in its rack.
    Remote(Box<RemoteRack>),
}

#[derive(Debug)]
pub struct RemoteRack {
    name: String,
    /// The follower for each redirected partition, and the offsets to report. Until the response is
    /// built, such a partition has the error `NotLeader`: that ends the wait of the fetch, and
    /// makes its session report the partition.
    redirected: BTreeMap<StreamId, (NodeId, ReadPlan)>,
}

impl ClientRack {
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Local)
    }
}

impl Shard {
    /// Classifies a fetch's rack. As in Kafka, only the leader needs `replica.selector.class`.
    pub(super) fn client_rack(&self, request: &FetchBody) -> ClientRack {
        let rack = request.rack_id.as_str();
        if rack.is_empty() || self.cluster.is_none() {
            return ClientRack::Unused;
        }
        if request.is_from_replica || !self.metadata.is_current {
            ClientRack::Unused
        } else if self.config.rack() == Some(rack) {
            ClientRack::Local
        } else if self.config.selects_by_rack() {
            ClientRack::Remote(Box::new(RemoteRack {
                name: rack.to_owned(),
                redirected: BTreeMap::new(),
            }))
        } else {
            ClientRack::Unused
        }
    }

    /// Lets consumers read the sets in which this shard is a reconciled follower in the ISR. A node
    /// that has lost the quorum may follow a deposed leader, so it serves none. Nor does one that
    /// shuts down, so that its consumers leave in time. Runs after each metadata change and at each
    /// tick.
    pub(crate) fn update_readable_sets(&mut self) {
        let (Some(cluster), Some(image)) = (&self.cluster, self.metadata.image()) else {
            return;
        };
        let serves = !self.metadata.quorum.is_cut_off() && !image.is_leaving(self.config.node);
        let is_in_sync = |set: &SetId| {
            let set = image.set(*set);
            set.is_some_and(|set| set.is_in_sync(self.config.node))
        };
        let sets = cluster.replicator.reconciled_sets();
        let sets: BTreeSet<SetId> = sets.filter(|set| serves && is_in_sync(set)).collect();
        self.replicas.partitions.set_readable_sets(&sets);
    }

    /// Replaces the results of the partitions that a follower in the consumer's rack is to serve.
    #[cold]
    pub(super) fn redirect_to_followers(
        &mut self,
        token: Token,
        results: &mut [(PartIndex, Result<FetchedPart, LogError>)],
    ) {
        let Some(Call::Fetch(mut call)) = self.requests.calls.close(token) else {
            return;
        };
        let (client, now) = (call.context.connection, self.turn.now.ticks);
        for (part_index, result) in results {
            let (ClientRack::Remote(rack), Ok(fetched)) = (&mut call.rack, &*result) else {
                continue;
            };
            // Only the leader reads the object store.
            if fetched.is_remote {
                continue;
            }
            let (part, plan) = (&call.parts[part_index.0 as usize], fetched.plan);
            let (name, id) = &call.topics[part.topic];
            let view = self.view();
            let location = view.metadata.locate(name, *id, part.index);
            let follower = location.and_then(|it| view.follower_in(&rack.name, it, client));
            let Some(follower) = follower else { continue };
            if rack.redirected.contains_key(&plan.stream)
                || (self.requests.redirects).try_redirect(client, plan.stream, now)
            {
                rack.redirected.insert(plan.stream, (follower, plan));
                *result = Err(LogError::NotLeader);
            }
        }
        self.requests.calls.open(token, Call::Fetch(call));
    }
}

impl BrokerView<'_> {
    /// Returns a follower in `rack` that can serve a partition which this node leads. If there are
    /// several, the partitions are spread over them.
    fn follower_in(
        &self,
        rack: &str,
        location: PartitionLocation,
        client: ConnectionId,
    ) -> Option<NodeId> {
        let metadata = self.cluster_metadata()?;
        let set = metadata.set(location.set?)?;
        // Below the minimum ISR, a follower may never learn the high watermark.
        if set.leader != Some(self.config.node) || !set.has_min_isr() {
            return None;
        }
        let is_in_rack = |node: &&NodeId| {
            let member = metadata.member(**node);
            member.is_some_and(|it| it.rack.as_deref() == Some(rack))
        };
        let is_available = |node: &&NodeId| {
            set.is_in_sync(**node)
                && metadata.is_live(**node)
                && !self.is_suspected(node.broker_id())
                && self.endpoint_of(client, **node).is_some()
        };
        let followers = set.nodes.iter().filter(is_in_rack).filter(is_available);
        let followers: Vec<&NodeId> = followers.collect();
        let chosen = location.stream.0.checked_rem(followers.len() as u64)?;
        Some(*followers[chosen as usize])
    }
}

impl RemoteRack {
    /// Gives a redirected partition its offsets in place of the error, and returns its follower.
    pub(super) fn complete_redirect(
        &self,
        location: PartitionLocation,
        partition: &mut PartitionReply,
    ) -> Option<NodeId> {
        let redirect = self.redirected.get(&location.stream);
        let (node, plan) =
            redirect.filter(|_| partition.error == ErrorCode::NotLeaderOrFollower)?;
        partition.error = ErrorCode::None;
        partition.high_watermark = plan.high_watermark.0;
        partition.last_stable_offset = plan.last_stable.0;
        partition.log_start_offset = plan.log_start.0;
        Some(*node)
    }
}
