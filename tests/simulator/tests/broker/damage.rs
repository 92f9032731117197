use super::*;
use thalweg_base::limits::LOST_GROUP_INDEXES;
use thalweg_wire::ErrorCode;

/// A byte position in a page's write group header. `IN_BATCH` is one in the batch after it.
pub const IN_HEADER: u64 = 20;
pub const IN_BATCH: u64 = 64 + 63;

/// Starts a broker with three batches in "t"-0, and corrupts byte `at` of the page with `value`.
pub fn start_corrupted(value: &[u8], at: u64) -> (Broker, SocketId) {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    for value in [&b"the first"[..], b"the second", b"the third"] {
        assert_eq!(broker.produce(socket, "t", 0, value).error_code, 0);
        broker.advance(Span::seconds(1));
    }
    broker.world.crash(false);
    let disk = broker.world.disk(ShardId(0));
    assert!(disk.rot_page_of(value, at));
    broker.boot(1);
    let socket = broker.connect();
    (broker, socket)
}

pub fn fetch(broker: &mut Broker, socket: SocketId, from: i64) -> (i16, Vec<Vec<u8>>) {
    fetch_in(broker, socket, ("t", 0, from))
}

fn fetch_in(broker: &mut Broker, socket: SocketId, place: (&str, i32, i64)) -> (i16, Vec<Vec<u8>>) {
    let reply = broker.call(socket, &fetch_of(&[place], 0, 0), 11);
    let part = &reply.responses[0].partitions[0];
    (part.error_code, values_in(part.records.as_ref()))
}

#[test]
fn a_fetch_at_damage_is_an_error_and_what_is_before_and_after_is_served() {
    for at in [IN_HEADER, IN_BATCH] {
        let (mut broker, socket) = start_corrupted(b"the second", at);

        let before = fetch(&mut broker, socket, 0);
        let damaged = fetch(&mut broker, socket, 1);
        let after = fetch(&mut broker, socket, 2);

        assert_eq!(before, (0, vec![b"the first".to_vec()]), "{at}");
        assert_eq!(damaged, (ErrorCode::CorruptMessage.code(), vec![]), "{at}");
        assert_eq!(after, (0, vec![b"the third".to_vec()]), "{at}");
    }
}

#[test]
fn offsets_of_lost_acknowledged_records_are_not_reused() {
    for at in [IN_HEADER, IN_BATCH] {
        let (mut broker, socket) = start_corrupted(b"the second", at);

        assert_eq!(broker.produce(socket, "t", 0, b"the fourth").base_offset, 3);
    }
}

#[test]
fn a_possibly_lost_tail_is_reported_and_new_records_are_appended_after_it() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    for (partition, value) in [(0, &b"stays"[..]), (0, b"gets lost"), (1, b"behind")] {
        assert_eq!(broker.produce(socket, "t", partition, value).error_code, 0);
        broker.advance(Span::seconds(1));
    }
    broker.world.crash(false);
    assert!(
        broker
            .world
            .disk(ShardId(0))
            .rot_page_of(b"gets lost", IN_HEADER)
    );
    broker.boot(1);
    let socket = broker.connect();

    let lost = fetch(&mut broker, socket, 1);
    let next = broker.produce(socket, "t", 0, b"new").base_offset;
    broker.advance(Span::seconds(1));
    broker.world.crash(true);
    broker.boot(1);
    let socket = broker.connect();

    assert_eq!(lost, (ErrorCode::CorruptMessage.code(), vec![]));
    assert_eq!(next, 1 + LOST_GROUP_INDEXES);
    assert_eq!(fetch(&mut broker, socket, 0), (0, vec![b"stays".to_vec()]));
    assert_eq!(fetch(&mut broker, socket, 1), lost);
    assert_eq!(fetch(&mut broker, socket, next), (0, vec![b"new".to_vec()]));
    let behind = broker.values(socket, "t", 1);
    assert_eq!(behind, [b"behind".to_vec()]);
}

#[test]
fn lost_first_records_keep_the_log_start_offset_until_they_are_deleted() {
    let (mut broker, _) = start_corrupted(b"the first", IN_HEADER);
    for start in 0..3 {
        let socket = broker.connect();

        let first = fetch(&mut broker, socket, 0);
        let next = fetch(&mut broker, socket, 1);

        assert_eq!(first, (ErrorCode::CorruptMessage.code(), vec![]), "{start}");
        let rest = vec![b"the second".to_vec(), b"the third".to_vec()];
        assert_eq!(next, (0, rest), "{start}");
        assert_eq!(broker.earliest("t", 0), 0, "{start}");
        broker.advance(Span::seconds(1));
        broker.world.crash(true);
        broker.boot(1);
    }

    assert_eq!(broker.delete("t", 0, 1).error_code, 0);
    broker.world.crash(true);
    broker.boot(1);

    assert_eq!(broker.earliest("t", 0), 1);
    let socket = broker.connect();
    let out_of_range = ErrorCode::OffsetOutOfRange.code();
    assert_eq!(fetch(&mut broker, socket, 0), (out_of_range, vec![]));
    assert_eq!(fetch(&mut broker, socket, 1).1.len(), 2);
}

/// Returns a stopped broker with two shards. Shard 1 owns partitions 1 and 3 of "t", and its
/// journal has lost the only record of partition 1 along with every reference to it.
fn one_partition_lost_whole() -> Broker {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 4);
    let socket = broker.connect();
    for (partition, value) in [(1, &b"gets lost"[..]), (3, b"behind")] {
        assert_eq!(broker.produce(socket, "t", partition, value).base_offset, 0);
        broker.advance(Span::seconds(1));
    }
    broker.world.crash(false);
    let disk = broker.world.disk(ShardId(1));
    assert!(disk.rot_page_of(b"gets lost", IN_HEADER));
    broker
}

#[test]
fn a_partition_that_lost_all_its_records_reuses_none_of_their_offsets() {
    let corrupt = (ErrorCode::CorruptMessage.code(), vec![]);
    for cores in 1..=3 {
        let mut broker = one_partition_lost_whole();
        broker.boot(cores);
        let socket = broker.connect();

        let lost = fetch_in(&mut broker, socket, ("t", 1, 0));
        let next = broker.produce(socket, "t", 1, b"new").base_offset;
        broker.world.crash(true);
        broker.boot(2);
        let socket = broker.connect();

        assert_eq!(lost, corrupt, "{cores} cores");
        assert_eq!(next, LOST_GROUP_INDEXES, "{cores} cores");
        assert_eq!(fetch_in(&mut broker, socket, ("t", 1, 0)), corrupt);
        let new = fetch_in(&mut broker, socket, ("t", 1, next));
        assert_eq!(new, (0, vec![b"new".to_vec()]));
        assert_eq!(broker.values(socket, "t", 3), [b"behind".to_vec()]);
    }
}

#[test]
fn a_crash_at_any_time_after_the_damage_leaves_the_partition_damaged() {
    for micros in (0..40).map(|step| step * step * 20) {
        let mut broker = one_partition_lost_whole();
        for cores in [1, 2] {
            broker.boot_for(cores, Span(micros * 1_000));
            broker.world.crash(true);
        }
        broker.boot(2);
        let socket = broker.connect();

        let next = broker.produce(socket, "t", 1, b"new").base_offset;

        assert_eq!(next, LOST_GROUP_INDEXES, "crashed after {micros} us");
    }
}

#[test]
fn a_partition_created_after_the_start_that_found_the_damage_begins_at_0() {
    let mut broker = one_partition_lost_whole();
    broker.boot(2);
    broker.create_topic("later", 4);
    for _ in 0..2 {
        broker.advance(Span::seconds(1));
        broker.world.crash(true);
        broker.boot(2);
    }
    let socket = broker.connect();

    for partition in 0..4 {
        let empty = fetch_in(&mut broker, socket, ("later", partition, 0));
        let first = broker.produce(socket, "later", partition, b"first");

        assert_eq!(empty, (0, vec![]), "partition {partition}");
        assert_eq!(first.base_offset, 0, "partition {partition}");
    }
}

/// The records are on either shard, and their topic's metadata is on shard 0. The failing start may
/// also have a node registration to write.
#[test]
fn lost_topic_metadata_stops_the_start_without_deleting_the_records() {
    let same: fn(&mut ShardConfig) = |_| {};
    let other: fn(&mut ShardConfig) = |config| config.node = NodeId(2);
    for (partition, change) in [(0, same), (1, same), (0, other), (1, other)] {
        let mut broker = Broker::start(2);
        broker.create_topic("before", 1);
        broker.advance(Span::seconds(1));
        broker.create_topic("the-newest", 2);
        let socket = broker.connect();
        let produced = broker.produce(socket, "the-newest", partition, b"kept");
        assert_eq!(produced.error_code, 0);
        broker.advance(Span::seconds(1));
        let flip = |broker: &mut Broker| {
            let disk = broker.world.disk(ShardId(0));
            assert!(disk.rot_page_of(b"the-newest", IN_HEADER));
        };

        broker.world.crash(false);
        flip(&mut broker);
        broker.change = change;
        broker.boot(2);
        assert_eq!(broker.world.connect(), None, "partition {partition}");
        broker.world.crash(true);
        flip(&mut broker);
        broker.change = same;
        broker.boot(2);

        let socket = broker.connect();
        let values = broker.values(socket, "the-newest", partition);
        assert_eq!(values, [b"kept".to_vec()], "partition {partition}");
    }
}

#[test]
fn a_node_is_registered_though_the_metadata_has_lost_its_last_changes() {
    for shards in 1..=2 {
        let mut broker = Broker::start(shards);
        broker.create_topic("before", 1);
        broker.advance(Span::seconds(1));
        broker.create_topic("the-newest", 1);
        broker.advance(Span::seconds(1));
        broker.world.crash(false);
        let disk = broker.world.disk(ShardId(0));
        assert!(disk.rot_page_of(b"the-newest", IN_HEADER));
        broker.change = |config| config.node = NodeId(2);

        for start in 0..2 {
            broker.boot(usize::from(shards));
            broker.connect();
            let machine = broker.world.machine(ShardId(shards - 1));
            let metadata = machine.and_then(Shard::known_metadata).expect("it is up");
            let is_registered = metadata.nodes().any(|(node, _)| node == NodeId(2));
            assert!(is_registered, "start {start}");
            assert!(metadata.topic("the-newest").is_none(), "start {start}");
            broker.world.crash(true);
        }
    }
}

#[test]
fn a_leader_epoch_whose_election_record_was_lost_is_not_reused() {
    let mut broker = Broker::start(2);
    broker.create_topic("t", 2);
    broker.world.crash(false);
    broker.boot(2);
    let socket = broker.connect();
    for partition in 0..2 {
        let produced = broker.produce(socket, "t", partition, b"in epoch 1");
        assert_eq!(produced.error_code, 0);
    }
    broker.advance(Span::seconds(1));
    broker.world.crash(false);
    // This string marks an election in the metadata log.
    let disk = broker.world.disk(ShardId(0));
    assert!(disk.rot_page_of(b"leaders_elected", IN_HEADER));

    broker.boot(2);

    let socket = broker.connect();
    let all = broker.call(socket, &MetadataRequest::default().with_topics(None), 12);
    let partitions = all.topics[0].partitions.iter();
    let epochs: Vec<i32> = partitions.map(|one| one.leader_epoch).collect();
    assert_eq!(epochs, [2, 2]);
}

#[test]
fn producer_ids_whose_allocation_record_was_lost_are_not_reused() {
    let mut broker = Broker::start(1);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    let init_producer = |broker: &mut Broker, socket| {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        broker.call(socket, &request, 4).producer_id.0
    };
    let first = init_producer(&mut broker, socket);
    broker.advance(Span::seconds(1));
    broker.world.crash(false);
    // This string marks a producer id block in the metadata log.
    let disk = broker.world.disk(ShardId(0));
    assert!(disk.rot_page_of(b"producer_ids", IN_HEADER));

    for _ in 0..2 {
        broker.boot(1);
        let socket = broker.connect();
        let next = init_producer(&mut broker, socket);
        assert!(next > first, "{next} after {first}");
        broker.advance(Span::seconds(1));
        broker.world.crash(true);
    }
}
