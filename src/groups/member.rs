//! A member of a classic group.

use std::sync::Arc;

use bytes::Bytes;

use super::context::Context;
use super::member_timers::MemberTimers;
use super::rebalance_reason::MemberIdentity;
use super::request::{Caller, GroupId, JoinRequest, MemberId};

/// Estimated memory of a member, excluding its strings.
const MEMBER_BYTES: usize = 512;

/// A member that has joined, or is joining.
#[derive(Clone, Debug, Default)]
pub(super) struct Member {
    pub id: MemberId,
    pub instance: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The supported protocols and their metadata, in order of preference.
    pub protocols: Vec<(Arc<str>, Bytes)>,
    pub assignment: Bytes,
    /// The pending JoinGroup request, waiting for the end of the join phase.
    pub joining: Option<Caller>,
    /// The pending SyncGroup request, waiting for the leader's assignment.
    pub syncing: Option<Caller>,
    /// Whether the member awaits its first JoinGroup response, and so has no session timeout.
    pub is_new: bool,
    pub timers: MemberTimers,
}

impl Member {
    pub fn new(id: MemberId, request: JoinRequest) -> Self {
        Self {
            id,
            instance: request.instance,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols,
            is_new: true,
            ..Self::default()
        }
    }

    /// Restarts the session timeout.
    pub fn renew_session(&mut self, group: &GroupId, cx: &mut Context<'_>) {
        let ms = self.session_timeout_ms;
        self.timers.renew_session(group, &self.id, ms, cx);
    }

    /// Returns the member's identity for log messages.
    pub fn identity(&self) -> MemberIdentity {
        MemberIdentity {
            member: self.id.clone(),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            instance: self.instance.clone(),
        }
    }

    /// Returns the member's metadata for `protocol`, or empty bytes if unsupported.
    pub fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| **name == *protocol);
        found.map_or_else(Bytes::new, |(_, metadata)| metadata.clone())
    }

    pub fn supports(&self, protocol: &str) -> bool {
        self.protocols.iter().any(|(name, _)| **name == *protocol)
    }

    /// Returns true if `protocols` and their metadata equal the member's.
    pub fn matches(&self, protocols: &[(Arc<str>, Bytes)]) -> bool {
        self.protocols == protocols
    }

    /// Returns true if the member is blocked in JoinGroup or SyncGroup and cannot send heartbeats.
    pub fn is_awaiting_rebalance(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }

    /// Returns the member's estimated memory, including its assignment.
    pub fn bytes(&self) -> usize {
        let protocols = self.protocols.iter();
        let protocols: usize = protocols
            .map(|(name, bytes)| name.len() + bytes.len())
            .sum();
        let names = self.id.len() + self.client_id.len() + self.client_host.len();
        MEMBER_BYTES + names + protocols + self.assignment.len()
    }
}
