//! What `thalweg serve` promises: a clean end, everything there after a restart on any number of
//! cores, rest without requests, and one sentence with the remedy where it can not run.

mod support;

#[path = "serve/cluster.rs"]
mod cluster;
#[path = "serve/cluster_seen.rs"]
mod cluster_seen;
#[path = "serve/compaction.rs"]
mod compaction;
#[path = "serve/configuration.rs"]
mod configuration;
#[path = "serve/disks.rs"]
mod disks;
#[path = "serve/drivers.rs"]
mod drivers;
#[path = "serve/gateway.rs"]
mod gateway;
#[path = "serve/keep_alive.rs"]
mod keep_alive;
#[path = "serve/kept_data.rs"]
mod kept_data;
#[path = "serve/late_listeners.rs"]
mod late_listeners;
#[path = "serve/listeners.rs"]
mod listeners;
#[path = "serve/loggers.rs"]
mod loggers;
#[path = "serve/output.rs"]
mod output;
#[path = "serve/ports.rs"]
mod ports;
#[path = "serve/refusals.rs"]
mod refusals;
#[path = "serve/retention.rs"]
mod retention;
#[path = "serve/sizes.rs"]
mod sizes;
#[path = "serve/verify.rs"]
mod verify;
#[path = "serve/zero_copy.rs"]
mod zero_copy;

use std::time::{Duration, Instant};

use bytes::Bytes;
use support::client::{Heard, fetch_request, produce_request};
use support::{Broker, Client, Scratch, batch_of, system, wait_for};
use thalweg::wire::client::decode;
use thalweg::wire::messages::{FetchRequest, ProduceRequest};

const CORES_2: &[&str] = &["--cores", "2", "--allow-buffered"];
/// The longest that an end may take.
const END_SECONDS: f64 = 10.0;

fn number(number: usize) -> Bytes {
    Bytes::from(format!("record {number}"))
}

#[test]
fn sigterm_answers_what_is_owed_ends_with_0_and_a_restart_finds_it_all() {
    let scratch = Scratch::new("serve-stop");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, CORES_2);
    let mut writer = broker.connect();
    writer.create_topic("t", 1);
    let mut waiting = broker.connect();
    let long = fetch_request("t", 0, 0)
        .with_max_wait_ms(30_000)
        .with_min_bytes(1 << 20);
    waiting.send(&long, 11);
    for at in 0..40 {
        let batch = Some(batch_of(&[&number(at)]));
        writer.send(&produce_request("t", 0, batch), 9);
    }
    let Heard::Frame(_) = writer.hear() else {
        panic!("the first produce is answered");
    };

    let (code, seconds) = broker.stop();

    assert_eq!(code, Some(0));
    assert!(seconds < END_SECONDS, "{seconds} s");
    let Heard::Frame(reply) = waiting.hear() else {
        panic!("a waiting fetch is answered at the end");
    };
    decode::<FetchRequest>(11, reply).expect("a fetch's reply");
    let acknowledged = 1 + acknowledgements(&mut writer);
    let broker = Broker::start(&data_dir, CORES_2);
    let found = broker.connect().read_all("t", 0);
    assert!(
        found.len() >= acknowledged,
        "{} < {acknowledged}",
        found.len()
    );
    for (at, (offset, value)) in found.iter().enumerate() {
        assert_eq!((*offset, value), (at as i64, &number(at)));
    }
}

/// A client that has asked for much more than any buffer holds, and reads nothing of it. Its topic
/// `t` has 8 records.
fn deaf_client(broker: &Broker) -> Client {
    let mut writer = broker.connect();
    writer.create_topic("t", 1);
    for at in 0..8_u8 {
        let batch = Some(batch_of(&[&vec![at; 900_000]]));
        assert_eq!(writer.produce("t", 0, batch).0, 0);
    }
    let mut deaf = broker.connect();
    for _ in 0..40 {
        deaf.send(&fetch_request("t", 0, 0), 11);
    }
    // The broker has its requests once the first reply begins to come.
    let mut first = [0];
    std::io::Read::read_exact(&mut deaf.stream, &mut first).expect("a reply begins");
    deaf
}

#[test]
fn a_second_signal_ends_a_broker_at_once_that_still_waits_for_a_client() {
    let scratch = Scratch::new("serve-stop-twice");
    let data_dir = scratch.path("data");
    let mut broker = Broker::start(&data_dir, CORES_2);
    let _deaf = deaf_client(&broker);
    system::terminate(broker.pid());
    wait_for("the first signal's effect", || {
        Client::try_connect(broker.address).err()
    });
    assert_eq!(broker.ended(), None, "it waits for the client");

    system::terminate(broker.pid());
    let status = wait_for("the end", || broker.ended());

    // A clean stop exits with 0, after up to ten seconds.
    assert_eq!(status.code(), Some(128 + libc::SIGTERM), "{status}");
    let broker = Broker::start(&data_dir, CORES_2);
    assert_eq!(broker.connect().read_all("t", 0).len(), 8);
}

#[test]
fn clients_that_read_nothing_or_stop_in_a_request_do_not_hold_up_the_end() {
    let scratch = Scratch::new("serve-stop-deaf");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, CORES_2);
    let _deaf = deaf_client(&broker);
    let mut stops = broker.connect();
    stops.send_raw(b"\x00\x10\x00\x00\x00\x00\x00\x09");

    let (code, seconds) = broker.stop();

    assert_eq!(code, Some(0));
    assert!(seconds < END_SECONDS, "{seconds} s");
    let broker = Broker::start(&data_dir, CORES_2);
    assert_eq!(broker.connect().read_all("t", 0).len(), 8);
}

/// Reads replies to the end of the connection; each must be an acknowledgement.
fn acknowledgements(client: &mut Client) -> usize {
    let mut count = 0;
    while let Heard::Frame(frame) = client.hear() {
        let (_, reply) = decode::<ProduceRequest>(9, frame).expect("a produce's reply");
        assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
        count += 1;
    }
    count
}

/// Each start makes a topic of its own, so that a shard which came with a core gets partitions.
fn check_intact(name: &str, flags: &[&str]) {
    let scratch = Scratch::new(name);
    let data_dir = scratch.path("data");
    let mut written: Vec<usize> = Vec::new();
    for (run, cores) in ["2", "1", "3", "2"].into_iter().enumerate() {
        let base = ["--cores", cores, "--allow-buffered"];
        let broker = Broker::start(&data_dir, &[&base, flags].concat());
        let mut client = broker.connect();
        client.create_topic(&format!("t{run}"), 4);
        written.push(0);

        for (topic, written) in written.iter_mut().enumerate() {
            let topic = format!("t{topic}");
            for partition in 0..4 {
                let found = client.read_all(&topic, partition);
                let place = format!("{topic}-{partition} on {cores} cores");
                assert_eq!(found.len(), *written, "{place}");
                for (at, (_, value)) in found.iter().enumerate() {
                    assert_eq!(value, &number(at), "{place}");
                }
                for at in *written..*written + 5 {
                    let batch = batch_of(&[&number(at)]);
                    let answer = client.produce(&topic, partition, Some(batch));
                    assert_eq!(answer, (0, at as i64), "{place}");
                }
            }
            *written += 5;
        }
        match run % 2 {
            0 => broker.kill(),
            _ => assert_eq!(broker.stop().0, Some(0)),
        }
    }
}

#[test]
fn data_is_intact_on_fewer_cores_on_more_and_after_a_kill() {
    check_intact("serve-cores", &[]);
}

#[test]
fn without_io_uring_data_is_as_intact() {
    check_intact("serve-threads", &["--driver", "threads"]);
}

#[test]
fn what_was_acknowledged_unflushed_is_intact_after_a_kill_too() {
    let relaxed = ["--override", "log.flush.interval.messages=1000000"];
    check_intact("serve-relaxed", &relaxed);
    let threads = [&relaxed[..], &["--driver", "threads"]].concat();
    check_intact("serve-relaxed-threads", &threads);
}

#[test]
fn a_broker_without_work_rests_on_either_driver() {
    for driver in ["uring", "threads"] {
        check_rest(driver);
    }
}

fn check_rest(driver: &str) {
    /// Of one processor, in percent, as promised.
    const MOST: f64 = 1.0;
    const WATCHED: Duration = Duration::from_secs(5);
    let scratch = Scratch::new("serve-idle");
    let flags = [CORES_2, &["--driver", driver]].concat();
    let broker = Broker::start(&scratch.path("data"), &flags);
    let mut idle: Vec<Client> = (0..100).map(|_| broker.connect()).collect();
    for client in &mut idle {
        client.try_metadata().expect("an answer");
    }

    // The first seconds hold what the start left to do: segments are prepared.
    let share = wait_for("a quiet broker", || {
        let share = busy_share(broker.pid(), WATCHED);
        (share < MOST).then_some(share)
    });
    // One quiet window may be chance: work that comes back every few seconds shows in the next.
    let next: Vec<f64> = (0..2).map(|_| busy_share(broker.pid(), WATCHED)).collect();

    println!("{driver}, idle with 100 connections: {share:.2} %, then {next:.2?} % of a processor");
    assert!(next.iter().all(|share| *share < MOST), "{next:.2?} %");
    for client in &mut idle {
        client.try_metadata().expect("an answer after the rest");
    }
}

fn busy_share(pid: u32, span: Duration) -> f64 {
    let (began, before) = (Instant::now(), system::processor_seconds(pid));
    // The span itself is what is measured.
    std::thread::sleep(span);
    let used = system::processor_seconds(pid) - before;
    used * 100.0 / began.elapsed().as_secs_f64()
}
