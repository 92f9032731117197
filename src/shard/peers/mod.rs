//! Links to the shards of the same number on other nodes.
//!
//! Knows: who dials whom, how both recognise each other, frames, when a node was last heard.
//! Must not know: what a frame means, clients, `Shard`.
//! May use: `config`, `connection`, `turn`, `timers`.
//!
//! Of two nodes the one with the lower number dials; the other does too once a link is lost, only
//! to see whether anybody is there. One link carries everything between two shards, in order. Begin
//! at `Peers`, then `handshake`.

pub mod awaited;
pub mod claim;
pub mod comings;
pub mod contact;
pub mod handshake;
pub mod knock;
pub mod life;
mod majority;
mod silence;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;

use crate::base::{ByteCount, IdMap, NodeId, Seldom, ShardId, Span, Ticks};
use crate::runtime::event::Receive;
use crate::runtime::{Actions, Block, BlockPool, ConnectionId, Dial, DialRefusal, DialTicket};
use crate::shard::config::cluster::ClusterConfig;
use crate::shard::connection::inbound::{Inbound, NextFrame};
use crate::shard::connection::outbound::Outbound;
use crate::shard::message::Message;
use crate::shard::timers::Timer;
use crate::shard::turn::Turn;

use claim::{Refused, SENT_AWAY};
use contact::Contact;
use handshake::{Hello, is_proven, prove, why_unknown};
use life::ALIVE;

/// The largest frame: the metadata of very many topics, or a batch with its neighbours.
const FRAME_BYTES_MAX: ByteCount = ByteCount::mib(256);
/// Before a node is dialled again; and after a link is lost at first, doubled each time. A refused
/// dial proves that the process has ended, but its kernel may still take a few.
const REDIAL_WAIT: Span = Span::millis(100);
const REDIAL_WAIT_MIN: Span = Span::millis(5);
/// Both must have recognised each other after this.
const GREETING_WAIT: Span = Span::seconds(2);
/// A link that has been silent for this long is given up, and dialled anew.
const LINK_SILENCE_MAX: Span = Span::seconds(2);
const COMPLAINT_WAIT: Span = Span::seconds(60);

/// What happened on the links.
#[derive(Debug)]
pub enum News {
    /// A link to this process of a node is there.
    Began(NodeId),
    Ended(NodeId),
    /// Nobody listens any more where a node was: its process has surely ended.
    Gone,
    Frame(NodeId, Bytes),
}

#[derive(Debug)]
enum Stage {
    /// It was accepted; a greeting is awaited.
    Accepted,
    /// This side dialled, and has greeted.
    Greeted(Hello),
    /// The same, only to see which process is there: no link comes of it.
    Looks(Hello),
    /// This side was greeted, and has answered with its proof; the other's is awaited.
    Answered {
        own: Hello,
        other: Hello,
    },
    Up(NodeId),
    /// The other side is not the node that it says, and is to close the connection.
    SentAway,
}

#[derive(Debug)]
struct Link {
    stage: Stage,
    /// None: this side dialled.
    from: Option<SocketAddr>,
    since: Ticks,
    inbound: Inbound,
    outbound: Outbound,
    is_receiving: bool,
    is_closing: bool,
}

/// The links of one shard.
pub struct Peers {
    own: NodeId,
    shard: ShardId,
    config: Arc<ClusterConfig>,
    pool: BlockPool,
    /// The cluster's name, once this node belongs to one.
    pub cluster: String,
    pub has_quorum: bool,
    /// Of the metadata that this shard has.
    version: u64,
    /// The newest that another node had named at the last tick; None: this one was not current.
    due_version: Option<u64>,
    links: IdMap<ConnectionId, Link>,
    contacts: BTreeMap<NodeId, Contact>,
    dials: BTreeMap<DialTicket, NodeId>,
    next_ticket: u64,
    ticked: Ticks,
    /// When it last began to do something after a long pause.
    woke: Ticks,
    /// When signs of life were last sent.
    greeted: Ticks,
    /// Since when others send this process away, if they do.
    pub refused: Option<Refused>,
    /// For each reason to refuse a connection: when the log last gave it.
    refusals: BTreeMap<&'static str, Seldom>,
    out: Vec<crate::runtime::Send>,
    close: Vec<ConnectionId>,
    dials_out: Vec<Dial>,
    pub news: Vec<News>,
}

impl Peers {
    pub fn new(own: NodeId, shard: ShardId, config: Arc<ClusterConfig>, pool: BlockPool) -> Self {
        let others = config.peers.iter().filter(|peer| peer.node != own);
        Self {
            own,
            shard,
            contacts: others
                .map(|peer| (peer.node, Contact::new(REDIAL_WAIT)))
                .collect(),
            config,
            pool,
            cluster: String::new(),
            has_quorum: false,
            version: 0,
            due_version: None,
            links: IdMap::default(),
            dials: BTreeMap::new(),
            next_ticket: 0,
            ticked: Ticks(0),
            woke: Ticks(0),
            greeted: Ticks(0),
            refused: None,
            refusals: BTreeMap::new(),
            out: Vec::new(),
            close: Vec::new(),
            dials_out: Vec::new(),
            news: Vec::new(),
        }
    }

    /// This node.
    pub fn own(&self) -> NodeId {
        self.own
    }

    pub fn config(&self) -> &Arc<ClusterConfig> {
        &self.config
    }

    /// The other nodes, by number.
    pub fn contacts(&self) -> impl Iterator<Item = (NodeId, &Contact)> + '_ {
        self.contacts.iter().map(|(node, contact)| (*node, contact))
    }

    /// None: there is no such node, or it is this one.
    pub fn contact(&self, node: NodeId) -> Option<&Contact> {
        self.contacts.get(&node)
    }

    /// True if a connection to this port is another node's.
    pub fn takes(&self, port: u16) -> bool {
        self.config.port == port
    }

    pub fn has(&self, connection: ConnectionId) -> bool {
        self.links.contains_key(&connection)
    }

    /// Another node has connected.
    pub fn accepted(&mut self, id: ConnectionId, from: SocketAddr, now: Ticks) {
        let from = Some(from);
        let link = Link::new(Stage::Accepted, now);
        self.links.insert(id, Link { from, ..link });
    }

    /// Dials those that are to be dialled, and gives up greetings that take too long, and links
    /// that are silent.
    pub fn tick(&mut self, now: Ticks) {
        self.look_for_life(now);
        self.dial(now);
        let is_late = |link: &Link| {
            !matches!(link.stage, Stage::Up(_)) && now.since(link.since) >= GREETING_WAIT
        };
        let late = self.links.iter().filter(|(_, link)| is_late(link));
        let late: Vec<ConnectionId> = late.map(|(id, _)| *id).collect();
        late.into_iter().for_each(|id| self.end(id));
    }

    /// Dials those whose time has come.
    pub fn dial(&mut self, now: Ticks) {
        for (node, contact) in &mut self.contacts {
            let is_due = contact.dial_at <= now && contact.link.is_none() && !contact.is_dialled;
            let peer = self.config.peers.iter().find(|peer| peer.node == *node);
            let looks = contact.process != 0 && !contact.has_ended;
            if let Some(peer) = peer.filter(|_| is_due && (self.own < *node || looks)) {
                contact.is_dialled = true;
                self.next_ticket += 1;
                let ticket = DialTicket(self.next_ticket);
                self.dials.insert(ticket, *node);
                let (host, port) = (peer.host.clone(), peer.port);
                self.dials_out.push(Dial { ticket, host, port });
            }
        }
    }

    pub fn dialled(
        &mut self,
        ticket: DialTicket,
        outcome: Result<ConnectionId, DialRefusal>,
        turn: &mut Turn,
    ) {
        let now = turn.now.ticks;
        let Some(node) = self.dials.remove(&ticket) else {
            return;
        };
        let Some(contact) = self.contacts.get_mut(&node) else {
            return;
        };
        contact.dial_at = now + contact.dial_wait;
        contact.dial_wait = Span(contact.dial_wait.0 * 2).min(REDIAL_WAIT);
        turn.timers.set(contact.dial_at, Timer::Peers);
        match outcome {
            Ok(id) => {
                let hello = self.hello(node, turn);
                let greeting = hello.encode();
                let stage = match self.own > node {
                    // A process is there, and will dial. Is it the same?
                    true => Stage::Looks(hello),
                    false => Stage::Greeted(hello),
                };
                self.links.insert(id, Link::new(stage, now));
                self.send(id, vec![greeting.into()], now);
            }
            Err(refusal) => {
                contact.is_dialled = false;
                if refusal.nobody_listens && !contact.has_ended && contact.link.is_none() {
                    contact.has_ended = true;
                    contact.claim.ended();
                    self.news.push(News::Gone);
                }
            }
        }
    }

    fn hello(&self, to: NodeId, turn: &mut Turn) -> Hello {
        let number = u128::from(turn.random.next_u64()) << 64 | u128::from(turn.random.next_u64());
        Hello {
            from: self.own,
            to,
            shard: self.shard.0,
            process: self.config.process,
            number,
            has_quorum: self.has_quorum,
            cluster: self.cluster.clone(),
        }
    }

    pub fn received(&mut self, id: ConnectionId, block: Block, count: usize, turn: &mut Turn) {
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        link.is_receiving = false;
        link.inbound.received(block);
        if count == 0 {
            return self.end(id);
        }
        if let Stage::Up(node) = link.stage
            && let Some(contact) = self.contacts.get_mut(&node)
        {
            contact.hear(turn.now.ticks);
        }
        while let Some(link) = self.links.get_mut(&id).filter(|link| !link.is_closing) {
            match link.inbound.next_frame() {
                NextFrame::Complete(frame) => self.frame(id, frame, turn),
                NextFrame::Partial => break,
                NextFrame::InvalidLength { .. } => return self.end(id),
            }
        }
    }

    fn frame(&mut self, id: ConnectionId, frame: Bytes, turn: &mut Turn) {
        let Some(link) = self.links.get_mut(&id) else {
            return;
        };
        match link.stage {
            Stage::Up(node) => {
                return match frame.split_first_chunk() {
                    Some((&[ALIVE], rest)) => self.lives(node, rest, turn.now.ticks),
                    Some((&[SENT_AWAY], _)) => self.sent_away(node, turn.now.ticks),
                    _ => self.news.push(News::Frame(node, frame)),
                };
            }
            Stage::SentAway => return,
            _ => {}
        }
        let stage = std::mem::replace(&mut link.stage, Stage::Accepted);
        let dialled = match &stage {
            Stage::Greeted(own) | Stage::Looks(own) => Some(own.to),
            _ => None,
        };
        if let Err(why) = self.greeted(id, stage, &frame, turn) {
            self.refuse(id, dialled, why, turn.now.ticks);
        }
    }

    /// Ends a connection to a process that is not one of the nodes. If this node had dialled, it
    /// dials again later: the other process may have had a wrong secret, and start again with the
    /// right one.
    fn refuse(&mut self, id: ConnectionId, dialled: Option<NodeId>, why: &'static str, now: Ticks) {
        match (dialled, self.links.get(&id).and_then(|link| link.from)) {
            (Some(node), _) if self.may_complain(node, now) => {
                tracing::warn!("there is no link to node {}: {why}", node.0);
            }
            (None, Some(from)) if self.may_tell_refusal(why, now) => {
                tracing::warn!("{from} is refused at the port for other nodes: {why}");
            }
            _ => {}
        }
        self.end(id);
        if let Some(contact) = dialled.and_then(|node| self.contacts.get_mut(&node)) {
            contact.is_dialled = false;
        }
    }

    fn may_tell_refusal(&mut self, why: &'static str, now: Ticks) -> bool {
        self.refusals
            .entry(why)
            .or_default()
            .may(now, COMPLAINT_WAIT)
    }

    /// Takes the next step of two nodes that recognise each other.
    fn greeted(
        &mut self,
        id: ConnectionId,
        stage: Stage,
        frame: &Bytes,
        turn: &mut Turn,
    ) -> Result<(), &'static str> {
        let now = turn.now.ticks;
        let secret = self.config.secret.clone();
        match stage {
            Stage::Accepted => {
                let (other, _) = Hello::decode(frame).ok_or_else(|| why_unknown(frame))?;
                self.check(&other)?;
                // If it looks for another shard, it sees so from the answer, and dials again.
                let own = self.hello(other.from, turn);
                let mut answer = own.encode();
                answer.extend_from_slice(&prove(&secret, &own, &other));
                self.stage(id, Stage::Answered { own, other });
                self.send(id, vec![answer.into()], now);
            }
            Stage::Greeted(own) => {
                let answer = Hello::decode(frame).ok_or_else(|| why_unknown(frame))?;
                let (other, proof) = answer;
                self.check(&other)?;
                if other.shard != self.shard.0 {
                    // Which of its shards takes a connection is chance.
                    self.stage(id, Stage::Greeted(own));
                    self.end(id);
                    if let Some(contact) = self.contacts.get_mut(&other.from) {
                        contact.missed(ShardId(other.shard), self.shard, now);
                    }
                    self.dial(now);
                    return Ok(());
                }
                if other.from != own.to || !self.is_proven(&other, &own, proof) {
                    return Err("it has another secret, or is another node than it should be");
                }
                let proof = prove(&secret, &own, &other);
                self.send(id, vec![proof.to_vec().into()], now);
                self.up(id, &other, now);
            }
            Stage::Answered { own, other } => {
                if !self.is_proven(&other, &own, frame) {
                    return Err("it has another secret");
                }
                if !self.send_away(id, &other, now) {
                    self.up(id, &other, now);
                }
            }
            Stage::Looks(own) => {
                let (other, proof) = Hello::decode(frame).ok_or_else(|| why_unknown(frame))?;
                self.found_at_home(&own, &other, proof, now);
                self.stage(id, Stage::Looks(own));
                self.end(id);
            }
            Stage::Up(_) | Stage::SentAway => {}
        }
        Ok(())
    }

    /// True if `speaker` knows a secret that is valid here.
    fn is_proven(&self, speaker: &Hello, other: &Hello, proof: &[u8]) -> bool {
        let secrets = [Some(&self.config.secret), self.config.other_secret.as_ref()];
        let mut secrets = secrets.into_iter().flatten();
        secrets.any(|secret| is_proven(secret, speaker, other, proof))
    }

    fn check(&self, other: &Hello) -> Result<(), &'static str> {
        if other.to != self.own || !self.contacts.contains_key(&other.from) {
            return Err("it is not in the list of nodes, or takes this one for another");
        }
        let is_foreign = !other.cluster.is_empty() && other.cluster != self.cluster;
        if is_foreign && !self.cluster.is_empty() {
            return Err("it belongs to another cluster");
        }
        Ok(())
    }

    fn stage(&mut self, id: ConnectionId, stage: Stage) {
        if let Some(link) = self.links.get_mut(&id) {
            link.stage = stage;
        }
    }

    fn up(&mut self, id: ConnectionId, other: &Hello, now: Ticks) {
        let node = other.from;
        if let Some(old) = self.contacts.get(&node).and_then(|contact| contact.link) {
            self.end(old);
        }
        self.stage(id, Stage::Up(node));
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.link = Some(id);
            contact.is_process(other.process, now);
            contact.has_quorum = other.has_quorum;
            contact.hear(now);
            contact.lived = Ticks(0);
            contact.misses = 0;
            contact.has_ended = false;
            contact.is_dialled = false;
        }
        self.news.push(News::Began(node));
    }

    /// This node has lost a part of the metadata: the others are to take it in again.
    pub fn forget_cluster(&mut self) {
        self.cluster = String::new();
        self.has_quorum = false;
    }

    /// The node has the cluster's metadata now.
    pub fn has_joined(&mut self, node: NodeId) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            contact.has_quorum = true;
        }
    }

    pub fn send_to_all(&mut self, frame: &Bytes, now: Ticks) {
        let nodes: Vec<NodeId> = self.contacts.keys().copied().collect();
        for node in nodes {
            self.send_to(node, vec![frame.clone()], now);
        }
    }

    /// Sends a frame to a node, if it is there.
    pub fn send_to(&mut self, node: NodeId, pieces: Vec<Bytes>, now: Ticks) {
        if let Some(id) = self.contacts.get(&node).and_then(|contact| contact.link) {
            self.send(id, pieces, now);
        }
    }

    fn send(&mut self, id: ConnectionId, mut pieces: Vec<Bytes>, now: Ticks) {
        let Some(link) = self.links.get_mut(&id).filter(|link| !link.is_closing) else {
            return;
        };
        let length: usize = pieces.iter().map(Bytes::len).sum();
        pieces.insert(0, Bytes::copy_from_slice(&(length as u32).to_be_bytes()));
        link.outbound.send(id, pieces, now, &mut self.out);
    }

    pub fn sent(&mut self, id: ConnectionId, now: Ticks) {
        if let Some(link) = self.links.get_mut(&id) {
            link.outbound.sent(now);
        }
    }

    /// True once a minute: the log may say what is wrong between the two.
    pub fn may_complain(&mut self, node: NodeId, now: Ticks) -> bool {
        let contact = self.contacts.get_mut(&node);
        contact.is_some_and(|contact| contact.complained.may(now, COMPLAINT_WAIT))
    }

    /// What came on this node's link can not be from a sound one.
    pub fn break_off(&mut self, node: NodeId) {
        if let Some(id) = self.contacts.get(&node).and_then(|contact| contact.link) {
            self.end(id);
        }
    }

    fn end(&mut self, id: ConnectionId) {
        if let Some(link) = self.links.get_mut(&id).filter(|link| !link.is_closing) {
            link.is_closing = true;
            self.close.push(id);
            self.forget(id);
        }
    }

    /// The node's link has ended: it is dialled at once, which shows whether its process has, too.
    pub fn lost(&mut self, node: NodeId, has_left: bool, now: Ticks) {
        if let Some(contact) = self.contacts.get_mut(&node) {
            (contact.lost, contact.has_left) = (now, has_left);
        }
        self.dial(now);
    }

    /// The connection is gone.
    pub fn closed(&mut self, id: ConnectionId) {
        // Whoever ended it has forgotten it already, and may have dialled again.
        if self.links.get(&id).is_some_and(|link| !link.is_closing) {
            self.forget(id);
        }
        self.links.remove(&id);
    }

    fn forget(&mut self, id: ConnectionId) {
        let Some(link) = self.links.get(&id) else {
            return;
        };
        match &link.stage {
            Stage::Up(node) => {
                let contact = self.contacts.get_mut(node);
                if let Some(contact) = contact.filter(|contact| contact.link == Some(id)) {
                    contact.link = None;
                    // Who is sent away again and again is not dialled the sooner for it.
                    if self.ticked.since(link.since) >= REDIAL_WAIT {
                        contact.dial_wait = REDIAL_WAIT_MIN;
                    }
                    self.news.push(News::Ended(*node));
                }
            }
            Stage::Greeted(own) | Stage::Looks(own) => {
                if let Some(contact) = self.contacts.get_mut(&own.to) {
                    contact.is_dialled = false;
                }
            }
            Stage::Accepted | Stage::Answered { .. } | Stage::SentAway => {}
        }
    }

    pub fn end_turn(&mut self, actions: &mut Actions<Message>) {
        actions.dial.append(&mut self.dials_out);
        actions.send.append(&mut self.out);
        actions
            .close
            .extend(self.close.drain(..).map(|id| (id, true)));
        for (id, link) in &mut self.links {
            if !link.is_receiving && !link.is_closing {
                link.is_receiving = true;
                let buffer = link.inbound.take_buffer(&self.pool);
                actions.receive.push(Receive {
                    connection: *id,
                    into: buffer.into,
                    want: buffer.want,
                });
            }
        }
    }
}

impl Link {
    fn new(stage: Stage, now: Ticks) -> Self {
        Self {
            stage,
            from: None,
            since: now,
            inbound: Inbound::new(FRAME_BYTES_MAX),
            outbound: Outbound::default(),
            is_receiving: false,
            is_closing: false,
        }
    }
}
