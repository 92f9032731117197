//! Tests of what a broker reports about its groups: lag, members, rebalances and status.

use std::collections::BTreeMap;

use super::groups::{commit_of, find_coordinator, join_of};
use super::observer::Observer;
use super::shares::{ACCEPT, Member, REJECT};
use super::transactions::{self, Producer};
use super::*;
pub use simulator::broker::group_lag::*;
use thalweg_base::activity::{GroupActivity, GroupStatus};
use thalweg_base::limits::{ACTIVITY_ROWS_MAX, LAG_SLICE_PARTITIONS_MAX};
use thalweg_base::{Reading, ReadingValue};

/// The start of the note that turns `GroupStatus::Ok` into "unknown".
const UNKNOWN: &str = "The status is unknown: ";

/// A broker whose metrics have a reader.
struct Observed {
    broker: Broker,
    socket: SocketId,
    observer: Observer,
}

impl Observed {
    fn start(shards: u16) -> Self {
        Self::of(Broker::start(shards))
    }

    fn of(mut broker: Broker) -> Self {
        let mut observer = Observer::default();
        observer.read(&mut broker.world);
        find_coordinator(&mut broker);
        // An idle shard notices its new timer in its next turn.
        broker.advance(ACCURATE_WITHIN);
        Self {
            socket: broker.connect(),
            broker,
            observer,
        }
    }

    fn produce(&mut self, topic: &str, partition: i32, times: &[i64]) {
        for time in times {
            let request = record_at(topic, partition, *time);
            let response = self.broker.call(self.socket, &request, 9);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }

    fn commit(&mut self, group: &str, topic: &str, offsets: &[(i32, i64)]) {
        let request = commit_of(group, topic, offsets);
        let response = self.broker.call(self.socket, &request, 8);
        let mut partitions = response.topics[0].partitions.iter();
        assert!(partitions.all(|it| it.error_code == 0), "{response:?}");
    }

    fn advance(&mut self, span: Span) {
        self.broker.advance(span);
        self.observer.read(&mut self.broker.world);
    }

    /// Returns the only report of group `g` after `ACCURATE_WITHIN`.
    #[track_caller]
    fn group(&mut self) -> &GroupActivity {
        self.advance(ACCURATE_WITHIN);
        let reports: Vec<_> = self.observer.reports_of("g").collect();
        assert_eq!(reports.len(), 1, "{reports:?}");
        reports[0]
    }

    fn members_and_rebalances(&mut self) -> (u32, u64) {
        let group = self.group();
        (group.members, group.rebalances)
    }

    /// Returns the groups that are measured and the offsets that are queried within `span`.
    fn work_within(&mut self, span: Span) -> (usize, usize) {
        let work = |observed: &Self| {
            let shard = observed.broker.world.machine(ShardId::ZERO);
            shard.and_then(|it| it.parts().lag).expect("observed").work
        };
        let before = work(self);
        self.advance(span);
        (work(self).0 - before.0, work(self).1 - before.1)
    }

    fn tracked_partitions(&self) -> usize {
        let shards = (0..self.broker.shards).map(ShardId);
        let monitors = shards.filter_map(|it| self.broker.world.machine(it)?.parts().lag);
        monitors.map(|it| it.tracked_partitions()).sum()
    }
}

#[test]
fn lag_is_summed_per_topic_with_the_oldest_uncommitted_timestamp() {
    for shards in [1, 3] {
        let mut observed = Observed::start(shards);
        observed.broker.create_topic("t", 4);
        observed.broker.create_topic("a", 1);
        observed.produce("t", 0, &[10, 40, 70]);
        observed.produce("t", 1, &[20, 30, 90]);
        observed.produce("t", 2, &[1]);
        observed.produce("t", 3, &[2]);

        observed.commit("g", "t", &[(0, 1), (1, 1), (2, 1), (3, -1)]);
        observed.commit("g", "a", &[(0, 5)]);
        assert_eq!(lags(observed.group()), [("a", 0, None), ("t", 4, Some(30))]);

        observed.commit("g", "t", &[(1, 2)]);
        assert_eq!(lags(observed.group())[1], ("t", 3, Some(40)));

        observed.broker.delete("t", 0, 2);
        assert_eq!(lags(observed.group())[1], ("t", 2, Some(70)));

        observed.commit("g", "t", &[(0, 3), (1, 3)]);
        assert_eq!(lags(observed.group())[1], ("t", 0, None));

        observed.produce("t", 2, &[100]);
        assert_eq!(lags(observed.group())[1], ("t", 1, Some(100)));
    }
}

#[test]
fn nothing_is_measured_until_metrics_have_a_reader() {
    let mut broker = Broker::start(2);
    find_coordinator(&mut broker);
    broker.create_topic("t", 1);
    let socket = broker.connect();
    groups::commit(&mut broker, socket, "g", "t", 0);
    broker.advance(ACCURATE_WITHIN);

    let mut observer = Observer::default();
    observer.read(&mut broker.world);

    assert_eq!(observer.reports, 0);
    assert_eq!(lags(Observed::of(broker).group()), [("t", 0, None)]);
}

#[test]
fn a_group_is_reported_only_when_it_changes_as_when_it_stops_or_rewinds() {
    let mut observed = Observed::start(2);
    observed.broker.create_topic("t", 1);
    observed.produce("t", 0, &[-90_000, -80_000, -70_000]);
    observed.commit("g", "t", &[(0, 1)]);
    assert!(observed.group().notes[0].starts_with(UNKNOWN));

    observed.advance(Span::seconds(45));
    assert_eq!(observed.observer.reports, 1);
    observed.advance(Span::seconds(15));
    assert_eq!(observed.group().status, GroupStatus::Stopped);

    observed.commit("g", "t", &[(0, 0)]);
    let group = observed.group();
    assert_eq!(group.status, GroupStatus::Rewound);
    assert_eq!(lags(group), [("t", 3, Some(-90_000))]);
    assert_eq!(observed.observer.reports, 3);
}

#[test]
fn a_transaction_marker_at_the_end_is_no_lag() {
    let mut observed = Observed::of(transactions::start(2));
    let broker = &mut observed.broker;
    let mut producer = Producer::init(broker);
    assert_eq!(producer.add(broker, &[0]), [0]);
    assert_eq!(producer.send(broker, 0, b"a value"), 0);
    assert_eq!(producer.end(broker, true), 0);

    observed.commit("g", "t", &[(0, 0)]);
    assert_eq!(lags(observed.group()), [("t", 1, Some(0))]);
    observed.commit("g", "t", &[(0, 1)]);
    assert_eq!(lags(observed.group()), [("t", 0, None)]);
}

#[test]
fn records_that_compaction_removes_no_longer_give_the_timestamp() {
    let mut observed = Observed::start(1);
    let configs = [
        ("cleanup.policy", "compact"),
        ("max.compaction.lag.ms", "1"),
    ];
    observed.broker.create_topic_with("t", 1, &configs);
    observed.commit("g", "t", &[(0, 0)]);
    for time in [10, 20, 30] {
        let mut batch = BatchBuilder::new();
        batch.push(thalweg_wire::batch::NewRecord {
            timestamp: TIME + time,
            key: Some(b"a key"),
            value: Some(b"a value"),
            headers: &[],
        });
        let request = produce_of("t", 0, -1, batch.build());
        observed.broker.call(observed.socket, &request, 9);
    }

    observed.advance(Span::seconds(60));

    assert_eq!(lags(observed.group()), [("t", 3, Some(30))]);
}

#[test]
fn deleted_topics_and_groups_leave_nothing_behind() {
    let mut observed = Observed::start(2);
    for topic in ["t", "u"] {
        observed.broker.create_topic(topic, 1);
        observed.produce(topic, 0, &[10, 20]);
        observed.commit("g", topic, &[(0, 1)]);
    }
    assert_eq!(observed.group().lags.len(), 2);

    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]);
    observed.broker.call(observed.socket, &request, 5);
    observed.broker.create_topic("t", 1);
    observed.produce("t", 0, &[50]);
    assert_eq!(lags(observed.group()), [("u", 1, Some(20))]);
    assert_eq!(observed.tracked_partitions(), 1);

    observed.commit("g", "t", &[(0, 0)]);
    let group = observed.group();
    assert_eq!(lags(group)[0], ("t", 1, Some(50)));
    assert_eq!(group.status, GroupStatus::Ok, "a new topic is no rewind");

    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("g"))]);
    observed.broker.call(observed.socket, &request, 2);
    observed.advance(ACCURATE_WITHIN);
    assert_eq!(observed.observer.groups, BTreeMap::new());
    assert_eq!(observed.tracked_partitions(), 0);
}

#[test]
fn many_groups_and_a_group_larger_than_a_slice_are_measured_within_the_time() {
    let mut observed = Observed::start(1);
    let partitions = 2 * LAG_SLICE_PARTITIONS_MAX as i32 + 1;
    observed.broker.create_topic("t", partitions);
    observed.broker.create_topic("u", 1);
    (0..partitions).for_each(|it| observed.produce("t", it, &[(partitions - it).into()]));
    let offsets: Vec<_> = (0..partitions).map(|partition| (partition, 0)).collect();
    observed.commit("g", "t", &offsets);
    observed.commit("g", "u", &[(0, 0)]);
    for number in 0..=ACTIVITY_ROWS_MAX {
        observed.commit(&format!("other-{number}"), "t", &[(0, 0)]);
    }

    let expected = [("t", partitions as u64, Some(1)), ("u", 0, None)];
    assert_eq!(lags(observed.group()), expected);
    let groups = observed.observer.groups.values();
    let others = groups.filter(|it| lags(it) == [("t", 1, Some(partitions.into()))]);
    assert_eq!(others.count(), ACTIVITY_ROWS_MAX + 1);
}

#[test]
fn a_classic_group_reports_its_members_and_rebalances() {
    let mut observed = Observed::start(2);
    let (broker, socket) = (&mut observed.broker, observed.socket);
    let joined = broker.call(socket, &join_of("g", &StrBytes::default(), 3), 3);
    let sync = SyncGroupRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(joined.member_id)
        .with_generation_id(joined.generation_id);
    assert_eq!(broker.call(socket, &sync, 3).error_code, 0);

    assert_eq!(observed.members_and_rebalances(), (1, 1));
    observed.advance(Span::seconds(5));
    assert_eq!(observed.members_and_rebalances(), (0, 1), "it has expired");
}

#[test]
fn a_consumer_group_whose_member_does_not_commit_is_stalled() {
    let mut observed = Observed::start(2);
    observed.broker.create_topic("t", 1);
    observed.produce("t", 0, &[10]);
    observed.commit("g", "t", &[(0, 0)]);
    let mut request = consumer_groups::join_request("a");

    for _ in 0..4 {
        let response = consumer_groups::heartbeat(&mut observed.broker, observed.socket, &request);
        (request.member_epoch, request.topic_partitions) = (response.member_epoch, None);
        observed.advance(Span::seconds(15));
    }

    assert_eq!(observed.members_and_rebalances(), (1, 1));
    assert_eq!(observed.group().status, GroupStatus::Stalled);
    assert_eq!(observed.group().kind, "consumer");
    let note = "Stuck on t-0 at offset 0 for at least 1 minute.";
    assert_eq!(observed.group().notes[0], note);
}

#[test]
fn a_streams_group_reports_its_members_rebalances_and_lag() {
    let mut observed = Observed::start(2);
    observed.broker.create_topic("lines", 1);
    observed.produce("lines", 0, &[10, 20]);
    observed.commit("g", "lines", &[(0, 1)]);

    let (mut request, mut tasks) = (streams::join_request("a"), Vec::new());
    for _ in 0..5 {
        let response = observed.broker.call(observed.socket, &request, 1);
        assert_eq!(response.error_code, 0, "{response:?}");
        tasks = response.active_tasks.unwrap_or(tasks);
        request = streams::heartbeat_request("a", response.member_epoch, &tasks);
        observed.advance(Span::seconds(2));
    }

    assert_eq!(observed.members_and_rebalances(), (1, 1));
    assert_eq!(lags(observed.group()), [("lines", 1, Some(20))]);
    assert_eq!(observed.group().kind, "streams");
}

#[test]
fn a_share_group_lags_by_its_unfinished_records() {
    let mut observed = Observed::start(3);
    observed.broker.create_topic("t", 1);
    let mut member = Member::join(&mut observed.broker, "a");
    assert_eq!(lags(observed.group()), [], "it has no start offset");
    assert_eq!(member.values(&mut observed.broker, &[]), []);
    observed.produce("t", 0, &[10, 20, 30, 40, 50]);
    assert_eq!(member.values(&mut observed.broker, &[]).len(), 5);

    let acks = [(0, 0, ACCEPT), (2, 2, ACCEPT), (4, 4, REJECT)];
    assert_eq!(member.acknowledge(&mut observed.broker, &acks), 0);
    assert_eq!(lags(observed.group()), [("t", 2, Some(20))]);

    observed.broker.delete("t", 0, 3);
    assert_eq!(lags(observed.group()), [("t", 1, Some(40))]);
    assert_eq!(observed.members_and_rebalances(), (1, 1));
    assert_eq!(observed.group().kind, "share");
}

#[test]
fn unchanged_groups_are_not_measured_and_stuck_ones_share_their_queries() {
    const GROUPS: usize = 300;
    let mut observed = Observed::start(1);
    for topic in ["t", "u"] {
        observed.broker.create_topic(topic, 2);
        (0..2).for_each(|partition| observed.produce(topic, partition, &[10, 20]));
    }
    for number in 0..GROUPS {
        observed.commit(
            &format!("stuck-{number}"),
            "t",
            &[(0, number as i64 % 2), (1, 1)],
        );
    }
    observed.commit("g", "u", &[(0, 0), (1, 0)]);
    observed.advance(Span::seconds(150));
    // Any change of the metadata, such as the retention clock's each minute, has all measured.
    let mut works = (0..70).map(|_| observed.work_within(Span::seconds(1)));
    assert_eq!(works.find(|it| it.0 > 0).map(|it| it.1), Some(0));
    observed.advance(Span::seconds(1));
    assert_eq!(observed.work_within(Span::seconds(12)), (0, 0));

    observed.commit("g", "u", &[(0, 1)]);
    assert_eq!(observed.work_within(ACCURATE_WITHIN), (1, 1));
    observed.produce("u", 1, &[30]);
    assert_eq!(observed.work_within(ACCURATE_WITHIN), (1, 1));
    assert_eq!(lags(observed.group()), [("u", 4, Some(10))]);

    observed.produce("t", 0, &[30]);
    let (groups, queries) = observed.work_within(ACCURATE_WITHIN);
    assert!(
        groups >= GROUPS && queries < GROUPS / 5,
        "{groups}, {queries}"
    );
    for number in 0..GROUPS {
        let name = format!("stuck-{number}");
        let group = observed
            .observer
            .reports_of(&name)
            .next()
            .expect("reported");
        let expected = [("t", 4, Some(10)), ("t", 3, Some(20))][number % 2];
        assert_eq!((lags(group), group.kind), (vec![expected], "classic"));
    }
}

#[test]
fn a_group_that_is_deleted_and_created_between_two_rounds_is_measured_again() {
    let mut observed = Observed::start(1);
    observed.broker.create_topic("t", 1);
    observed.produce("t", 0, &[10, 20]);
    observed.commit("g", "t", &[(0, 0)]);
    observed.advance(Span::seconds(150));

    let request = DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text("g"))]);
    observed.broker.call(observed.socket, &request, 2);
    observed.commit("g", "t", &[(0, 1)]);

    assert_eq!(lags(observed.group()), [("t", 1, Some(20))]);
}

#[test]
fn a_long_transaction_is_noted_and_leaves_no_lag_when_it_aborts() {
    let mut observed = Observed::of(transactions::start(2));
    observed.commit("g", "t", &[(0, 0)]);
    let broker = &mut observed.broker;
    let mut producer = Producer::init_with_timeout(broker, 600_000);
    assert_eq!(producer.add(broker, &[0]), [0]);
    assert_eq!(producer.send(broker, 0, b"a value"), 0);
    assert!((observed.group().notes.iter()).all(|it| it.starts_with(UNKNOWN)));

    observed.advance(Span::seconds(10));
    let id = producer.id;
    let note = format!("Held by the open transaction of producer {id}, if it is read_committed.");
    assert_eq!(observed.group().notes.last(), Some(&note));

    assert_eq!(producer.end(&mut observed.broker, false), 0);
    observed.advance(Span::seconds(60));
    let group = observed.group();
    assert_eq!(lags(group), [("t", 0, None)]);
    assert_eq!((group.status, group.notes.len()), (GroupStatus::Ok, 0));
}

#[test]
fn retention_is_noted_before_and_after_it_overtakes_a_group() {
    let mut observed = Observed::start(1);
    let configs = [("retention.ms", "600000")];
    observed.broker.create_topic_with("t", 1, &configs);
    let now = observed.broker.world.clocks().wall.0 - TIME;
    observed.produce("t", 0, &[now, now, now]);
    observed.commit("g", "t", &[(0, 1)]);
    observed.advance(Span::seconds(280));
    assert_eq!(observed.group().notes, [""; 0]);

    observed.advance(Span::seconds(120));
    assert_eq!(
        observed.group().notes,
        ["Retention overtakes it in 3 minutes."]
    );

    observed.advance(Span::seconds(600));
    let group = observed.group();
    assert_eq!(lags(group), [("t", 0, None)]);
    let note = "Retention or a deletion has removed 2 records that it had not committed.";
    assert_eq!(group.notes, [note]);
}

#[test]
fn the_age_is_that_at_the_measurement_until_a_round_finds_the_same_record_again() {
    let mut observed = Observed::start(1);
    observed.broker.create_topic("t", 1);
    observed.produce("t", 0, &[10, 20, 30]);
    observed.commit("g", "t", &[(0, 0)]);
    assert_eq!(observed.group().lags[0].measured_at, None);

    observed.commit("g", "t", &[(0, 1)]);

    let mut states = Vec::new();
    for _ in 0..9 {
        observed.advance(Span::seconds(1));
        let lag = &observed.observer.reports_of("g").next().expect("g").lags[0];
        states.push((lag.records, lag.measured_at.is_some()));
    }
    states.dedup();
    assert!(states.ends_with(&[(2, true), (2, false)]), "{states:?}");
}

/// Returns the status of group `g`, and its lag in seconds as the metric has it.
fn status_and_seconds(observed: &mut Observed) -> (GroupStatus, i64) {
    let group = observed.group().clone();
    let now = observed.broker.world.clocks().wall;
    let lag = &group.lags[0];
    let age = (lag.oldest).map(|oldest| lag.measured_at.unwrap_or(now).0 - oldest.0);
    (group.status, age.unwrap_or(0) / 1_000)
}

#[test]
fn a_reader_that_commits_its_last_record_lags_only_while_later_ones_wait() {
    let mut observed = Observed::start(2);
    observed.broker.create_topic("t", 3);
    (0..3).for_each(|partition| observed.produce("t", partition, &[10, 20]));
    observed.commit("g", "t", &[(0, 1), (1, 1), (2, 1)]);

    observed.advance(Span::seconds(400));
    assert_eq!(status_and_seconds(&mut observed), (GroupStatus::Ok, 0));
    assert_eq!(observed.group().lags[0].records, 3);
    assert_eq!(observed.observer.reports, 1);

    let now = observed.broker.world.clocks().wall.0 - TIME;
    observed.produce("t", 1, &[now, now]);
    observed.commit("g", "t", &[(1, 2)]);
    assert_eq!(lags(observed.group()), [("t", 4, Some(now))]);

    observed.advance(Span::seconds(300));
    let (status, seconds) = status_and_seconds(&mut observed);
    assert!(status == GroupStatus::Stopped && seconds > 300, "{seconds}");
}

#[test]
fn one_record_that_arrives_after_a_reader_has_caught_up_is_lag() {
    let mut observed = Observed::start(1);
    observed.broker.create_topic("t", 1);
    observed.produce("t", 0, &[10]);
    observed.commit("g", "t", &[(0, 1)]);
    assert_eq!(status_and_seconds(&mut observed), (GroupStatus::Ok, 0));

    observed.produce("t", 0, &[20]);
    observed.advance(Span::seconds(301));

    let (status, seconds) = status_and_seconds(&mut observed);
    assert!(status == GroupStatus::Stopped && seconds > 300, "{seconds}");
}

#[test]
fn a_reader_that_works_through_one_partition_is_not_stuck_on_the_others() {
    let mut observed = Observed::start(2);
    observed.broker.create_topic("t", 2);
    (0..2).for_each(|partition| observed.produce("t", partition, &[10; 40]));

    for offset in 0..30 {
        observed.commit("g", "t", &[(0, offset), (1, 0)]);
        assert_eq!(observed.group().status, GroupStatus::Ok);
    }
    let notes = &observed.group().notes;
    assert!(notes[0].starts_with("It works through"), "{notes:?}");

    observed.advance(Span::seconds(60));
    assert_eq!(observed.group().status, GroupStatus::Stopped);
}

#[test]
fn a_group_that_advances_through_batches_on_disk_always_has_the_time_of_its_next_record() {
    const BATCHES: i64 = 40;
    let mut broker = Broker::start(1);
    broker.create_topic("t", 2);
    let socket = broker.connect();
    for number in 0..BATCHES {
        for partition in 0..2 {
            let first = BatchBuilder::new().value(TIME + number, &[7; 20_000]);
            let batch = first.value(TIME + 3_600_000, b"an hour later").build();
            broker.call(socket, &produce_of("t", partition, -1, batch), 9);
        }
    }
    // The caches are empty afterwards.
    broker.world.crash(true);
    broker.boot(1);
    let mut observed = Observed::of(broker);

    for number in (0..BATCHES).step_by(3) {
        observed.commit("g", "t", &[(0, 2 * number), (1, 2 * number + 1)]);

        let records = 4 * (BATCHES - number) as u64 - 1;
        let expected = [("t", records, Some(number))];
        let mut seen = Vec::new();
        for _ in 0..60 {
            observed.advance(Span::millis(100));
            let reports = observed.observer.reports_of("g");
            seen.extend(reports.map(|it| lags(it).first().and_then(|lag| lag.2)));
        }
        assert!(seen.iter().all(|it| (Some(0)..=Some(number)).contains(it)));
        let report = observed.observer.reports_of("g").next().expect("g");
        assert_eq!(lags(report), expected);
    }
    let (shard, mut readings) = (observed.broker.world.machine(ShardId::ZERO), Vec::new());
    thalweg_runtime::Machine::readings(shard.expect("it runs"), &mut readings);
    let is_of_lag = |it: &&Reading| it.label.as_ref().is_some_and(|label| label.1 == "lag");
    let reads = readings.iter().find(is_of_lag).map(|it| &it.value);
    assert!(
        matches!(reads, Some(ReadingValue::Whole(20..))),
        "{reads:?}"
    );
}
