//! LeaveGroup handling for classic groups, from members and admin clients.

use super::context::Context;
use super::error::GroupError;
use super::group::Group;
use super::rebalance_reason::Cause;
use super::request::{Caller, GroupResponse, Leaver};
use super::state::State;

impl Group {
    pub fn leave(&mut self, caller: Caller, members: &[Leaver], cx: &mut Context<'_>) {
        if self.state == State::Dead {
            return cx.respond(caller, GroupResponse::Left(Err(GroupError::NotAvailable)));
        }
        let before = self.members.len();
        let results: Vec<_> = members
            .iter()
            .map(|leaver| self.leave_one(leaver, cx))
            .collect();
        if self.members.len() < before {
            self.on_member_removed(cx);
        } else {
            // The join phase may have been waiting for a pending member that left.
            self.complete_if_all_joined(cx);
        }
        cx.respond(caller, GroupResponse::Left(Ok(results)));
    }

    fn leave_one(&mut self, leaver: &Leaver, cx: &mut Context<'_>) -> Result<(), GroupError> {
        let member = if leaver.member.is_empty() {
            // Static members can be removed by their instance alone.
            let instance = leaver.instance.as_ref();
            let id = instance.and_then(|instance| self.instances.get(instance));
            id.cloned().ok_or(GroupError::UnknownMember)?
        } else {
            if !self.pending_members.contains_key(&leaver.member) {
                self.check_member(&leaver.member, leaver.instance.as_deref())?;
            }
            leaver.member.clone()
        };
        if self.members.contains_key(&member) {
            self.add_rebalance_cause(&member, Cause::Left, cx);
        }
        self.remove(&member, cx);
        Ok(())
    }
}
