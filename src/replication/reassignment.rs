//! The leader's part in a reassignment that removes replicas: it decides when they may go.
//!
//! The ISR in the metadata is not enough for that. A replica whose disk has lost records stays in
//! the ISR until the loss is detected, and the removed replica may have the only good copy of a
//! damaged batch. So the successor first leads, has its log confirmed by the whole ISR, and repairs
//! its damage.

use super::isr::has_caught_up;
use super::leader::LeaderState;
use super::replicator::{Replicator, Role, ShardStorage};
use thalweg_base::{NodeId, Span, Ticks};
use thalweg_cluster::{Command, Metadata, SetId};

/// The time after which the completion is requested again, for further topics or after a failure.
const COMPLETION_RETRY: Span = Span::millis(500);

impl Replicator {
    /// Returns the commands that complete the moves of sets that this shard leads. Called with
    /// every `tick`.
    pub fn complete_moves(
        &mut self,
        metadata: &Metadata,
        storage: &mut ShardStorage<'_>,
        now: Ticks,
    ) -> Vec<Command> {
        self.collect_scrubbed(storage, now);
        let is_due = |state: &LeaderState| {
            let requested = state.completion_requested;
            requested.is_none_or(|at| now.since(at) >= COMPLETION_RETRY)
        };
        let ready = self.roles.iter().filter_map(|(id, role)| match role {
            Role::Leads(state) if state.has_partitions && state.set.is_target_ready() => {
                (is_due(state) && self.is_log_confirmed(state)).then_some(*id)
            }
            Role::Leads(_) | Role::Follows { .. } => None,
        });
        let mut ready: Vec<SetId> = ready.collect();
        if ready.is_empty() {
            return Vec::new();
        }
        let partitions = &mut *storage.partitions;
        for stream in partitions.damaged_streams() {
            if partitions.has_repairable_damage(stream) {
                let set = partitions.set_of(stream);
                ready.retain(|ready| Some(*ready) != set);
                // The next pass includes the repaired records.
                if let Some(Role::Leads(state)) = set.and_then(|set| self.roles.get_mut(&set)) {
                    state.scrub = None;
                }
            }
        }
        let mut commands = Vec::new();
        for set in &ready {
            if let Some(Role::Leads(state)) = self.roles.get_mut(set)
                && self.move_scrub.poll(state, storage)
                && are_gaps_confirmed(state, storage)
            {
                state.completion_requested = Some(now);
                commands.extend(metadata.move_completions(&state.set));
            }
        }
        self.continue_scrub(&ready, metadata, storage, now);
        commands
    }

    /// Returns true if, in this epoch, every follower in the ISR has reconciled its log and caught
    /// up, and no eligible replica is about to.
    fn is_log_confirmed(&self, state: &LeaderState) -> bool {
        let is_confirmed = |node: &NodeId| {
            *node == self.local_node
                || has_caught_up(state, &self.links, *node) && !state.incomplete.contains(node)
        };
        let is_available = |node: &NodeId| {
            self.live.contains(node) && !self.offline.contains(state.set.replica(*node))
        };
        state.set.in_sync.iter().all(is_confirmed) && !state.set.eligible.iter().any(is_available)
    }
}

/// Asks the replicas once more for the set's gaps, and returns true when they have answered. One
/// that had an empty disk at the last attempt may have its real one now.
fn are_gaps_confirmed(state: &mut LeaderState, storage: &mut ShardStorage<'_>) -> bool {
    if !std::mem::replace(&mut state.has_retried_gaps, true) {
        storage.partitions.retry_gaps(state.set.id);
    }
    !storage.partitions.has_gaps_to_retry(state.set.id)
}
