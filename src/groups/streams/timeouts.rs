//! Session and rebalance timeouts of streams group members.

use super::group::StreamsGroup;
use crate::context::Context;
use crate::member_assignment::MemberState;
use crate::member_timers::{MemberKey, RebalanceStep};
use crate::request::{GroupId, MemberId};

impl StreamsGroup {
    /// Restarts the member's session timeout.
    pub fn renew_session(&mut self, group: &GroupId, member: &MemberId, cx: &mut Context<'_>) {
        if let Some(timing) = self.members.timing(member) {
            let ms = cx.streams.of(group).session_timeout_ms;
            timing.renew_session(MemberKey { group, member }, ms, cx);
        }
    }

    /// Starts the member's rebalance timeout if it must revoke tasks, and cancels it otherwise.
    pub fn watch_revocation(&mut self, group: &GroupId, member: &MemberId, cx: &mut Context<'_>) {
        let Some(found) = self.members.get(member) else {
            return;
        };
        let (progress, ms) = (found.current.progress, found.profile.rebalance_timeout_ms);
        let Some(timing) = self.members.timing(member) else {
            return;
        };
        let key = MemberKey { group, member };
        match progress {
            MemberState::Unrevoked => timing.start_step(key, RebalanceStep::Revoke, ms, cx),
            MemberState::Stable | MemberState::Unreleased => timing.finish_step(key, cx),
        }
    }

    /// Starts the session and revocation timeouts of all members after loading.
    pub fn start_sessions(&mut self, group: &GroupId, cx: &mut Context<'_>) {
        let ids: Vec<MemberId> = self.members.keys().cloned().collect();
        for id in ids {
            self.renew_session(group, &id, cx);
            self.watch_revocation(group, &id, cx);
        }
    }
}
