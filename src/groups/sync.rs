//! SyncGroup and Heartbeat.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::context::{Context, OnWritten};
use super::error::GroupError;
use super::group::Group;
use super::rebalance_reason::RebalanceReason;
use super::request::{Caller, GroupResponse, MemberId, MemberRef, SyncRequest, Synced};
use super::state::State;

impl Group {
    /// Handles SyncGroup. Responds immediately or once the leader's assignment is durable.
    pub fn sync(&mut self, caller: Caller, request: SyncRequest, cx: &mut Context<'_>) {
        if let Err(error) = self.check_sync(&request) {
            return cx.synced(caller, Synced::refused(error));
        }
        let id = &request.member.member;
        match self.state {
            State::Empty | State::Dead => {
                cx.synced(caller, Synced::refused(GroupError::UnknownMember));
            }
            State::PreparingRebalance { .. } => {
                cx.synced(caller, Synced::refused(GroupError::RebalanceInProgress));
            }
            State::CompletingRebalance { .. } => {
                self.note_synced(id);
                if let Some(member) = self.members.get_mut(id)
                    && let Some(earlier) = member.syncing.replace(caller)
                {
                    cx.synced(earlier, Synced::refused(GroupError::RebalanceInProgress));
                }
                if self.is_leader(id) {
                    self.assign(request, cx);
                }
            }
            State::Stable { .. } => {
                self.note_synced(id);
                if let Some(synced) = self.synced(id) {
                    cx.synced(caller, synced);
                }
            }
        }
    }

    fn check_sync(&self, request: &SyncRequest) -> Result<(), GroupError> {
        self.check_generation(&request.member)?;
        let differs = |named: &Option<_>, expected: &Option<_>| {
            named.is_some() && expected.is_some() && named != expected
        };
        let inconsistent = differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol, &self.protocol);
        if inconsistent {
            Err(GroupError::InconsistentProtocol)
        } else {
            Ok(())
        }
    }

    fn note_synced(&mut self, id: &MemberId) {
        if let Some(unsynced) = self.state.unsynced() {
            unsynced.members.remove(id);
        }
    }

    /// Persists the leader's assignment. Members receive it once it is durable.
    fn assign(&mut self, request: SyncRequest, cx: &mut Context<'_>) {
        let mut given: BTreeMap<MemberId, Bytes> = request.assignments.into_iter().collect();
        // Members without an assignment get an empty one; unknown members are ignored.
        let assignment_of = |id: &MemberId| (id.clone(), given.remove(id).unwrap_or_default());
        let assignments: BTreeMap<MemberId, Bytes> =
            self.members.keys().map(assignment_of).collect();
        let after = OnWritten::Assigned {
            group: self.id.clone(),
            generation: self.generation,
            assignments: assignments.clone(),
        };
        self.stage(vec![self.record(&assignments)], after, cx);
    }

    /// Sends the assignment to the members once written, or rebalances if the write failed. Does
    /// nothing if another rebalance has started since.
    pub fn on_assignment_written(
        &mut self,
        generation: i32,
        assignments: BTreeMap<MemberId, Bytes>,
        result: Result<(), GroupError>,
        cx: &mut Context<'_>,
    ) {
        let State::CompletingRebalance { unsynced } = &self.state else {
            return;
        };
        if self.generation != generation {
            return;
        }
        let unsynced = unsynced.clone();
        if let Err(error) = result {
            self.refuse_syncs(error, cx);
            return self.prepare_or_complete(cx);
        }
        for (id, assignment) in assignments {
            if let Some(member) = self.members.get_mut(&id) {
                cx.usage.add(assignment.len());
                cx.usage.sub(member.assignment.len());
                member.assignment = assignment;
            }
        }
        self.transition_to(State::Stable { unsynced }, cx);
        let members = self.members.len();
        RebalanceReason::report(&mut self.reason, &self.id, members, generation, cx);
        for id in Vec::from_iter(self.members.keys().cloned()) {
            let waiting = self.members.get_mut(&id).and_then(|it| it.syncing.take());
            if let Some((caller, synced)) = waiting.zip(self.synced(&id)) {
                cx.synced(caller, synced);
                self.renew_session(&id, cx);
            }
        }
        self.assert_invariants(cx.timers);
    }

    fn synced(&self, id: &MemberId) -> Option<Synced> {
        let member = self.members.get(id)?;
        Some(Synced {
            error: None,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            assignment: member.assignment.clone(),
        })
    }

    pub fn heartbeat(&mut self, caller: Caller, request: &MemberRef, cx: &mut Context<'_>) {
        let result = self.check_heartbeat(request);
        if matches!(result, Ok(()) | Err(GroupError::RebalanceInProgress)) {
            self.renew_session(&request.member, cx);
        }
        cx.respond(caller, GroupResponse::Heartbeat(result));
    }

    fn check_heartbeat(&self, request: &MemberRef) -> Result<(), GroupError> {
        self.check_generation(request)?;
        match self.state {
            State::Empty | State::Dead => Err(GroupError::UnknownMember),
            State::PreparingRebalance { .. } => Err(GroupError::RebalanceInProgress),
            State::CompletingRebalance { .. } | State::Stable { .. } => Ok(()),
        }
    }
}
