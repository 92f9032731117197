//! Measures how long other clients of the same core can stall a connection.
//!
//! `cargo bench --bench stalls`. The broker has one core. A probe client sends a small request
//! every 5 ms in an open loop, so a stall shows in every request that was due during it. Background
//! loads run one at a time and then together: a 100 MiB request, slow readers of 50 MB, 1,000
//! pipelined requests, and Metadata for 140,000 partitions after each change. Batches that need
//! recompression to zstd level 19 run only alone. The clients share the other core. `-- WORD`
//! selects loads by name.
//!
//! The probe client is a separate process, because a thread that unmaps 100 MiB locks the address
//! space. Waits for its own busy core must not count against the broker: latency runs from when a
//! request was due until the kernel received the last response byte (`SO_TIMESTAMPNS`), minus the
//! delay in sending. The client's send and read delays are reported separately.
//!
//! A hypervisor may pause a core for milliseconds, for example when its quota per 100 ms is used
//! up. So each latency is reported twice: as the client saw it, and without the time during which a
//! real-time thread was delayed too (`stalls/control.rs`).

mod support;

mod stalls {
    pub mod control;
    pub mod disturb;
    pub mod honest;
}

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use control::{PauseDetector, paused_between};
use honest::Sample;
use stalls::{control, disturb, honest};
use support::broker::Broker;
use support::wire::Wire;
use support::{Size, print_head};

/// The flag that starts the probe client, followed by the broker's address and a duration.
const PROBE_FLAG: &str = "--honest";

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    if let [_, flag, address, seconds] = &arguments[..]
        && flag == PROBE_FLAG
    {
        let address = address.parse().expect("an address");
        let seconds = seconds.parse().expect("a number of seconds");
        leave_the_first_core();
        for sample in honest::probe_at_rate(address, Duration::from_secs(seconds)) {
            let arrived = sample.arrived.duration_since(UNIX_EPOCH);
            let arrived = arrived.expect("a clock that is set");
            let parts = [sample.wait, sample.sent_late, sample.read_late, arrived];
            println!("{}", parts.map(|it| it.as_nanos().to_string()).join(" "));
        }
        return;
    }
    let size = Size::from_args(1, 1);
    print_head(0);
    let broker = Broker::start_on("stalls", "1");
    let partitions = if size.is_full { 140_000 } else { 2_000 };
    let seconds = if size.is_full { 20 } else { 1 };
    Wire::connect(broker.address).create("large", partitions);
    Wire::connect(broker.address).create("probe", 1);
    let shape = disturb::LoadConfig::new(broker.address, size.is_full);
    shape.prepare();
    // `-- WORD` selects the loads whose name contains WORD.
    let word = std::env::args().skip(1).find(|it| !it.starts_with('-'));
    let wanted = |name: &str| word.as_deref().is_none_or(|word| name.contains(word));
    if wanted("nothing else") {
        measure(&broker, "nothing else", &[], &shape, seconds);
    }
    let kinds = disturb::KINDS.iter().chain([&disturb::RECODED]);
    for kind in kinds.filter(|kind| wanted(kind.name)) {
        measure(&broker, kind.name, &[*kind], &shape, seconds);
    }
    if wanted("all") {
        measure(&broker, "all of them", disturb::KINDS, &shape, seconds);
    }
}

/// Measures probe latencies while the background loads `kinds` run.
fn measure(
    broker: &Broker,
    name: &str,
    kinds: &[disturb::Kind],
    shape: &disturb::LoadConfig,
    seconds: u64,
) {
    let stop = Arc::new(AtomicBool::new(false));
    let done = Arc::new(AtomicU64::new(0));
    let threads: Vec<_> = kinds
        .iter()
        .map(|kind| {
            let (stop, done, shape, run) = (stop.clone(), done.clone(), shape.clone(), kind.run);
            thread::spawn(move || {
                set_idle_priority();
                while !stop.load(Ordering::Relaxed) {
                    run(&shape, &stop);
                    done.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let control = PauseDetector::start();
    let samples = run_probe_process(broker.address, seconds);
    let pauses = control.end();
    stop.store(true, Ordering::Relaxed);
    for thread in threads {
        thread.join().expect("a disturber that did its work");
    }
    println!(
        "beside {name}: {} requests; disturbed {} times",
        samples.len(),
        done.load(Ordering::Relaxed)
    );
    print_latencies("as the client saw it", samples.iter().map(|it| it.wait));
    match &pauses {
        Some(pauses) => print_latencies(
            "while the cores ran",
            samples.iter().map(|it| {
                let paused = paused_between(pauses, it.arrived - it.wait, it.arrived);
                it.wait.saturating_sub(paused)
            }),
        ),
        None => println!("  measuring CPU pauses needs root"),
    }
    print_latencies(
        "the client sent late",
        samples.iter().map(|it| it.sent_late),
    );
    print_latencies(
        "the client read late",
        samples.iter().map(|it| it.read_late),
    );
}

fn print_latencies(what: &str, waits: impl Iterator<Item = Duration>) {
    let mut waits: Vec<Duration> = waits.collect();
    waits.sort_unstable();
    let at = |share: f64| waits[((waits.len() - 1) as f64 * share) as usize].as_secs_f64() * 1e3;
    println!(
        "  {what:<24} p50 {:.3} ms, p99 {:.3} ms, p99.9 {:.3} ms, max {:.3} ms",
        at(0.5),
        at(0.99),
        at(0.999),
        at(1.0)
    );
}

fn run_probe_process(address: SocketAddr, seconds: u64) -> Vec<Sample> {
    let output = Command::new(std::env::current_exe().expect("this program"))
        .args([PROBE_FLAG, &address.to_string(), &seconds.to_string()])
        .stderr(Stdio::inherit())
        .output()
        .expect("the probe client starts");
    assert!(output.status.success(), "the probe client failed");
    let lines = String::from_utf8(output.stdout).expect("numbers");
    let sample = |line: &str| {
        let mut parts = line.split(' ').map(|it| it.parse().expect("a number"));
        let mut next = || Duration::from_nanos(parts.next().expect("four numbers"));
        Sample {
            wait: next(),
            sent_late: next(),
            read_late: next(),
            arrived: UNIX_EPOCH + next(),
        }
    };
    lines.lines().map(sample).collect()
}

/// Keeps the calling thread off the broker's core.
fn leave_the_first_core() {
    // SAFETY: an all zero set is a valid one, and is only read.
    unsafe {
        let mut set: libc::cpu_set_t = std::mem::zeroed();
        for core in 1..thread::available_parallelism().map_or(1, usize::from) {
            libc::CPU_SET(core, &mut set);
        }
        // Fails if there is only one core.
        libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set);
    }
}

/// Gives a background client idle priority. The probe client then runs first, and the kernel may
/// move the broker's helper threads to this core, as if the clients were remote.
fn set_idle_priority() {
    leave_the_first_core();
    let param = libc::sched_param { sched_priority: 0 };
    // SAFETY: `param` is valid for reads; 0 is the calling thread.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &raw const param) };
}
