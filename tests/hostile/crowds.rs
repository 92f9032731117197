//! Clients that send valid frames but strain resources: too many, too slow or too fast.

use std::io::Write;
use std::time::{Duration, Instant};

use bytes::Bytes;
use socket2::SockRef;
use thalweg_wire::client::{correlation_id, decode, encode};
use thalweg_wire::messages::{MetadataRequest, ProduceRequest};

use super::{CACHE_BYTES, Harness, MIB, frame, reply_on};
use crate::support::client::{Received, fetch_request, produce_request};
use crate::support::{Client, batch_of, system, wait_for};

/// The number of idle connections to open, if the descriptor limit allows.
const IDLE: usize = 10_000;

/// Waits until the honest client has `records` more records acknowledged.
fn check_service(harness: &Harness, records: u64) {
    let before = harness.honest.acknowledged();
    wait_for("service beside the hostile", || {
        (harness.honest.acknowledged() > before + records).then_some(())
    });
}

#[test]
fn thousands_of_idle_connections_cost_little_and_leave_nothing() {
    /// The memory limit per idle connection.
    const BYTES_EACH: u64 = 16 << 10;
    let allowed = system::raise_open_files() as usize;
    let count = IDLE.min(allowed.saturating_sub(500));
    if count < IDLE {
        println!("only {count} connections: {allowed} descriptors are allowed");
    }
    let harness = Harness::start("hostile-idle");
    let mut idle = Vec::with_capacity(count);
    for _ in 0..count {
        let mut client = harness.connect();
        client.try_metadata().expect("an answer");
        idle.push(client);
    }

    let each = harness.growth() / count as u64;

    println!("{count} idle connections, {each} bytes each");
    assert!(each < BYTES_EACH, "{each} bytes each");
    check_service(&harness, 100);
    for client in idle.iter_mut().step_by(97) {
        client.try_metadata().expect("it is still served");
    }
    drop(idle);
    harness.finish(count as u64 * BYTES_EACH + 32 * MIB);
}

#[test]
fn connections_that_use_up_all_descriptors_leave_the_journals_enough() {
    const ALLOWED: u64 = 400;
    /// A connection count above the descriptor limit.
    const CROWD: usize = 600;
    /// Enough batches to fill a segment, so that the broker must open new files.
    const WRITTEN: usize = 160;
    system::raise_open_files();
    let harness = Harness::start_limited("hostile-descriptors", ALLOWED);
    let mut writer = harness.connect();
    writer.create_topic("t", 1);

    let mut crowd: Vec<Client> = (0..CROWD)
        .filter_map(|_| Client::try_connect(harness.broker.address).ok())
        .collect();
    let expected = "no more connections can be accepted for now";
    wait_for("a line of the log", || {
        harness.broker.log().contains(expected).then_some(())
    });

    let used = system::open_descriptors(harness.broker.pid());
    println!("{used} of {ALLOWED} descriptors are in use");
    let batch = Some(batch_of(&[&vec![1; 900_000]]));
    for _ in 0..WRITTEN {
        assert_eq!(writer.produce("t", 0, batch.clone()).0, 0);
    }
    check_service(&harness, 100);
    assert_eq!(
        harness.broker.log().matches(expected).count(),
        2,
        "told by each core once in 10 s"
    );
    let served = crowd
        .iter_mut()
        .filter_map(|client| client.try_metadata().ok());
    let served = served.count();
    assert!(
        served > 100 && served < CROWD,
        "{served} of {CROWD} are served"
    );
    drop(crowd);
    wait_for("a new connection", || {
        let mut client = Client::try_connect(harness.broker.address).ok()?;
        client.try_metadata().ok()
    });
    drop(writer);
    harness.finish(192 * MIB);
}

#[test]
fn a_silent_connection_is_closed_after_the_idle_timeout() {
    let idle = ["--override", "connections.max.idle.ms=5000"];
    let harness = Harness::start_with("hostile-silent", &idle);
    let started = Instant::now();
    let mut silent: Vec<Client> = (0..200).map(|_| harness.connect()).collect();
    // A partial first request does not restart the timeout.
    silent
        .iter_mut()
        .step_by(2)
        .for_each(|client| client.send_raw(b"\x00\x00\x00\x20\x00"));

    for client in &mut silent {
        assert_eq!(client.receive(), Received::Closed);
    }

    let took = started.elapsed();
    assert!(took > Duration::from_secs(4), "closed too soon: {took:?}");
    drop(silent);
    harness.finish(32 * MIB);
}

#[test]
fn a_disconnect_during_a_waiting_fetch_leaks_nothing() {
    let harness = Harness::start("hostile-leaving");
    harness.connect().create_topic("t", 1);
    for _ in 0..200 {
        // The fetch would wait for 24 days.
        harness.connect().send_waiting_fetch("t", i32::MAX);
    }
    harness.finish(32 * MIB);
}

#[test]
fn clients_that_never_read_get_backpressure_and_pin_little_memory() {
    let harness = Harness::start("hostile-deaf");
    let mut client = harness.connect();
    client.create_topic("t", 1);
    for _ in 0..8 {
        let batch = Some(batch_of(&[&vec![1; 900_000]]));
        assert_eq!(client.produce("t", 0, batch).0, 0);
    }
    let before = harness.growth();
    let mut stalled: Vec<Client> = (0..8).map(|_| harness.connect()).collect();

    // Each client sends thousands of large fetches and reads no response.
    let request = fetch_request("t", 0, 0).with_max_bytes(64 << 20);
    let bytes = encode(&request, 11, 1, "deaf").expect("it encodes");
    let mut held_back = 0;
    for client in &mut stalled {
        let wait = Some(Duration::from_millis(100));
        client.stream.set_write_timeout(wait).expect("it is open");
        let blocked = (0..100_000).any(|_| client.stream.write_all(&bytes).is_err());
        held_back += usize::from(blocked);
    }

    assert_eq!(held_back, stalled.len(), "no backpressure");
    check_service(&harness, 100);
    let rise = harness.growth().saturating_sub(before);
    println!("8 clients that do not read: {} KiB", rise >> 10);
    // 8 MiB of unsent replies each and one reply beyond, and the cache that they came from.
    assert!(rise < 8 * 12 * MIB + 64 * MIB, "{rise} bytes");
    drop(stalled);
    drop(client);
    harness.finish(192 * MIB);
}

#[test]
fn a_thousand_pipelined_requests_are_answered_in_their_order() {
    const COUNT: i32 = 1_000;
    let harness = Harness::start("hostile-pipeline");
    let mut client = harness.connect();
    client.create_topic("t", 2);
    let mut sender = client.stream.try_clone().expect("a second handle");
    let all: Vec<u8> = (0..COUNT).flat_map(numbered_request).collect();

    let writer = std::thread::spawn(move || sender.write_all(&all));

    for number in 0..COUNT {
        let reply = reply_on(&mut client, "a pipelined request");
        assert_eq!(correlation_id(&reply), Some(number));
        match number % 4 {
            0 => {}
            1 => drop(decode::<MetadataRequest>(1, reply).expect("it decodes")),
            _ => {
                let (_, reply) = decode::<ProduceRequest>(9, reply).expect("it decodes");
                assert_eq!(reply.responses[0].partition_responses[0].error_code, 0);
            }
        }
    }
    writer
        .join()
        .expect("it only writes")
        .expect("all was taken");
    let count = client.read_all("t", 0).len() + client.read_all("t", 1).len();
    assert_eq!(count as i32, COUNT / 2);
    drop(client);
    harness.finish(32 * MIB);
}

fn numbered_request(number: i32) -> Vec<u8> {
    let mut bytes = match number % 4 {
        0 => frame(18, 0, &[]),
        1 => frame(3, 1, &[0, 0, 0, 0]),
        _ => {
            let batch = Some(batch_of(&[format!("record {number}").as_bytes()]));
            let request = produce_request("t", number % 2, batch);
            encode(&request, 9, number, "eager")
                .expect("it encodes")
                .to_vec()
        }
    };
    bytes[8..12].copy_from_slice(&number.to_be_bytes());
    bytes
}

#[test]
fn a_disconnect_in_the_middle_of_a_frame_leaks_nothing() {
    let harness = Harness::start("hostile-leave");
    harness.connect().create_topic("t", 1);
    let batch = Some(batch_of(&[&vec![7; 200_000]]));
    let whole = encode(&produce_request("t", 0, batch), 9, 1, "gone").expect("it encodes");

    for (number, cut) in (1..whole.len()).step_by(whole.len() / 300).enumerate() {
        let mut client = harness.connect();
        client.send_raw(&whole[..cut]);
        if number % 2 == 0 {
            // Close with RST instead of FIN.
            let linger = SockRef::from(&client.stream).set_linger(Some(Duration::ZERO));
            linger.expect("it is open");
        }
    }

    let mut client = harness.connect();
    assert_eq!(
        client.list_offset("t", 0, -1),
        (0, 0),
        "half a batch was stored"
    );
    drop(client);
    harness.finish(32 * MIB);
}

#[test]
fn a_disconnect_with_pending_responses_leaks_nothing() {
    let harness = Harness::start("hostile-pending");
    harness.connect().create_topic("t", 1);
    for _ in 0..100 {
        let mut client = harness.connect();
        for number in 0..10_u8 {
            let batch = Some(batch_of(&[&[number; 1_000]]));
            client.send(&produce_request("t", 0, batch), 9);
        }
        // A half-closed connection still gets this response, and is closed after it.
        let wait = fetch_request("t", 0, 0)
            .with_max_wait_ms(10_000)
            .with_min_bytes(i32::MAX);
        client.send(&wait, 11);
    }

    harness.connect().try_metadata().expect("an answer");

    harness.finish(32 * MIB);
}

/// Returns the first bytes of a 90 MiB Produce request.
fn large_head() -> Vec<u8> {
    let mut head = (90_i32 << 20).to_be_bytes().to_vec();
    head.extend(b"\x00\x00\x00\x09\x00\x00\x00\x01\x00\x01c\x00\x00\xff\xff");
    head
}

#[test]
fn memory_follows_what_was_received_not_what_was_claimed() {
    const CLIENTS: usize = 300;
    let harness = Harness::start("hostile-claims");
    let before = harness.growth();
    let mut head = large_head();
    head.resize(1_000, 0);
    let mut claims: Vec<Client> = (0..CLIENTS).map(|_| harness.connect()).collect();
    claims.iter_mut().for_each(|client| client.send_raw(&head));
    harness
        .connect()
        .try_metadata()
        .expect("an answer beside them");

    let rise = harness.growth().saturating_sub(before);

    // Each client declares 90 MiB, but gets a buffer of only 4 KiB or 64 KiB.
    println!("{CLIENTS} claims of 90 MiB: {} KiB", rise >> 10);
    assert!(
        rise < CLIENTS as u64 * (64 << 10) + CACHE_BYTES,
        "{rise} bytes"
    );
    check_service(&harness, 50);
    drop(claims);
    harness.finish(32 * MIB);
}

#[test]
fn unfinished_large_requests_do_not_block_other_clients() {
    // Each client sends 20 of 90 MiB and stops, which in total exceeds the request memory limit.
    // Above the limit, a shard keeps reading only its oldest frame.
    const CLIENTS: usize = 40;
    let harness = Harness::start("hostile-large");
    let piece = Bytes::from(vec![0; 1 << 20]);
    let mut greedy: Vec<Client> = (0..CLIENTS).map(|_| harness.connect()).collect();
    for client in &mut greedy {
        let wait = Some(Duration::from_millis(200));
        client.try_metadata().expect("an answer");
        client.stream.set_write_timeout(wait).expect("it is open");
        client.send_raw(&large_head());
    }
    let mut held_back = 0;
    for client in &mut greedy {
        held_back += usize::from((0..20).any(|_| client.stream.write_all(&piece).is_err()));
    }

    let growth = harness.growth();
    println!(
        "{held_back} of {CLIENTS} were held back, memory: {} MiB",
        growth / MIB
    );
    check_service(&harness, 20);
    // 256 MiB per shard, plus each connection's last receive and the copies made as buffers grow.
    assert!(growth < 1_200 * MIB, "{growth} bytes");
    drop(greedy);
    harness.finish(1_200 * MIB);
}
