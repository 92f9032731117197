//! The conformance suite for drivers. A driver's tests implement `Rig` and call `run_all`.
//!
//! Each test is a state machine that asserts on its events and stops with code 0 on success. A
//! driver that never gets there fails by its rig's timeout.
//!
//! The guarantees that journal and shard rely on, by test file:
//!
//! - `disk`, `flight`: each operation completes once, with its ticket and requested length, at any
//!   concurrency and in any order. Reads stop at the end of the file. I/O on a missing file fails
//!   with its position and creates nothing. Preparing, removing, recreating and listing files are
//!   consistent.
//! - `durability`: flushed and durable writes survive a power cut.
//! - `net`, `close`, `pressure`: bytes stay in order. Every send is reported before the close, and
//!   the close once, with its reason: requested (immediate or after draining), reset, or peer EOF.
//!   Nothing is received unrequested, and sends are subject to backpressure. Connections outlive
//!   their listener but not the process.
//! - `listeners`: a listener bound at run time accepts on every core from open until shut. Binding
//!   a port in use fails.
//! - `dial`: a refused connection is distinguished from other failures. An outbound connection
//!   behaves and migrates like an accepted one.
//! - `migration`: a migrating connection loses neither data nor its receive block.
//! - `mesh`: messages arrive once and in order. A stopped shard receives nothing. A background
//!   task's result returns to its shard.
//! - `timer`: only the latest deadline fires, once and never early. A clock query gets one
//!   response.

mod close;
mod dial;
mod disk;
mod durability;
mod flight;
mod listeners;
mod mesh;
mod migration;
mod net;
mod ops;
mod pressure;
mod timer;

use crate::disk::Directory;
use crate::event::{Actions, Event};
use crate::machine::{Boot, Machine};
use thalweg_base::{ByteCount, Now, ShardId};

/// A test harness for one driver.
pub trait Rig {
    /// Runs `shards` state machines on `cores` cores over new directories until all have stopped,
    /// and returns the exit code. Meanwhile `client` acts as the peer. Then simulates a power cut,
    /// if the driver can, and calls `inspect` on the first shard's directory.
    fn run_and_inspect<M, F>(
        &mut self,
        topology: Topology,
        make: F,
        client: fn(&mut dyn Network),
        inspect: impl FnOnce(&mut dyn Directory),
    ) -> u8
    where
        M: Machine + 'static,
        F: Fn(Boot<'_>) -> M + Clone + Send + 'static;

    fn run<M, F>(&mut self, topology: Topology, make: F, client: fn(&mut dyn Network)) -> u8
    where
        M: Machine + 'static,
        F: Fn(Boot<'_>) -> M + Clone + Send + 'static,
    {
        self.run_and_inspect(topology, make, client, |_| {})
    }

    /// Records that an optional driver behaviour was observed.
    fn note(&mut self, seen: &'static str);

    /// Returns a size that exceeds the socket buffers towards a peer that does not read.
    fn flood_bytes(&self) -> usize;
}

/// The number of shards and cores of the process under test.
#[derive(Clone, Copy, Debug)]
pub struct Topology {
    pub shards: u16,
    pub cores: usize,
}

impl Topology {
    pub const ONE: Self = Self {
        shards: 1,
        cores: 1,
    };
}

/// The test client's blocking interface to the process under test.
pub trait Network {
    /// Connects to the process; waits until it listens.
    fn connect(&mut self) -> Box<dyn Peer>;
    /// Connects to another port of the process. Returns `None` if the connection is refused.
    fn connect_at(&mut self, port: u16) -> Option<Box<dyn Peer>>;
    /// Returns true if a new connection is refused.
    fn is_refused(&mut self) -> bool;
    /// Listens outside of the process, at 127.0.0.1; returns the port.
    fn listen(&mut self) -> u16;
    /// Waits for the process to connect to the port from `listen`.
    fn accept(&mut self) -> Box<dyn Peer>;
    /// Closes the listener opened by `listen`.
    fn shut(&mut self);
    /// Requests a shutdown of the process, as SIGTERM would.
    fn stop(&mut self);
}

/// A client's end of a connection.
pub trait Peer {
    fn send(&mut self, bytes: &[u8]);
    fn finish_sending(&mut self);
    /// Waits for `count` bytes. Returns fewer if the connection ends first, for whatever reason.
    #[track_caller]
    fn read(&mut self, count: usize) -> Vec<u8>;
    /// Resets the connection.
    fn reset(self: Box<Self>);
}

pub use durability::LOST;
#[cfg(test)]
pub use ops::REORDERED;

pub fn run_all(rig: &mut impl Rig) {
    disk::run(rig);
    flight::run(rig);
    durability::run(rig);
    net::run(rig);
    close::run(rig);
    pressure::run(rig);
    listeners::run(rig);
    dial::run(rig);
    mesh::run(rig);
    migration::run(rig);
    timer::run(rig);
    stops_with_the_largest_code(rig);
}

fn no_client(_: &mut dyn Network) {}

fn stops_on_request(network: &mut dyn Network) {
    network.stop();
}

/// A state machine implemented by one event handler closure.
struct Script<F>(F);

impl<F: FnMut(Now, Event<u64>, &mut Actions<u64>)> Machine for Script<F> {
    type Message = u64;

    fn handle(&mut self, now: Now, event: Event<u64>, actions: &mut Actions<u64>) {
        (self.0)(now, event, actions);
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<u64>) {}
}

fn stops_with_the_largest_code(rig: &mut impl Rig) {
    let topology = Topology {
        shards: 3,
        cores: 2,
    };
    let make = |boot: Boot<'_>| {
        let code = [0, 74, 3][usize::from(boot.shard.0)];
        assert_eq!(boot.shards, [ShardId(0), ShardId(1), ShardId(2)]);
        Script(move |_, event, actions: &mut Actions<u64>| {
            if let Event::Stop = event {
                actions.stopped = Some(code);
            }
        })
    };

    let code = rig.run(topology, make, stops_on_request);

    assert_eq!(code, 74);
}

/// The unit of I/O used throughout the suite.
const PAGE: ByteCount = thalweg_base::limits::ALIGN_BYTES;
