//! Session and rebalance timeouts of consumer and streams group members.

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

/// The group and member that a timer belongs to.
#[derive(Clone, Copy, Debug)]
pub struct MemberKey<'a> {
    pub group: &'a GroupId,
    pub member: &'a MemberId,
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
    pub fn renew_session(&mut self, key: MemberKey<'_>, ms: i32, cx: &mut Context<'_>) {
        let at = cx.after_ms(ms.into());
        self.session = Some(at);
        // Keep an earlier timer, which is rescheduled when it fires. That saves work per heartbeat.
        if self.timer.is_none_or(|timer| at < timer) {
            let later = self.timer.replace(at);
            let timer = TimerKind::Session(key.member.clone());
            cx.timers.cancel(later, key.group, timer.clone());
            cx.timers.set(at, key.group, timer);
        }
    }

    /// Gives the member `ms` milliseconds for `step`. Keeps the deadline if that step is already
    /// due.
    pub fn start_step(
        &mut self,
        key: MemberKey<'_>,
        step: RebalanceStep,
        ms: i32,
        cx: &mut Context<'_>,
    ) {
        if self.step.is_some_and(|(_, pending)| pending == step) {
            return;
        }
        let at = cx.after_ms(ms.into());
        let before = self.step.replace((at, step));
        let timer = TimerKind::Rebalance(key.member.clone());
        let before = before.map(|(at, _)| at);
        cx.timers.cancel(before, key.group, timer.clone());
        cx.timers.set(at, key.group, timer);
    }

    /// Cancels the rebalance timeout after the member completed its step.
    pub fn finish_step(&mut self, key: MemberKey<'_>, cx: &mut Context<'_>) {
        if let Some((at, _)) = self.step.take() {
            let timer = TimerKind::Rebalance(key.member.clone());
            cx.timers.cancel(Some(at), key.group, timer);
        }
    }

    /// Cancels all of the member's timers before its removal.
    pub fn cancel(&mut self, key: MemberKey<'_>, cx: &mut Context<'_>) {
        self.finish_step(key, cx);
        let timer = TimerKind::Session(key.member.clone());
        cx.timers.cancel(self.timer.take(), key.group, timer);
    }

    /// Handles the session timer. Returns true if the session expired, otherwise reschedules it.
    pub fn on_session_timer(
        &mut self,
        key: MemberKey<'_>,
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
            let timer = TimerKind::Session(key.member.clone());
            cx.timers.set(deadline, key.group, timer);
        }
        deadline <= cx.now.ticks
    }

    /// Returns true if the rebalance step that was due at `at` is still incomplete.
    pub fn is_late(&self, at: Ticks) -> bool {
        self.step.is_some_and(|(due, _)| due == at)
    }
}
