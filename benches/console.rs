//! Measures what the console and the metrics cost the real broker.
//!
//! `cargo bench --bench console`. The broker has 140,000 partitions, which all take records, and
//! 10,000 groups with offsets in 14 partitions each. One variant has no console and no metrics. In
//! the other, five consoles poll what their pages poll, and `/metrics` is scraped each second. Each
//! measurement has a new broker, so that neither variant's background work slows the other. Topics
//! are relaxed, so that the disk does not hide a difference. The pollers share the broker's cores.

mod support;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use support::broker::Broker;
use support::{Size, pair, print_head, print_ratios};
use thalweg_base::ByteCount;
use thalweg_client::coordinator::{FIND_VERSION_MAX, KeyType};
use thalweg_client::{ConnectionConfig, Connector, text};
use thalweg_load::admin::Admin;
use thalweg_load::{Length, Plan};
use thalweg_wire::messages::OffsetCommitRequest;
use thalweg_wire::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};

const SEED: u64 = 1;
const PARTITIONS_PER_GROUP: u32 = 14;
const WAIT_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(50);
const CONNECTION: ConnectionConfig = ConnectionConfig {
    client_id: "bench",
    software: "thalweg-bench",
    connect_timeout: WAIT_MAX,
    timeout: WAIT_MAX,
};

/// What the pages overview, cluster, topics, groups and latency request each second.
const PAGES: [&[&str]; 5] = [
    &["overview", "history?of=cluster", "cluster"],
    &["nodes", "cluster"],
    &["topics?sort=in_bytes_per_second&order=desc"],
    &["groups?sort=lag_seconds&order=desc"],
    &["latency", "history?of=latency&name=Produce"],
];

/// The figures of one variant.
struct Measured {
    records_per_second: f64,
    p99_us: f64,
    /// The broker's CPU time per second while no client sends records.
    idle_cores: f64,
}

fn main() {
    let size = Size::from_args(1, 5);
    print_head(SEED);
    let (mut rates, mut p99s) = (Vec::new(), Vec::new());
    for round in 0..size.runs {
        let [off, on] = pair(round, |variant| measure(variant == 1, &size));
        for (name, it) in [("off", &off), ("on", &on)] {
            println!(
                "console {name}: {:.0} records/s; p99 {:.0} us at a fixed rate; {:.1} % of a core \
                 without records",
                it.records_per_second,
                it.p99_us,
                it.idle_cores * 100.0
            );
        }
        rates.push(on.records_per_second / off.records_per_second);
        p99s.push(on.p99_us / off.p99_us);
    }
    print_ratios("rate with the console", rates);
    print_ratios("p99 with the console", p99s);
}

fn measure(has_console: bool, size: &Size) -> Measured {
    let config = if has_console {
        "console = \"127.0.0.1:0\"\nmetrics = \"127.0.0.1:0\""
    } else {
        "console = \"off\""
    };
    let broker = Broker::start_as("console", "2", config);
    let plan = plan(&broker, size);
    let mut admin = Admin::connect(broker.address, &Connector::plaintext()).expect("a connection");
    admin.create_topics(&plan).expect("the topics");
    let groups = commit_offsets(&broker, &plan);
    if !has_console {
        return run_load(&broker, &plan, size);
    }

    let (console, metrics) = (
        address_of(&broker, "console"),
        address_of(&broker, "metrics"),
    );
    retry(|| {
        let list = get(&console, "/api/v1/groups?sort=lag_records&limit=1");
        let list: Value = serde_json::from_str(&list).expect("JSON");
        list["total"] == groups && list["rows"][0]["lag_records"] == "0"
    });
    let times = Mutex::new(Vec::new());
    let measured = thread::scope(|scope| {
        let pages = PAGES.map(|routes| routes.iter().map(|it| format!("/api/v1/{it}")).collect());
        let pollers = pages.map(|paths| (&console, paths)).into_iter();
        let pollers = pollers.chain([(&metrics, vec!["/metrics".to_owned()])]);
        // The pollers stop when these senders are dropped, even in a panic.
        let stoppers = pollers.map(|(address, paths): (_, Vec<String>)| {
            let ((stopper, stop), times) = (mpsc::channel::<()>(), &times);
            scope.spawn(move || poll(address, &paths, &stop, times));
            stopper
        });
        let _stoppers: Vec<_> = stoppers.collect();
        run_load(&broker, &plan, size)
    });
    print_times(times.into_inner().expect("no poller has panicked"));
    let scrape = get(&metrics, "/metrics");
    let mut lines = scrape.lines();
    let history = lines.find(|line| line.starts_with("thalweg_console_history_bytes"));
    println!("  {}", history.expect("the history's size"));
    measured
}

fn plan(broker: &Broker, size: &Size) -> Plan {
    let seconds = if size.is_full { 6.0 } else { 0.2 };
    let (topics, partitions) = if size.is_full { (100, 1_400) } else { (2, 28) };
    Plan {
        topics,
        partitions,
        configs: vec![("flush.messages".to_owned(), i64::MAX.to_string())],
        batch_bytes: ByteCount::kib(1),
        request_batches: partitions.min(100),
        warm_up: Duration::from_secs_f64(seconds / 6.0),
        length: Length::Time(Duration::from_secs_f64(seconds)),
        seed: SEED,
        keep_topic: true,
        ..Plan::new(broker.address, "console")
    }
}

fn run_load(broker: &Broker, plan: &Plan, size: &Size) -> Measured {
    let paced = Plan {
        rate: Some(if size.is_full { 100_000 } else { 1_000 }),
        linger: Duration::from_millis(1),
        ..plan.clone()
    };
    let latencies = broker.run(&paced).0.produced.latencies;
    let outcome = broker.run(plan).0;
    let idle = Duration::from_millis(if size.is_full { 10_000 } else { 100 });
    let before = broker.cpu_seconds();
    thread::sleep(idle);
    Measured {
        records_per_second: outcome.produced.records as f64 / outcome.elapsed.as_secs_f64(),
        p99_us: latencies.value_at_quantile(0.99) as f64 / 1e3,
        idle_cores: (broker.cpu_seconds() - before) / idle.as_secs_f64(),
    }
}

/// Commits offset 0 in every partition for one group, and returns the number of groups.
fn commit_offsets(broker: &Broker, plan: &Plan) -> u32 {
    let mut connection = Connector::plaintext()
        .open(broker.address, CONNECTION)
        .expect("a connection");
    let found = connection.find_coordinator(KeyType::Group, "group-0", FIND_VERSION_MAX);
    found.expect("a response, which creates the topic of offsets");
    let groups_per_topic = plan.partitions / PARTITIONS_PER_GROUP;
    let groups = plan.topics * groups_per_topic;
    for group in 0..groups {
        let first = (group % groups_per_topic * PARTITIONS_PER_GROUP) as i32;
        let partitions = (first..first + PARTITIONS_PER_GROUP as i32)
            .map(|index| OffsetCommitRequestPartition::default().with_partition_index(index));
        let topic = OffsetCommitRequestTopic::default()
            .with_name(text(&plan.topic_name(group / groups_per_topic)).into())
            .with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(text(&format!("group-{group}")).into())
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        retry(|| {
            let response = connection.call(&request, 8).expect("a response");
            (response.topics[0].partitions.iter()).all(|it| it.error_code == 0)
        });
    }
    groups
}

fn retry(mut is_done: impl FnMut() -> bool) {
    let started = Instant::now();
    while !is_done() {
        assert!(started.elapsed() < WAIT_MAX, "the setup does not succeed");
        thread::sleep(RETRY_AFTER);
    }
}

/// Returns the `HOST:PORT` in the line of the broker's summary that starts with `name`.
fn address_of(broker: &Broker, name: &str) -> String {
    let log = broker.log();
    let line = log.lines().find(|line| line.trim_start().starts_with(name));
    let address = line.and_then(|line| line.split('/').nth(2));
    address
        .unwrap_or_else(|| panic!("no {name}: {log}"))
        .to_owned()
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("a connection");
    stream.set_read_timeout(Some(WAIT_MAX)).expect("a timeout");
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("a request");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    assert!(response.starts_with("HTTP/1.1 200"), "{path}: {response}");
    response.split_off(response.find("\r\n\r\n").expect("a body"))
}

/// Requests `paths` once a second, and notes how long each took.
fn poll(
    address: &str,
    paths: &[String],
    stop: &mpsc::Receiver<()>,
    times: &Mutex<Vec<(String, Duration)>>,
) {
    loop {
        let round = Instant::now();
        for path in paths {
            let started = Instant::now();
            get(address, path);
            let route = path.split('?').next().unwrap_or(path).to_owned();
            let mut times = times.lock().expect("no poller has panicked");
            times.push((route, started.elapsed()));
        }
        let rest = Duration::from_secs(1).saturating_sub(round.elapsed());
        if stop.recv_timeout(rest) != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}

fn print_times(mut times: Vec<(String, Duration)>) {
    times.sort();
    for of_route in times.chunk_by(|a, b| a.0 == b.0) {
        let ((route, median), (_, most)) =
            (&of_route[of_route.len() / 2], &of_route[of_route.len() - 1]);
        println!("  {route}: median {median:.1?}, at most {most:.1?}");
    }
}
