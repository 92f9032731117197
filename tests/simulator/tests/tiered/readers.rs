//! Share groups, lag, racks, mirror appends and damage, where the records are in the store.

use super::world::{EARLIEST, EARLIEST_LOCAL, FIRST, LATEST, TIERED, TIME, TOPIC, World, padded};
use simulator::broker::configs::{SET, edit_of};
use simulator::broker::observer::Observer;
use simulator::broker::share_lag::{offsets_request, starts_and_lags};
use simulator::broker::shares::{self, Reader, fetched_partition, heartbeat_of};
use simulator::broker::{fetch_of, produce_of, text, values_in};
use simulator::clients::copied::{MIRRORING, append_of, marker, outcome, plain, transactional};
use simulator::clients::requests::offset_commit;
use thalweg_base::{ShardId, Span};
use thalweg_runtime::sim::DiskFaults;
use thalweg_wire::ErrorCode;
use thalweg_wire::batch::BatchBuilder;
use thalweg_wire::mirror::MirrorAppend;
use thalweg_wire::shares::ShareFetchRequest;

const GROUP: i8 = 32;

fn set(world: &mut World, (kind, resource): (i8, &str), key: &str, value: &str) {
    let request = edit_of(kind, resource, &[(key, SET, Some(value))]);
    let response = world.cluster.call(0, &request, 1);
    assert_eq!(response.responses[0].error_code, 0, "{response:?}");
}

fn join_share_group(world: &mut World) -> Reader {
    let (mut reader, mut heartbeat) = (None, heartbeat_of("a"));
    world.until("the member is assigned", |world| {
        let response =
            (world.cluster).call_coordinator((0, "g"), &heartbeat, 1, |it| it.error_code);
        heartbeat.member_epoch = response.member_epoch;
        reader = Reader::joined("a", &response);
        reader.is_some()
    });
    reader.unwrap()
}

#[test]
fn a_share_group_reads_remote_records_and_copies_them_to_its_dead_letters() {
    let mut world = World::with_remote_records(20, 1, 150);
    assert_eq!(world.delete_records(FIRST, 7), 7);
    let expected = world
        .read(FIRST, 7)
        .into_iter()
        .map(|it| it.value.unwrap().to_vec());
    let expected = Vec::from_iter(expected);
    world.create(
        "dlq.g",
        1,
        &[("errors.deadletterqueue.group.enable", "true")],
    );
    for (key, value) in [
        ("share.auto.offset.reset", "earliest"),
        ("errors.deadletterqueue.topic.name", "dlq.g"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ] {
        set(&mut world, (GROUP, "g"), key, value);
    }
    world.restart();
    let mut reader = join_share_group(&mut world);
    let end = (0, world.cluster.net.world(0).connect().unwrap());
    let mut fetch = |world: &mut World, acks: shares::Acks<'_>| {
        let sent = world.cluster.send_on(end, &reader.fetch(100, acks), 2);
        let mut response = None;
        world.until("a response", |world| {
            use simulator::cluster::Reply::Received;
            if let Received(it) = world.cluster.reply::<ShareFetchRequest>(sent) {
                response = Some(it);
            }
            response.is_some()
        });
        Vec::from_iter(shares::values_of(fetched_partition(response.unwrap())))
    };

    let mut values = Vec::new();
    world.until("all records are acquired", |world| {
        values.extend(fetch(world, &[]).into_iter().map(|it| it.0));
        values.len() >= expected.len()
    });
    assert!(values == expected, "the share group has read other records");
    let offsets = world.cluster.call(0, &offsets_request(), 1);
    assert_eq!(starts_and_lags(offsets), [(7, 143)]);
    fetch(&mut world, &[(7, 7, shares::REJECT)]);

    world.until("the letter is written", |it| {
        it.offset(("dlq.g", 0), LATEST) == 1
    });
    let letter = world.fetch(("dlq.g", 0), 0);
    assert_eq!(values_in(letter.records.as_ref()), expected[..1]);
}

#[test]
fn lag_counts_remote_records_from_the_log_start() {
    let mut world = World::with_remote_records(21, 1, 100);
    world.delete_records(FIRST, 20);
    let oldest = world.search(FIRST, 0).1;
    let commit = offset_commit("g", TOPIC, 5);
    (world.cluster).call_coordinator((0, "g"), &commit, 8, |it| {
        it.topics[0].partitions[0].error_code
    });
    world.restart();
    let mut observer = Observer::default();

    world.until("the lag has the age of the first record", |world| {
        observer.read(world.cluster.net.world(0));
        let mut lags = observer.reports_of("g").flat_map(|it| &it.lags);
        lags.any(|it| it.oldest.map(|it| it.0) == Some(oldest))
    });

    let mut lags = observer.reports_of("g").flat_map(|it| &it.lags);
    assert!(lags.all(|it| it.records == 80));
    assert!(world.data_objects(FIRST)[0].1.time_max > oldest);
}

#[test]
fn only_local_offsets_are_redirected_to_a_follower() {
    let mut world = World::down(22, &[1; 3]);
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    (0..3).for_each(|node| (world.cluster).boot_in_rack(node, &format!("r{node}"), selector));
    world.settle();
    world.create(TOPIC, 1, &TIERED);
    world.write(FIRST, 20);
    world.until_moved(FIRST);
    world.alter(TOPIC, &[("local.retention.ms", "600000")]);
    world.write(FIRST, 5);
    world.cluster.advance(Span::seconds(1));
    let leader = world.leader(FIRST).unwrap();
    let follower = (leader + 1) % 3;
    let mut fetch = |node, offset| {
        let request = fetch_of(&[(TOPIC, 0, offset)], 500, 1);
        let request = request.with_rack_id(text(&format!("r{follower}")));
        let mut response = world.cluster.call(node, &request, 11);
        response.responses.remove(0).partitions.remove(0)
    };

    let (remote, local) = (fetch(leader, 3), fetch(leader, 20));
    assert_eq!(
        (remote.error_code, remote.preferred_read_replica.0),
        (0, -1)
    );
    assert!(local.preferred_read_replica.0 >= 0, "{local:?}");
    let (remote, local) = (fetch(follower, 3), fetch(follower, 20));
    assert_eq!(values_in(local.records.as_ref()).len(), 5);
    assert_eq!(local.log_start_offset, -1);
    // OFFSET_OUT_OF_RANGE would reset some consumers.
    assert_eq!(remote.error_code, ErrorCode::NotLeaderOrFollower.code());
}

fn mirror(world: &mut World, (end, start): (i64, i64), batches: &[bytes::Bytes]) {
    let request = append_of(TOPIC, MirrorAppend::new(end, start), batches);
    let response = world.call_leader(FIRST, (&request, 9), |it| outcome(it).0);
    assert_eq!(outcome(&response).0, 0, "{response:?}");
}

#[test]
fn a_mirrors_copy_moves_and_follows_the_log_start_of_its_source() {
    let mut world = World::start(23, 3);
    world.create(TOPIC, 1, &[&TIERED[..], &[MIRRORING]].concat());
    let batches = [plain(100, &["a", "b"]), plain(110, &["c"])];

    mirror(&mut world, (0, 100), &batches);
    world.until_moved(FIRST);
    mirror(&mut world, (111, 101), &[plain(111, &["d"])]);

    world.restart();
    assert_eq!(world.offset(FIRST, EARLIEST), 101);
    let remote = world.fetch(FIRST, 101).records;
    assert_eq!(values_in(remote.as_ref()), [b"a", b"b", b"c"]);
    assert_eq!(values_in(world.fetch(FIRST, 105).records.as_ref()), [b"c"]);
    mirror(&mut world, (112, 500), &[]);
    assert_eq!(
        [EARLIEST, LATEST].map(|it| world.offset(FIRST, it)),
        [500; 2]
    );
    world.until("all objects are deleted", |it| {
        it.data_objects(FIRST).is_empty()
    });
}

/// The transaction spans several objects, whose footers must each name it.
pub fn a_transaction_that_is_aborted_late() {
    let mut world = World::start(24, 1);
    world.create(TOPIC, 1, &[&TIERED[..], &[MIRRORING]].concat());
    let value = String::from_utf8(padded("aborted", 1_000).to_vec()).unwrap();
    let open = (1..100).map(|offset| transactional(offset, 7, &value));
    let batches = Vec::from_iter([plain(0, &["before"])].into_iter().chain(open));
    mirror(&mut world, (0, -1), &batches);

    world.until("a record moves", |it| it.offset(FIRST, EARLIEST_LOCAL) > 0);
    world.cluster.advance(Span::seconds(15));
    let held = world.offset(FIRST, EARLIEST_LOCAL);
    mirror(
        &mut world,
        (100, -1),
        &[marker(100, 7, false), plain(101, &["after"])],
    );
    world.until_moved(FIRST);

    world.restart();
    for from in [0, 50] {
        let visible = world
            .read(FIRST, from)
            .into_iter()
            .filter(|it| !it.is_aborted);
        let visible = Vec::from_iter(visible.map(|it| it.offset).filter(|it| *it > 0));
        assert_eq!(visible, [101], "aborted records are read");
    }
    assert_eq!(held, 1);
}

#[test]
fn moves_wait_for_an_open_transaction_whose_records_stay_hidden() {
    a_transaction_that_is_aborted_late();
}

/// Writes three records, and damages the second on the leader before they move.
fn with_damaged_leader(seed: u64, nodes: usize) -> World {
    let mut world = World::start(seed, nodes);
    world.create(TOPIC, 1, &TIERED[..2]);
    let values = ["first", "damaged", "third"].map(|it| padded(it, 9_000));
    for value in &values {
        let request = produce_of(TOPIC, 0, -1, BatchBuilder::new().value(TIME, value).build());
        world.call_leader(FIRST, (&request, 9), |it| outcome(it).0);
    }
    // The records leave the cache, and reach their final place on the disk.
    world.create("filler", 3, &[]);
    (0..3).for_each(|partition| world.write(("filler", partition), 600));
    world.cluster.advance(Span::seconds(60));
    world.restart();
    let leader = world.leader(FIRST).unwrap();
    let disk = world.cluster.net.world(leader).disk(ShardId::ZERO);
    assert!(disk.rot_bytes(&values[1][..32]));
    world.alter(TOPIC, &TIERED);
    world
}

pub fn a_leader_with_a_damaged_record() {
    let mut world = with_damaged_leader(25, 3);

    world.until_moved(FIRST);

    assert_eq!(world.fetch(FIRST, 1).error_code, 0, "a record is lost");
    assert_eq!(world.read(FIRST, 0).len(), 3);
}

#[test]
fn a_damaged_record_moves_after_its_repair() {
    a_leader_with_a_damaged_record();
}

#[test]
fn damage_without_another_copy_becomes_a_gap() {
    let mut world = with_damaged_leader(26, 1);

    world.until_moved(FIRST);

    world.restart();
    let codes = [0, 1, 2].map(|offset| world.fetch(FIRST, offset).error_code);
    assert_eq!(codes, [0, ErrorCode::CorruptMessage.code(), 0]);
    assert_eq!(values_in(world.fetch(FIRST, 0).records.as_ref()).len(), 1);
}

#[test]
fn readers_that_exceed_the_memory_all_advance() {
    const READERS: i32 = 40;
    let mut world = World::start(27, 1);
    world.create(TOPIC, READERS, &TIERED);
    (0..READERS).for_each(|partition| world.write((TOPIC, partition), 60));
    (0..READERS).for_each(|partition| world.until_moved((TOPIC, partition)));
    let (start, mut offsets) = (world.now_ms(), [0; READERS as usize]);

    world.until("all readers finish", |world| {
        let parts = (0..)
            .zip(offsets)
            .map(|(partition, offset)| (TOPIC, partition, offset));
        let response = world
            .cluster
            .call(0, &fetch_of(&Vec::from_iter(parts), 500, 1), 11);
        for data in response.responses.iter().flat_map(|it| &it.partitions) {
            assert_eq!(data.error_code, 0);
            offsets[data.partition_index as usize] += values_in(data.records.as_ref()).len() as i64;
        }
        let (slowest, fastest) = (offsets.iter().min(), offsets.iter().max());
        assert!(slowest > Some(&0) || fastest < Some(&60), "{offsets:?}");
        offsets == [60; READERS as usize]
    });

    // A reader that waited for another's records to expire from the cache would take 10 s.
    assert!(
        world.now_ms() - start < 10_000,
        "{}",
        world.now_ms() - start
    );
}

#[test]
fn searches_that_trims_overtake_find_their_records() {
    let mut world = World::start(28, 1);
    world.create(TOPIC, 1, &TIERED[..2]);
    let mut times = Vec::new();
    for _ in 0..900 {
        world.cluster.advance(Span::millis(1));
        times.push(world.now_ms());
        world.write(FIRST, 1);
    }
    world.restart();
    let slow = DiskFaults {
        latency_max: Span::millis(500),
        ..DiskFaults::NONE
    };
    world.cluster.set_faults(0, 0, slow);
    world.set_all_store_faults(|it| it.latency.1 = Span::seconds(2));

    world.alter(TOPIC, &TIERED);

    world.until("all records have moved", |world| {
        let next = world.offset(FIRST, EARLIEST_LOCAL);
        let time = times.get(next as usize);
        assert_eq!(time.map_or(next, |time| world.offset(FIRST, *time)), next);
        time.is_none()
    });
}
