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
use crate::block::BlockPool;
use crate::conformance::{LOST, Network, Peer, Rig, Topology, run_all};
use crate::disk::Directory;
use crate::faults;
use crate::machine::{Boot, Machine};
use thalweg_base::{ShardId, Span};

/// The environment variable that makes tests use the driver without io_uring.
pub(super) const WITHOUT_URING: &str = "THALWEG_TEST_WITHOUT_URING";

/// The time after which a test is considered hung.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A temporary directory on a real file system, removed on drop.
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
            idle_poll: Span::micros(if self.buffered { 50 } else { 0 }),
            stopper,
            stats: Arc::new(Stats::new((0..topology.shards).map(ShardId))),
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

fn check_conforms(buffered: bool, zero_copy: ZeroCopyMode) {
    let seen = BTreeSet::new();
    let mut rig = RealRig {
        buffered,
        zero_copy,
        seen,
    };

    run_all(&mut rig);

    // Exactly the volatile disk must lose unflushed data.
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

/// Returns a command that runs this test binary with `arguments`.
pub(super) fn tests(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("known"));
    command.args(arguments);
    command
}

/// Strips the crate name from a path, giving the test harness's name for it.
pub(super) fn name(path: &str) -> &str {
    path.split_once("::").expect("the crate comes first").1
}

/// Runs the suite in a child process with `faults`. Returns true if it passed.
fn conforms_with(faults: &str) -> bool {
    let suite = name(concat!(module_path!(), "::the_real_driver_conforms"));
    // The child may write files late, so this process removes its directory.
    let scratch = Scratch::new();
    let mut command = tests(&["--exact", suite]);
    command.env("TMPDIR", &scratch.0);
    let output = command.env("THALWEG_FAULTS", faults).output();
    let output = output.expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        stdout.contains("running 1 test"),
        "{suite} is gone: {stdout}"
    );
    output.status.success()
}

#[test]
fn the_real_driver_conforms_on_a_volatile_disk() {
    assert!(conforms_with("volatile-disk"));
    assert!(conforms_with("volatile-disk,flush-delay-ms=2"));
}

#[test]
fn the_suite_catches_a_driver_that_does_not_flush_in_time() {
    assert!(!conforms_with("volatile-disk,plant=no-flush"));
    // The delay keeps the late flush from finishing before the directory is inspected.
    let late = "volatile-disk,plant=ack-before-flush,flush-delay-ms=500";
    assert!(!conforms_with(late));
    // On a normal disk the write itself is late, which a read after its completion detects.
    assert!(!conforms_with("plant=ack-before-flush,flush-delay-ms=500"));
}

/// Reruns all tests of the real driver with the epoll implementation.
#[test]
fn all_of_this_holds_without_io_uring() {
    let module = name(module_path!()).trim_end_matches("conformance_tests");
    let this_test = name(concat!(
        module_path!(),
        "::all_of_this_holds_without_io_uring"
    ));
    let scratch = Scratch::new();
    // A panic on a core aborts the process, which would lose captured output.
    let mut command = tests(&[module, "--skip", this_test, "--nocapture"]);
    command.env("TMPDIR", &scratch.0);

    let output = command.env(WITHOUT_URING, "yes").output();

    let output = output.expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    for one in ["the_real_driver_conforms", "a_slow_reader_gets_every_byte"] {
        assert!(stdout.contains(one), "{one} is gone: {stdout}");
    }
}
