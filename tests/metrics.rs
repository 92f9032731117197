//! Metrics and health of a real broker, over HTTP.

use std::io::Write;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;

use crate::support::client::fetch_request;
use crate::support::http::get;
use crate::support::metric_names::{OF_EVERY_NODE, assert_documented};
use crate::support::{
    Broker, Client, Scratch, batch_of, run_failing, serve, skip, system, wait_for,
};
use thalweg_runtime::probe::free_ports;

/// Starts a two-shard broker, with buffered I/O if necessary. Also returns its metrics address.
fn start(scratch: &Scratch) -> (Broker, SocketAddr) {
    let at = free_ports(1).expect("one is free")[0];
    let flags = [
        "--cores",
        "2",
        "--allow-buffered",
        "--metrics",
        &at.to_string(),
    ];
    let broker = Broker::start(&scratch.path("data"), &flags);
    (broker, at)
}

/// Sums the samples of metric `name` that have `label`, over all shards.
fn sum(text: &str, name: &str, label: &str) -> f64 {
    let is_match = |line: &&str| {
        let rest = line.strip_prefix(name);
        rest.is_some_and(|rest| rest.starts_with('{') && rest.contains(label))
    };
    let values = text.lines().filter(is_match);
    let values = values.map(|line| line.rsplit(' ').next().unwrap_or(""));
    values
        .map(|text| text.parse::<f64>().expect("a number"))
        .sum()
}

#[test]
fn metrics_count_the_requests_that_were_sent() {
    let scratch = Scratch::new("metrics");
    let (broker, at) = start(&scratch);
    let mut client = Client::try_connect(broker.address).expect("it listens");
    client.create_topic("t", 2);
    let value = [7; 1_000];

    for partition in [0, 1, 0, 1, 0] {
        client.produce("t", partition, Some(batch_of(&[&value])));
    }
    assert_eq!(client.read_all("t", 0).len(), 3);

    let text = wait_for("the counts", || {
        let (status, text) = get(at, "/metrics").expect("it answers");
        assert_eq!(status, 200);
        // Shards publish their metrics independently, at different times.
        let produced = sum(&text, "thalweg_request_seconds_count", "api=\"Produce\"");
        let read = sum(&text, "thalweg_cache_hits_total", "");
        let staged = sum(&text, "thalweg_journal_staged_bytes_total", "");
        (produced >= 5.0 && read >= 1.0 && staged > 5_000.0).then_some(text)
    });
    check_counts(&text);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn topics_and_the_disk_have_series_of_their_own() {
    let scratch = Scratch::new("metrics-topics");
    let (broker, at) = start(&scratch);
    let mut client = Client::try_connect(broker.address).expect("it listens");
    let scrape = || get(at, "/metrics").expect("it answers").1;
    client.create_topic("t", 2);
    // A shard starts counting when it first publishes its metrics.
    wait_for("both shards", || {
        let is_published = |shard| format!("thalweg_partitions{{shard=\"{shard}\"}}");
        [0, 1]
            .iter()
            .all(|it| scrape().contains(&is_published(it)))
            .then_some(())
    });
    let batch = batch_of(&[b"one", b"two"]);

    for partition in [0, 1, 0] {
        client.produce("t", partition, Some(batch.clone()));
    }
    assert_eq!(client.read_all("t", 0).len(), 4);

    let bytes = batch.len() as f64;
    let expected = [6.0, 3.0 * bytes, 4.0, 2.0 * bytes, 3.0 * bytes];
    let names = [
        "in_records_total",
        "in_bytes_total",
        "out_records_total",
        "out_bytes_total",
        "stored_bytes",
    ];
    let text = wait_for("the topic's series", || {
        let text = scrape();
        let value = |name| sum(&text, &format!("thalweg_topic_{name}"), "{topic=\"t\"}");
        (names.map(value) == expected).then_some(text)
    });
    let free = sum(&text, "thalweg_disk_free_bytes", "data\"");
    assert!(
        0.0 < free && free < sum(&text, "thalweg_disk_size_bytes", "data\""),
        "{text}"
    );
}

/// Returns the bytes that a process has read from block devices.
fn device_bytes_read(pid: u32) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    let count = text.lines().find_map(|it| it.strip_prefix("read_bytes: "));
    count.map_or(0.0, |it| it.parse().expect("a number"))
}

#[test]
fn a_cold_replay_is_charged_to_fetches_with_the_bytes_that_the_kernel_counts() {
    let scratch = Scratch::new("metrics-reads");
    let (broker, _) = start(&scratch);
    let mut client = broker.connect();
    client.create_topic("t", 4);
    for partition in (0..4).cycle().take(400) {
        client.produce("t", partition, Some(batch_of(&[&[7; 200_000]])));
    }
    assert_eq!(broker.stop().0, Some(0));
    let (broker, at) = start(&scratch);
    let scrape = || get(at, "/metrics").expect("it answers").1;
    let before = device_bytes_read(broker.pid());

    assert_eq!(broker.connect().read_all("t", 0).len(), 100);

    if device_bytes_read(broker.pid()) - before < 20e6 {
        return skip::skipped("disk reads", "the scratch directory has no direct I/O");
    }
    let of_fetches = |text: &str, name| sum(text, name, "reader=\"fetch\"");
    let text = wait_for("the kernel's count", || {
        let text = scrape();
        let counted = of_fetches(&text, "thalweg_journal_read_bytes_total");
        let ratio = counted / (device_bytes_read(broker.pid()) - before);
        (0.95..1.05).contains(&ratio).then_some(text)
    });
    assert!(of_fetches(&text, "thalweg_journal_reads_total") > 0.0);
    assert!(of_fetches(&text, "thalweg_journal_read_device_seconds_total") > 0.0);
}

#[test]
fn a_delayed_flush_shows_in_the_stage_disk_and_among_the_slowest_requests() {
    let scratch = Scratch::new("metrics-stages");
    let (data, at) = (scratch.path("data"), free_ports(1).expect("one is free")[0]);
    let flags = [
        "--cores",
        "1",
        "--allow-buffered",
        "--metrics",
        &at.to_string(),
    ];
    let mut command = serve(&data, &flags);
    // Without the feature, a flush takes only the time that the device needs.
    let mut delay = 1e-9;
    if cfg!(feature = "faults") {
        command.env("THALWEG_FAULTS", "flush-delay-ms=50");
        delay = 0.05;
    }
    let broker = Broker::start_command(&data, command);
    let page = |path| get(at, path).expect("it answers").1;
    let mut client = broker.connect();
    client.create_topic("t", 1);
    wait_for("the first metrics", || {
        (sum(&page("/metrics"), "thalweg_partitions", "") > 0.0).then_some(())
    });

    assert_eq!(client.produce("t", 0, Some(batch_of(&[b"x"]))), (0, 0));

    let disk = "api=\"Produce\",stage=\"disk\"";
    let text = wait_for("the request's stages", || {
        let text = page("/metrics");
        (sum(&text, "thalweg_request_stage_seconds_count", disk) == 1.0).then_some(text)
    });
    let seconds = |labels| sum(&text, "thalweg_request_stage_seconds_sum", labels);
    assert!(seconds(disk) >= delay, "{text}");
    let slowest: serde_json::Value = serde_json::from_str(&page("/slowest")).expect("JSON");
    let request = &slowest["requests"][0];
    assert_eq!(request["topic"], "t", "{slowest}");
    for (listed, labels) in [
        (&request["stage_seconds"]["disk"], disk),
        (&request["total_seconds"], "api=\"Produce\""),
    ] {
        let listed = listed.as_f64().expect("a number");
        assert!((listed - seconds(labels)).abs() < 1e-9, "{slowest}{text}");
    }
}

/// Checks the metrics after five sequential Produce requests of 1,000 bytes each.
fn check_counts(text: &str) {
    let produced = sum(text, "thalweg_requests_total", "api=\"Produce\"");
    let created = sum(text, "thalweg_requests_total", "api=\"CreateTopics\"");
    assert_eq!((produced, created), (5.0, 1.0));
    let timed = sum(text, "thalweg_request_seconds_bucket", "le=\"+Inf\"");
    assert_eq!(timed, sum(text, "thalweg_request_seconds_count", "api="));
    for (name, min) in [
        ("received_bytes_total", 5_000.0),
        ("sent_bytes_total", 3_000.0),
        // Every acknowledgement had a durable write of its own.
        ("journal_flushes_total", 5.0),
        ("journal_staged_bytes_total", 5_000.0),
        ("cache_hits_total", 1.0),
        ("longest_stall_seconds", 1e-9),
        ("partitions", 2.0),
        ("connections", 1.0),
    ] {
        let found = sum(text, &format!("thalweg_{name}"), "");
        assert!(found >= min, "{name}: {found}\n{text}");
    }
    let local = sum(text, "thalweg_routed_own_total", "");
    let mesh = sum(text, "thalweg_routed_mesh_total", "");
    // Five Produce requests and at least one Fetch.
    assert!(local + mesh >= 6.0, "{local} {mesh}");
    for line in text.lines().filter(|line| line.starts_with("# TYPE")) {
        let name = line.split(' ').nth(2).expect("a name");
        assert!(text.contains(&format!("# HELP {name} ")), "{name}: no help");
    }
}

#[test]
fn readmes_table_of_metrics_equals_what_is_served() {
    let scratch = Scratch::new("metrics-readme");
    let (_broker, at) = start(&scratch);
    // Per-API counters appear with the first request, and the page may be 0.1 s stale.
    let page = wait_for("the first request's count", || {
        let (_, page) = get(at, "/metrics").expect("it answers");
        (sum(&page, "thalweg_requests_total", "api=") > 0.0).then_some(page)
    });

    assert_documented(&page, &OF_EVERY_NODE);
}

#[test]
fn a_broker_is_ready_when_it_serves_and_not_while_it_stops() {
    let scratch = Scratch::new("metrics-ready");
    let (broker, at) = start(&scratch);
    assert_eq!(get(at, "/livez").expect("it answers").0, 200);
    // One shard may answer clients a moment before the other does.
    let ready = wait_for("a broker that serves", || {
        get(at, "/readyz").ok().filter(|(status, _)| *status == 200)
    });
    assert_eq!(ready.1, "ready\n");

    // A response that does not fit into the socket delays the shutdown.
    let mut stalled = Client::try_connect(broker.address).expect("it listens");
    stalled.create_topic("t", 1);
    for _ in 0..24 {
        assert_eq!(
            stalled.produce("t", 0, Some(batch_of(&[&[7; 900_000]]))).0,
            0
        );
    }
    let mut fetch = fetch_request("t", 0, 0).with_max_bytes(i32::MAX);
    fetch.topics[0].partitions[0].partition_max_bytes = i32::MAX;
    stalled.send(&fetch, 11);
    stalled.await_first_byte();
    system::terminate(broker.pid());

    let (status, why) = wait_for("a broker that stops", || {
        get(at, "/readyz").ok().filter(|(status, _)| *status != 200)
    });
    assert_eq!(status, 503);
    assert!(why.contains("stopping"), "{why}");
}

#[test]
fn garbage_on_the_metrics_port_does_not_affect_other_clients() {
    let scratch = Scratch::new("metrics-garbage");
    let (broker, at) = start(&scratch);
    let pieces: [&[u8]; 5] = [
        b"\x00\x00\x00\x12\x00\x12\x00\x00",
        b"\x16\x03\x01\x02\x00\x01",
        b"GET /metrics HTTP/9.9\r\n\r\n",
        b"POST /metrics HTTP/1.1\r\nContent-Length: 99999999999999\r\n\r\n",
        &[0xFF; 100_000],
    ];

    for piece in pieces {
        let mut stream = TcpStream::connect(at).expect("it listens");
        // The server may close the connection before it has read everything.
        let _ = stream.write_all(piece);
    }
    let held: Vec<_> = (0..200).map(|_| TcpStream::connect(at)).collect();

    assert_eq!(get(at, "/no/such/page").expect("it answers").0, 404);
    assert_eq!(get(at, "/metrics").expect("it answers").0, 200);
    let mut client = Client::try_connect(broker.address).expect("it listens");
    client.create_topic("t", 1);
    assert_eq!(client.produce("t", 0, Some(batch_of(&[b"x"]))), (0, 0));
    drop(held);
    assert_eq!(broker.stop().0, Some(0));
}

#[test]
fn a_public_metrics_address_or_a_port_in_use_is_rejected_with_advice() {
    let scratch = Scratch::new("metrics-refused");
    let data_dir: &Path = &scratch.path("data");
    let held = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = held.local_addr().expect("its address").to_string();

    let (code, printed) = run_failing(serve(data_dir, &["--metrics", "0.0.0.0:0"]));
    assert_eq!(code, Some(78), "{printed}");
    assert!(printed.contains("--metrics-allow-remote"), "{printed}");

    let (code, printed) = run_failing(serve(data_dir, &["--metrics", &taken]));
    assert_eq!(code, Some(69), "{printed}");
    assert!(
        printed.contains("choose another port with --metrics"),
        "{printed}"
    );
    assert!(!data_dir.exists(), "nothing is left behind");
    drop(held);
}

#[test]
fn doctor_reads_the_flush_rate_from_the_metrics() {
    let scratch = Scratch::new("metrics-doctor");
    let (broker, at) = start(&scratch);
    let doctor = || {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_thalweg"));
        command.args([
            "doctor",
            "--listen",
            "localhost:0",
            "--metrics",
            &at.to_string(),
        ]);
        let output = command.arg("--data-dir").arg(scratch.path("data")).output();
        String::from_utf8(output.expect("it runs").stdout).expect("text")
    };

    wait_for("the finding", || {
        doctor().contains("not paced; write stalls").then_some(())
    });
    assert_eq!(broker.stop().0, Some(0));

    assert!(doctor().contains(&format!("unknown, from {at}")));
}
