//! The join and sync phases of a classic rebalance, and their timeouts.

use std::collections::{BTreeMap, BTreeSet};

use super::consumer::ConsumerGroup;
use super::context::{Context, OnWritten, TimerKind};
use super::error::GroupError;
use super::group::Group;
use super::member::Member;
use super::rebalance_reason::{Cause, RebalanceReason};
use super::request::{MemberId, Synced};
use super::state::{FirstRebalance, State, Unsynced};
use super::streams::StreamsGroup;
use thalweg_base::Ticks;

/// The minimum extension of a join phase in which only absent static members remain.
const JOIN_EXTENSION_MS_MIN: i64 = 100;

impl Group {
    /// Starts a rebalance if none is in progress, or ends the join phase if all members joined.
    pub fn prepare_or_complete(&mut self, cx: &mut Context<'_>) {
        match self.state {
            State::Empty | State::CompletingRebalance { .. } | State::Stable { .. } => {
                self.prepare_rebalance(cx)
            }
            State::PreparingRebalance { .. } => self.complete_if_all_joined(cx),
            State::Dead => {}
        }
    }

    /// Starts a rebalance. Members waiting for an assignment must rejoin.
    pub fn prepare_rebalance(&mut self, cx: &mut Context<'_>) {
        if matches!(self.state, State::CompletingRebalance { .. }) {
            self.refuse_syncs(GroupError::RebalanceInProgress, cx);
        }
        self.cancel_phase_timer(cx);
        let timeout_ms = self.rebalance_timeout_ms();
        let delay_ms = i64::from(cx.config.initial_rebalance_delay_ms);
        let first = (self.state == State::Empty).then(|| FirstRebalance {
            delay_ms,
            left_ms: (timeout_ms - delay_ms).max(0),
            has_new_members: false,
        });
        let ends_at = cx.after_ms(first.map_or(timeout_ms, |first| first.delay_ms));
        self.transition_to(State::PreparingRebalance { ends_at, first }, cx);
        cx.timers.set(ends_at, &self.id, TimerKind::Join);
        self.assert_invariants(cx.timers);
        self.complete_if_all_joined(cx);
    }

    /// Ends the join phase if all members joined, except during the initial rebalance delay.
    pub fn complete_if_all_joined(&mut self, cx: &mut Context<'_>) {
        let may_end = matches!(self.state, State::PreparingRebalance { first: None, .. });
        if may_end && self.all_joined() {
            self.complete_join(cx);
        }
    }

    /// Ends the join phase and bumps the generation. Dynamic members that have not rejoined are
    /// removed; static members stay until their sessions expire.
    fn complete_join(&mut self, cx: &mut Context<'_>) {
        self.cancel_phase_timer(cx);
        let is_late = |member: &&Member| member.joining.is_none() && member.instance.is_none();
        let late = self.members.values().filter(is_late);
        for member in Vec::from_iter(late.map(|member| member.id.clone())) {
            self.remove(&member, cx);
        }
        if !self.members.is_empty() && !self.elect_leader() {
            // Only absent static members remain. Wait until they rejoin or their sessions expire.
            let ms = self.rebalance_timeout_ms().max(JOIN_EXTENSION_MS_MIN);
            return self.extend_join_phase(ms, None, cx);
        }
        self.generation = self.generation.wrapping_add(1).max(0);
        if self.members.is_empty() {
            return self.become_empty(cx);
        }
        self.protocol = self.select_protocol();
        self.update_subscriptions();
        let unsynced = Unsynced {
            members: self.members.keys().cloned().collect(),
            ends_at: cx.after_ms(self.rebalance_timeout_ms()),
        };
        cx.timers.set(unsynced.ends_at, &self.id, TimerKind::Sync);
        self.transition_to(State::CompletingRebalance { unsynced }, cx);
        self.respond_to_joins(cx);
        self.assert_invariants(cx.timers);
    }

    fn become_empty(&mut self, cx: &mut Context<'_>) {
        self.protocol = None;
        self.leader = None;
        self.reason = None;
        self.update_subscriptions();
        self.transition_to(State::Empty, cx);
        self.assert_invariants(cx.timers);
        self.stage(vec![self.record(&BTreeMap::new())], OnWritten::Nothing, cx);
    }

    /// Sends the JoinGroup responses of the new generation and restarts all sessions.
    fn respond_to_joins(&mut self, cx: &mut Context<'_>) {
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in ids {
            let joined = self.join_response(&id);
            let Some(member) = self.members.get_mut(&id) else {
                continue;
            };
            member.is_new = false;
            if let Some(caller) = member.joining.take() {
                cx.joined(caller, joined);
            }
            self.renew_session(&id, cx);
        }
    }

    /// Elects a joined member as leader, preferring the current one. Returns false if none joined.
    fn elect_leader(&mut self) -> bool {
        let has_joined = |id: &MemberId| self.members.get(id).is_some_and(|m| m.joining.is_some());
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let joined = self
            .members
            .values()
            .find(|member| member.joining.is_some());
        let Some(joined) = joined.map(|member| member.id.clone()) else {
            return false;
        };
        self.leader = Some(joined);
        true
    }

    /// Fails all pending SyncGroup requests with `error`.
    pub fn refuse_syncs(&mut self, error: GroupError, cx: &mut Context<'_>) {
        for member in self.members.values_mut() {
            if let Some(caller) = member.syncing.take() {
                cx.synced(caller, Synced::refused(error));
                member.renew_session(&self.id, cx);
            }
        }
    }

    /// Fails all pending JoinGroup requests with `error`.
    pub fn refuse_joins(&mut self, error: GroupError, cx: &mut Context<'_>) {
        for member in self.members.values_mut() {
            if let Some(caller) = member.joining.take() {
                cx.refuse_join(caller, &member.id, error);
            }
        }
    }

    /// Extends the join phase to `ms` milliseconds from now.
    fn extend_join_phase(&mut self, ms: i64, next: Option<FirstRebalance>, cx: &mut Context<'_>) {
        if let State::PreparingRebalance { ends_at, first } = &mut self.state {
            (*ends_at, *first) = (cx.after_ms(ms), next);
            cx.timers.set(*ends_at, &self.id, TimerKind::Join);
        }
    }

    /// Handles a timer that was scheduled for `at`, ignoring it if it is stale.
    pub fn on_timer(&mut self, at: Ticks, kind: TimerKind, cx: &mut Context<'_>) {
        let is_pending =
            matches!(&kind, TimerKind::Session(id) if self.pending_members.contains_key(id));
        if self.consumer.is_some() && !is_pending {
            return self.on_modern_timer::<ConsumerGroup>(at, &kind, cx);
        }
        if self.streams.is_some() && !is_pending {
            return self.on_modern_timer::<StreamsGroup>(at, &kind, cx);
        }
        match (kind, &mut self.state) {
            (TimerKind::Session(member), _) => self.on_session_timer(at, &member, cx),
            (TimerKind::Join, State::PreparingRebalance { ends_at, first }) if *ends_at == at => {
                let first = *first;
                self.on_join_timeout(first, cx);
            }
            (TimerKind::Sync, state) => {
                let unsynced = state.unsynced().filter(|unsynced| unsynced.ends_at == at);
                let late = unsynced.map(|unsynced| std::mem::take(&mut unsynced.members));
                self.on_sync_timeout(late.unwrap_or_default(), cx);
            }
            (TimerKind::Join | TimerKind::Rebalance(_), _) => {}
        }
    }

    /// Records which member triggered the rebalance and why, for logging.
    pub fn add_rebalance_cause(&mut self, member: &MemberId, cause: Cause, cx: &Context<'_>) {
        let identity = self.members.get(member).map(Member::identity);
        let identity = identity.unwrap_or_default();
        RebalanceReason::add(&mut self.reason, identity, cause, cx.now.ticks);
    }

    fn on_join_timeout(&mut self, first: Option<FirstRebalance>, cx: &mut Context<'_>) {
        match first {
            Some(first) if first.has_new_members && first.left_ms > 0 => {
                let delay_ms = i64::from(cx.config.initial_rebalance_delay_ms).min(first.left_ms);
                let next = FirstRebalance {
                    delay_ms,
                    left_ms: (first.left_ms - first.delay_ms).max(0),
                    has_new_members: false,
                };
                self.extend_join_phase(delay_ms, Some(next), cx);
            }
            Some(_) | None => self.complete_join(cx),
        }
    }

    /// Removes the members that did not send SyncGroup in time, and rebalances.
    fn on_sync_timeout(&mut self, late: BTreeSet<MemberId>, cx: &mut Context<'_>) {
        if late.is_empty() {
            return;
        }
        for member in late {
            self.add_rebalance_cause(&member, Cause::RebalanceTimeout, cx);
            self.remove(&member, cx);
        }
        self.prepare_rebalance(cx);
    }

    fn on_session_timer(&mut self, at: Ticks, id: &MemberId, cx: &mut Context<'_>) {
        let pending_until = self.pending_members.get(id);
        if pending_until.is_some_and(|until| *until <= cx.now.ticks) {
            self.remove(id, cx);
            return self.complete_if_all_joined(cx);
        }
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        // The session of a member that awaits the rebalance restarts when the phase ends.
        if member.timers.on_session_timer(&self.id, id, at, cx) && !member.is_awaiting_rebalance() {
            self.add_rebalance_cause(id, Cause::SessionTimeout, cx);
            self.remove(id, cx);
            self.on_member_removed(cx);
        }
    }

    /// Starts or advances a rebalance after a member left or was removed.
    pub fn on_member_removed(&mut self, cx: &mut Context<'_>) {
        match self.state {
            State::Stable { .. } | State::CompletingRebalance { .. } => self.prepare_rebalance(cx),
            State::PreparingRebalance { .. } => self.complete_if_all_joined(cx),
            State::Empty | State::Dead => {}
        }
    }
}
