//! Fetching from a follower that the consumer's rack has not chosen.
//!
//! From Fetch 11 on, any replica of Kafka serves a consumer (KIP-392), and clients rely on that
//! after a leader change. But a client that sends no leader epoch cannot notice that it reads from
//! a follower, where each record arrives later. So a follower serves such a connection for
//! `FOLLOWER_SERVES`, and then answers NOT_LEADER_OR_FOLLOWER once. The client refreshes its
//! metadata and leaves. If it fetches here again instead, it is served again.
//!
//! A follower outside the ISR refuses every consumer. `Workaround::RedirectRepeatedFetch` helps
//! the clients that would end at that error.

use crate::api::leader_hints::FETCH_HINTS_VERSION;
use crate::connection::fetch_history::LastFetch;
use crate::machine::Shard;
use crate::message::RequestContext;
use crate::view::BrokerView;
use crate::workarounds::Workaround;
use thalweg_base::NodeId;
use thalweg_cluster::Uuid;
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;
use thalweg_wire::fetch_reply::{FetchReply, PartitionReply};
use thalweg_wire::fetch_request::FetchBody;

use super::racks::ClientRack;

/// The first version of Fetch that a follower serves.
const FOLLOWERS_SINCE: i16 = 11;

/// The `preferred_read_replica` that leaves a consumer where it is.
const NO_REPLICA: i32 = -1;

/// Which replicas on this node serve a fetch.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicaChoice {
    /// Whether followers in the ISR serve it, by the rules of `Partitions::plan_replica_read`.
    pub allows_followers: bool,
    /// Whether every replica returns what its journal has (`DEBUGGING_REPLICA_ID`).
    pub is_inspection: bool,
    /// Whether a partition that is not served here gets its leader as the preferred read replica,
    /// in place of an error.
    pub redirects_to_leader: bool,
    /// Whether a partition of the fetch has been found on a follower.
    pub has_follower: bool,
    /// Whether the fetch reads records that this node has set aside.
    pub has_copy: bool,
}

impl ReplicaChoice {
    /// Notes a read of records that were set aside. No other node has them, so neither the rules
    /// for followers nor their errors apply.
    pub fn note_copy(&mut self) {
        (self.has_copy, self.allows_followers) = (true, false);
    }
}

impl Shard {
    /// Decides which replicas serve a fetch that has just arrived.
    pub(super) fn choose_replicas(
        &mut self,
        context: RequestContext,
        request: &FetchBody,
        rack: &ClientRack,
    ) -> ReplicaChoice {
        let is_inspection = request.replica_id == DEBUGGING_REPLICA_ID && !rack.is_local();
        let only_leaders = ReplicaChoice {
            is_inspection,
            ..ReplicaChoice::default()
        };
        let is_consumer = !is_inspection && !request.is_from_replica;
        if self.cluster.is_none() || !is_consumer || context.to.version < FOLLOWERS_SINCE {
            return only_leaders;
        }
        let connections = &mut self.clients.connections;
        let Some(client) = connections.get_mut(context.connection) else {
            return only_leaders;
        };
        let is_repeated = client.fetches.on_request();
        let allows_followers =
            rack.is_local() || client.fetches.allows_followers(self.turn.now.ticks);
        ReplicaChoice {
            allows_followers: allows_followers && self.metadata.is_current,
            redirects_to_leader: is_repeated
                && connections.needs(context.connection, Workaround::RedirectRepeatedFetch)
                && !has_leader_epochs(request),
            ..only_leaders
        }
    }

    /// Completes the partitions of a response that send the consumer to another replica, and notes
    /// the response for the connection's next fetch. Returns the preferred read replica of each
    /// partition in order, or nothing if none has one.
    #[inline]
    pub(super) fn direct_consumer(
        &mut self,
        context: RequestContext,
        rack: &ClientRack,
        choice: ReplicaChoice,
        reply: &mut FetchReply,
    ) -> Vec<i32> {
        if self.cluster.is_none() {
            return Vec::new();
        }
        let mut partitions = reply.topics.iter().flat_map(|topic| &topic.partitions);
        let (preferred, result) = match partitions.any(|it| it.error != ErrorCode::None) {
            true => (self.view()).preferred_replicas(context.to.version, rack, choice, reply),
            false => (Vec::new(), LastFetch::Served),
        };
        if let Some(client) = self.clients.connections.get_mut(context.connection) {
            (client.fetches).on_response(result, choice.has_follower, self.turn.now.ticks);
        }
        preferred
    }
}

impl BrokerView<'_> {
    /// Completes the failed partitions of a response. Returns the preferred read replica of each
    /// partition in order, and what the response tells the client.
    #[cold]
    fn preferred_replicas(
        &self,
        version: i16,
        rack: &ClientRack,
        choice: ReplicaChoice,
        reply: &mut FetchReply,
    ) -> (Vec<i32>, LastFetch) {
        let (mut preferred, mut result) = (Vec::new(), LastFetch::Served);
        for topic in &mut reply.topics {
            let (name, id) = (topic.name.as_str(), Uuid::from_bytes(topic.id));
            let mut replica_for = |partition: &mut PartitionReply| {
                if partition.error == ErrorCode::None {
                    return None;
                }
                let location = self.metadata.locate(name, id, partition.index)?;
                if let ClientRack::Remote(rack) = rack
                    && let Some(follower) = rack.complete_redirect(location, partition)
                {
                    return Some(follower);
                }
                let leader = self.cluster_metadata()?.set(location.set?)?.leader;
                if leader == Some(self.config.node) || choice.is_inspection || choice.has_copy {
                    return None;
                }
                let error = partition.error;
                partition.error = follower_error(error, version, rack)?;
                if choice.redirects_to_leader && leader.is_some() {
                    (partition.error, result) = (ErrorCode::None, LastFetch::Redirected);
                    return leader;
                }
                result = LastFetch::Refused;
                // franz-go stays with a preferred replica after any retriable error, unless another
                // is named. A stale epoch needs a metadata refresh or a leader hint instead.
                leader.filter(|_| rack.is_local() && error != ErrorCode::FencedLeaderEpoch)
            };
            let replicas = topic.partitions.iter_mut().map(&mut replica_for);
            preferred.extend(replicas.map(|it| it.map_or(NO_REPLICA, NodeId::broker_id)));
        }
        (preferred, result)
    }
}

/// Returns the error with which a node that does not lead a partition sends a consumer away, or
/// `None` if the leader would answer `error` too.
fn follower_error(error: ErrorCode, version: i16, rack: &ClientRack) -> Option<ErrorCode> {
    // franz-go follows a leader hint (KIP-951) only after NOT_LEADER_OR_FOLLOWER, and Java stays
    // with its preferred replica after UNKNOWN_LEADER_EPOCH.
    let keeps_epoch_errors = version < FETCH_HINTS_VERSION && !rack.is_local();
    match error {
        // It comes with the leader as the preferred replica.
        ErrorCode::OffsetNotAvailable if rack.is_local() => Some(error),
        ErrorCode::FencedLeaderEpoch | ErrorCode::UnknownLeaderEpoch if keeps_epoch_errors => {
            Some(error)
        }
        ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::OffsetOutOfRange
        | ErrorCode::CorruptMessage
        | ErrorCode::KafkaStorageError => Some(ErrorCode::NotLeaderOrFollower),
        _ => None,
    }
}

fn has_leader_epochs(request: &FetchBody) -> bool {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|it| it.current_leader_epoch >= 0)
}
