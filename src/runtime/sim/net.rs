//! Several processes that reach each other: a `World` each, in one common time.
//!
//! What one machine dials, another accepts; between the two ends bytes travel in order, with delays
//! that one seed decides. The caller may cut links, and plays the clients of each world as before.
//! A process that dies resets its connections, as its kernel would; where that dies too, the caller
//! cuts the links of the node first.
//!
//! What a real network does to one connection (reset, slow packets, tiny pieces) is up to the
//! `network` of each world.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use tracing::debug_span;

use super::network::Packet;
use super::queue::EventQueue;
use super::world::{Notice, START, SocketId, World};
use crate::base::random::Random;
use crate::base::{Span, Ticks};
use crate::runtime::event::DialRefusal;
use crate::runtime::machine::Machine;

/// When a dial that nobody answers is given up, as in the real driver.
const DIAL_WAIT: Span = Span::seconds(1);

/// What a machine may be sent before it has received what came earlier.
const UNREAD_BYTES_MAX: usize = 1 << 20;

/// A slow link delivers bytes in packets of at most this size, so that a receiver sees progress.
const PACKET_BYTES_MAX: usize = 16 << 10;

/// Delay and bandwidth from one machine to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkSpeed {
    /// Every packet takes this much longer.
    pub delay: Span,
    /// Each connection adds a delay of its own, up to this, so that one can overtake another.
    pub connection_delay_max: Span,
    /// Shared by all connections. None: unlimited.
    pub bytes_per_second: Option<u64>,
}

/// One end of a connection between two machines: the world, and the socket there.
type End = (usize, SocketId);

/// What travels from one end to the other.
struct Flow {
    to: End,
    /// In order; each with the time at which it arrives, unless the link is cut then.
    packets: VecDeque<(Ticks, Packet)>,
    bytes: usize,
    /// The sender's machine has finished; its peer is told after the last byte.
    is_finished: bool,
    /// Since when nothing has been acknowledged of what was sent.
    unanswered_since: Option<Ticks>,
    /// When the link has transmitted all that was sent so far.
    transmitted_at: Ticks,
}

/// What the network does at some time.
enum Hop {
    Knock(Knock),
    Refuse(End, DialRefusal),
    /// Of the flow from this end.
    Arrive(End),
    GiveUp(End),
}

/// A dial on its way to the world that it names.
struct Knock {
    from: End,
    to: usize,
    port: u16,
}

/// Worlds, numbered from 0, and the network between them. World N is the host `node-N`.
pub struct Net<M: Machine> {
    worlds: Vec<World<M>>,
    now: Ticks,
    hosts: BTreeMap<String, usize>,
    /// By the end that sends.
    flows: BTreeMap<End, Flow>,
    /// Ends whose peer has too much to read already.
    held_up: BTreeSet<End>,
    /// From where to where nothing gets through.
    cuts: BTreeSet<(usize, usize)>,
    /// By sender and receiver. Links that are not listed are as fast as `delay_max` says.
    speeds: BTreeMap<(usize, usize), LinkSpeed>,
    queue: EventQueue<Hop>,
    weather: Random,
    /// The longest that a packet takes from one world to another.
    pub delay_max: Span,
    /// After this time without an answer the sender's side of a connection is reset.
    pub patience: Span,
}

impl<M: Machine> Net<M> {
    pub fn new(seed: u64, worlds: Vec<World<M>>) -> Self {
        let name = |node| (format!("node-{node}"), node);
        Self {
            now: worlds.iter().map(World::now).max().unwrap_or(Ticks(0)),
            hosts: (0..worlds.len()).map(name).collect(),
            worlds,
            flows: BTreeMap::new(),
            held_up: BTreeSet::new(),
            cuts: BTreeSet::new(),
            speeds: BTreeMap::new(),
            queue: EventQueue::new(),
            weather: Random::with_seed(seed).fork(7),
            delay_max: Span::micros(200),
            patience: Span::seconds(10),
        }
    }

    pub fn now(&self) -> Ticks {
        self.now
    }

    /// How many connections there are between machines.
    pub fn connections(&self) -> usize {
        self.flows.len().div_ceil(2)
    }

    /// Gives a world one more name or address.
    pub fn name(&mut self, host: &str, node: usize) {
        self.hosts.insert(host.to_owned(), node);
    }

    /// One process: to boot it, crash it, pause it, or play its clients. Time passes by `Net::next`
    /// only, never by the world's own.
    pub fn world(&mut self, node: usize) -> &mut World<M> {
        let world = &mut self.worlds[node];
        world.catch_up(self.now);
        world
    }

    /// Nothing gets through between two nodes any more. Connections stay until a side has sent and
    /// had no answer for `patience`; dials find nobody.
    pub fn cut(&mut self, one: usize, other: usize) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// The same for what `from` sends to `to`. What `to` sends arrives, but its answers do not.
    pub fn cut_one_way(&mut self, from: usize, to: usize) {
        self.cuts.insert((from, to));
    }

    /// Sets the speed of what `from` sends to `to` from now on.
    pub fn set_link(&mut self, from: usize, to: usize, speed: LinkSpeed) {
        self.speeds.insert((from, to), speed);
    }

    /// Resets every connection between two nodes at once, on both sides.
    pub fn reset(&mut self, one: usize, other: usize) {
        let between = |(from, flow): (&End, &Flow)| {
            let nodes = (from.0, flow.to.0);
            (nodes == (one, other) || nodes == (other, one)).then_some(*from)
        };
        let ends: Vec<End> = self.flows.iter().filter_map(between).collect();
        for end in ends {
            self.hang_up(end);
            self.flows.remove(&end);
        }
    }

    /// Mends every link. What was held arrives.
    pub fn heal(&mut self) {
        for (from, to) in std::mem::take(&mut self.cuts) {
            self.mend(from, to);
        }
    }

    /// Mends the link of two nodes, both ways.
    pub fn mend(&mut self, one: usize, other: usize) {
        self.cuts.remove(&(one, other));
        self.cuts.remove(&(other, one));
        let mut held = Vec::new();
        for (from, flow) in &mut self.flows {
            if ![(one, other), (other, one)].contains(&(from.0, flow.to.0)) {
                continue;
            }
            flow.unanswered_since = None;
            if !flow.packets.is_empty() {
                held.push(*from);
            }
        }
        for from in held {
            let time = self.now + self.delay();
            self.schedule(time, Hop::Arrive(from));
        }
    }

    /// Lets time pass until something concerns the caller, in the world with this number, or until
    /// `until`.
    pub fn next(&mut self, until: Ticks) -> Option<(usize, Notice)> {
        loop {
            if !self.held_up.is_empty() {
                self.let_go_on();
            }
            let Some((time, node)) = self.earliest().filter(|(time, _)| *time <= until) else {
                self.now = self.now.max(until);
                return None;
            };
            self.now = self.now.max(time);
            let Some(node) = node else {
                let (_, hop) = self.queue.pop_until(time).expect("it is the earliest");
                self.happen(hop);
                continue;
            };
            let _span = debug_span!("sim", node, ms = self.now.0 / 1_000_000).entered();
            let notice = self.worlds[node].next(self.now);
            if let Some(notice) = notice.and_then(|notice| self.sift(node, notice)) {
                return Some((node, notice));
            }
        }
    }

    /// The time of what is due first, and in which world; None: in the network.
    fn earliest(&self) -> Option<(Ticks, Option<usize>)> {
        let own = self.queue.due_at().map(|time| (time, None));
        let worlds = self.worlds.iter().enumerate();
        let worlds = worlds.filter_map(|(node, world)| Some((world.due_at()?, Some(node))));
        own.into_iter().chain(worlds).min()
    }

    fn schedule(&mut self, time: Ticks, hop: Hop) {
        self.queue.push(time, hop);
    }

    fn delay(&mut self) -> Span {
        Span(self.weather.below(self.delay_max.0.max(1)))
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.contains(&(from, to))
    }

    /// Keeps what concerns the connections between machines; returns the rest.
    fn sift(&mut self, node: usize, notice: Notice) -> Option<Notice> {
        match notice {
            Notice::Dialled {
                socket, host, port, ..
            } => self.dialled((node, socket), &host, port),
            Notice::Readable(socket) if self.flows.contains_key(&(node, socket)) => {
                self.take_from((node, socket));
            }
            Notice::Closed(socket) if self.flows.contains_key(&(node, socket)) => {
                self.ended((node, socket));
            }
            other => return Some(other),
        }
        None
    }

    fn dialled(&mut self, from: End, host: &str, port: u16) {
        let time = self.now + self.delay();
        let hop = match self.hosts.get(host) {
            Some(&to) => Hop::Knock(Knock { from, to, port }),
            None => {
                let refusal = DialRefusal {
                    nobody_listens: false,
                    words: format!("the host {host} is not known"),
                };
                Hop::Refuse(from, refusal)
            }
        };
        self.schedule(time, hop);
    }

    fn happen(&mut self, hop: Hop) {
        match hop {
            Hop::Knock(knock) => self.knock(&knock),
            Hop::Refuse((node, socket), refusal) => self.world(node).refuse_dial(socket, refusal),
            Hop::Arrive(from) => self.arrive(from),
            Hop::GiveUp(from) => self.give_up(from),
        }
    }

    fn knock(&mut self, knock: &Knock) {
        let Knock { from, to, port } = *knock;
        if self.is_cut(from.0, to) || self.is_cut(to, from.0) {
            let refusal = DialRefusal {
                nobody_listens: false,
                words: format!("can not connect to node-{to}:{port}: no answer in time"),
            };
            return self.schedule(self.now + DIAL_WAIT, Hop::Refuse(from, refusal));
        }
        let world = self.world(to);
        let late = world.connect_at(port);
        let socket = match late {
            None if port == START.port() => world.connect(),
            late => late,
        };
        let Some(socket) = socket else {
            let refusal = DialRefusal {
                nobody_listens: true,
                words: format!("can not connect to node-{to}:{port}: connection refused"),
            };
            let time = self.now + self.delay();
            return self.schedule(time, Hop::Refuse(from, refusal));
        };
        if !self.world(from.0).accept_dial(from.1) {
            return self.world(to).hang_up(socket);
        }
        for (from, to) in [(from, (to, socket)), ((to, socket), from)] {
            self.world(from.0).pipe(from.1);
            let flow = Flow {
                to,
                packets: VecDeque::new(),
                bytes: 0,
                is_finished: false,
                unanswered_since: None,
                transmitted_at: Ticks(0),
            };
            self.flows.insert(from, flow);
        }
    }

    /// Takes what a machine has sent, unless its peer does not read.
    fn take_from(&mut self, from: End) {
        let Some(flow) = self.flows.get(&from) else {
            return;
        };
        let (to, under_way) = (flow.to, flow.bytes);
        if under_way + self.worlds[to.0].unread(to.1) >= UNREAD_BYTES_MAX {
            self.held_up.insert(from);
            return;
        }
        let mut bytes = Bytes::from(self.world(from.0).take(from.1));
        let speed = self.speeds.get(&(from.0, to.0));
        let is_limited = speed.is_some_and(|speed| speed.bytes_per_second.is_some());
        while !bytes.is_empty() {
            let most = if is_limited {
                PACKET_BYTES_MAX
            } else {
                usize::MAX
            };
            self.carry(from, Packet::Bytes(bytes.split_to(bytes.len().min(most))));
        }
        let flow = self.flows.get_mut(&from).expect("it was there");
        if std::mem::take(&mut flow.is_finished) {
            self.carry(from, Packet::End);
        }
    }

    fn let_go_on(&mut self) {
        for from in std::mem::take(&mut self.held_up) {
            self.take_from(from);
        }
    }

    /// A machine sends no more, or its side of the connection was reset.
    fn ended(&mut self, from: End) {
        if self.worlds[from.0].is_linked(from.1) {
            self.flows.get_mut(&from).expect("it was there").is_finished = true;
            self.take_from(from);
        } else {
            self.carry(from, Packet::Reset);
        }
    }

    /// When a packet that is sent now arrives, before the random part of its delay.
    fn transmit(&mut self, from: End, packet: &Packet) -> Option<Ticks> {
        let (now, to) = (self.now, self.flows.get(&from)?.to.0);
        let speed = *self.speeds.get(&(from.0, to))?;
        let mut sent = now;
        if let (Packet::Bytes(bytes), Some(rate)) = (packet, speed.bytes_per_second) {
            // Busy connections get equal shares of the bandwidth, as with TCP.
            let is_busy = |(end, flow): &(&End, &Flow)| {
                **end != from && (end.0, flow.to.0) == (from.0, to) && flow.transmitted_at > now
            };
            let sharing = 1 + self.flows.iter().filter(is_busy).count() as u64;
            let flow = self.flows.get_mut(&from)?;
            let span = Span(bytes.len() as u64 * sharing * 1_000_000_000 / rate);
            flow.transmitted_at = flow.transmitted_at.max(now) + span;
            sent = flow.transmitted_at;
        }
        let own = Random::with_seed(from.1.0).below(speed.connection_delay_max.0.max(1));
        Some(sent + speed.delay + Span(own))
    }

    fn carry(&mut self, from: End, packet: Packet) {
        let time = self.transmit(from, &packet).unwrap_or(self.now) + self.delay();
        let Some(flow) = self.flows.get_mut(&from) else {
            return;
        };
        let last = flow.packets.back().map_or(time, |(last, _)| *last);
        let time = time.max(last);
        if let Packet::Bytes(bytes) = &packet {
            flow.bytes += bytes.len();
        }
        flow.packets.push_back((time, packet));
        self.schedule(time, Hop::Arrive(from));
    }

    /// What is due of a flow arrives; with a cut link it stays, and a later hop brings it.
    fn arrive(&mut self, from: End) {
        while let Some(flow) = self.flows.get(&from) {
            let to = flow.to;
            if !matches!(flow.packets.front(), Some((time, _)) if *time <= self.now) {
                return;
            }
            if self.is_cut(from.0, to.0) || self.is_cut(to.0, from.0) {
                self.doubt(from);
            }
            if self.is_cut(from.0, to.0) {
                return;
            }
            let flow = self.flows.get_mut(&from).expect("it was there");
            let (_, packet) = flow.packets.pop_front().expect("it was there");
            if let Packet::Bytes(bytes) = &packet {
                flow.bytes -= bytes.len();
            }
            self.deliver(from, to, packet);
        }
    }

    fn deliver(&mut self, from: End, to: End, packet: Packet) {
        let hears = self.world(to.0).is_heard(to.1);
        match packet {
            Packet::Bytes(bytes) if hears => self.world(to.0).send(to.1, bytes),
            // As the kernel does for a socket that is closed.
            Packet::Bytes(_) => self.carry(to, Packet::Reset),
            Packet::End if hears => self.world(to.0).send_up(to.1, Packet::End),
            Packet::End if self.world(from.0).is_heard(from.1) => {}
            Packet::End | Packet::Reset => {
                for end in [from, to] {
                    self.hang_up(end);
                    self.flows.remove(&end);
                }
            }
        }
    }

    /// What an end has sent is not acknowledged.
    fn doubt(&mut self, from: End) {
        let flow = self.flows.get_mut(&from).expect("it was there");
        if flow.unanswered_since.is_none() {
            flow.unanswered_since = Some(self.now);
            self.schedule(self.now + self.patience, Hop::GiveUp(from));
        }
    }

    /// An end that had no answer for long is reset. Its peer hears of it if the link is mended.
    fn give_up(&mut self, from: End) {
        let flow = self.flows.get(&from);
        let since = flow.and_then(|flow| flow.unanswered_since);
        if since.is_some_and(|since| self.now.since(since) >= self.patience) {
            self.hang_up(from);
            self.carry(from, Packet::Reset);
        }
    }

    fn hang_up(&mut self, (node, socket): End) {
        self.world(node).hang_up(socket);
    }
}
