//! The mirror append on a single node: what it stores, refuses and recovers.

use super::configs::{SET, TOPIC};
use super::transactions::committed;
use super::*;
use simulator::clients::copied::*;
use thalweg_base::limits::LOST_GROUP_INDEXES;
use thalweg_wire::batch::{BatchHeader, Codec};
use thalweg_wire::mirror::{APPEND_GAPS_MAX, MIRROR_ACKS, MIRROR_APPEND, MirrorAppend};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const MESSAGE_TOO_LARGE: i16 = 10;
const INVALID_REQUIRED_ACKS: i16 = 21;
const INVALID_REQUEST: i16 = 42;
const POLICY_VIOLATION: i16 = 44;
const INVALID_RECORD: i16 = 87;
const TRILLION: i64 = 1_000_000_000_000;

fn start(configs: &[(&str, &str)]) -> Broker {
    let mut broker = Broker::start(1);
    broker.create_topic_with("t", 1, &[configs, &[MIRRORING]].concat());
    broker
}

#[test]
fn every_kind_of_batch_keeps_its_offsets_and_bytes_and_gets_the_local_epoch() {
    let mut broker = start(&[
        ("compression.type", "gzip"),
        ("message.timestamp.type", "LogAppendTime"),
        ("max.message.bytes", "70"),
    ]);
    let batches = [
        plain(0, &["a", "b"]),
        filled(BatchBuilder::new().codec(Codec::Zstd), 2, &["c"; 50]),
        thinned(&idempotent(60, 0, "d"), 9),
        emptied(&transactional(70, 1, "removed")),
        unknown_control(80, 1),
        transactional(81, 1, "e"),
        marker(82, 1, true),
        emptied(&marker(90, 2, false)),
    ];

    assert_eq!(broker.copy(0, &batches), (0, 91));

    let expected = batches.map(|batch| edited(&batch, |it| it.leader_epoch = 0));
    for _ in 0..2 {
        let data = committed(&mut broker, 0, 0);
        assert_eq!(batches_in(data.records.as_ref()), expected);
        assert_eq!(broker.mirrored_offsets(), [0, 91, 91]);
        assert_eq!(broker.read_committed(55), ["60:d", "81:e"]);
        broker.lose_power();
    }
}

#[test]
fn an_append_that_expects_another_end_changes_nothing_and_returns_the_end() {
    let mut broker = start(&[]);
    let first = [plain(0, &["a", "b"])];
    broker.copy(0, &first);

    let repeated = broker.copy(0, &first);
    let ahead = broker.mirror(MirrorAppend::new(5, 5), &[plain(5, &["c"])]);

    assert_eq!([repeated, ahead], [(OFFSET_OUT_OF_RANGE, 2); 2]);
    assert_eq!(broker.copy(2, &[]), (0, 2));
    assert_eq!(broker.read_committed(0), ["0:a", "1:b"]);
}

#[test]
fn an_append_with_one_bad_batch_is_refused_as_a_whole() {
    let mut broker = start(&[]);
    let good = plain(1, &["b"]);
    let mut corrupt = good.to_vec();
    corrupt[65] ^= 1;
    let gaps = (1..=APPEND_GAPS_MAX as i64 + 1).map(|number| plain(2 * number, &["x"]));

    for (bad, code) in [
        (corrupt.into(), INVALID_RECORD),
        (good.slice(..good.len() - 1), INVALID_RECORD),
        (good.slice(..5), INVALID_RECORD),
        (plain(0, &["again"]), INVALID_RECORD),
        (plain(-5, &["negative"]), INVALID_RECORD),
        (plain(i64::MAX, &["last"]), INVALID_RECORD),
        (plain(100 * TRILLION, &["far"]), INVALID_RECORD),
        (gaps.collect::<Vec<_>>().concat().into(), INVALID_RECORD),
        (edited(&good, |it| it.magic = 1), INVALID_RECORD),
        (edited(&good, |it| it.attributes = 7), INVALID_RECORD),
        (edited(&good, |it| it.attributes = 0x10), INVALID_RECORD),
        (edited(&good, |it| it.batch_length = -1), INVALID_RECORD),
        (edited(&good, |it| it.count = 2), INVALID_RECORD),
        (edited(&good, |it| it.count = i32::MIN), INVALID_RECORD),
        (thinned(&emptied(&good), -1), INVALID_RECORD),
        (plain(1, &[&"=".repeat(9 << 20)]), MESSAGE_TOO_LARGE),
    ] {
        let found = broker.copy(0, &[plain(0, &["a"]), bad.clone()]);

        assert_eq!(found, (code, -1), "{:?}", BatchHeader::parse(&bad));
    }
    let endless = broker.mirror(MirrorAppend::new(0, i64::MAX), &[]);
    assert_eq!(endless, (INVALID_RECORD, -1));
    let closing = broker.mirror(MirrorAppend::close(0), &[good]);
    assert_eq!(closing, (INVALID_REQUEST, -1));
    assert_eq!(broker.copy(0, &[]), (0, 0));
}

#[test]
fn acks_of_minus_two_need_a_known_tagged_field() {
    let mut broker = start(&[]);
    let socket = broker.connect();
    let untagged = produce_of("t", 0, MIRROR_ACKS, plain(0, &["a"]));
    let mut unknown = untagged.clone();
    let fields = &mut unknown.topic_data[0].partition_data[0].unknown_tagged_fields;
    fields.insert(MIRROR_APPEND, Bytes::from_static(&[0xff; 17]));

    let codes = [untagged, unknown].map(|it| outcome(&broker.call(socket, &it, 9)).0);

    assert_eq!(codes, [INVALID_REQUIRED_ACKS, INVALID_REQUEST]);
}

#[test]
fn the_log_start_moves_into_a_batch_and_far_beyond_the_end_and_survives_power_cuts() {
    let mut broker = start(&[]);
    let (far, farther) = (TRILLION, 2 * TRILLION);
    let mut check = |append, batches: &[Bytes], [start, end]: [i64; 2], values: &[String]| {
        assert_eq!(broker.mirror(append, batches), (0, end));
        for _ in 0..2 {
            assert_eq!(broker.mirrored_offsets(), [start, end, end]);
            assert_eq!(broker.read_committed(start), values);
            let below = committed(&mut broker, 0, start - 1);
            assert_eq!(below.error_code, OFFSET_OUT_OF_RANGE);
            broker.lose_power();
        }
    };

    let (inside, ends) = (MirrorAppend::new(0, far + 1), [far + 1, far + 2]);
    let value = [format!("{}:b", far + 1)];
    check(inside, &[plain(far, &["a", "b"])], ends, &value);
    check(MirrorAppend::new(far + 2, 7), &[], ends, &value);
    check(MirrorAppend::new(far + 2, farther), &[], [farther; 2], &[]);
    let (next, value) = (farther + 9, [format!("{}:c", farther + 9)]);
    let append = MirrorAppend::new(farther, farther + 3);
    check(
        append,
        &[plain(next, &["c"])],
        [farther + 3, next + 1],
        &value,
    );
}

#[test]
fn a_consumer_gets_over_a_gap_of_a_trillion_offsets() {
    let mut broker = start(&[]);

    let copied = broker.copy(0, &[plain(0, &["a"]), plain(TRILLION, &["b"])]);
    broker.lose_power();

    assert_eq!(copied, (0, TRILLION + 1));
    assert_eq!(broker.read_committed(1), [format!("{TRILLION}:b")]);
}

#[test]
fn the_loss_of_the_write_group_with_a_long_gap_does_not_move_the_log_end_back() {
    let mut broker = start(&[]);
    let far = 10 * LOST_GROUP_INDEXES;
    broker.copy(0, &[plain(far, &["gets lost"])]);
    broker.create_topic("later", 1);
    broker.advance(Span::seconds(1));

    broker.world.crash(false);
    assert!(broker.world.disk(ShardId(0)).rot_page_of(b"gets lost", 20));
    broker.boot(1);

    let (code, end) = broker.copy(0, &[]);
    assert!(code == OFFSET_OUT_OF_RANGE && end > far, "{code} {end}");
}

#[test]
fn copied_transactions_hold_the_last_stable_offset_and_hide_aborted_records() {
    let mut broker = start(&[]);
    let batches = [
        transactional(0, 0, "aborted"),
        transactional(1, 1, "committed"),
        marker(2, 0, false),
        marker(3, 1, true),
        transactional(4, 0, "open"),
        unknown_control(5, 0),
        plain(6, &["later"]),
    ];
    broker.copy(0, &batches);
    // Several segments, so that recovery starts from a checkpoint.
    let filler = "=".repeat(1 << 20);
    (7..40).for_each(|offset| _ = broker.copy(offset, &[plain(offset, &[&filler])]));

    for _ in 0..2 {
        assert_eq!(broker.mirrored_offsets(), [0, 4, 40]);
        assert_eq!(broker.read_committed(0), ["1:committed"]);
        broker.lose_power();
    }
    broker.copy(40, &[marker(40, 0, true)]);

    let values = broker.read_committed(0);
    assert_eq!(values[..3], ["1:committed", "4:open", "6:later"]);
}

#[test]
fn a_transaction_whose_marker_the_source_has_deleted_ends_with_its_records() {
    let mut broker = start(&[]);
    broker.copy(0, &[transactional(0, 0, "a"), transactional(1, 1, "b")]);

    let batches = [plain(50, &["c"]), transactional(51, 1, "d")];
    let copied = broker.mirror(MirrorAppend::new(2, 50), &batches);

    assert_eq!(copied, (0, 52));
    for _ in 0..2 {
        assert_eq!(broker.mirrored_offsets(), [50, 51, 52]);
        broker.lose_power();
    }
}

#[test]
fn a_log_start_inside_an_open_transaction_keeps_it_open() {
    let mut broker = start(&[]);
    broker.copy(0, &[transactional(0, 0, "a"), transactional(1, 0, "b")]);

    broker.mirror(MirrorAppend::new(2, 1), &[plain(2, &["c"])]);

    assert_eq!(broker.mirrored_offsets(), [1, 1, 3]);
    broker.copy(3, &[marker(3, 0, false)]);
    assert_eq!(broker.read_committed(1), ["2:c"]);
}

#[test]
fn the_limit_of_aborted_transactions_refuses_appends_until_their_log_start_frees_some() {
    let mut broker = start(&[]);
    let shard = broker.world.machine_mut(ShardId::ZERO).expect("it is up");
    (shard.parts_mut().replicas.partitions).limit_aborted_transactions(1);
    broker.copy(0, &[transactional(0, 0, "a"), marker(1, 0, false)]);
    let next = [transactional(2, 0, "b")];

    let results = [-1, 2].map(|start| broker.mirror(MirrorAppend::new(2, start), &next));

    assert_eq!(results, [(POLICY_VIOLATION, -1), (0, 3)]);
}

#[test]
fn tens_of_thousands_of_batches_for_several_shards_are_appended_by_topic_id() {
    const BATCHES: i64 = 30_000;
    let mut broker = Broker::start(3);
    let socket = broker.connect();
    let created = broker.call(socket, &create_topic_request("t", 4, &[MIRRORING]), 7);
    let batches = Vec::from_iter((0..BATCHES).map(|offset| plain(offset, &["x"])));
    let mut request = append_of("t", MirrorAppend::new(0, 5), &batches);
    let topic = &mut request.topic_data[0];
    (topic.name, topic.topic_id) = (name(""), created.topics[0].topic_id);
    let first = topic.partition_data.remove(0);
    topic.partition_data = Vec::from([0, 1, 9, 2, 1].map(|it| first.clone().with_index(it)));

    let response = broker.call(socket, &request, 13);

    let partitions = response.responses[0].partition_responses.iter();
    let found = partitions.map(|it| (it.error_code, it.base_offset, it.log_start_offset));
    let (done, repeated) = ((0, BATCHES, 5), (OFFSET_OUT_OF_RANGE, BATCHES, -1));
    assert_eq!(
        Vec::from_iter(found),
        [done, done, (3, -1, -1), done, repeated]
    );
    assert_eq!(broker.read_committed(5).len() as i64, BATCHES - 5);
}

#[test]
fn mirror_appends_and_producers_share_a_disk_that_either_could_keep_busy() {
    const REQUESTS: i32 = 150;
    let large = "=".repeat(450_000);
    let mirrored = |index| {
        let mut request = append_of("t", MirrorAppend::new(0, -1), &[plain(0, &[&large])]);
        request.topic_data[0].partition_data[0].index = index;
        request
    };
    let produced = |_| produce_of("local", 0, -1, plain(0, &[&large]));
    let kinds: [&dyn Fn(i32) -> ProduceRequest; 2] = [&mirrored, &produced];
    for (busy, other) in [(kinds[0], kinds[1]), (kinds[1], kinds[0])] {
        let mut broker = Broker::start_with(1, |config| {
            config.journal.segment_bytes = ByteCount::mib(128);
            config.request_memory = ByteCount::mib(256);
        });
        broker.create_topic_with("t", REQUESTS, &[MIRRORING]);
        broker.create_topic("local", 1);
        broker.world.disk(ShardId(0)).set_faults(DiskFaults {
            latency_max: Span::millis(200),
            ..DiskFaults::NONE
        });
        let mut send = |request: ProduceRequest| {
            let socket = broker.connect();
            broker.send(socket, &request, 9);
            broker.advance(Span::millis(2));
            socket
        };
        let sockets = Vec::from_iter((0..REQUESTS).map(busy).map(&mut send));
        let single = send(other(0));

        let (_, response) = broker.reply::<ProduceRequest>(single, 9);

        assert_eq!(outcome(&response).0, 0);
        let is_waiting = |it: &&SocketId| !broker.received.contains_key(it);
        let waiting = sockets.iter().filter(is_waiting).count();
        assert!(waiting > 30, "it has overtaken only {waiting}");
        for socket in sockets {
            assert_eq!(outcome(&broker.reply::<ProduceRequest>(socket, 9).1).0, 0);
        }
    }
}

#[test]
fn an_append_is_acknowledged_after_its_flush_also_in_a_relaxed_topic() {
    let mut broker = start(&[("flush.ms", "1000")]);
    let socket = broker.connect();

    let request = append_of("t", MirrorAppend::new(0, -1), &[plain(0, &["a"])]);
    broker.assert_responds_after_flush(socket, &request, 9);
    broker.world.disk(ShardId(0)).set_faults(DiskFaults::NONE);
    broker.lose_power();

    assert_eq!(broker.read_committed(0), ["0:a"]);
}

#[test]
fn retention_goes_by_the_copied_timestamps() {
    let mut broker = start(&[("retention.ms", "3600000")]);
    let now = broker.world.clocks().wall.0;
    let stamped = |offset, time| at(offset, &BatchBuilder::new().value(time, b"x").build());
    let old = now - 7_200_000;

    broker.copy(0, &[stamped(5, old), stamped(9, -1), stamped(10, now)]);
    broker.advance(Span::seconds(200));
    assert_eq!(broker.read_committed(0).len(), 3, "not in its grace period");
    broker.advance(Span::seconds(800));

    assert_eq!(broker.mirrored_offsets(), [9, 11, 11]);
}

#[test]
fn compaction_removes_aborted_copies_and_then_their_markers_and_keeps_committed_ones() {
    let mut broker = start(&[
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "1000"),
        ("delete.retention.ms", "0"),
    ]);
    let batches = [
        plain(0, &["a=1", "b=1"]),
        transactional(5, 0, "a=aborted"),
        transactional(6, 1, "b=2"),
        unknown_control(7, 1),
        marker(8, 0, false),
        marker(9, 1, true),
        emptied(&marker(10, 2, true)),
    ];
    broker.copy(0, &batches);

    for offset in 11..16 {
        broker.copy(offset, &[plain(offset, &["c=last"])]);
        broker.advance(Span::seconds(120));
        assert_eq!(broker.read_committed(0)[..2], ["0:a=1", "6:b=2"]);
    }
    broker.edit(TOPIC, "t", &[("cleanup.policy", SET, Some("delete"))]);
    broker.lose_power();

    let data = committed(&mut broker, 0, 0);
    let stored = batches_in(data.records.as_ref()).into_iter();
    let offsets = stored.map(|it| BatchHeader::parse(&it).unwrap().base_offset);
    assert_eq!(Vec::from_iter(offsets), [0, 6, 7, 9, 15]);
    assert_eq!(data.aborted_transactions, Some(Vec::new()));
}
