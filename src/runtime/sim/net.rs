//! A simulated network of several processes, each a `World`, with a common clock.
//!
//! Bytes travel in order, with seeded delays. The caller can partition nodes, and still acts as
//! each world's clients. A crashed process resets its connections, as its kernel would; to simulate
//! a host failure, cut the node's links first.
//!
//! Per-connection faults (resets, slow packets, tiny reads) come from each world's `network`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use tracing::debug_span;

use super::earliest::Earliest;
use super::network::Packet;
use super::queue::EventQueue;
use super::slowness::{Interface, LinkLoss};
use super::world::{Notice, START, SocketId, World};
use crate::event::DialRefusal;
use crate::machine::Machine;
use thalweg_base::random::Random;
use thalweg_base::{IdMap, Span, Ticks};

/// The connect timeout, as in the real driver.
const DIAL_WAIT: Span = Span::seconds(1);

/// The flow control window: maximum bytes in flight or unread per direction.
const UNREAD_BYTES_MAX: usize = 1 << 20;

/// A slow link delivers bytes in packets of at most this size, so that a receiver sees progress.
const PACKET_BYTES_MAX: usize = 16 << 10;

/// Delay and bandwidth from one machine to another.
#[derive(Clone, Copy, Debug, Default)]
pub struct LinkSpeed {
    /// Additional latency of every packet.
    pub delay: Span,
    /// Maximum additional fixed latency per connection, so that one can overtake another.
    pub connection_delay_max: Span,
    /// The bandwidth shared by all connections, or `None` for unlimited.
    pub bytes_per_second: Option<u64>,
}

/// One end of a connection between two machines: the world, and the socket there.
type End = (usize, SocketId);

/// One direction of a connection between two nodes.
struct Flow {
    to: End,
    /// The packets in flight, in order, with their arrival times unless the link is cut.
    packets: VecDeque<(Ticks, Packet)>,
    bytes: usize,
    /// Whether the sender has half-closed, so that a FIN follows the last byte.
    is_finished: bool,
    /// The time since which sent data has been unacknowledged.
    unacked_since: Option<Ticks>,
    /// When the link has transmitted all that was sent so far.
    transmitted_at: Ticks,
    /// The time of the last write on a lossy link.
    sent_at: Ticks,
}

/// A scheduled network event.
enum NetEvent {
    Syn(Syn),
    Refuse(End, DialRefusal),
    /// Deliver the due packets sent from this end.
    Arrive(End),
    Timeout(End),
}

/// A connection attempt on its way to its target.
struct Syn {
    from: End,
    to: usize,
    port: u16,
}

/// Worlds, numbered from 0, and the network between them. World N is the host `node-N`.
pub struct Net<M: Machine> {
    worlds: Vec<World<M>>,
    /// The time of each world's first event. That of `borrowed` may be outdated.
    earliest: Earliest,
    /// The last world that was borrowed mutably.
    borrowed: usize,
    now: Ticks,
    hosts: BTreeMap<String, usize>,
    /// The flows, by sending end.
    flows: IdMap<End, Flow>,
    /// The flows that may be using the bandwidth of a slow link, by (sender, receiver).
    transmitting: BTreeMap<(usize, usize), Vec<End>>,
    /// The senders that are blocked by flow control.
    blocked: BTreeSet<End>,
    /// The partitioned (sender, receiver) pairs.
    cuts: BTreeSet<(usize, usize)>,
    /// Link speeds by (sender, receiver). Other links have only the `delay_max` latency.
    speeds: BTreeMap<(usize, usize), LinkSpeed>,
    /// The lossy links, by (sender, receiver).
    pub losses: BTreeMap<(usize, usize), LinkLoss>,
    /// The machines whose interfaces are limited. A caller that acts as a client adds its bytes.
    pub interfaces: BTreeMap<usize, Interface>,
    queue: EventQueue<NetEvent>,
    rng: Random,
    /// The longest that a packet takes from one world to another.
    pub delay_max: Span,
    /// The TCP retransmission timeout, after which a partitioned sender's end is reset.
    pub patience: Span,
    /// Whether new connections pass a relay that has a TLS session with each end, so that their
    /// exporters differ.
    pub has_tls_relay: bool,
}

impl<M: Machine> Net<M> {
    pub fn new(seed: u64, worlds: Vec<World<M>>) -> Self {
        let name = |node| (format!("node-{node}"), node);
        let mut earliest = Earliest::new(worlds.len());
        for (node, world) in worlds.iter().enumerate() {
            earliest.set(node, world.due_at());
        }
        Self {
            earliest,
            borrowed: 0,
            now: worlds.iter().map(World::now).max().unwrap_or(Ticks(0)),
            hosts: (0..worlds.len()).map(name).collect(),
            worlds,
            flows: IdMap::default(),
            transmitting: BTreeMap::new(),
            blocked: BTreeSet::new(),
            cuts: BTreeSet::new(),
            speeds: BTreeMap::new(),
            losses: BTreeMap::new(),
            interfaces: BTreeMap::new(),
            queue: EventQueue::new(),
            rng: Random::with_seed(seed).fork(7),
            delay_max: Span::micros(200),
            patience: Span::seconds(10),
            has_tls_relay: false,
        }
    }

    pub fn now(&self) -> Ticks {
        self.now
    }

    /// Returns the number of connections between nodes.
    pub fn connections(&self) -> usize {
        self.flows.len().div_ceil(2)
    }

    /// Adds a host name or address for `node`.
    pub fn name(&mut self, host: &str, node: usize) {
        self.hosts.insert(host.to_owned(), node);
    }

    /// Returns a node's world, to boot, crash or pause it or to act as its clients. Advance time
    /// only with `Net::next`, never with `World::next`.
    pub fn world(&mut self, node: usize) -> &mut World<M> {
        let now = self.now;
        let world = self.world_mut(node);
        world.catch_up(now);
        world
    }

    /// Returns a world whose events may change.
    fn world_mut(&mut self, node: usize) -> &mut World<M> {
        if node != self.borrowed {
            self.update_earliest();
            self.borrowed = node;
        }
        &mut self.worlds[node]
    }

    fn update_earliest(&mut self) {
        self.earliest
            .set(self.borrowed, self.worlds[self.borrowed].due_at());
    }

    /// Partitions two nodes. Dials time out, and a connection is reset once its data stays
    /// unacknowledged for the retransmission timeout.
    pub fn cut(&mut self, one: usize, other: usize) {
        self.cut_one_way(one, other);
        self.cut_one_way(other, one);
    }

    /// Blocks packets from `from` to `to`. Those in the other direction arrive unacknowledged.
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
        let ends: BTreeSet<End> = self.flows.iter().filter_map(between).collect();
        for end in ends {
            self.hang_up(end);
            self.flows.remove(&end);
        }
    }

    /// Heals all network partitions, and delivers the held packets.
    pub fn heal(&mut self) {
        for (from, to) in std::mem::take(&mut self.cuts) {
            self.heal_link(from, to);
        }
    }

    /// Heals the link between two nodes in both directions.
    pub fn heal_link(&mut self, one: usize, other: usize) {
        self.cuts.remove(&(one, other));
        self.cuts.remove(&(other, one));
        let mut held = BTreeSet::new();
        for (from, flow) in &mut self.flows {
            if ![(one, other), (other, one)].contains(&(from.0, flow.to.0)) {
                continue;
            }
            flow.unacked_since = None;
            if !flow.packets.is_empty() {
                held.insert(*from);
            }
        }
        for from in held {
            let time = self.now + self.delay();
            self.schedule(time, NetEvent::Arrive(from));
        }
    }

    /// Advances time to the next notice, which it returns with its node, or to `until`.
    pub fn next(&mut self, until: Ticks) -> Option<(usize, Notice)> {
        loop {
            if !self.blocked.is_empty() {
                self.resume_blocked();
            }
            let Some((time, node)) = self.earliest().filter(|(time, _)| *time <= until) else {
                self.now = self.now.max(until);
                return None;
            };
            self.now = self.now.max(time);
            let Some(node) = node else {
                let (_, event) = self.queue.pop_until(time).expect("it is the earliest");
                self.handle(event);
                continue;
            };
            let _span = debug_span!("sim", node, ms = self.now.0 / 1_000_000).entered();
            let now = self.now;
            let notice = self.world_mut(node).next(now);
            if let Some(notice) = notice.and_then(|notice| self.intercept(node, notice)) {
                return Some((node, notice));
            }
        }
    }

    /// Returns the next event's time and node. The node is `None` for a network event.
    fn earliest(&mut self) -> Option<(Ticks, Option<usize>)> {
        self.update_earliest();
        match (self.queue.due_at(), self.earliest.first()) {
            (Some(network), Some((world, _))) if network <= world => Some((network, None)),
            (_, Some((time, node))) => Some((time, Some(node))),
            (network, None) => Some((network?, None)),
        }
    }

    fn schedule(&mut self, time: Ticks, event: NetEvent) {
        self.queue.push(time, event);
    }

    fn delay(&mut self) -> Span {
        Span(self.rng.below(self.delay_max.0.max(1)))
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.contains(&(from, to))
    }

    /// Handles a notice about a connection between nodes, and returns any other.
    fn intercept(&mut self, node: usize, notice: Notice) -> Option<Notice> {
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
        let event = match self.hosts.get(host) {
            Some(&to) => NetEvent::Syn(Syn { from, to, port }),
            None => {
                let refusal = DialRefusal {
                    nobody_listens: false,
                    words: format!("the host {host} is not known"),
                };
                NetEvent::Refuse(from, refusal)
            }
        };
        self.schedule(time, event);
    }

    fn handle(&mut self, event: NetEvent) {
        match event {
            NetEvent::Syn(syn) => self.on_syn(&syn),
            NetEvent::Refuse((node, socket), refusal) => {
                self.world(node).refuse_dial(socket, refusal)
            }
            NetEvent::Arrive(from) => self.arrive(from),
            NetEvent::Timeout(from) => self.on_timeout(from),
        }
    }

    fn on_syn(&mut self, syn: &Syn) {
        let Syn { from, to, port } = *syn;
        if self.is_cut(from.0, to) || self.is_cut(to, from.0) {
            let refusal = DialRefusal {
                nobody_listens: false,
                words: format!("cannot connect to node-{to}:{port}: no answer in time"),
            };
            return self.schedule(self.now + DIAL_WAIT, NetEvent::Refuse(from, refusal));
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
                words: format!("cannot connect to node-{to}:{port}: connection refused"),
            };
            let time = self.now + self.delay();
            return self.schedule(time, NetEvent::Refuse(from, refusal));
        };
        if !self.world(from.0).accept_dial(from.1) {
            return self.world(to).hang_up(socket);
        }
        let mut exporter_seed = self.world(from.0).tls_rng.next_u64();
        for (from, to) in [(from, (to, socket)), ((to, socket), from)] {
            self.world(from.0).pipe(from.1, exporter_seed);
            exporter_seed ^= u64::from(self.has_tls_relay);
            let flow = Flow {
                to,
                packets: VecDeque::new(),
                bytes: 0,
                is_finished: false,
                unacked_since: None,
                transmitted_at: Ticks(0),
                sent_at: Ticks(0),
            };
            self.flows.insert(from, flow);
        }
    }

    /// Moves a node's sent bytes onto the network, subject to flow control.
    fn take_from(&mut self, from: End) {
        let Some(flow) = self.flows.get(&from) else {
            return;
        };
        let (to, in_flight) = (flow.to, flow.bytes);
        if in_flight + self.worlds[to.0].unread(to.1) >= UNREAD_BYTES_MAX {
            self.blocked.insert(from);
            return;
        }
        let mut bytes = Bytes::from(self.world(from.0).take(from.1));
        let speed = self.speeds.get(&(from.0, to.0));
        let is_limited = speed.is_some_and(|speed| speed.bytes_per_second.is_some())
            || !self.interfaces.is_empty();
        while !bytes.is_empty() {
            let max = if is_limited {
                PACKET_BYTES_MAX
            } else {
                usize::MAX
            };
            self.enqueue(from, Packet::Bytes(bytes.split_to(bytes.len().min(max))));
        }
        let flow = self.flows.get_mut(&from).expect("it was there");
        if std::mem::take(&mut flow.is_finished) {
            self.enqueue(from, Packet::End);
        }
    }

    fn resume_blocked(&mut self) {
        for from in std::mem::take(&mut self.blocked) {
            self.take_from(from);
        }
    }

    /// Forwards a sender's half-close or reset.
    fn ended(&mut self, from: End) {
        if self.worlds[from.0].is_client_open(from.1) {
            self.flows.get_mut(&from).expect("it was there").is_finished = true;
            self.take_from(from);
        } else {
            self.enqueue(from, Packet::Reset);
        }
    }

    /// Returns the arrival time, without jitter, of a packet on a link with a configured speed.
    fn transmit(&mut self, from: End, packet: &Packet) -> Option<Ticks> {
        let (now, to) = (self.now, self.flows.get(&from)?.to.0);
        let speed = *self.speeds.get(&(from.0, to))?;
        let mut sent = now;
        if let (Packet::Bytes(bytes), Some(rate)) = (packet, speed.bytes_per_second) {
            // Busy connections get equal shares of the bandwidth, as with TCP.
            let is_busy = |end: &End| {
                self.flows
                    .get(end)
                    .is_some_and(|it| it.transmitted_at > now)
            };
            let busy = self.transmitting.entry((from.0, to)).or_default();
            busy.retain(|end| *end != from && is_busy(end));
            busy.push(from);
            let sharing = busy.len() as u64;
            let flow = self.flows.get_mut(&from)?;
            let span = Span(bytes.len() as u64 * sharing * 1_000_000_000 / rate);
            flow.transmitted_at = flow.transmitted_at.max(now) + span;
            sent = flow.transmitted_at;
        }
        let extra = Random::with_seed(from.1.0).below(speed.connection_delay_max.0.max(1));
        Some(sent + speed.delay + Span(extra))
    }

    fn enqueue(&mut self, from: End, packet: Packet) {
        let mut time = self.transmit(from, &packet).unwrap_or(self.now) + self.delay();
        let Some(flow) = self.flows.get_mut(&from) else {
            return;
        };
        if let (Packet::Bytes(bytes), Some(loss)) = (&packet, self.losses.get(&(from.0, flow.to.0)))
        {
            let idle = self
                .now
                .since(std::mem::replace(&mut flow.sent_at, self.now));
            time = time + loss.delay(bytes.len(), idle < Span::millis(20), &mut self.rng);
        }
        if let Packet::Bytes(bytes) = &packet {
            let (count, now) = (bytes.len(), self.now);
            let sent = (self.interfaces.get_mut(&from.0)).map_or(now, |it| it.send(count, now));
            let receiver = self.interfaces.get_mut(&flow.to.0);
            let received = receiver.map_or(now, |it| it.receive(count, now));
            time = time + sent.max(received).since(now);
        }
        let last = flow.packets.back().map_or(time, |(last, _)| *last);
        let time = time.max(last);
        if let Packet::Bytes(bytes) = &packet {
            flow.bytes += bytes.len();
        }
        flow.packets.push_back((time, packet));
        self.schedule(time, NetEvent::Arrive(from));
    }

    /// Delivers a flow's due packets. On a cut link they wait until it is healed.
    fn arrive(&mut self, from: End) {
        while let Some(flow) = self.flows.get(&from) {
            let to = flow.to;
            if !matches!(flow.packets.front(), Some((time, _)) if *time <= self.now) {
                return;
            }
            if self.is_cut(from.0, to.0) || self.is_cut(to.0, from.0) {
                self.start_timeout(from);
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
        let is_open = self.world(to.0).is_machine_open(to.1);
        match packet {
            Packet::Bytes(bytes) if is_open => self.world(to.0).send(to.1, bytes),
            // Data for a closed socket causes a reset.
            Packet::Bytes(_) => self.enqueue(to, Packet::Reset),
            Packet::End if is_open => self.world(to.0).send_up(to.1, Packet::End),
            Packet::End if self.world(from.0).is_machine_open(from.1) => {}
            Packet::End | Packet::Reset => {
                for end in [from, to] {
                    self.hang_up(end);
                    self.flows.remove(&end);
                }
            }
        }
    }

    /// Starts the retransmission timeout for unacknowledged data, unless it is running.
    fn start_timeout(&mut self, from: End) {
        let flow = self.flows.get_mut(&from).expect("it was there");
        if flow.unacked_since.is_none() {
            flow.unacked_since = Some(self.now);
            self.schedule(self.now + self.patience, NetEvent::Timeout(from));
        }
    }

    /// Resets an end whose timeout has expired. The peer sees the reset once the link is healed.
    fn on_timeout(&mut self, from: End) {
        let flow = self.flows.get(&from);
        let since = flow.and_then(|flow| flow.unacked_since);
        if since.is_some_and(|since| self.now.since(since) >= self.patience) {
            self.hang_up(from);
            self.enqueue(from, Packet::Reset);
        }
    }

    fn hang_up(&mut self, (node, socket): End) {
        self.world(node).hang_up(socket);
    }
}
