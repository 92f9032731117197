//! JoinGroup handling for classic groups.

use super::context::{Context, OnWritten};
use super::error::GroupError;
use super::group::Group;
use super::member::Member;
use super::rebalance_reason::Cause;
use super::request::{Caller, JoinRequest, Joined, MemberId, Synced};
use super::state::State;

/// The time a new member may wait for its first JoinGroup response (Kafka's
/// `CLASSIC_GROUP_NEW_MEMBER_JOIN_TIMEOUT_MS`).
const NEW_MEMBER_JOIN_MS: i32 = 5 * 60 * 1_000;

impl Group {
    /// Handles JoinGroup. Responds immediately or at the end of the join phase.
    pub fn join(&mut self, caller: Caller, request: JoinRequest, cx: &mut Context<'_>) {
        if !self.accepts(&request.member, cx) {
            self.remove(&request.member, cx);
            return cx.refuse_join(caller, "", GroupError::GroupFull);
        }
        if self.state == State::Dead {
            return cx.refuse_join(caller, &request.member, GroupError::NotAvailable);
        }
        if !self.supports(&request.protocol_type, &request.protocols) {
            return cx.refuse_join(caller, &request.member, GroupError::InconsistentProtocol);
        }
        if request.member.is_empty() {
            self.join_new(caller, request, cx);
        } else if self.pending_members.contains_key(&request.member) && request.instance.is_none() {
            let id = request.member.clone();
            self.admit(id, caller, request, cx);
        } else {
            self.rejoin(caller, request, cx);
        }
    }

    /// Enforces `group.max.size`. During the join phase only members that have rejoined count, and
    /// they are always accepted, so the last members to rejoin are rejected.
    fn accepts(&self, member: &str, cx: &Context<'_>) -> bool {
        let max = cx.config.members_max as usize;
        let existing = self.members.get(member);
        match self.state {
            State::Empty | State::Dead => true,
            State::PreparingRebalance { .. } => {
                existing.is_some_and(|member| member.joining.is_some())
                    || self.joining_count() < max
            }
            State::CompletingRebalance { .. } | State::Stable { .. } => {
                existing.is_some() || self.members.len() < max
            }
        }
    }

    fn join_new(&mut self, caller: Caller, request: JoinRequest, cx: &mut Context<'_>) {
        if cx.is_full() {
            return cx.refuse_join(caller, "", GroupError::GroupFull);
        }
        let mut id = cx.new_member_id(&request);
        // The members of a downgraded group have chosen their own ids.
        while self.members.contains_key(&id) {
            id = cx.new_member_id(&request);
        }
        if let Some(instance) = &request.instance {
            return match self.instances.get(instance).cloned() {
                Some(old) => self.replace(&old, id, caller, request, cx),
                None => self.admit(id, caller, request, cx),
            };
        }
        if !request.takes_member_id {
            return self.admit(id, caller, request, cx);
        }
        // Require a rejoin with this id, so that a client that missed the response does not leave
        // behind a member that delays the rebalance (KIP-394).
        let until = cx.after_ms(i64::from(request.session_timeout_ms));
        self.add_pending(id.clone(), until, cx);
        cx.refuse_join(caller, &id, GroupError::MemberIdRequired);
    }

    /// Handles JoinGroup from an existing member.
    fn rejoin(&mut self, caller: Caller, request: JoinRequest, cx: &mut Context<'_>) {
        if let Err(error) = self.check_member(&request.member, request.instance.as_deref()) {
            return cx.refuse_join(caller, &request.member, error);
        }
        let id = request.member.clone();
        let unchanged = self
            .members
            .get(&id)
            .is_some_and(|member| member.matches(&request.protocols));
        match self.state {
            State::PreparingRebalance { .. } => {
                self.update(&id, Some(caller), request, cx);
                self.prepare_or_complete(cx);
            }
            // The member probably missed the response, so send it again.
            State::CompletingRebalance { .. } if unchanged => {
                cx.joined(caller, self.join_response(&id));
            }
            State::Stable { .. } if unchanged && !self.is_leader(&id) => {
                cx.joined(caller, self.join_response(&id));
            }
            // The member's metadata changed, or the leader requests a new assignment.
            State::CompletingRebalance { .. } | State::Stable { .. } => {
                let cause = if unchanged {
                    Cause::LeaderRejoined
                } else {
                    Cause::SubscriptionChanged
                };
                self.add_rebalance_cause(&id, cause, cx);
                self.update(&id, Some(caller), request, cx);
                self.prepare_or_complete(cx);
            }
            State::Empty | State::Dead => {
                cx.refuse_join(caller, &id, GroupError::UnknownMember);
            }
        }
    }

    /// Adds a member, whose JoinGroup then waits for the end of the join phase.
    fn admit(&mut self, id: MemberId, caller: Caller, request: JoinRequest, cx: &mut Context<'_>) {
        if let State::PreparingRebalance { first, .. } = &mut self.state
            && let Some(first) = first
        {
            first.has_new_members = true;
        }
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        self.leader.get_or_insert_with(|| id.clone());
        self.remove_pending(&id, cx);
        let mut member = Member::new(id.clone(), request);
        member.joining = Some(caller);
        // A new member cannot send heartbeats yet, so the session timeout does not apply. Still set
        // a deadline, in case the client has disconnected.
        member
            .timers
            .renew_session(&self.id, &id, NEW_MEMBER_JOIN_MS, cx);
        self.insert(member, cx.usage);
        self.add_rebalance_cause(&id, Cause::Joined, cx);
        self.prepare_or_complete(cx);
    }

    /// Updates a member's protocols and timeouts from its JoinGroup request.
    fn update(
        &mut self,
        id: &MemberId,
        caller: Option<Caller>,
        request: JoinRequest,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get_mut(id) else {
            return;
        };
        cx.usage.sub(member.bytes());
        member.protocols = request.protocols;
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        cx.usage.add(member.bytes());
        // Complete the member's earlier JoinGroup too, because responses are sent in order.
        if let Some(earlier) = std::mem::replace(&mut member.joining, caller) {
            cx.refuse_join(earlier, id, GroupError::RebalanceInProgress);
        }
    }

    /// Replaces a static member's id on rejoin, fencing the old id (KIP-345).
    fn replace(
        &mut self,
        old: &MemberId,
        id: MemberId,
        caller: Caller,
        request: JoinRequest,
        cx: &mut Context<'_>,
    ) {
        let leader_before = self.leader.clone();
        let skips = request.skips_assignment;
        let Some(mut member) = self.members.remove(old) else {
            return cx.refuse_join(caller, "", GroupError::UnknownMember);
        };
        member.fence(cx);
        cx.usage.sub(member.bytes());
        member.id = id.clone();
        member.timers.cancel(&self.id, old, cx);
        if self.is_leader(old) {
            self.leader = Some(id.clone());
        }
        if let Some(unsynced) = self.state.unsynced()
            && unsynced.members.remove(old)
        {
            unsynced.members.insert(id.clone());
        }
        self.insert(member, cx.usage);
        self.renew_session(&id, cx);
        let is_stable = matches!(self.state, State::Stable { .. });
        let waits = (!is_stable).then_some(caller);
        self.update(&id, waits, request, cx);
        match self.state {
            State::Stable { .. } if self.select_protocol() == self.protocol => {
                let joined = self.static_rejoin_response(&id, leader_before, skips);
                self.persist_static_rejoin(caller, joined, cx);
            }
            // Another protocol will be chosen: all members join again.
            State::Stable { .. } => {
                if let Some(member) = self.members.get_mut(&id) {
                    member.joining = Some(caller);
                }
                self.add_rebalance_cause(&id, Cause::SubscriptionChanged, cx);
                self.prepare_or_complete(cx);
            }
            // The leader may be assigning to the old id at this moment.
            State::CompletingRebalance { .. } => {
                self.add_rebalance_cause(&id, Cause::Joined, cx);
                self.prepare_rebalance(cx);
            }
            State::PreparingRebalance { .. } => self.complete_if_all_joined(cx),
            State::Empty | State::Dead => cx.refuse_join(caller, &id, GroupError::UnknownMember),
        }
    }

    /// Builds the JoinGroup response for a static member that rejoins without a rebalance.
    fn static_rejoin_response(
        &self,
        id: &MemberId,
        leader_before: Option<MemberId>,
        skips: bool,
    ) -> Joined {
        let mut joined = self.join_response(id);
        if skips {
            joined.skip_assignment = self.is_leader(id);
            return joined;
        }
        // A client without `skip_assignment` must not see itself as the leader: it would compute an
        // assignment that is ignored.
        joined.members = Vec::new();
        joined.leader = leader_before.unwrap_or_else(|| "".into());
        joined
    }

    /// Persists a static member's new id, and responds once it is durable.
    fn persist_static_rejoin(&mut self, caller: Caller, joined: Joined, cx: &mut Context<'_>) {
        let after = OnWritten::Rejoined {
            caller,
            group: self.id.clone(),
            joined: Box::new(joined),
        };
        self.stage(vec![self.record(&self.assignments())], after, cx);
    }
}

impl Member {
    /// Fails the pending JoinGroup and SyncGroup of a static member that is being replaced.
    fn fence(&mut self, cx: &mut Context<'_>) {
        if let Some(waiting) = self.joining.take() {
            cx.refuse_join(waiting, &self.id, GroupError::FencedInstance);
        }
        if let Some(waiting) = self.syncing.take() {
            cx.synced(waiting, Synced::refused(GroupError::FencedInstance));
        }
    }
}
