//! Stalled clients that stay connected: some stop reading responses, others stop in mid-request.

use std::io::Read;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use thalweg_base::limits::STALLED_SEND_WAIT;
use thalweg_wire::client::encode;

use super::{HONEST_WAIT, Harness, MIB, framed};
use crate::support::client::{Received, fetch_request};
use crate::support::{Client, batch_of, wait_for};

/// The idle timeout, which also applies in mid-request. Short enough to test both timeouts in one
/// run.
const IDLE: Duration = Duration::from_secs(20);
const STALL: Duration = Duration::from_nanos(STALLED_SEND_WAIT.0);
const TIMEOUT: Duration = Duration::from_secs(90);
const CLIENTS: usize = 20;
/// The number of bytes that each stalled client sends of a larger request.
const SENT: usize = 4 << 20;

/// Returns a client that has completed a request, so that further bytes count as activity.
fn established(harness: &Harness) -> Client {
    let mut client = harness.connect();
    client.try_metadata().expect("an answer");
    client
}

fn send_large_fetches(client: &mut Client) {
    let request = fetch_request("t", 0, 0);
    let bytes = encode(&request, 11, 1, "absent").expect("it encodes");
    // 30 MiB of replies: more than the kernel's buffers and ours for one connection.
    client.send_raw(&bytes.repeat(30));
}

/// Slow but active clients, which the broker must not disconnect.
struct SlowClients {
    /// A client that sends occasional requests.
    polling: Client,
    /// A client whose fetches wait for longer than the idle timeout.
    waiting: JoinHandle<Client>,
    /// A client that reads its responses slowly.
    slow: Client,
    received: usize,
    /// A client that takes longer than the idle timeout to send one request.
    uploading: Client,
    request: Vec<u8>,
    sent: usize,
}

impl SlowClients {
    fn start(harness: &Harness) -> Self {
        let [polling, mut waiting, mut slow, uploading] = [(); 4].map(|()| established(harness));
        waiting.create_topic("nothing", 1);
        let waiting = std::thread::spawn(move || {
            for _ in 0..2 {
                waiting.send_waiting_fetch("nothing", 28_000);
                assert_ne!(waiting.receive(), Received::Closed, "closed in a fetch");
            }
            waiting
        });
        send_large_fetches(&mut slow);
        Self {
            polling,
            waiting,
            slow,
            received: 0,
            uploading,
            request: framed(&vec![0; 2 * SENT]),
            sent: 0,
        }
    }

    fn step(&mut self) {
        let sent_at = Instant::now();
        self.polling.try_metadata().expect("still connected");
        let waited = sent_at.elapsed();
        assert!(waited < HONEST_WAIT, "an answer took {waited:?}");
        let mut part = [0; 16 << 10];
        let count = self.slow.stream.read(&mut part);
        self.received += count.expect("a slow reader stays connected");
        let part = &self.request[self.sent..][..part.len()];
        self.uploading.send_raw(part);
        self.sent += part.len();
    }

    fn finish(mut self) {
        assert!(self.received > 0);
        self.step();
        assert!(!is_closed(&mut self.uploading), "a slow sender was closed");
        let mut waiting = self.waiting.join().expect("it was served");
        waiting.try_metadata().expect("still connected");
    }
}

/// Opens connections that each send half a request and stay open.
fn send_halves(harness: &Harness) -> Vec<Client> {
    let whole = framed(&vec![0; 2 * SENT]);
    let mut halves: Vec<Client> = (0..CLIENTS).map(|_| established(harness)).collect();
    for half in &mut halves {
        half.send_raw(&whole[..SENT]);
    }
    halves
}

/// Polls `is_done` every 500 ms while keeping the slow clients active. Returns the elapsed time.
fn watch(
    active: &mut SlowClients,
    started: Instant,
    mut is_done: impl FnMut() -> bool,
) -> Duration {
    while !is_done() {
        assert!(started.elapsed() < TIMEOUT, "not after {TIMEOUT:?}");
        active.step();
        // This sleep sets the pace of the slow clients.
        std::thread::sleep(Duration::from_millis(500));
    }
    started.elapsed()
}

/// Returns whether the broker has closed a connection that has no pending responses.
fn is_closed(client: &mut Client) -> bool {
    let at_once = Some(Duration::from_millis(1));
    client.stream.set_read_timeout(at_once).expect("it is open");
    match client.stream.read(&mut [0]) {
        Ok(count) => count == 0,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}

#[test]
fn stalled_clients_are_closed_on_time_and_slow_clients_are_not() {
    let idle = format!("connections.max.idle.ms={}", IDLE.as_millis());
    let harness = Harness::start_with("hostile-absent", &["--override", &idle]);
    let mut writer = harness.connect();
    writer.create_topic("t", 1);
    for _ in 0..8 {
        let batch = Some(batch_of(&[&vec![1; 900_000]]));
        assert_eq!(writer.produce("t", 0, batch).0, 0);
    }
    let mut active = SlowClients::start(&harness);
    let before = harness.growth();

    let started = Instant::now();
    let mut stalled: Vec<Client> = (0..CLIENTS).map(|_| established(&harness)).collect();
    stalled.iter_mut().for_each(send_large_fetches);
    let mut halves = send_halves(&harness);
    let held = wait_for("memory for what was sent", || {
        let held = harness.growth().saturating_sub(before);
        (held > (CLIENTS * SENT) as u64).then_some(held)
    });
    let took = watch(&mut active, started, || halves.iter_mut().all(is_closed));
    println!("stopped in a request: closed after {took:?}");
    assert!(took >= IDLE, "closed too soon");
    assert!(took < STALL, "the limit is {IDLE:?}");
    // The closed connections' memory is reusable, so a second wave needs no more.
    let next = Instant::now();
    let mut halves = send_halves(&harness);
    let took = watch(&mut active, next, || halves.iter_mut().all(is_closed));
    println!("the next: closed after {took:?}");
    let now = harness.growth().saturating_sub(before);
    println!("held {} MiB, after the next {} MiB", held / MIB, now / MIB);
    assert!(now < held + held / 3, "{held} bytes, then {now}");

    check_stalled(&harness, &mut active, &stalled, started);
    active.finish();
    drop((writer, stalled, halves));
    // A core's pool keeps up to 64 MiB idle, and its caches begin with 24 MiB.
    harness.finish(128 * MIB);
}

/// Checks that exactly the clients that read no responses are closed, after the stall timeout.
fn check_stalled(
    harness: &Harness,
    active: &mut SlowClients,
    stalled: &[Client],
    started: Instant,
) {
    let why = "it does not read its replies";
    let mut first = None;
    let took = watch(active, started, || {
        let log = harness.broker.log();
        let is_logged = |client: &Client| {
            let peer = format!("127.0.0.1:{}", client.port());
            let mut lines = log.lines();
            lines.any(|line| line.contains(&peer) && line.contains(why))
        };
        if log.contains(why) {
            first.get_or_insert(started.elapsed());
        }
        stalled.iter().all(is_logged)
    });

    println!("stopped in its replies: closed after {first:?} to {took:?}");
    assert!(first >= Some(STALL), "closed too soon");
    assert_eq!(harness.broker.log().matches(why).count(), stalled.len());
}
