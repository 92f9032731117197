//! The failure detector: decides whether a peer is alive, suspected or to be fenced. Its timeouts
//! are in `base::liveness`.

use thalweg_base::liveness::{
    DISCONNECTED_TIMEOUT, INCARNATION_WAIT, REDIAL_WAIT_MAX, SESSION_TIMEOUT, SUSPECT_SILENCE,
    SUSPECT_WINDOW,
};
use thalweg_base::{LogThrottle, Span, Ticks};
use thalweg_runtime::ConnectionId;

use crate::confirmation::RaftPosition;
use crate::duplicates::Claim;
use crate::round_trips::Distance;

/// The controller's view of a registered incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    Alive,
    /// The incarnation is silent or disconnected, but has not timed out.
    Undecided,
    /// The incarnation has exited, was replaced or has timed out, and must be fenced.
    Failed,
}

/// The link, incarnation and liveness of one peer.
#[derive(Debug, Default)]
pub struct Contact {
    /// The link's only connection, or its control connection, once the handshake is complete.
    pub link: Option<ConnectionId>,
    /// The peer's most recent incarnation id, or 0 if it has never connected.
    pub process: u64,
    /// Whether this incarnation replaced an earlier one that this node had seen.
    pub(crate) is_restart: bool,
    /// The time at which this incarnation first connected.
    pub(crate) first_seen: Ticks,
    /// The incarnation that currently holds the peer's node id.
    pub(crate) claim: Claim,
    /// Whether the peer has the cluster's metadata.
    pub has_quorum: bool,
    /// The last version of the metadata that the peer reported, or 0 if none.
    pub version: u64,
    /// The time of the last receive from the peer, or else the start of the wait for it.
    pub last_received: Ticks,
    /// The time at which the last link closed.
    pub lost: Ticks,
    /// Whether the last link closed during a controlled shutdown of the peer.
    pub has_left: bool,
    /// Whether `link` itself has been silent, or has answered no ping, for a session. A wrong MTU
    /// can block it in one direction, while heartbeats still arrive.
    pub(crate) is_link_blocked: bool,
    /// When its records connection last timed out although its control connection worked. One of
    /// the two nodes then loses large packets.
    pub records_blocked_at: Option<Ticks>,
    /// Whether the last link was closed by the silence timeout.
    pub(crate) fell_silent: bool,
    /// The send time of the latest ping that the peer answered on this link, or 0 if none.
    pub alive_at: Ticks,
    /// The position that the response to that ping has named.
    pub(crate) position: Option<RaftPosition>,
    /// Whether a probe has shown that the peer's process has exited.
    pub has_ended: bool,
    /// The distance on the control connection and on the one for records, whose routes may differ.
    pub(crate) distances: [Distance; 2],
    /// Throttles warnings about this peer.
    pub(crate) warned: LogThrottle,
    pub(crate) is_dialled: bool,
    pub(crate) dial_at: Ticks,
    pub(crate) dial_wait: Span,
}

impl Contact {
    pub(crate) fn new() -> Self {
        Self {
            dial_wait: REDIAL_WAIT_MAX,
            ..Self::default()
        }
    }

    /// Records the incarnation id of a newly linked peer.
    pub(crate) fn set_process(&mut self, process: u64, now: Ticks) {
        if self.process != process {
            self.is_restart = self.process != 0;
            self.first_seen = now;
            self.process = process;
        }
        self.is_link_blocked = false;
    }

    /// Records that bytes arrived from the peer.
    pub(crate) fn on_receive(&mut self, now: Ticks) {
        self.fell_silent = false;
        self.last_received = now;
        self.claim.mark_alive(self.process, now);
    }

    /// Restarts the peer's timeouts after a local pause, during which nothing could be received.
    pub(crate) fn on_resume(&mut self, now: Ticks) {
        self.last_received = now;
        self.claim.on_resume(now);
    }

    /// Returns whether the linked incarnation has replaced the registered `process`. A node that
    /// has just started waits `INCARNATION_WAIT`, in case a duplicate connected first.
    fn has_replaced(&self, process: u64, now: Ticks) -> bool {
        let is_sure = self.is_restart || now.since(self.first_seen) >= INCARNATION_WAIT;
        self.link.is_some() && self.process != process && is_sure
    }

    /// Notes that one of its connections is being closed, because nothing has arrived on it.
    pub(crate) fn on_silent_connection(&mut self, id: ConnectionId, now: Ticks) {
        self.fell_silent = true;
        if self.link.is_some_and(|control| control != id) && !self.is_silent(now) {
            self.records_blocked_at = Some(now);
        }
    }

    /// Judges the registered incarnation `process`, for a controller active since `leads_since`.
    pub fn liveness(&self, process: u64, leads_since: Ticks, now: Ticks) -> Liveness {
        // A node that has never connected to this process may still be starting.
        let since = if self.process == 0 {
            leads_since
        } else {
            self.last_received
        };
        let (has_exited, timeout) = match self.link {
            Some(_) => (self.has_replaced(process, now), SESSION_TIMEOUT),
            None => (
                self.has_ended && !self.claim.is_of(process),
                DISCONNECTED_TIMEOUT,
            ),
        };
        let is_blocked = self.link.is_some() && self.is_link_blocked;
        if has_exited || is_blocked || now.since(since) >= timeout {
            Liveness::Failed
        } else if self.link.is_none() || self.process != process || self.is_silent(now) {
            Liveness::Undecided
        } else {
            Liveness::Alive
        }
    }

    /// Returns whether the peer has a link on which bytes arrived within the session timeout.
    pub fn has_session(&self, now: Ticks) -> bool {
        self.link.is_some() && now.since(self.last_received) < SESSION_TIMEOUT
    }

    /// Returns whether the peer answered a ping sent after `since` and within the session timeout.
    pub(crate) fn has_responded(&self, since: Ticks, now: Ticks) -> bool {
        self.alive_at > since && now.since(self.alive_at) < SESSION_TIMEOUT
    }

    /// Returns when the peer was last known to be alive. Until it has answered a ping,
    /// this is the last receive.
    pub(crate) fn last_alive(&self) -> Ticks {
        match self.alive_at {
            Ticks(0) => self.last_received,
            alive_at => alive_at,
        }
    }

    /// Returns whether the peer is connected but has no metadata, so that it cannot vote.
    pub(crate) fn is_empty(&self) -> bool {
        self.link.is_some() && !self.has_quorum
    }

    /// Returns whether a peer that is being fenced fell silent, as opposed to closing its link.
    pub fn failed_silently(&self) -> bool {
        // A silent node's link may stay open, so that the node learns that it was fenced.
        self.link.is_some() || self.fell_silent
    }

    /// Returns whether the link closed within the last `SUSPECT_WINDOW`.
    pub fn has_just_gone(&self, now: Ticks) -> bool {
        self.link.is_none() && self.process != 0 && now.since(self.lost) < SUSPECT_WINDOW
    }

    /// Returns whether the peer may have failed, so that its leaderships in the metadata may be
    /// stale.
    pub fn is_suspected(&self, now: Ticks) -> bool {
        self.is_silent(now) || self.has_just_gone(now)
    }

    /// Returns whether the link is open but has been silent for `SUSPECT_SILENCE`.
    pub fn is_silent(&self, now: Ticks) -> bool {
        self.link.is_some() && now.since(self.last_received) >= SUSPECT_SILENCE
    }

    /// Returns whether the link has just closed for a reason other than the silence timeout.
    pub fn has_just_ended(&self, now: Ticks) -> bool {
        self.has_just_gone(now) && !self.fell_silent
    }

    /// Returns whether the peer closed its link within `span`, without a controlled shutdown.
    pub fn has_died_within(&self, span: Span, now: Ticks) -> bool {
        self.has_just_ended(now) && !self.has_left && now.since(self.lost) < span
    }
}
