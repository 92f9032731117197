//! A simulated process: virtual time, disks that survive it, and clients driven by the test.
//!
//! The test acts (`connect`, `send`, `crash`, `boot`, ...) and calls `next`, which advances time to
//! the next `Notice`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;

use super::dial::PendingDial;
use super::disk::SimDisk;
use super::faults::{DiskFaults, Plant, Tally};
use super::network::{Link, NetworkFaults, Packet};
use super::queue::EventQueue;
use super::store::{SimStore, StoreStep};
use crate::block::BlockPool;
use crate::core_load::BusyTime;
use crate::disk::Ticket;
use crate::event::{Actions, Bound, ConnectionId, Dial, Event, ListenerId};
use crate::machine::{Boot, Machine};
use crate::shared::SharedCounters;
use thalweg_base::random::Random;
use thalweg_base::{IdMap, Now, ShardId, Span, Ticks, WallMs};

/// A client's end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SocketId(pub u64);

/// An event that the simulation reports to the test.
#[derive(Debug, PartialEq, Eq)]
pub enum Notice {
    /// Bytes arrived for a client; `World::take` returns them.
    Readable(SocketId),
    /// The client saw its connection close.
    Closed(SocketId),
    /// A shard dialled. Call `World::accept_dial`, after which the socket acts like a client's, or
    /// `refuse_dial`.
    Dialled {
        socket: SocketId,
        shard: ShardId,
        host: String,
        port: u16,
    },
    /// A timer set with `World::at` fired.
    Timer(u64),
    /// The process exited with this code, after all shards stopped.
    Stopped(u8),
}

/// The address of the startup listener.
pub(super) const START: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9092);

/// Maximum simulated duration of a background task.
pub(super) const ERRAND_DELAY_MAX: Span = Span::millis(5);

/// The reason why a process failed to start.
#[derive(Debug)]
pub enum BootFailure<E> {
    /// The injected crash happened during a disk operation.
    Died,
    /// A shard's startup returned an error.
    Refused(ShardId, E),
}

/// The real processor time of a world's turns. It has no effect on the simulation.
#[derive(Clone, Copy, Debug, Default)]
pub struct TurnTimes {
    pub events: u64,
    pub total: Duration,
    pub longest: Duration,
}

/// A scheduled event. Events internal to a process are dropped when it exits.
#[derive(Debug)]
pub(super) enum Due<M> {
    Turn(usize),
    Disk(usize, Ticket),
    Mesh(usize, ShardId, M),
    Wake(usize, u64),
    Bound(usize, Bound),
    Dial(usize, Dial),
    /// The end of a TLS handshake.
    Secured(ConnectionId),
    Up(SocketId, Packet),
    Down(SocketId, Packet),
    /// Releases a `Send` that a planted bug held back.
    Release(SocketId),
    /// A request reaches the object store.
    Store(Box<StoreStep<M>>),
    Timer(u64),
}

/// One shard: its disk, which outlives the process, and its machine, which does not.
pub(super) struct ShardSlot<M: Machine> {
    pub shard: ShardId,
    pub disk: SimDisk,
    pub machine: Option<M>,
    pub inbox: VecDeque<Event<M::Message>>,
    pub turn_is_due: bool,
    /// The timer's generation. Only the latest one fires.
    pub wake_version: u64,
    pub listening: bool,
    /// The dynamic listeners that this shard has opened.
    pub open: BTreeSet<ListenerId>,
    /// Whether this shard has shut the startup listener.
    pub start_is_shut: bool,
    pub stopped: Option<u8>,
    /// The arrival time of the last message to each shard, which keeps messages in order.
    pub last_mesh: BTreeMap<ShardId, Ticks>,
}

impl<M: Machine> ShardSlot<M> {
    fn new(shard: ShardId, disk: SimDisk) -> Self {
        Self {
            shard,
            disk,
            machine: None,
            inbox: VecDeque::new(),
            turn_is_due: false,
            wake_version: 0,
            listening: false,
            open: BTreeSet::new(),
            start_is_shut: false,
            stopped: None,
            last_mesh: BTreeMap::new(),
        }
    }
}

/// A deterministic simulation of one process, with its shards, disks and client connections.
pub struct World<M: Machine> {
    pub(super) now: Ticks,
    wall_base: i64,
    /// The times at which the process is not run, as under a CPU quota.
    pub throttle: Option<super::slowness::Stalls>,
    /// How busy the cores appear to the shards. Turns take no longer for that.
    pub core_load: Option<super::slowness::CoreLoad>,
    /// The counters of `core_load` by shard, and the time up to which they have counted.
    pub(super) busy_times: Vec<BusyTime>,
    pub(super) busy_counted_at: Ticks,
    /// Whether the simulated kernel reports the wall clock as synchronised.
    pub is_clock_synchronised: bool,
    /// How far this process's monotonic clock is ahead of the world's.
    pub(super) clock_base: u64,
    /// The scheduled events, each with the incarnation that scheduled it.
    pub(super) queue: EventQueue<(u64, Due<M::Message>)>,
    /// A counter that increases at each start and exit of the process.
    pub(super) incarnation: u64,
    pub(super) slots: Vec<ShardSlot<M>>,
    /// The actions of the running shard. Empty between turns.
    pub(super) actions: Actions<M::Message>,
    /// When each core has finished its turn.
    pub(super) core_free_at: Vec<Ticks>,
    pub(super) links: IdMap<SocketId, Link>,
    /// The sockets that are migrating between shards.
    pub(super) detached: Vec<SocketId>,
    next_socket: u64,
    /// Dials that the test has not yet accepted or refused.
    pub(super) pending_dials: BTreeMap<SocketId, PendingDial>,
    /// The addresses of the listeners bound at run time.
    pub(super) bound: BTreeMap<ListenerId, Vec<SocketAddr>>,
    /// Ports that are in use by other processes.
    pub taken_ports: BTreeSet<u16>,
    /// A second startup port, for connections from other nodes.
    pub nodes_port: Option<u16>,
    pub network: NetworkFaults,
    /// The object store that this process is configured with.
    pub store: Option<SimStore>,
    /// The longest that a shard with an event waits for its core. On a busy machine that is long,
    /// and one turn then handles many events.
    pub turn_delay_max: Span,
    /// The longest that a message between shards takes. A sender that is preempted after it has
    /// answered a client can be overtaken by that client's next request.
    pub mesh_delay_max: Span,
    /// Maximum simulated duration of a low-priority task, such as a compaction step.
    pub chore_delay_max: Span,
    /// Whether a send travels as one packet instead of one per piece, which is faster to simulate.
    pub merges_pieces: bool,
    pub(super) plant: Option<Plant>,
    /// The last bytes received on any connection, for `Plant::BytesOfAnother`.
    pub(super) last_received: Bytes,
    pub(super) pool: BlockPool,
    /// The random stream for the latency of turns, messages and timers.
    pub(super) latency_rng: Random,
    /// The random stream for network behaviour.
    pub(super) network_rng: Random,
    /// The random stream that triggers planted bugs.
    pub(super) bug_rng: Random,
    boot_rng: Random,
    /// The random stream for dial latencies.
    pub(super) dial_rng: Random,
    /// The random stream for the durations and exporters of TLS handshakes.
    pub(super) tls_rng: Random,
    /// The random stream for `Boot::secret_seed`.
    secret_rng: Random,
    pub tally: Tally,
    /// Number of shard turns so far.
    pub turns: u64,
    /// The times of the turns, which are measured only while this is set.
    pub turn_times: Option<TurnTimes>,
}

impl<M: Machine> World<M> {
    pub fn new(seed: u64, shards: u16, faults: DiskFaults) -> Self {
        let mut seeds = Random::with_seed(seed);
        let mut disks = seeds.fork(1);
        let slots = (0..shards)
            .map(|number| ShardSlot::new(ShardId(number), SimDisk::new(disks.next_u64(), faults)));
        Self {
            now: Ticks(1_000_000_000),
            wall_base: 1_760_000_000_000,
            is_clock_synchronised: false,
            clock_base: 0,
            queue: EventQueue::new(),
            incarnation: 0,
            slots: slots.collect(),
            actions: Actions::default(),
            core_free_at: Vec::new(),
            links: IdMap::default(),
            detached: Vec::new(),
            next_socket: 0,
            pending_dials: BTreeMap::new(),
            bound: BTreeMap::new(),
            taken_ports: BTreeSet::new(),
            nodes_port: None,
            network: NetworkFaults::NONE,
            store: None,
            turn_delay_max: Span::micros(2),
            mesh_delay_max: Span::micros(50),
            chore_delay_max: ERRAND_DELAY_MAX,
            merges_pieces: false,
            plant: None,
            last_received: Bytes::new(),
            pool: BlockPool::default(),
            throttle: None,
            core_load: None,
            busy_times: Vec::new(),
            busy_counted_at: Ticks(0),
            latency_rng: seeds.fork(2),
            network_rng: seeds.fork(3),
            bug_rng: seeds.fork(4),
            boot_rng: seeds.fork(5),
            dial_rng: seeds.fork(6),
            tls_rng: seeds.fork(8),
            secret_rng: seeds.fork(9),
            tally: Tally::default(),
            turns: 0,
            turn_times: None,
        }
    }

    pub fn now(&self) -> Ticks {
        self.now
    }

    /// Returns the clocks as the process reads them.
    pub fn clocks(&self) -> Now {
        Now {
            ticks: self.now + Span(self.clock_base),
            wall: WallMs(self.wall_base + (self.now.0 / 1_000_000) as i64),
        }
    }

    /// Moves the wall clock, forward or back.
    pub fn jump_wall_clock(&mut self, milliseconds: i64) {
        self.tally.hit("clock: jump");
        self.wall_base += milliseconds;
    }

    pub fn set_plant(&mut self, plant: Option<Plant>) {
        self.plant = plant;
        self.slots
            .iter_mut()
            .for_each(|slot| slot.disk.set_plant(plant));
    }

    pub fn disk(&mut self, shard: ShardId) -> &mut SimDisk {
        &mut self.slots[usize::from(shard.0)].disk
    }

    pub fn disks(&mut self) -> impl Iterator<Item = &mut SimDisk> {
        self.slots.iter_mut().map(|slot| &mut slot.disk)
    }

    /// Changes the number of shards while the process is down. New shards have empty disks.
    #[cfg(any(test, feature = "testing"))]
    pub fn set_shards(&mut self, shards: u16) {
        assert!(!self.is_up(), "the process is up");
        self.slots.truncate(shards.into());
        for number in self.slots.len() as u16..shards {
            let disk = SimDisk::new(self.boot_rng.next_u64(), DiskFaults::NONE);
            self.slots.push(ShardSlot::new(ShardId(number), disk));
        }
    }

    /// Returns a shard's state machine, or `None` while the process is down.
    pub fn machine(&self, shard: ShardId) -> Option<&M> {
        self.slots.get(usize::from(shard.0))?.machine.as_ref()
    }

    /// Returns a shard's state machine, for a test to modify between events.
    pub fn machine_mut(&mut self, shard: ShardId) -> Option<&mut M> {
        self.slots[usize::from(shard.0)].machine.as_mut()
    }

    pub fn is_up(&self) -> bool {
        self.slots.iter().all(|slot| slot.machine.is_some())
    }

    /// Starts the process on `cores` cores. `dies_at` injects a crash at a shard's n-th startup
    /// disk operation, after which the caller must call `crash`.
    pub fn boot<E>(
        &mut self,
        cores: usize,
        dies_at: Option<(ShardId, u64)>,
        mut make: impl FnMut(Boot<'_>) -> Result<M, E>,
    ) -> Result<(), BootFailure<E>> {
        assert!(!self.is_up(), "the process is up already");
        self.incarnation += 1;
        self.clock_base = self.boot_rng.below(1 << 40);
        self.core_free_at = vec![self.now; cores];
        let shards: Vec<ShardId> = self.slots.iter().map(|slot| slot.shard).collect();
        let now = self.clocks();
        let pool = self.pool.clone().with_counters(SharedCounters::default());
        self.busy_times =
            Vec::from_iter(shards.iter().map(|it| BusyTime::of(*it, pool.counters())));
        self.busy_counted_at = self.now;
        for slot in &mut self.slots {
            let ops_left = dies_at.and_then(|(shard, op)| (shard == slot.shard).then_some(op));
            let mut directory = slot.disk.directory(self.pool.clone(), ops_left);
            let mut secret_seed = [0; 32];
            self.secret_rng.fill(&mut secret_seed);
            let made = make(Boot {
                shard: slot.shard,
                shards: &shards,
                directory: &mut directory,
                pool: pool.clone(),
                now,
                seed: self.boot_rng.next_u64(),
                secret_seed,
                progress: &|_, _| {},
            });
            let died = directory.has_crashed();
            match made {
                _ if died => return Err(BootFailure::Died),
                Err(error) => return Err(BootFailure::Refused(slot.shard, error)),
                Ok(machine) => slot.machine = Some(machine),
            }
        }
        self.tally.hit("process: start");
        (0..self.slots.len()).for_each(|slot| self.post(slot, Event::Started));
        Ok(())
    }

    /// Kills the process, and also cuts the host's power if `power` is set.
    pub fn crash(&mut self, power: bool) {
        self.tally.hit(if power {
            "process: power cut"
        } else {
            "process: kill"
        });
        self.end_process();
        for slot in &mut self.slots {
            if power {
                slot.disk.cut_power();
            } else {
                slot.disk.kill();
            }
        }
    }

    /// Requests a graceful shutdown.
    pub fn stop(&mut self) {
        self.tally.hit("process: stop");
        (0..self.slots.len()).for_each(|slot| self.post(slot, Event::Stop));
    }

    /// Suspends the process for `span`, like SIGSTOP.
    pub fn pause(&mut self, span: Span) {
        self.tally.hit("process: pause");
        let until = self.now + span;
        self.core_free_at.iter_mut().for_each(|free| *free = until);
    }

    pub(super) fn end_process(&mut self) {
        self.incarnation += 1;
        for slot in &mut self.slots {
            slot.machine = None;
            slot.inbox.clear();
            slot.turn_is_due = false;
            slot.listening = false;
            slot.open.clear();
            slot.start_is_shut = false;
            slot.stopped = None;
            slot.last_mesh.clear();
        }
        self.detached.clear();
        self.pending_dials.clear();
        self.bound.clear();
        let open = self.links.iter().filter(|(_, link)| link.machine_open);
        let open: BTreeSet<SocketId> = open.map(|(socket, _)| *socket).collect();
        for socket in open {
            let link = self.links.get_mut(&socket).expect("it was listed");
            link.drop_machine_side();
            self.send_down(socket, Packet::Reset);
        }
    }

    /// Schedules a `Notice::Timer`.
    pub fn at(&mut self, time: Ticks, token: u64) {
        self.schedule(time, Due::Timer(token));
    }

    /// Connects a client to the startup listener. Returns `None` if the process is not listening.
    pub fn connect(&mut self) -> Option<SocketId> {
        self.connect_where(START, |slot| !slot.start_is_shut)
    }

    /// Connects a client to a dynamically bound listener, or to `nodes_port`.
    pub fn connect_at(&mut self, port: u16) -> Option<SocketId> {
        if self.nodes_port == Some(port) {
            return self.connect_where(SocketAddr::new(START.ip(), port), |_| true);
        }
        let mut bound = self.bound.iter();
        let (&id, at) = bound.find_map(|(id, all)| {
            let at = all.iter().find(|at| at.port() == port)?;
            Some((id, *at))
        })?;
        self.connect_where(at, |slot| slot.open.contains(&id))
    }

    fn connect_where(
        &mut self,
        at: SocketAddr,
        is_open: impl Fn(&ShardSlot<M>) -> bool,
    ) -> Option<SocketId> {
        let takes = |slot: &usize| self.slots[*slot].listening && is_open(&self.slots[*slot]);
        let listening: Vec<usize> = (0..self.slots.len()).filter(takes).collect();
        let pick = self.network_rng.below(listening.len().max(1) as u64) as usize;
        let slot = *listening.get(pick)?;
        let socket = self.new_socket();
        self.accept(slot, socket, at);
        Some(socket)
    }

    pub(super) fn new_socket(&mut self) -> SocketId {
        self.next_socket += 1;
        SocketId(self.next_socket)
    }

    /// Advances time to the next notice, or to `until`.
    pub fn next(&mut self, until: Ticks) -> Option<Notice> {
        while let Some((time, (incarnation, due))) = self.queue.pop_until(until) {
            self.now = self.now.max(time);
            if let Some(notice) = self.dispatch(incarnation, due) {
                return Some(notice);
            }
        }
        self.now = self.now.max(until);
        None
    }

    pub(super) fn schedule(&mut self, time: Ticks, due: Due<M::Message>) {
        self.queue.push(time.max(self.now), (self.incarnation, due));
    }
}
