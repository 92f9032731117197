use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use bytes::Bytes;

use crate::block::BlockPool;
use crate::conformance::{LOST, Network, Peer, REORDERED, Rig, Topology, run_all};
use crate::disk::Directory;
use crate::event::DialRefusal;
use crate::machine::{Boot, Machine};
use crate::sim::{DiskFaults, NetworkFaults, Notice, Plant, SocketId, World};
use thalweg_base::{ByteCount, ShardId, Span, Ticks};

struct SimRig {
    seed: u64,
    plant: Option<Plant>,
    seen: BTreeSet<&'static str>,
}

impl SimRig {
    fn with_seed(seed: u64) -> Self {
        Self {
            seed,
            plant: None,
            seen: BTreeSet::new(),
        }
    }
}

/// The simulated process, its exit code, and its closed connections.
struct State<M: Machine> {
    world: World<M>,
    code: Option<u8>,
    closed: BTreeSet<SocketId>,
    /// Whether the rig accepts the process's outbound connections.
    listens: bool,
    accepted: VecDeque<SocketId>,
}

/// The test state, shared by the network and its peers.
struct Shared<M: Machine>(Rc<RefCell<State<M>>>);

struct SimPeer<M: Machine> {
    state: Shared<M>,
    socket: SocketId,
    received: Vec<u8>,
}

/// The port on which the rig listens.
const PORT: u16 = 20_000;

const LONG: Ticks = Ticks(3_600_000_000_000);

impl<M: Machine> State<M> {
    /// Advances the simulation to the next notice.
    fn step(&mut self) {
        match self.world.next(LONG) {
            Some(Notice::Stopped(code)) => self.code = Some(code),
            Some(Notice::Closed(socket)) => drop(self.closed.insert(socket)),
            Some(Notice::Dialled { socket, port, .. }) => self.dialled(socket, port),
            // The reader takes the bytes later.
            Some(Notice::Readable(_)) => {}
            other => panic!("waiting brought {other:?}"),
        }
    }

    fn dialled(&mut self, socket: SocketId, port: u16) {
        if self.listens && port == PORT {
            assert!(self.world.accept_dial(socket), "who dialled is there");
            return self.accepted.push_back(socket);
        }
        let refusal = DialRefusal {
            nobody_listens: true,
            words: "nobody listens there".to_owned(),
        };
        self.world.refuse_dial(socket, refusal);
    }
}

impl<M: Machine + 'static> Network for Shared<M> {
    fn connect(&mut self) -> Box<dyn Peer> {
        let mut state = self.0.borrow_mut();
        loop {
            if let Some(socket) = state.world.connect() {
                return Box::new(SimPeer {
                    state: Shared(self.0.clone()),
                    socket,
                    received: Vec::new(),
                });
            }
            let soon = state.world.now() + Span::millis(1);
            state.world.next(soon);
        }
    }

    fn connect_at(&mut self, port: u16) -> Option<Box<dyn Peer>> {
        let socket = self.0.borrow_mut().world.connect_at(port)?;
        Some(Box::new(SimPeer {
            state: Shared(self.0.clone()),
            socket,
            received: Vec::new(),
        }))
    }

    fn is_refused(&mut self) -> bool {
        self.0.borrow_mut().world.connect().is_none()
    }

    fn listen(&mut self) -> u16 {
        self.0.borrow_mut().listens = true;
        PORT
    }

    fn accept(&mut self) -> Box<dyn Peer> {
        let mut state = self.0.borrow_mut();
        loop {
            if let Some(socket) = state.accepted.pop_front() {
                return Box::new(SimPeer {
                    state: Shared(self.0.clone()),
                    socket,
                    received: Vec::new(),
                });
            }
            state.step();
        }
    }

    fn shut(&mut self) {
        self.0.borrow_mut().listens = false;
    }

    fn stop(&mut self) {
        self.0.borrow_mut().world.stop();
    }
}

impl<M: Machine> Peer for SimPeer<M> {
    fn send(&mut self, bytes: &[u8]) {
        let bytes = Bytes::copy_from_slice(bytes);
        self.state.0.borrow_mut().world.send(self.socket, bytes);
    }

    fn finish_sending(&mut self) {
        self.state.0.borrow_mut().world.finish_sending(self.socket);
    }

    fn read(&mut self, count: usize) -> Vec<u8> {
        let mut state = self.state.0.borrow_mut();
        self.received.extend(state.world.take(self.socket));
        while self.received.len() < count && !state.closed.contains(&self.socket) {
            state.step();
            self.received.extend(state.world.take(self.socket));
        }
        let count = count.min(self.received.len());
        self.received.drain(..count).collect()
    }

    fn reset(self: Box<Self>) {
        self.state.0.borrow_mut().world.reset(self.socket);
    }
}

impl Rig for SimRig {
    fn run_and_inspect<M, F>(
        &mut self,
        topology: Topology,
        make: F,
        client: fn(&mut dyn Network),
        inspect: impl FnOnce(&mut dyn Directory),
    ) -> u8
    where
        M: Machine + 'static,
        F: Fn(Boot<'_>) -> M + Clone + Send + 'static,
    {
        let mut world = World::new(self.seed, topology.shards, DiskFaults::NONE);
        world.set_plant(self.plant);
        world.network = NetworkFaults {
            slow: 20,
            tiny_pieces: 2,
            window: ByteCount(1_000 + self.seed * 7_919),
            ..NetworkFaults::NONE
        };
        world
            .boot(topology.cores, None, |boot| Ok::<M, Infallible>(make(boot)))
            .expect("it boots");
        let mut network = Shared(Rc::new(RefCell::new(State {
            world,
            code: None,
            closed: BTreeSet::new(),
            listens: false,
            accepted: VecDeque::new(),
        })));
        client(&mut network);
        let mut state = network.0.borrow_mut();
        while state.code.is_none() {
            state.step();
        }
        let disk = state.world.disk(ShardId(0));
        disk.cut_power();
        inspect(&mut disk.directory(BlockPool::default(), None));
        state.code.expect("it stopped")
    }

    fn note(&mut self, seen: &'static str) {
        self.seen.insert(seen);
    }

    /// Returns more than the largest simulated TCP window.
    fn flood_bytes(&self) -> usize {
        512 << 10
    }
}

#[test]
fn the_simulated_driver_conforms() {
    let mut seen = BTreeSet::new();
    for seed in 0..32 {
        println!("seed {seed}");
        let mut rig = SimRig::with_seed(seed);
        run_all(&mut rig);
        seen.append(&mut rig.seen);
    }
    // The simulator must exercise every permitted behaviour, or nothing is tested against it.
    assert_eq!(seen, BTreeSet::from([LOST, REORDERED]));
}

#[test]
fn the_suite_catches_a_simulated_disk_that_does_not_flush_in_time() {
    for plant in [Plant::NoFlush, Plant::AckBeforeFlush] {
        let passes = |seed| {
            let plant = Some(plant);
            let mut rig = SimRig {
                plant,
                ..SimRig::with_seed(seed)
            };
            catch_unwind(AssertUnwindSafe(|| run_all(&mut rig))).is_ok()
        };

        assert!(!(0..32).all(passes), "{plant:?} was not seen");
    }
}
