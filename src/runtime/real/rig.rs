//! Runs the conformance suite on a real driver.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::{
    Config, Driver, FileDirectory, Listeners, ShardHome, Stats, Stopper, ZeroCopyMode, run_with,
};
use crate::block::BlockPool;
use crate::conformance::{LOST, Network, Peer, Rig, Topology, run_all};
use crate::disk::Directory;
use crate::faults;
use crate::machine::{Boot, Machine};
use thalweg_base::{ShardId, Span};

/// The time after which a test is considered hung.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A temporary directory on a real file system, removed on drop.
pub struct Scratch(TempDir);

impl Scratch {
    /// Creates the directory.
    #[expect(clippy::new_without_default, reason = "it has a side effect")]
    pub fn new() -> Self {
        Self(tempfile::tempdir().expect("a scratch directory"))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn homes(&self, shards: u16) -> Vec<ShardHome> {
        let home = |number| {
            let directory = self.path().join(format!("shard-{number}"));
            std::fs::create_dir_all(&directory).expect("a shard's directory");
            ShardHome {
                shard: ShardId(number),
                directory,
            }
        };
        (0..shards).map(home).collect()
    }
}

struct RealRig {
    driver: Driver,
    buffered: bool,
    zero_copy: ZeroCopyMode,
    seen: BTreeSet<&'static str>,
}

struct RealNetwork {
    address: SocketAddr,
    listener: Option<TcpListener>,
    stopper: Stopper,
}

impl Network for RealNetwork {
    fn connect(&mut self) -> Box<dyn Peer> {
        let began = Instant::now();
        loop {
            match TcpStream::connect(self.address) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(TIMEOUT)).expect("set");
                    return Box::new(RealPeer { stream });
                }
                Err(error) => assert!(began.elapsed() < TIMEOUT, "{error}"),
            }
            std::thread::yield_now();
        }
    }

    fn connect_at(&mut self, port: u16) -> Option<Box<dyn Peer>> {
        let address = SocketAddr::new(self.address.ip(), port);
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(TIMEOUT)).expect("set");
        Some(Box::new(RealPeer { stream }))
    }

    fn is_refused(&mut self) -> bool {
        let refused = TcpStream::connect(self.address).err();
        refused.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }

    fn listen(&mut self) -> u16 {
        let listener = TcpListener::bind((self.address.ip(), 0)).expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        self.listener = Some(listener);
        address.port()
    }

    fn accept(&mut self) -> Box<dyn Peer> {
        let listener = self.listener.as_ref().expect("it listens");
        let (stream, _) = listener.accept().expect("it connects");
        stream.set_read_timeout(Some(TIMEOUT)).expect("set");
        Box::new(RealPeer { stream })
    }

    fn shut(&mut self) {
        // Closing is not enough: a child process that another test is starting holds a copy of each
        // descriptor until its `exec`, and the kernel would go on accepting connections.
        let listener = socket2::Socket::from(self.listener.take().expect("it listens"));
        listener.shutdown(Shutdown::Read).expect("shutdown");
    }

    fn stop(&mut self) {
        self.stopper.stop();
    }
}

struct RealPeer {
    stream: TcpStream,
}

impl Peer for RealPeer {
    fn send(&mut self, bytes: &[u8]) {
        // This does not deadlock with the echo, because the socket buffers hold all that the suite
        // sends.
        self.stream.write_all(bytes).expect("the process receives");
    }

    fn finish_sending(&mut self) {
        self.stream.shutdown(Shutdown::Write).expect("shutdown");
    }

    fn read(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        let mut done = 0;
        while done < count {
            match self.stream.read(&mut bytes[done..]) {
                Ok(0) => break,
                Ok(more) => done += more,
                Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
                Err(error) => panic!("nothing came in time: {error}"),
            }
        }
        bytes.truncate(done);
        bytes
    }

    fn reset(self: Box<Self>) {
        let socket = socket2::Socket::from(self.stream);
        // Closing now sends a reset.
        socket.set_linger(Some(Duration::ZERO)).expect("set");
    }
}

impl Rig for RealRig {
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
        let scratch = Scratch::new();
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listeners = Listeners::bind(&[any], topology.cores).expect("a free port");
        let stopper = Stopper::new().expect("an eventfd");
        let mut network = RealNetwork {
            address: listeners.addresses()[0],
            listener: None,
            stopper: stopper.clone(),
        };
        let config = Config {
            cores: (0..topology.cores).collect(),
            pin: false,
            shards: scratch.homes(topology.shards),
            listeners,
            buffered: self.buffered,
            idle_poll: Span(0),
            stopper,
            stats: Arc::new(Stats::new((0..topology.shards).map(ShardId))),
        };
        let make = Mutex::new(make);
        let factory = move |boot: Boot<'_>| {
            let make = make.lock().expect("no panic").clone();
            Ok::<M, Infallible>(make(boot))
        };
        let (ended, code) = channel();
        let (driver, zero_copy) = (self.driver, self.zero_copy);
        std::thread::spawn(move || ended.send(run_with(driver, zero_copy, config, factory)));
        client(&mut network);
        let code = code
            .recv_timeout(TIMEOUT)
            .expect("the process ends in time")
            .expect("it runs");
        // A volatile disk's unflushed writes are lost at this point.
        let home = &scratch.homes(1)[0].directory;
        let found = FileDirectory::open(home, BlockPool::default(), self.buffered);
        inspect(&mut found.expect("it is there"));
        code
    }

    fn note(&mut self, seen: &'static str) {
        self.seen.insert(seen);
    }

    /// Returns more than the kernel's send and receive buffers hold together.
    fn flood_bytes(&self) -> usize {
        48 << 20
    }
}

/// Runs the suite on `driver`, with the faults of THALWEG_FAULTS. Panics if it does not conform.
pub fn check_conforms(driver: Driver, buffered: bool, zero_copy: ZeroCopyMode) {
    let seen = BTreeSet::new();
    let mut rig = RealRig {
        driver,
        buffered,
        zero_copy,
        seen,
    };

    run_all(&mut rig);

    // Exactly the volatile disk must lose unflushed data.
    let is_volatile = faults::current().expect("known faults").volatile_disk;
    assert_eq!(rig.seen.contains(LOST), is_volatile);
}
