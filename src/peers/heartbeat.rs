//! Heartbeats between nodes. TCP alone does not notice a machine that has lost its power.

use bytes::Bytes;

use crate::Peers;
use crate::confirmation::RaftPosition;
use crate::connection::Role;
use crate::failure_detector::Contact;
use crate::kind::HEARTBEAT;
use crate::round_trips::Distance;
use thalweg_base::liveness::{
    FOLLOWER_TIMEOUT, HEARTBEAT_INTERVAL, LINK_SILENCE_MAX, PAUSE_MAX, SESSION_TIMEOUT,
};
use thalweg_base::{NodeId, ShardId, Span, Ticks, is_planted};
use thalweg_cluster::slow_nodes::{AckSample, PeerSample, PingSample};
use thalweg_runtime::ConnectionId;

/// The optional suffix of a heartbeat, followed by a timestamp. A ping carries the sender's time,
/// and the response echoes it. Zeros may follow, which the response replaces with a `RaftPosition`.
const PING: u8 = 0;
const PING_RESPONSE: u8 = 1;

impl Peers {
    /// Ends links of which a connection is silent, and sends heartbeats when they are due.
    pub(crate) fn tick_heartbeats(&mut self, now: Ticks) {
        if now.since(self.ticked) >= PAUSE_MAX {
            self.contacts.values_mut().for_each(|it| it.on_resume(now));
            self.connections
                .values_mut()
                .for_each(|it| it.last_received = now);
            self.resumed_at = now;
        }
        self.ticked = now;
        let is_due = now.since(self.heartbeat_sent) >= HEARTBEAT_INTERVAL;
        let linked = self.connections.iter();
        let linked = linked.filter_map(|(id, it)| Some((it.node()?, *id, it.last_received)));
        let mut linked: Vec<(NodeId, ConnectionId, Ticks)> = linked.collect();
        linked.sort_unstable();
        for (node, id, last_received) in linked {
            self.check_link(node, id, now);
            if now.since(last_received) >= LINK_SILENCE_MAX {
                (self.contacts.entry(node)).and_modify(|it| it.on_silent_connection(id, now));
                self.end(id);
            } else if is_due {
                self.send_heartbeat(id, now);
            }
        }
        if is_due {
            self.heartbeat_sent = now;
            if self.shard == ShardId::ZERO {
                self.ping_all(now);
            }
        }
    }

    /// Sets `Contact::is_link_blocked`, if `id` is the node's control connection.
    fn check_link(&mut self, node: NodeId, id: ConnectionId, now: Ticks) {
        let contact = self.contacts.get_mut(&node);
        let contact = contact.filter(|it| it.link == Some(id));
        let connection = self.connections.get(&id);
        let connection = connection.filter(|it| matches!(it.role, Role::Control { .. }));
        if let (Some(contact), Some(connection)) = (contact, connection) {
            let (_, unanswered) = connection.round_trips.current(now);
            let blocked = unanswered.max(now.since(connection.last_received));
            contact.is_link_blocked = blocked.min(now.since(self.resumed_at)) >= SESSION_TIMEOUT
                && !is_planted("a link counts as progress");
        }
    }

    /// Sends a ping if records may be queued on the connection, else a plain heartbeat, which
    /// needs no response.
    fn send_heartbeat(&mut self, id: ConnectionId, now: Ticks) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let is_control = matches!(connection.role, Role::Control { .. });
        let frame = if std::mem::take(&mut connection.is_busy) && !is_control {
            connection.round_trips.on_ping(now);
            self.ping(PING, now, Some(RaftPosition::default()))
        } else {
            self.heartbeat().into()
        };
        self.send(id, vec![frame], now);
    }

    /// Returns how much the link may be delaying a node's acknowledgements. Returns zero if nothing
    /// is arriving, since then the node is silent rather than the link slow.
    pub fn delay_to(&self, node: NodeId, now: Ticks) -> Span {
        let connection = self.records_connection(node);
        let connection = connection.and_then(|id| self.connections.get(&id));
        let connection = connection.filter(|it| now.since(it.last_received) < FOLLOWER_TIMEOUT);
        connection.map_or(Span(0), |it| it.round_trips.delay(now))
    }

    /// Returns what the links know about a peer's speed. `ack` is what replication knows.
    pub fn latency_sample(
        &self,
        node: NodeId,
        contact: &Contact,
        ack: Option<AckSample>,
        now: Ticks,
    ) -> PeerSample {
        let pings = |id: Option<ConnectionId>, distance: Distance| {
            let (delay, stalled) = self.connections.get(&id?)?.round_trips.current(now);
            let delay = distance.excess(delay);
            Some(PingSample { delay, stalled })
        };
        let ([control, records], is_first) = (contact.distances, self.shard == ShardId::ZERO);
        PeerSample {
            node,
            process: if contact.has_ended {
                0
            } else {
                contact.process
            },
            ack: ack.map(|it| AckSample {
                delay: records.excess(it.delay),
                ..it
            }),
            ping: pings(contact.link.filter(|_| is_first), control),
            queued: pings(self.records_connection(node), records).unwrap_or_default(),
            silence: if is_first {
                now.since(contact.last_received)
            } else {
                Span(0)
            },
            ..PeerSample::default()
        }
    }

    /// Records the version of this shard's metadata and announces a change immediately. A peer that
    /// is cut off from the quorum leader thus learns that it is behind.
    pub fn note_version(&mut self, version: u64, now: Ticks) {
        if std::mem::replace(&mut self.version, version) != version && self.shard == ShardId::ZERO {
            self.send_to_all(&[self.heartbeat().into()], now);
        }
    }

    fn heartbeat(&self) -> Vec<u8> {
        let mut frame = vec![HEARTBEAT];
        frame.extend_from_slice(&self.version.to_be_bytes());
        frame
    }

    /// Encodes a `PING` or `PING_RESPONSE`. `time` is the ping's send time.
    fn ping(&self, kind: u8, time: Ticks, position: Option<RaftPosition>) -> Bytes {
        let mut frame = self.heartbeat();
        frame.push(kind);
        frame.extend_from_slice(&time.0.to_be_bytes());
        frame.extend(position.into_iter().flat_map(RaftPosition::encode));
        frame.into()
    }

    /// Pings every peer. Each response sets `Contact::alive_at` to `now`.
    pub fn ping_all(&mut self, now: Ticks) {
        let ping = self.ping(PING, now, Some(RaftPosition::default()));
        for link in self.contacts.values().filter_map(|it| it.link) {
            (self.connections.get_mut(&link).into_iter())
                .for_each(|it| it.round_trips.on_ping(now));
        }
        self.send_to_all(&[ping], now);
    }

    /// Handles a heartbeat without its first byte. One from a records connection may be older than
    /// those from the control connection, so it says nothing about the node.
    pub(crate) fn on_heartbeat(&mut self, id: ConnectionId, node: NodeId, body: &[u8], now: Ticks) {
        let Some((version, ping)) = body.split_first_chunk() else {
            return;
        };
        let contact = self.contacts.get_mut(&node);
        let mut contact = contact.filter(|contact| contact.link == Some(id));
        if let Some(contact) = &mut contact {
            contact.version = u64::from_be_bytes(*version);
        }
        let Some(([kind, time @ ..], position)) = ping.split_first_chunk::<9>() else {
            return;
        };
        let sent = Ticks(u64::from_be_bytes(*time));
        match *kind {
            PING => {
                let position = (!position.is_empty()).then_some(self.position);
                let response = self.ping(PING_RESPONSE, sent, position);
                self.send(id, vec![response], now);
            }
            PING_RESPONSE => {
                if let Some(contact) = contact {
                    contact.alive_at = sent;
                    // A node that is still starting names no version, and may have lost entries.
                    contact.position = (contact.version > 0)
                        .then(|| RaftPosition::decode(position, contact.version));
                }
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.round_trips.on_response(sent, now);
                    let index = usize::from(!matches!(connection.role, Role::Control { .. }));
                    if let Some(contact) = self.contacts.get_mut(&node) {
                        contact.distances[index].on_response(now.since(sent), now);
                    }
                }
            }
            _ => {}
        }
    }
}
