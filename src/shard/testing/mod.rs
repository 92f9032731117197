//! What the simulator needs from a shard's private parts. Only the feature `testing` compiles it.
//!
//! Knows: the fields of `Shard`.
//! Must not know: any test.
//! May use: every submodule.

use crate::api::requests::Requests;
use crate::api::security::control::AccessControl;
use crate::clients::Clients;
use crate::cluster::ClusterState;
use crate::metadata::MetadataCopy;
use crate::metrics::lag::LagMonitor;
use crate::partitions::ReplicaManager;
use crate::stop::Lifecycle;
use crate::timers::Timer;
use crate::{Shard, ShardConfig};
use thalweg_base::activity::Activity;
use thalweg_base::{Now, ShardId, Ticks};
use thalweg_journal::StreamId;

pub use crate::api::fetch::redirects::LEADER_SERVES;
pub use crate::clients::listeners::ListenState;
pub use crate::clients::login::UNAUTHENTICATED_MAX;
pub use crate::clients::migration::RoutingCounts;
pub use crate::config::RACK_AWARE_SELECTOR;
pub use crate::connection::client_library::Library;
pub use crate::connection::fetch_history::FOLLOWER_SERVES;
pub use crate::membership::EXIT_REMOVED;
pub use crate::metadata::controller::Controller;
pub use crate::shard_moves::ShardMoves;
pub use crate::stop::EXIT_STORAGE;
pub use thalweg_peers::kind::{FRAGMENT, HEARTBEAT, RAFT};
pub use thalweg_peers::testing::*;

/// The state of a shard, for inspection. The fields are those of `Shard`.
#[derive(Clone, Copy)]
pub struct Parts<'a> {
    pub id: ShardId,
    pub config: &'a ShardConfig,
    pub clients: &'a Clients,
    pub access: &'a AccessControl,
    pub requests: &'a Requests,
    pub replicas: &'a ReplicaManager,
    pub lag: Option<&'a LagMonitor>,
    pub metadata: &'a MetadataCopy,
    pub controller: Option<&'a Controller>,
    pub lifecycle: &'a Lifecycle,
    pub shard_moves: &'a ShardMoves,
    pub cluster: Option<&'a ClusterState>,
}

/// The state of a shard that tests change in order to stage a fault.
pub struct PartsMut<'a> {
    pub config: &'a mut ShardConfig,
    pub replicas: &'a mut ReplicaManager,
    pub metadata: &'a mut MetadataCopy,
    pub controller: Option<&'a mut Controller>,
    pub cluster: Option<&'a mut ClusterState>,
}

impl Shard {
    pub fn parts(&self) -> Parts<'_> {
        Parts {
            id: self.id,
            config: &self.config,
            clients: &self.clients,
            access: &self.access,
            requests: &self.requests,
            replicas: &self.replicas,
            lag: self.lag.as_deref(),
            metadata: &self.metadata,
            controller: self.controller.as_ref(),
            lifecycle: &self.lifecycle,
            shard_moves: &self.shard_moves,
            cluster: self.cluster.as_deref(),
        }
    }

    pub fn parts_mut(&mut self) -> PartsMut<'_> {
        PartsMut {
            config: &mut self.config,
            replicas: &mut self.replicas,
            metadata: &mut self.metadata,
            controller: self.controller.as_mut(),
            cluster: self.cluster.as_deref_mut(),
        }
    }

    /// Returns when the shard next selects partitions for retention and compaction.
    pub fn next_tick(&self) -> Option<Ticks> {
        self.turn.timers.due_at(Timer::Tick)
    }

    /// Returns the partition that is being compacted.
    pub fn compacted_stream(&self) -> Option<StreamId> {
        self.replicas.compactor.current()
    }

    /// Forgets the requests to other nodes, so that their responses are dropped.
    pub fn forget_peer_requests(&mut self) {
        (self.cluster.iter_mut()).for_each(|it| it.pending = Default::default());
    }

    /// Takes the report of the stages alone, which starts none of the other reports.
    pub fn take_stages(&mut self, now: Now, out: &mut Vec<Activity>) {
        self.report_stages(now, out);
    }
}
