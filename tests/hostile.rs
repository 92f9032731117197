//! Runs hostile clients against a real broker: one case per kind of bad input, then thousands of
//! mutated frames.
//!
//! An honest client produces and fetches on separate connections throughout. Afterwards all its
//! acknowledged records must exist, the broker must be running, and the resources of the hostile
//! clients must be released.
//!
//!     cargo test --test all hostile:: -- --nocapture
//!     THALWEG_HOSTILE_FRAMES=100000 cargo test --test all hostile::mutated -- --nocapture
//!     THALWEG_HOSTILE_SEED=... cargo test --test all hostile::mutated       repeats a run

// Listed first because it waits for long timeouts, while the other tests can run.
mod absent;
mod batches;
mod crowds;
mod frames;
mod mutate;
mod mutated;

use std::process::Command;
use std::time::Duration;

use crate::support::client::Received;
use crate::support::{Broker, Client, HonestClient, Scratch, serve, system, wait_for};
use bytes::Bytes;
use thalweg_wire::versions;

const MIB: u64 = 1 << 20;
/// The size of the broker's cache, which the honest client eventually fills.
const CACHE_BYTES: u64 = 64 * MIB;
/// The honest client's maximum latency for a produce plus a fetch. Allows for a busy machine and a
/// debug build.
const HONEST_WAIT: Duration = Duration::from_secs(15);
/// The allowance of file descriptors for segments opened during a test.
const EXTRA_FILES_MAX: usize = 16;

/// A broker under attack, its honest client, and its resource usage before the attack.
struct Harness {
    broker: Broker,
    honest: HonestClient,
    sockets: usize,
    descriptors: usize,
    resident: u64,
    _scratch: Scratch,
}

impl Harness {
    fn start(name: &str) -> Self {
        Self::start_with(name, &[])
    }

    fn start_with(name: &str, more: &[&str]) -> Self {
        Self::start_prepared(name, more, |_| {})
    }

    /// Starts a broker that may have at most `files` open files.
    fn start_limited(name: &str, files: u64) -> Self {
        Self::start_prepared(name, &[], |command| {
            system::limit(command, libc::RLIMIT_NOFILE, files);
        })
    }

    fn start_prepared(name: &str, more: &[&str], prepare: impl FnOnce(&mut Command)) -> Self {
        let scratch = Scratch::new(name);
        let cache = format!("{}MiB", CACHE_BYTES / MIB);
        let flags = ["--cores", "2", "--cache-bytes", &cache, "--allow-buffered"];
        let data_dir = scratch.path("data");
        let mut command = serve(&data_dir, &[&flags, more].concat());
        prepare(&mut command);
        let broker = Broker::start_command(&data_dir, command);
        let pid = broker.pid();
        let sockets = settled_sockets(pid);
        let honest = HonestClient::start(&broker);
        wait_for("the first acknowledgements", || {
            (honest.acknowledged() > 20).then_some(())
        });
        Self {
            sockets,
            descriptors: system::open_descriptors(pid),
            resident: system::resident(pid),
            broker,
            honest,
            _scratch: scratch,
        }
    }

    fn connect(&self) -> Client {
        self.broker.connect()
    }

    /// Returns the growth of the broker's resident memory since before the attack.
    fn growth(&self) -> u64 {
        system::resident(self.broker.pid()).saturating_sub(self.resident)
    }

    /// Sends `bytes`, and checks that the broker closes the connection without a response and logs
    /// one line with the peer's address and `why`.
    fn check_closed(&self, what: &str, bytes: &[u8], why: &str) {
        let mut client = self.connect();
        client.send_raw(bytes);

        assert_eq!(client.receive(), Received::Closed, "{what}");

        let peer = format!("127.0.0.1:{}", client.port());
        let lines = wait_for("a line of the log", || {
            let log = self.broker.log();
            let about = log.lines().filter(|line| line.contains(&peer));
            let lines: Vec<String> = about.map(str::to_owned).collect();
            (!lines.is_empty()).then_some(lines)
        });
        assert_eq!(lines.len(), 1, "{what}: {lines:?}");
        assert!(
            lines[0].contains(why),
            "{what}: no \"{why}\" in {}",
            lines[0]
        );
    }

    /// Checks that the hostile connections are closed and the honest client was unaffected. Memory
    /// may have grown by `growth_max` plus the cache size.
    fn finish(mut self, growth_max: u64) {
        let served_before = self.honest.acknowledged();
        wait_for("service after the attack", || {
            (self.honest.acknowledged() > served_before + 20).then_some(())
        });
        let account = self.honest.finish();
        assert!(
            account.slowest < HONEST_WAIT,
            "the honest user waited {:?}",
            account.slowest
        );
        let pid = self.broker.pid();
        wait_for("hostile sockets to be closed", || {
            (system::open_sockets(pid) <= self.sockets).then_some(())
        });
        let descriptors = system::open_descriptors(pid);
        assert!(
            descriptors <= self.descriptors + EXTRA_FILES_MAX,
            "{descriptors} descriptors"
        );
        let growth = system::resident(pid).saturating_sub(self.resident);
        println!(
            "the honest user: {} records, slowest {:?}; memory grew by {} KiB",
            account.records(),
            account.slowest,
            growth >> 10
        );
        assert!(
            growth < CACHE_BYTES + growth_max,
            "memory grew by {growth} bytes"
        );
        // Verify only after measuring memory, because reading everything back also uses memory.
        account.verify(&mut self.broker.connect());
        assert_eq!(self.broker.exit_status(), None);
        assert!(
            !self.broker.log().contains("panicked"),
            "{}",
            self.broker.log()
        );
        assert_eq!(self.broker.stop().0, Some(0));
    }
}

/// Waits until the broker has no client connections, and returns its socket count.
fn settled_sockets(pid: u32) -> usize {
    // Once the readiness probe has disconnected, only one listener per core remains, and the
    // console's.
    wait_for("connections to be closed", || {
        let count = system::open_sockets(pid);
        (count <= 3).then_some(count)
    })
}

/// Builds a request frame for the given API key, version and body.
fn frame(key: i16, version: i16, body: &[u8]) -> Vec<u8> {
    let api = versions::find(key);
    let mut inner = Vec::new();
    inner.extend(key.to_be_bytes());
    inner.extend(version.to_be_bytes());
    inner.extend(7_i32.to_be_bytes());
    inner.extend(b"\x00\x07hostile");
    if api.is_some_and(|api| api.is_flexible(version)) {
        inner.push(0);
    }
    inner.extend(body);
    framed(&inner)
}

fn framed(inner: &[u8]) -> Vec<u8> {
    let mut bytes = (inner.len() as i32).to_be_bytes().to_vec();
    bytes.extend(inner);
    bytes
}

/// Receives the next response. Panics if the connection is closed.
fn reply_on(client: &mut Client, what: &str) -> Bytes {
    match client.receive() {
        Received::Frame(frame) => frame,
        Received::Closed => panic!("{what}: closed where a reply was due"),
    }
}
