//! Keeps the peers and their addresses up to date, as nodes join, move and leave.
//!
//! The metadata lists the members, but a node that has moved or was down must find the others
//! before it gets newer metadata. So shard 0 queries each node to which it has no link. The query
//! announces this node's address, and the response lists the members and the removed nodes.
//! `addresses` decides what to believe, and the other shards get the result as a `PeerUpdate`.

mod addresses;
pub mod join;
pub mod query;
mod removals;

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::config::{Peer, PeerUpdate};
use crate::connection::{PeerConnection, Stage};
use crate::failure_detector::Contact;
use crate::hello::{HandshakeError, Hello, Proof};
use crate::{Context, LinkEvent, Peers};
use thalweg_base::liveness::QUERY_INTERVAL;
use thalweg_base::{NodeId, ShardId, Span, Ticks};
use thalweg_cluster::Metadata;
use thalweg_cluster::roles::Role;
use thalweg_cluster::roster::{Admission, JoinRequest};
use thalweg_runtime::{ConnectionId, DialTicket};

use addresses::{PeerAddresses, Source};
use query::{Announcement, Query, QueryKind, Response, open, seal};

/// The time after a start within which a running member queries this node. It does so in the second
/// round after the loss of its link, and in each later one.
const DISCOVERY_WAIT: Span = Span(2 * QUERY_INTERVAL.0 + Span::millis(200).0);

/// A shard's knowledge of the members. Only shard 0 uses more than `update`.
#[derive(Debug, Default)]
pub(crate) struct Discovery {
    update: PeerUpdate,
    addresses: PeerAddresses,
    /// The version of the metadata that `addresses` has followed.
    version: u64,
    /// When this node, as the controller, has last proposed to complete each removal.
    removed_at: BTreeMap<NodeId, Ticks>,
    /// The time of the first tick.
    started_at: Option<Ticks>,
    /// The start of the last round of queries, or of the wait for the first.
    round_at: Option<Ticks>,
    dials: BTreeMap<DialTicket, Peer>,
}

/// A query that awaits its response.
#[derive(Debug)]
pub(crate) struct SentQuery {
    to: Peer,
    proof: Proof,
}

/// An authenticated join request that awaits its response.
#[derive(Debug)]
pub struct PendingJoin {
    pub request: JoinRequest,
    connection: ConnectionId,
    proof: Proof,
}

impl Discovery {
    pub fn new(local: NodeId, configured: &[Peer]) -> Self {
        Self {
            addresses: PeerAddresses::new(local, configured),
            ..Self::default()
        }
    }
}

impl Peers {
    /// Returns how the peers differ from the configured list.
    pub fn update(&self) -> &PeerUpdate {
        &self.discovery.update
    }

    /// Returns the address at which a node is dialled.
    pub fn peer(&self, node: NodeId) -> Option<&Peer> {
        let mut changed = self.update().addresses.iter();
        (changed.find(|peer| peer.node == node)).or_else(|| self.config.peer(node))
    }

    fn is_removed(&self, node: NodeId) -> bool {
        self.update().removed.contains(&node)
    }

    /// Returns true if a hello is that of a removed node, even if a new one has taken its id.
    pub(crate) fn is_former_node(&self, hello: &Hello) -> bool {
        let generation = self.discovery.addresses.removals().generation(hello.from);
        let is_older = hello.has_quorum && hello.generation < generation;
        self.is_removed(hello.from) || is_older
    }

    /// Records that this node, as the controller, completes the removal of a node.
    pub fn note_removal(&mut self, node: NodeId, now: Ticks) {
        self.discovery.removed_at.insert(node, now);
    }

    /// Returns true if an empty node may take the removed id that it announces. One that ran before
    /// the removal is the node that the operator has removed. Only the controller of that time
    /// knows this, and a later one admits the node.
    fn may_take_id(&self, it: &Announcement, now: Ticks) -> bool {
        let removed_at = self.discovery.removed_at.get(&it.from);
        let ran_before = removed_at.is_some_and(|at| it.uptime > Some(now.since(*at).0));
        it.cluster.is_empty() && self.discovery.version > 0 && !ran_before
    }

    pub(crate) fn local_generation(&self) -> u32 {
        self.discovery.addresses.removals().local_generation()
    }

    /// Returns the number of brokers that are registered or expected, and not removed.
    pub fn node_count(&self) -> usize {
        let configured = self.config.peers.iter();
        let configured = configured.filter(|it| !self.is_removed(it.node)).count();
        configured - self.update().uncounted + self.update().unlisted
    }

    /// Returns true while members that are not configured may have yet to query this node.
    pub fn awaits_discovery(&self, now: Ticks) -> bool {
        let started_at = self.discovery.started_at.unwrap_or(now);
        now.since(started_at) < DISCOVERY_WAIT
    }

    /// Adds, readdresses and removes peers.
    pub fn apply_update(&mut self, update: &PeerUpdate, now: Ticks) {
        for node in &update.removed {
            self.disconnect(*node);
            self.contacts.remove(node);
        }
        // A configured node that was removed may have returned.
        let configured = self.config.peers.iter();
        let configured = configured.filter(|it| it.node != self.local_node);
        let configured = configured.filter(|it| !update.removed.contains(&it.node));
        for peer in update.addresses.iter().chain(configured) {
            self.contacts.entry(peer.node).or_insert_with(|| Contact {
                last_received: now,
                ..Contact::new()
            });
        }
        self.discovery.update = update.clone();
    }

    /// Follows the metadata, sends the queries that are due, and returns the update that every
    /// shard must apply. Runs on each tick of shard 0.
    pub fn discover(&mut self, metadata: Option<&Metadata>, now: Ticks) -> PeerUpdate {
        let (state, contacts) = (&mut self.discovery, &self.contacts);
        if let Some(metadata) = metadata.filter(|metadata| metadata.version() != state.version) {
            state.version = metadata.version();
            state.addresses.follow(metadata);
        }
        state.started_at.get_or_insert(now);
        let is_due = now.since(*state.round_at.get_or_insert(now)) >= QUERY_INTERVAL;
        if is_due {
            state.round_at = Some(now);
            let is_linked = |node| contacts.get(&node).is_some_and(|it| it.link.is_some());
            let is_ahead = |it: &Contact| it.link.is_some() && it.version > state.version;
            let is_behind = contacts.values().any(is_ahead);
            for peer in state.addresses.round(is_behind, is_linked) {
                if !self.discovery.dials.values().any(|it| *it == peer) {
                    let ticket = self.dial_address(peer.clone());
                    self.discovery.dials.insert(ticket, peer);
                }
            }
        }
        // The list that a joining node gets also has the ids that are only reserved.
        let is_registered = metadata.is_some_and(|it| it.member(self.local_node).is_some());
        let is_outdated = self.config.joins && is_registered;
        let are_expected = self.config.role == Role::Combined && !is_outdated;
        (self.discovery.addresses).update(&self.config.peers, are_expected)
    }

    /// Sends a query on a new connection. `id` is `None` if the dial has failed.
    pub(crate) fn query_dialled(
        &mut self,
        ticket: DialTicket,
        id: Option<ConnectionId>,
        context: &mut Context<'_>,
    ) {
        let (Some(to), Some(id)) = (self.discovery.dials.remove(&ticket), id) else {
            return;
        };
        let local = self.config.peer(self.local_node);
        let started_at = (self.discovery.started_at).filter(|_| self.cluster.is_empty());
        let kind = QueryKind::Announce(Announcement {
            from: self.local_node,
            to: to.node,
            process: self.config.process,
            cluster: self.cluster.clone(),
            address: local.map(Peer::address).unwrap_or_default(),
            uptime: started_at.map(|at| context.now.since(at).0),
        });
        let nonce = u64::from_le_bytes(context.secrets.bytes());
        let (frame, proof) = seal(&Query { nonce, kind }, None, &self.config.secret);
        let stage = Stage::Querying(Box::new(SentQuery { to, proof }));
        let mut connection = PeerConnection::new(stage, None, context.now);
        // The list of members may be longer than a greeting.
        connection.authenticate();
        self.add_connection(id, connection);
        self.send(id, vec![frame.into()], context.now);
    }

    /// Handles a query, which any shard may have accepted.
    pub(crate) fn on_query(
        &mut self,
        id: ConnectionId,
        frame: &Bytes,
        context: &mut Context<'_>,
    ) -> Result<(), HandshakeError> {
        let opened = open::<Query>(frame, None, self.secrets());
        let (query, proof) = opened.ok_or("it has another secret")?;
        if self.shard != ShardId::ZERO {
            self.migrate(id, ShardId::ZERO, frame.clone());
            return Ok(());
        }
        self.set_stage(id, Stage::Rejected);
        match query.kind {
            QueryKind::Announce(it) => self.on_announcement(id, &it, &proof, context.now),
            QueryKind::Join(request) => self.events.push(LinkEvent::Join(Box::new(PendingJoin {
                request,
                connection: id,
                proof,
            }))),
        }
        Ok(())
    }

    fn on_announcement(&mut self, id: ConnectionId, it: &Announcement, proof: &Proof, now: Ticks) {
        if it.to != self.local_node || self.is_foreign(&it.cluster) {
            return self.end(id);
        }
        let contact = self.contacts.get(&it.from);
        let is_duplicate = contact.is_some_and(|contact| {
            contact.link.is_some() && contact.claim.conflicts_with(it.process, now)
        });
        // A node with metadata was admitted, perhaps while this one was down.
        let is_member = contact.is_some() || !it.cluster.is_empty();
        if let Some(peer) = Peer::at(it.from, &it.address).filter(|_| is_member && !is_duplicate) {
            self.discovery.addresses.add(Source::Announced, peer);
        }
        let mut response = Response {
            is_duplicate,
            ..self.response()
        };
        if self.is_removed(it.from) && self.may_take_id(it, now) {
            // An empty node that starts from a list sends no join request, and waits to be
            // admitted.
            response.removed.retain(|node| *node != it.from);
            let event = LinkEvent::RemovedIdRequested(it.from, it.address.clone());
            self.events.push(event);
        } else if self.is_removed(it.from) {
            self.log_removed(it.from, now);
        }
        self.respond(id, &response, proof, now);
    }

    /// Responds to a `LinkEvent::Join`.
    pub fn answer_join(&mut self, join: &PendingJoin, admission: Admission, now: Ticks) {
        let response = Response {
            admission: Some(admission),
            ..self.response()
        };
        self.respond(join.connection, &response, &join.proof, now);
    }

    fn response(&self) -> Response {
        let members = self.discovery.addresses.members();
        let members = members.chain(self.config.peer(self.local_node));
        Response {
            process: self.config.process,
            cluster: self.cluster.clone(),
            members: members.map(|peer| (peer.node, peer.address())).collect(),
            removed: self.discovery.addresses.removals().removed().collect(),
            generations: self.discovery.addresses.removals().generations().collect(),
            is_duplicate: false,
            admission: None,
        }
    }

    fn respond(&mut self, id: ConnectionId, response: &Response, query: &Proof, now: Ticks) {
        let (frame, _) = seal(response, Some(query), &self.config.secret);
        self.send(id, vec![frame.into()], now);
    }

    pub(crate) fn on_query_response(
        &mut self,
        id: ConnectionId,
        sent: &SentQuery,
        frame: &[u8],
        now: Ticks,
    ) {
        self.end(id);
        let opened = open::<Response>(frame, Some(&sent.proof), self.secrets());
        let Some((response, _)) = opened.filter(|(it, _)| !self.is_foreign(&it.cluster)) else {
            return;
        };
        let node = sent.to.node;
        let contact = self.contacts.get(&node);
        let is_copy = contact.is_some_and(|it| it.claim.conflicts_with(response.process, now));
        if !is_copy && self.discovery.addresses.on_response(&sent.to) {
            thalweg_base::info!("node {} has moved to {}", node.0, sent.to.address());
        }
        if response.is_duplicate {
            self.on_rejected(node, now);
        }
        // A responder with an empty disk has no cluster id, and cannot tell which nodes belong to
        // the cluster. So take its addresses only for nodes that this one already knows, and ignore
        // its list of removed nodes.
        let knows_members = !response.cluster.is_empty();
        if knows_members {
            (self.discovery.addresses).merge_removals(&response.removed, &response.generations);
        }
        for peer in response.peers() {
            let is_member = knows_members || self.contacts.contains_key(&peer.node);
            if is_member && !self.is_linked(peer.node) {
                self.discovery.addresses.add(Source::Reported, peer);
            }
        }
    }

    pub(crate) fn is_foreign(&self, cluster: &str) -> bool {
        !cluster.is_empty() && !self.cluster.is_empty() && cluster != self.cluster
    }

    /// Closes the connection of a removed node. The response to its next query has the reason.
    pub(crate) fn refuse_removed(&mut self, id: ConnectionId, node: NodeId, now: Ticks) {
        self.log_removed(node, now);
        self.end(id);
    }

    fn log_removed(&mut self, node: NodeId, now: Ticks) {
        let why = "it was removed from the cluster";
        if self.shard == ShardId::ZERO && self.may_log_refusal(why, now) {
            thalweg_base::warn!("node {} is refused: {why}", node.0);
        }
    }
}
