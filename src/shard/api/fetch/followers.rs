//! Fetching from a follower that the consumer's rack has not chosen.
//!
//! From Fetch 11 on, any replica of Kafka serves a consumer (KIP-392), and clients rely on that
//! after a leader change. But a client that sends no leader epoch cannot notice that it reads from
//! a follower, where each record arrives later. So a follower serves such a connection for
//! `FOLLOWER_SERVES`, and then answers NOT_LEADER_OR_FOLLOWER once. The client refreshes its
//! metadata and leaves. If it fetches here again instead, it is served again.
//!
//! A follower outside the ISR serves nobody. See `Workaround::RedirectRepeatedFetch` for the
//! clients that would not survive that.

use crate::machine::Shard;
use crate::message::RequestContext;
use crate::workarounds::Workaround;
use thalweg_base::{Span, Ticks};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::DEBUGGING_REPLICA_ID;
use thalweg_wire::fetch_reply::FetchReply;
use thalweg_wire::fetch_request::FetchBody;

use super::racks::ClientRack;

/// The first version of Fetch that a follower serves.
const FOLLOWERS_SINCE: i16 = 11;

/// How long followers serve a connection whose rack has not chosen them. It covers the retries
/// with which clients bridge a leader change.
pub const FOLLOWER_SERVES: Span = Span::seconds(5);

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

/// What the last Fetch response of a connection has told its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastFetch {
    Served,
    /// An error has said that a partition has another leader.
    Refused,
    /// The leaders were named in place of such errors.
    Redirected,
}

/// What a connection's earlier fetches mean for its next one.
#[derive(Clone, Copy, Debug, Default)]
pub struct FetchHistory {
    /// `None` until the connection's first fetch.
    last: Option<LastFetch>,
    /// When a follower first served the connection since its last refusal.
    at_follower_since: Option<Ticks>,
}

impl FetchHistory {
    /// Returns whether the connection is a consumer's, and has not been sent to the new leaders.
    pub fn may_fetch_again(&self) -> bool {
        self.last.is_some_and(|it| it != LastFetch::Redirected)
    }

    fn allows_followers(&self, now: Ticks) -> bool {
        (self.at_follower_since).is_none_or(|since| now.since(since) < FOLLOWER_SERVES)
    }

    fn on_response(&mut self, result: LastFetch, has_follower: bool, now: Ticks) {
        self.last = Some(result);
        if result != LastFetch::Served {
            self.at_follower_since = None;
        } else if has_follower {
            self.at_follower_since.get_or_insert(now);
        }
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
        let is_repeated =
            *client.fetches.last.get_or_insert(LastFetch::Served) == LastFetch::Refused;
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

fn has_leader_epochs(request: &FetchBody) -> bool {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.any(|it| it.current_leader_epoch >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_serve_a_connection_again_only_after_a_refusal() {
        let at = |seconds| Ticks(0) + Span::seconds(seconds);
        let mut history = FetchHistory::default();
        history.on_response(LastFetch::Served, false, at(0));
        assert!(history.allows_followers(at(60)), "it has read from leaders");

        history.on_response(LastFetch::Served, true, at(60));
        history.on_response(LastFetch::Served, true, at(64));
        assert!(history.allows_followers(at(64)));
        // The partitions of a session may be idle, and are then not refused yet.
        history.on_response(LastFetch::Served, false, at(65));
        assert!(!history.allows_followers(at(65)));

        history.on_response(LastFetch::Refused, false, at(66));
        assert!(history.allows_followers(at(66)));
    }
}
