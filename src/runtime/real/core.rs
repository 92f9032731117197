//! The state of one core's event loop: its ring, shards, sockets and disks.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use super::accept::Acceptor;
use super::background::BackgroundThreads;
use super::dial::Dialler;
use super::disks::Disks;
use super::doorbell::Doorbell;
use super::inbox::Inboxes;
use super::mesh::{Bundles, Envelope, Mailbox};
use super::net::Net;
use super::ring::{Completion, Ring};
use super::stats::Stats;
use super::timer::Timer;
use crate::core_load::BusyTime;
use crate::event::Actions;
use crate::machine::Machine;
use crate::shared::SharedCounters;
use thalweg_base::{ShardId, Ticks};

/// A shard's core, and its index among that core's shards.
#[derive(Clone, Copy)]
pub(super) struct ShardLocation {
    pub(super) core: usize,
    pub(super) local: usize,
}

/// A shard's state machine with its scheduling state.
pub(super) struct HostedShard<M: Machine> {
    pub(super) id: ShardId,
    pub(super) machine: M,
    pub(super) wake_at: Option<Ticks>,
    pub(super) stopped: Option<u8>,
    /// Whether the shard has metrics to publish, and they have a reader.
    pub(super) metrics_stale: bool,
    pub(super) busy_time: BusyTime,
}

impl<M: Machine> HostedShard<M> {
    pub(super) fn new(id: ShardId, machine: M, counters: &SharedCounters) -> Self {
        Self {
            id,
            machine,
            wake_at: None,
            stopped: None,
            metrics_stale: false,
            busy_time: BusyTime::of(id, counters),
        }
    }
}

/// The mailboxes of all cores, the location of each shard, and the counters that they share.
pub(super) struct Mesh<M> {
    pub(super) mailboxes: Vec<Mailbox<M>>,
    pub(super) locations: Vec<(ShardId, ShardLocation)>,
    pub(super) counters: SharedCounters,
}

impl<M> Mesh<M> {
    pub(super) fn location_of(&self, shard: ShardId) -> Option<ShardLocation> {
        find_by_shard(&self.locations, shard).copied()
    }
}

/// Returns the value of `shard`. A broker numbers its shards from 0, so it never needs the search.
#[inline]
pub(super) fn find_by_shard<T>(values: &[(ShardId, T)], shard: ShardId) -> Option<&T> {
    let is_wanted = |(id, _): &&(ShardId, T)| *id == shard;
    let at_index = values.get(usize::from(shard.0)).filter(is_wanted);
    let (_, value) = at_index.or_else(|| values.iter().find(is_wanted))?;
    Some(value)
}

pub(super) struct Core<M: Machine> {
    pub(super) number: usize,
    pub(super) ring: Ring,
    pub(super) bell: Arc<Doorbell>,
    pub(super) shards: Vec<HostedShard<M>>,
    pub(super) inboxes: Inboxes<M::Message>,
    /// The actions of the running shard. Empty between turns.
    pub(super) actions: Actions<M::Message>,
    pub(super) net: Net,
    pub(super) acceptor: Acceptor,
    pub(super) dialler: Dialler,
    pub(super) disks: Disks,
    pub(super) background: BackgroundThreads<M::Message>,
    pub(super) timer: Timer,
    pub(super) mesh: Arc<Mesh<M::Message>>,
    pub(super) bundles: Bundles<M::Message>,
    pub(super) envelopes: Receiver<Envelope<M::Message>>,
    pub(super) stats: Arc<Stats>,
    pub(super) completions: VecDeque<Completion>,
    /// The start of the current turn, or `None` if the core has been idle since the last one.
    pub(super) turn_began: Option<Ticks>,
    pub(super) busy_time_due_at: Ticks,
    /// Whether this turn serves only small requests. Deferred work gets the next turn.
    pub(super) is_small_turn: bool,
    /// Whether this turn does bulk socket I/O. Timer-driven work then gets the next turn.
    pub(super) is_bulk_turn: bool,
}
