//! The runtime of the group, transaction and share coordinators, for the partitions of
//! `__consumer_offsets`, `__transaction_state` and `__share_group_state` that this shard leads.
//!
//! Knows: which partitions of these topics are loaded, and the appends in flight to them.
//! Must not know: requests.
//! May use: `partitions`, `message`, `turn`, `timers`.
//!
//! The first request that needs an internal topic creates it, and waits until its coordinator
//! serves. The transaction coordinator sends markers only when its decision is durable, so a
//! successor would send the same ones. A partition's leader holds a transaction's first batch until
//! the coordinator has verified it (KIP-890), because a late batch could open a transaction that
//! never ends.
//!
//! For a share group, the leader keeps the locks and delivery counts, and the share coordinator
//! stores them. After a leader change, acquired records become available again, and accepted ones
//! are never redelivered.
//!
//! The state machines are in `groups`, `txn` and `shares`; this module performs their I/O. Start
//! reading at `Coordinators`, then `runtime`, whose `StateMachine` each coordinator implements.

pub mod alarm;
pub mod groups;
pub mod shares;
pub mod transactions;

mod loader;
mod runtime;

use crate::partitions::ReplicaManager;
use crate::turn::Turn;
use thalweg_cluster::{Metadata, PartitionLocation, Topic, TopicChange};
use thalweg_groups::OFFSETS_TOPIC;
use thalweg_shares::SHARES_TOPIC;
use thalweg_txn::TRANSACTIONS_TOPIC;

/// The coordinators of one shard.
pub struct Coordinators {
    pub groups: groups::GroupCoordinator,
    pub transactions: transactions::TransactionCoordinator,
    pub shares: shares::ShareCoordinator,
}

impl Coordinators {
    /// Starts loading this shard's partitions of the internal topics that exist.
    pub fn open_all(&mut self, metadata: &Metadata, turn: &mut Turn) {
        let names = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARES_TOPIC];
        for topic in names.into_iter().filter_map(|name| metadata.topic(name)) {
            self.open(topic, 0, turn);
        }
    }

    /// Starts loading the partitions from index `first` on, if the topic is a coordinator's.
    fn open(&mut self, topic: &Topic, first: u32, turn: &mut Turn) {
        match &*topic.name {
            OFFSETS_TOPIC => self.groups.open(topic, first, turn),
            TRANSACTIONS_TOPIC => self.transactions.open(topic, first, turn),
            SHARES_TOPIC => self.shares.open(topic, first, turn),
            _ => {}
        }
    }

    /// Loads and unloads partitions after leadership changes in the internal topics. Returns
    /// whether any with groups were unloaded.
    pub fn follow_leaders(
        &mut self,
        metadata: &Metadata,
        is_led: impl Fn(&Topic, PartitionLocation) -> bool,
        turn: &mut Turn,
    ) -> bool {
        let has_unloaded = self.groups.follow_leaders(metadata, &is_led, turn);
        self.transactions.follow_leaders(metadata, &is_led, turn);
        self.shares.follow_leaders(metadata, &is_led, turn) || has_unloaded
    }

    /// Handles a topic change that has been applied to `metadata`.
    pub fn on_topic_change(
        &mut self,
        topic: &Topic,
        what: TopicChange,
        replicas: &ReplicaManager,
        metadata: Option<&Metadata>,
        turn: &mut Turn,
    ) {
        let first = match what {
            TopicChange::Created => 0,
            TopicChange::Grown { from } => from,
            TopicChange::Deleted => {
                self.groups.delete_offsets_of(&topic.name, turn);
                return self.shares.forget_topic(topic.id, turn);
            }
            TopicChange::Configured | TopicChange::Replicated => return,
        };
        self.groups.topic_changed(topic);
        self.open(topic, first, turn);
        // New partitions are empty. Load them now, for the request that has caused their creation.
        match &*topic.name {
            OFFSETS_TOPIC => self.groups.load_groups(replicas, metadata, turn),
            TRANSACTIONS_TOPIC => self.transactions.load(replicas, metadata, turn),
            SHARES_TOPIC => self.shares.load(replicas, metadata, turn),
            _ => {}
        }
    }
}

/// Logs a coordinator event at info level.
fn log_event(line: impl std::fmt::Display) {
    thalweg_base::info!("{line}");
}

/// Logs a refusal at a memory limit. The line names no client, so that its repeats are summarised.
#[cold]
fn log_memory_refusal(subject: &str, remedy: &str) {
    thalweg_base::warn!(
        "{subject} is refused, because the memory for its kind is used up: {remedy}, or restart \
         the broker with a higher memory limit (see \"State of clients\" in the manual)"
    );
}
