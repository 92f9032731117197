//! The deadlines of the commands that clients' requests cause: see `thalweg_cluster::deadline`.

use crate::api::calls::Proposer;
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_base::liveness::PAUSE_MAX;
use thalweg_base::{Span, Ticks};
use thalweg_cluster::Metadata;
use thalweg_cluster::deadline::{Deadline, RESPONSE_WAIT_MAX};
use thalweg_wire::Request;

/// The `RequestContext::timeout_ms` of a request without a timeout, or with a longer one.
pub const TIMEOUT_MS_MAX: u16 = (RESPONSE_WAIT_MAX.0 / Span::millis(1).0) as u16;

/// Returns the timeout of an admin request. Clients send 0 or -1 if they have none.
#[inline]
pub fn timeout_ms_of(request: &Request) -> u16 {
    let timeout_ms = match request {
        Request::CreateTopics(it) => it.timeout_ms,
        Request::DeleteTopics(it) => it.timeout_ms,
        Request::CreatePartitions(it) => it.timeout_ms,
        Request::ElectLeaders(it) => it.timeout_ms,
        Request::AlterPartitionReassignments(it) => it.timeout_ms,
        Request::AddRaftVoter(it) => it.timeout_ms,
        Request::UpdateFeatures(it) => it.timeout_ms,
        _ => 0,
    };
    match u16::try_from(timeout_ms) {
        Ok(timeout_ms @ 1..TIMEOUT_MS_MAX) => timeout_ms,
        _ => TIMEOUT_MS_MAX,
    }
}

impl RequestContext {
    /// Returns how long after its arrival an admin request gets its response at the latest.
    pub(crate) fn timeout(&self) -> Span {
        Span::millis(self.timeout_ms.into())
    }
}

impl Proposer {
    /// Returns the client's request for which the call proposes commands, if there is one.
    fn request(&self) -> Option<&RequestContext> {
        match self {
            Self::Metadata(call) => Some(&call.context),
            Self::CreateTopics(call) => Some(&call.context),
            Self::DeleteTopics(call) => Some(&call.context),
            Self::CreatePartitions(call) => Some(&call.context),
            Self::AlterConfigs(call) => Some(&call.context),
            Self::ElectLeaders(call) => Some(&call.context),
            Self::Reassign(call) => Some(&call.context),
            Self::FindCoordinator(call) => Some(&call.context),
            Self::InternalTopics(waiting) => Some(&waiting.context),
            Self::Member(call) => Some(&call.context),
            Self::BalanceCommand(call) => Some(&call.context),
            Self::Features(call) => Some(&call.context),
            Self::Security(call) => Some(&call.context),
            // The node's own commands name the state that they are based on, or are safe late.
            Self::ProducerIdBlock
            | Self::DeclaredTopics(_)
            | Self::CurrentMetadata
            | Self::Safeguards
            | Self::Registration
            | Self::Election
            | Self::ListenerUpdate
            | Self::Replicas(_)
            | Self::ShardSwitch
            | Self::Detached => None,
        }
    }
}

impl Shard {
    /// Returns when a single node must have a turn, so that idle time does not look like a pause.
    /// A cluster member has one for each heartbeat.
    #[inline]
    pub(crate) fn next_pause_check(&self) -> Option<Ticks> {
        let next = (self.turn.now.ticks.0 + 1).next_multiple_of(PAUSE_MAX.0 / 2);
        self.cluster.is_none().then_some(Ticks(next))
    }

    /// Records that the process was paused from the previous event until `now`.
    #[cold]
    pub(crate) fn on_process_paused(&mut self, now: Ticks) {
        if self.cluster.is_some() {
            self.replicas.on_process_paused(now);
        }
        // The recovery of the journal is no pause, since no request has waited for it.
        if self.lifecycle.has_started {
            self.turn.pauses.on_gap(self.turn.now.ticks, now);
        }
    }

    /// Returns the time from which a DeleteRecords deletes nothing more. The timeout counts from
    /// the start of a pause that has just ended.
    pub(super) fn deletion_deadline(&self, received: Ticks, timeout_ms: i32) -> Ticks {
        let arrival = self.deadline_since(received, Span(0));
        let timeout = u64::try_from(timeout_ms).ok().filter(|it| *it > 0);
        let timeout = timeout.map_or(RESPONSE_WAIT_MAX, Span::millis);
        self.turn.pauses.backdated(arrival).respond_by() + timeout
    }

    /// Returns the deadline of a call's commands, or `None` if they are not a client's.
    pub(super) fn deadline_of(&self, call: &Proposer) -> Option<Deadline> {
        let request = call.request()?;
        Some(self.deadline_since(request.since, request.timeout()))
    }

    /// Returns the deadline of commands whose client does not wait for them, but repeats its
    /// request.
    pub(crate) fn default_deadline(&self) -> Deadline {
        self.deadline_since(self.turn.now.ticks, RESPONSE_WAIT_MAX)
    }

    pub(super) fn deadline_since(&self, received: Ticks, timeout: Span) -> Deadline {
        let version = self.metadata.image().map_or(0, Metadata::version);
        Deadline::new(received, version, timeout)
    }
}
