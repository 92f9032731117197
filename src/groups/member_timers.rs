//! Session and rebalance timeouts of a member. Classic groups use only the session timeout.

use super::context::{Context, TimerKind};
use super::request::{GroupId, MemberId};
use thalweg_base::Ticks;

/// An action that a member must complete within its rebalance timeout, or be removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceStep {
    /// Revoke partitions or tasks.
    Revoke,
    /// Send JoinGroup (classic members only).
    Join,
    /// Send SyncGroup (classic members only).
    Sync,
}

/// A member's deadlines. They are not persisted: a new coordinator restarts them.
#[derive(Clone, Debug, Default)]
pub struct MemberTimers {
    /// The time at which the session expires.
    session: Option<Ticks>,
    /// The time of the scheduled session timer.
    timer: Option<Ticks>,
    step: Option<(Ticks, RebalanceStep)>,
}

impl MemberTimers {
    /// Sets the session to expire `ms` milliseconds from now.
    pub fn renew_session(&mut self, group: &GroupId, id: &MemberId, ms: i32, cx: &mut Context<'_>) {
        let at = cx.after_ms(ms.into());
        self.session = Some(at);
        // Keep an earlier timer, which is rescheduled when it fires. That saves work per heartbeat.
        if self.timer.is_none_or(|timer| at < timer) {
            let later = self.timer.replace(at);
            let timer = TimerKind::Session(id.clone());
            cx.timers.cancel(later, group, timer.clone());
            cx.timers.set(at, group, timer);
        }
    }

    /// Gives the member `ms` milliseconds for `step`. Keeps the deadline if that step is already
    /// due.
    pub fn start_step(
        &mut self,
        group: &GroupId,
        id: &MemberId,
        step: RebalanceStep,
        ms: i32,
        cx: &mut Context<'_>,
    ) {
        if self.step.is_some_and(|(_, pending)| pending == step) {
            return;
        }
        self.finish_step(group, id, cx);
        let at = cx.after_ms(ms.into());
        self.step = Some((at, step));
        cx.timers.set(at, group, TimerKind::Rebalance(id.clone()));
    }

    /// Cancels the rebalance timeout after the member completed its step.
    pub fn finish_step(&mut self, group: &GroupId, id: &MemberId, cx: &mut Context<'_>) {
        if let Some((at, _)) = self.step.take() {
            let timer = TimerKind::Rebalance(id.clone());
            cx.timers.cancel(Some(at), group, timer);
        }
    }

    /// Cancels all of the member's timers before its removal.
    pub fn cancel(&mut self, group: &GroupId, id: &MemberId, cx: &mut Context<'_>) {
        self.finish_step(group, id, cx);
        let timer = TimerKind::Session(id.clone());
        cx.timers.cancel(self.timer.take(), group, timer);
    }

    /// Handles the session timer. Returns true if the session expired, otherwise reschedules it.
    pub fn on_session_timer(
        &mut self,
        group: &GroupId,
        id: &MemberId,
        at: Ticks,
        cx: &mut Context<'_>,
    ) -> bool {
        if self.timer.take_if(|timer| *timer == at).is_none() {
            return false;
        }
        let Some(deadline) = self.session else {
            return false;
        };
        if deadline > cx.now.ticks {
            self.timer = Some(deadline);
            let timer = TimerKind::Session(id.clone());
            cx.timers.set(deadline, group, timer);
        }
        deadline <= cx.now.ticks
    }

    /// Returns true if the rebalance step that was due at `at` is still incomplete.
    pub fn is_late(&self, at: Ticks) -> bool {
        self.step.is_some_and(|(due, _)| due == at)
    }
}
