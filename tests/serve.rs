//! Black-box tests of `thalweg serve`: clean shutdown, intact data after a restart on any number of
//! cores, low CPU use when idle, and actionable startup errors.

pub mod cluster;
mod cluster_status;
mod compaction;
mod configuration;
mod container;
mod declared_topics;
mod disk_use;
mod disks;
mod drivers;
mod gateway;
mod keep_alive;
mod kept_data;
mod late_listeners;
mod listeners;
mod loggers;
mod logs;
mod monitoring;
mod output;
mod ports;
mod refusals;
mod restores;
mod retention;
mod security;
mod separate;
mod sizes;
mod verify;
mod zero_copy;

use std::time::{Duration, Instant};

use crate::support::client::{Received, fetch_request, produce_request};
use crate::support::{Broker, Client, Scratch, batch_of, system, wait_for};
use bytes::Bytes;
use thalweg_wire::client::decode;
use thalweg_wire::messages::{FetchRequest, ProduceRequest};

const CORES_2: &[&str] = &["--cores", "2", "--allow-buffered"];
/// The maximum duration of a shutdown.
const SHUTDOWN_SECONDS_MAX: f64 = 10.0;

fn number(number: usize) -> Bytes {
    Bytes::from(format!("record {number}"))
}

#[test]
fn sigterm_completes_pending_requests_exits_with_0_and_loses_nothing() {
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
    let Received::Frame(_) = writer.receive() else {
        panic!("the first produce is answered");
    };

    let (code, seconds) = broker.stop();

    assert_eq!(code, Some(0));
    assert!(seconds < SHUTDOWN_SECONDS_MAX, "{seconds} s");
    let Received::Frame(reply) = waiting.receive() else {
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

/// Creates topic `t` with 8 records, and returns a client that has fetched far more than the
/// buffers hold without reading the responses.
fn stalled_client(broker: &Broker) -> Client {
    let mut writer = broker.connect();
    writer.create_topic("t", 1);
    for at in 0..8_u8 {
        let batch = Some(batch_of(&[&vec![at; 900_000]]));
        assert_eq!(writer.produce("t", 0, batch).0, 0);
    }
    let mut stalled = broker.connect();
    for _ in 0..40 {
        stalled.send(&fetch_request("t", 0, 0), 11);
    }
    // The first response byte shows that the broker has received the requests.
    let mut first = [0];
    std::io::Read::read_exact(&mut stalled.stream, &mut first).expect("a reply begins");
    stalled
}

#[test]
fn a_second_signal_ends_a_broker_at_once_that_still_waits_for_a_client() {
    let scratch = Scratch::new("serve-stop-twice");
    let data_dir = scratch.path("data");
    let mut broker = Broker::start(&data_dir, CORES_2);
    let _stalled = stalled_client(&broker);
    system::terminate(broker.pid());
    wait_for("the first signal's effect", || {
        Client::try_connect(broker.address).err()
    });
    assert_eq!(broker.exit_status(), None, "it waits for the client");

    system::terminate(broker.pid());
    let status = wait_for("the end", || broker.exit_status());

    // A clean stop exits with 0, after up to ten seconds.
    assert_eq!(status.code(), Some(128 + libc::SIGTERM), "{status}");
    let broker = Broker::start(&data_dir, CORES_2);
    assert_eq!(broker.connect().read_all("t", 0).len(), 8);
}

#[test]
fn stalled_clients_do_not_block_shutdown() {
    let scratch = Scratch::new("serve-stop-deaf");
    let data_dir = scratch.path("data");
    let broker = Broker::start(&data_dir, CORES_2);
    let _stalled = stalled_client(&broker);
    let mut stops = broker.connect();
    stops.send_raw(b"\x00\x10\x00\x00\x00\x00\x00\x09");

    let (code, seconds) = broker.stop();

    assert_eq!(code, Some(0));
    assert!(seconds < SHUTDOWN_SECONDS_MAX, "{seconds} s");
    let broker = Broker::start(&data_dir, CORES_2);
    assert_eq!(broker.connect().read_all("t", 0).len(), 8);
}

/// Reads Produce responses until the connection closes, asserts success, and returns their count.
fn acknowledgements(client: &mut Client) -> usize {
    let mut count = 0;
    while let Received::Frame(frame) = client.receive() {
        let (_, reply) = decode::<ProduceRequest>(9, frame).expect("a produce's reply");
        assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
        count += 1;
    }
    count
}

/// Checks the data across restarts with different core counts. Each run creates a topic, so that
/// newly added shards also get partitions.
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
                let context = format!("{topic}-{partition} on {cores} cores");
                assert_eq!(found.len(), *written, "{context}");
                for (at, (_, value)) in found.iter().enumerate() {
                    assert_eq!(value, &number(at), "{context}");
                }
                for at in *written..*written + 5 {
                    let batch = batch_of(&[&number(at)]);
                    let response = client.produce(&topic, partition, Some(batch));
                    assert_eq!(response, (0, at as i64), "{context}");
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

#[cfg(feature = "glommio")]
#[test]
fn on_glommio_data_is_as_intact() {
    check_intact("serve-glommio", &["--driver", "glommio"]);
}

#[cfg(feature = "glommio")]
#[test]
fn on_glommio_an_idle_broker_uses_almost_no_cpu() {
    check_idle("glommio");
}

#[test]
fn what_was_acknowledged_unflushed_is_intact_after_a_kill_too() {
    let relaxed = ["--override", "log.flush.interval.messages=1000000"];
    check_intact("serve-relaxed", &relaxed);
    let threads = [&relaxed[..], &["--driver", "threads"]].concat();
    check_intact("serve-relaxed-threads", &threads);
}

#[test]
fn an_idle_broker_uses_almost_no_cpu_on_either_driver() {
    for driver in ["uring", "threads"] {
        check_idle(driver);
    }
}

fn check_idle(driver: &str) {
    /// The documented limit on idle CPU use, in percent of one core.
    const CPU_PERCENT_MAX: f64 = 1.0;
    const WINDOW: Duration = Duration::from_secs(5);
    let scratch = Scratch::new("serve-idle");
    let flags = [CORES_2, &["--driver", driver]].concat();
    let broker = Broker::start(&scratch.path("data"), &flags);
    let mut idle: Vec<Client> = (0..100).map(|_| broker.connect()).collect();
    for client in &mut idle {
        client.try_metadata().expect("an answer");
    }

    // Each shard prepares a second segment at its start, and removes it once it has been idle for
    // ten seconds. Neither is work of an idle broker.
    let segments = |shard: u16| {
        let files = std::fs::read_dir(scratch.path("data").join(format!("shard-{shard}")));
        let sizes = (files.expect("it is there").flatten()).filter_map(|it| it.metadata().ok());
        sizes.filter(|it| it.len() >= 1 << 20).count()
    };
    for count in [2, 1] {
        wait_for("the second segments come and go", || {
            (segments(0) == count && segments(1) == count).then_some(())
        });
    }
    let share = wait_for("a quiet broker", || {
        let share = cpu_percent(broker.pid(), WINDOW);
        (share < CPU_PERCENT_MAX).then_some(share)
    });
    // One quiet window could miss periodic work, so measure two more.
    let next: Vec<f64> = (0..2).map(|_| cpu_percent(broker.pid(), WINDOW)).collect();

    println!("{driver}, idle with 100 connections: {share:.2} %, then {next:.2?} % of a processor");
    assert!(
        next.iter().all(|share| *share < CPU_PERCENT_MAX),
        "{next:.2?} %"
    );
    for client in &mut idle {
        client.try_metadata().expect("an answer after the rest");
    }
}

fn cpu_percent(pid: u32, span: Duration) -> f64 {
    let (started, before) = (Instant::now(), system::cpu_seconds(pid));
    // This sleep is the measurement window.
    std::thread::sleep(span);
    let used = system::cpu_seconds(pid) - before;
    used * 100.0 / started.elapsed().as_secs_f64()
}
