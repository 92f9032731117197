//! Whole brokers with `zero.copy.send=on`: fetches, replication, and a stop beside a stalled peer.

use std::net::SocketAddr;

use bytes::Bytes;
use thalweg_runtime::probe::free_ports;
use thalweg_runtime::real::Driver;

use super::cluster::Nodes;
use crate::support::client::{Received, fetch_request};
use crate::support::http::get;
use crate::support::{Broker, Scratch, batch_of, skip, wait_for};

const FORCED: [&str; 2] = ["--override", "zero.copy.send=on"];
/// The metric for zero-copy sends that the kernel copied, which on loopback is all of them.
const FALLBACK: &str = "thalweg_send_fallback_bytes_total";

/// Waits until a metric, summed over all shards of `nodes`, is at least `min`.
fn await_metric(nodes: &[SocketAddr], name: &str, min: u64) {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("Linux");
    let version = release
        .split(['.', '-'])
        .map_while(|it| it.parse::<u32>().ok());
    // Closing a ring interrupts a later system call of the thread that made it.
    let driver = std::thread::spawn(Driver::best).join().expect("no panic");
    if driver != Driver::Uring || version.lt([6, 2]) {
        return skip::skipped(name, "zero-copy sends need io_uring and Linux 6.2");
    }
    wait_for(name, || {
        let mut sum = 0;
        for node in nodes {
            let (_, page) = get(*node, "/metrics").ok()?;
            for line in page.lines().filter(|line| line.starts_with(name)) {
                sum += line.rsplit(' ').next()?.parse::<u64>().expect("a number");
            }
        }
        (sum >= min).then_some(())
    });
}

#[test]
fn a_broker_stops_while_the_kernel_holds_a_fetch_response_which_then_arrives_whole() {
    let scratch = Scratch::new("zero-copy");
    let metrics = free_ports(1).expect("one is free");
    let address = metrics[0].to_string();
    let flags = ["--cores", "2", "--allow-buffered", "--metrics", &address];
    let broker = Broker::start(&scratch.path("data"), &[&flags[..], &FORCED].concat());
    let value: Bytes = (0..400_000).map(|at| (at % 251) as u8).collect();
    let mut client = broker.connect();
    assert!(client.create_topic("t", 1));
    assert_eq!(client.produce("t", 0, Some(batch_of(&[&value]))), (0, 0));
    let mut stalled = broker.connect();
    let socket = socket2::SockRef::from(&stalled.stream);
    socket.set_recv_buffer_size(64 << 10).expect("set");
    stalled.send(&fetch_request("t", 0, 0), 11);
    stalled.stream.peek(&mut [0]).expect("the response begins");
    await_metric(&metrics, "thalweg_send_held_bytes", 100_000);
    assert!(client.read_all("t", 0) == [(0, value.clone())]);
    await_metric(&metrics, FALLBACK, 100_000);

    assert_eq!(broker.stop().0, Some(0));

    let Received::Frame(response) = stalled.receive() else {
        panic!("the response was cut off")
    };
    // The record ends with its count of headers.
    assert!(response[..response.len() - 1].ends_with(&value));
}

#[test]
fn records_that_were_replicated_by_zero_copy_sends_survive_their_leader() {
    let mut nodes = Nodes::down("zero-copy-cluster");
    (0..3).for_each(|node| nodes.start_with_peers(node, &FORCED));
    wait_for("the cluster", || {
        nodes.run("topic create orders --partitions 3", "")
    });
    nodes.await_healthy();
    let line = |number: u32| number.to_string().repeat(50_000) + "\n";
    let lines: String = (10..40).map(line).collect();

    nodes
        .try_run("produce orders", &lines)
        .expect("acknowledged");

    let metrics = nodes.ports[2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
    await_metric(&metrics, FALLBACK, 1_000_000);
    nodes.kill(0);
    let read = wait_for("new leaders", || {
        nodes.run("consume orders --from-beginning --until-end", "")
    });
    let mut read: Vec<&str> = read.lines().collect();
    read.sort_unstable();
    assert!(read.into_iter().eq(lines.lines()));
}
