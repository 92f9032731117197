//! Tests that TCP keepalive is enabled, so that dead clients are detected.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};

use super::CORES_2;
use crate::support::{Broker, Scratch, wait_for};

/// The timer code in `/proc/net/tcp` for timers other than retransmission, such as keepalive.
const KEEP_ALIVE_TIMER: &str = "02";

/// Formats an address as in `/proc/net/tcp`: hexadecimal, with the host in native byte order.
fn proc_format(address: SocketAddr) -> String {
    let SocketAddr::V4(address) = address else {
        panic!("an address of the other family: {address}");
    };
    let host = u32::from_ne_bytes(Ipv4Addr::octets(address.ip()));
    format!("{host:08X}:{:04X}", address.port())
}

#[test]
fn client_connections_have_tcp_keepalive() {
    let scratch = Scratch::new("serve-keep-alive");
    let broker = Broker::start(&scratch.path("data"), CORES_2);
    let mut client = broker.connect();
    client.try_metadata().expect("an answer");
    let local = client.stream.local_addr().expect("it is connected");
    let (ours, theirs) = (proc_format(broker.address), proc_format(local));

    wait_for("a timer of the broker's end", || {
        let table = fs::read_to_string("/proc/net/tcp").expect("it is there");
        let rows = table
            .lines()
            .map(|row| row.split_whitespace().collect::<Vec<_>>());
        let mut matching = rows.filter(|row| row.get(1..3) == Some(&[&ours[..], &theirs[..]][..]));
        let timer = matching.next().expect("the broker's end")[5];
        timer.starts_with(KEEP_ALIVE_TIMER).then_some(())
    });
}
