//! Session and rebalance timeouts of consumer group members.

use super::group::ConsumerGroup;
use crate::context::Context;
use crate::member_assignment::MemberState;
use crate::member_timers::{MemberKey, RebalanceStep};
use crate::request::{GroupId, MemberId};

impl ConsumerGroup {
    /// Restarts the member's session timeout.
    pub fn renew_session(&mut self, group: &GroupId, member: &MemberId, cx: &mut Context<'_>) {
        let found = self.members.get(member);
        let classic = found.and_then(|found| found.profile.classic.as_ref());
        let default_ms = cx.consumers.of(group).session_timeout_ms;
        let ms = classic.map_or(default_ms, |classic| classic.session_timeout_ms);
        if let Some(timing) = self.members.timing(member) {
            timing.renew_session(MemberKey { group, member }, ms, cx);
        }
    }

    /// Starts the member's rebalance timeout for `step`.
    pub fn start_step(
        &mut self,
        group: &GroupId,
        member: &MemberId,
        step: RebalanceStep,
        cx: &mut Context<'_>,
    ) {
        let found = self.members.get(member);
        let ms = found.map_or(0, |found| found.profile.rebalance_timeout_ms);
        if let Some(timing) = self.members.timing(member) {
            timing.start_step(MemberKey { group, member }, step, ms, cx);
        }
    }

    /// Cancels the member's rebalance timeout.
    pub fn finish_step(&mut self, group: &GroupId, member: &MemberId, cx: &mut Context<'_>) {
        if let Some(timing) = self.members.timing(member) {
            timing.finish_step(MemberKey { group, member }, cx);
        }
    }

    /// Starts the session and revocation timeouts of all members, after loading or an upgrade.
    pub fn start_sessions(&mut self, group: &GroupId, cx: &mut Context<'_>) {
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in ids {
            self.renew_session(group, &id, cx);
            self.watch_revocation(group, &id, cx);
        }
    }

    /// Starts or cancels a member's revocation timeout. Classic members have a join timeout
    /// instead.
    pub fn watch_revocation(&mut self, group: &GroupId, id: &MemberId, cx: &mut Context<'_>) {
        let Some(member) = self.members.get(id).filter(|member| !member.is_classic()) else {
            return;
        };
        match member.current.progress {
            MemberState::Unrevoked => self.start_step(group, id, RebalanceStep::Revoke, cx),
            MemberState::Stable | MemberState::Unreleased => self.finish_step(group, id, cx),
        }
    }
}
