use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::{
    Config, Driver, FileDirectory, Listeners, ShardHome, Stats, Stopper, ZeroCopyMode, run_with,
};
use crate::base::{ShardId, Span};
use crate::runtime::block::BlockPool;
use crate::runtime::conformance::{LOST, Network, Peer, Rig, Shape, run_all};
use crate::runtime::disk::Directory;
use crate::runtime::faults;
use crate::runtime::machine::{Boot, Machine};

/// With this variable set, the tests of a process use the driver without io_uring.
pub(super) const WITHOUT_URING: &str = "THALWEG_TEST_WITHOUT_URING";

/// A process that has not ended by then never will.
const PATIENCE: Duration = Duration::from_secs(60);

/// Fresh directories below the target directory, on a real file system, removed at the end.
pub(super) struct Scratch(pub(super) PathBuf);

impl Scratch {
    pub(super) fn new() -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("thalweg-runtime-{}-{number}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::create_dir_all(&path).expect("a scratch directory");
        Self(path)
    }

    pub(super) fn homes(&self, shards: u16) -> Vec<ShardHome> {
        let home = |number| {
            let directory = self.0.join(format!("shard-{number}"));
            std::fs::create_dir_all(&directory).expect("a shard's directory");
            ShardHome {
                shard: ShardId(number),
                directory,
            }
        };
        (0..shards).map(home).collect()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

struct RealRig {
    buffered: bool,
    zero_copy: ZeroCopyMode,
    seen: BTreeSet<&'static str>,
}

struct RealNetwork {
    address: SocketAddr,
    own: Option<TcpListener>,
    stopper: Stopper,
}

impl Network for RealNetwork {
    fn connect(&mut self) -> Box<dyn Peer> {
        let began = Instant::now();
        loop {
            match TcpStream::connect(self.address) {
                Ok(stream) => {
                    stream.set_read_timeout(Some(PATIENCE)).expect("set");
                    return Box::new(RealPeer { stream });
                }
                Err(error) => assert!(began.elapsed() < PATIENCE, "{error}"),
            }
            std::thread::yield_now();
        }
    }

    fn connect_at(&mut self, port: u16) -> Option<Box<dyn Peer>> {
        let address = SocketAddr::new(self.address.ip(), port);
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).expect("set");
        Some(Box::new(RealPeer { stream }))
    }

    fn is_refused(&mut self) -> bool {
        let refused = TcpStream::connect(self.address).err();
        refused.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }

    fn listen(&mut self) -> u16 {
        let own = TcpListener::bind((self.address.ip(), 0)).expect("a free port");
        let address = own.local_addr().expect("it is bound");
        self.own = Some(own);
        address.port()
    }

    fn accept(&mut self) -> Box<dyn Peer> {
        let own = self.own.as_ref().expect("it listens");
        let (stream, _) = own.accept().expect("it connects");
        stream.set_read_timeout(Some(PATIENCE)).expect("set");
        Box::new(RealPeer { stream })
    }

    fn shut(&mut self) {
        self.own = None;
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
        // The echo sends back while we send, so its bytes must be read meanwhile. The sockets'
        // buffers hold what the suite sends.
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
    fn run_and_look<M, F>(
        &mut self,
        shape: Shape,
        make: F,
        client: fn(&mut dyn Network),
        look: impl FnOnce(&mut dyn Directory),
    ) -> u8
    where
        M: Machine + 'static,
        F: Fn(Boot<'_>) -> M + Clone + Send + 'static,
    {
        let scratch = Scratch::new();
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let listeners = Listeners::bind(&[any], shape.cores).expect("a free port");
        let stopper = Stopper::new().expect("an eventfd");
        let mut network = RealNetwork {
            address: listeners.addresses()[0],
            own: None,
            stopper: stopper.clone(),
        };
        let config = Config {
            cores: (0..shape.cores).collect(),
            pin: false,
            shards: scratch.homes(shape.shards),
            listeners,
            buffered: self.buffered,
            idle_poll: Span::micros(if self.buffered { 50 } else { 0 }),
            stopper,
            stats: Arc::new(Stats::new((0..shape.shards).map(ShardId))),
        };
        let make = Mutex::new(make);
        let factory = move |boot: Boot<'_>| {
            let make = make.lock().expect("no panic").clone();
            Ok::<M, Infallible>(make(boot))
        };
        let (ended, code) = channel();
        let zero_copy = self.zero_copy;
        std::thread::spawn(move || {
            ended.send(run_with(Driver::best(), zero_copy, config, factory))
        });
        client(&mut network);
        let code = code
            .recv_timeout(PATIENCE)
            .expect("the process ends in time")
            .expect("it runs");
        // What a volatile disk held in memory is gone with the process.
        let home = &scratch.homes(1)[0].directory;
        let found = FileDirectory::open(home, BlockPool::default(), self.buffered);
        look(&mut found.expect("it is there"));
        code
    }

    fn note(&mut self, seen: &'static str) {
        self.seen.insert(seen);
    }

    /// What the kernel grants a socket for sending and one for receiving, and more.
    fn flood(&self) -> usize {
        48 << 20
    }
}

fn check_conforms(buffered: bool, zero_copy: ZeroCopyMode) {
    let seen = BTreeSet::new();
    let mut rig = RealRig {
        buffered,
        zero_copy,
        seen,
    };

    run_all(&mut rig);

    // A plain disk has no power cut here; a volatile one that loses nothing is not volatile.
    let is_volatile = faults::current().expect("known faults").volatile_disk;
    assert_eq!(rig.seen.contains(LOST), is_volatile);
}

#[test]
fn the_real_driver_conforms() {
    check_conforms(false, ZeroCopyMode::Auto);
}

#[test]
fn the_real_driver_conforms_without_direct_io() {
    check_conforms(true, ZeroCopyMode::Auto);
}

#[test]
fn the_real_driver_conforms_with_zero_copy_sends_forced() {
    check_conforms(true, ZeroCopyMode::On);
}

/// This program of tests with other arguments.
fn tests(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("known"));
    command.args(arguments);
    command
}

/// What tests call a path of this crate.
fn name(path: &str) -> &str {
    path.split_once("::").expect("the crate comes first").1
}

/// The suite in a process that plays these faults; true if it passed.
fn conforms_with(faults: &str) -> bool {
    let suite = name(concat!(module_path!(), "::the_real_driver_conforms"));
    // What it writes late is in a directory that this process removes.
    let scratch = Scratch::new();
    let mut command = tests(&["--exact", suite]);
    command.env("TMPDIR", &scratch.0);
    let output = command.env("THALWEG_FAULTS", faults).output();
    let output = output.expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("running 1 test"), "{suite} is gone: {said}");
    output.status.success()
}

#[test]
fn the_real_driver_conforms_on_a_disk_that_forgets() {
    assert!(conforms_with("volatile-disk"));
    assert!(conforms_with("volatile-disk,flush-delay-ms=2"));
}

#[test]
fn the_suite_catches_a_driver_that_does_not_flush_in_time() {
    assert!(!conforms_with("volatile-disk,plant=no-flush"));
    // Delayed, so that a flush that follows the answer can not be done by the time of the look.
    let late = "volatile-disk,plant=ack-before-flush,flush-delay-ms=500";
    assert!(!conforms_with(late));
    // On a disk that remembers, the write itself comes late, and a read behind the answer shows it.
    assert!(!conforms_with("plant=ack-before-flush,flush-delay-ms=500"));
}

/// This suite, on plain disks and with faults, and what is tried of real sockets.
#[test]
fn all_of_this_holds_without_io_uring() {
    let room = name(module_path!()).trim_end_matches("conformance_tests");
    let own = name(concat!(
        module_path!(),
        "::all_of_this_holds_without_io_uring"
    ));
    let scratch = Scratch::new();
    let mut command = tests(&[room, "--skip", own]);
    command.env("TMPDIR", &scratch.0);

    let output = command.env(WITHOUT_URING, "yes").output();

    let output = output.expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}");
    for one in ["the_real_driver_conforms", "a_slow_reader_gets_every_byte"] {
        assert!(said.contains(one), "{one} is gone: {said}");
    }
}
