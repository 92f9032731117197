//! Session and rebalance timeouts of consumer and streams group members.

use super::assignment::MemberState;
use super::members::{GroupMember, Members};
use crate::context::{Context, TimerKind};
use crate::member_timers::RebalanceStep;
use crate::rebalance_reason::Cause;
use crate::request::MemberId;
use thalweg_base::Ticks;

impl<M: GroupMember> Members<M> {
    /// Restarts the member's session timeout.
    pub fn renew_session(&mut self, id: &MemberId, cx: &mut Context<'_>) {
        if let Some(member) = self.all.get_mut(id) {
            let ms = member.session_timeout_ms(&self.group, cx);
            member.timers().renew_session(&self.group, id, ms, cx);
        }
    }

    /// Starts the member's rebalance timeout for `step`.
    pub fn start_step(&mut self, id: &MemberId, step: RebalanceStep, cx: &mut Context<'_>) {
        if let Some(member) = self.all.get_mut(id) {
            let ms = member.rebalance_timeout_ms();
            member.timers().start_step(&self.group, id, step, ms, cx);
        }
    }

    /// Cancels the member's rebalance timeout.
    pub fn finish_step(&mut self, id: &MemberId, cx: &mut Context<'_>) {
        if let Some(member) = self.all.get_mut(id) {
            member.timers().finish_step(&self.group, id, cx);
        }
    }

    /// Cancels a member's timers before its removal.
    pub fn cancel_timers(&mut self, id: &MemberId, cx: &mut Context<'_>) {
        if let Some(member) = self.all.get_mut(id) {
            member.timers().cancel(&self.group, id, cx);
        }
    }

    /// Starts the session and revocation timeouts of all members, after loading or an upgrade.
    pub fn start_sessions(&mut self, cx: &mut Context<'_>) {
        for id in self.ids() {
            self.renew_session(&id, cx);
            self.watch_revocation(&id, cx);
        }
    }

    /// Starts or cancels a member's revocation timeout. Classic members have a join timeout
    /// instead.
    pub fn watch_revocation(&mut self, id: &MemberId, cx: &mut Context<'_>) {
        let Some(member) = self.get(id).filter(|member| !member.is_classic()) else {
            return;
        };
        match member.current().progress {
            MemberState::Unrevoked => self.start_step(id, RebalanceStep::Revoke, cx),
            MemberState::Stable | MemberState::Unreleased => self.finish_step(id, cx),
        }
    }

    /// Handles a timer. Returns the member to remove and the cause, if it timed out.
    pub fn on_timer(
        &mut self,
        at: Ticks,
        kind: &TimerKind,
        cx: &mut Context<'_>,
    ) -> Option<(MemberId, Cause)> {
        match kind {
            TimerKind::Session(id) => {
                let timers = self.all.get_mut(id)?.timers();
                let is_expired = timers.on_session_timer(&self.group, id, at, cx);
                is_expired.then(|| (id.clone(), Cause::SessionTimeout))
            }
            TimerKind::Rebalance(id) => {
                let is_late = self.all.get_mut(id)?.timers().is_late(at);
                is_late.then(|| (id.clone(), Cause::RebalanceTimeout))
            }
            TimerKind::Join | TimerKind::Sync => None,
        }
    }
}
