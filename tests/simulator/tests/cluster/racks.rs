//! Tests of consumers that fetch from a replica in their rack (KIP-392).

use super::chance::HANGS;
use super::logins::Logins;
use super::planted::check;
use super::scripted::TOPIC;
use super::{ClientSocket, Cluster, NODES, Reply, SentRequest};
use simulator::broker::{batch_of, fetch_of, produce_of, text, values_in};
use thalweg_base::{NodeId, Span};
use thalweg_runtime::sim::LinkSpeed;
use thalweg_shard::testing::LEADER_SERVES;
use thalweg_shard::testing::RACK_AWARE_SELECTOR;
use thalweg_wire::ErrorCode::{self, NotLeaderOrFollower, OffsetNotAvailable, OffsetOutOfRange};
use thalweg_wire::messages::{FetchRequest, FetchResponse};

const RACKS: [&str; 5] = ["a", "b", "c", "d", "e"];
const VERSION: i16 = 12;
/// The `max_wait_ms` of a fetch that must be woken.
const LONG_MS: i32 = 30_000;

/// What a consumer learns from a response about its partition.
#[derive(Debug, PartialEq, Eq)]
enum Fetched {
    Records(Vec<String>),
    /// No error and no records, but a preferred read replica on this node.
    Redirect(usize),
    /// An error, and the node of the preferred read replica.
    Error(ErrorCode, Option<usize>),
}

use Fetched::{Error, Redirect};

fn records(values: &[&str]) -> Fetched {
    Fetched::Records(values.iter().map(|it| it.to_string()).collect())
}

fn fetched(response: &FetchResponse) -> Fetched {
    let Some(data) = response.responses.first().map(|it| &it.partitions[0]) else {
        return records(&[]);
    };
    let values = values_in(data.records.as_ref()).into_iter();
    let values: Vec<String> = values.flat_map(String::from_utf8).collect();
    let preferred = NodeId::of_broker(data.preferred_read_replica.0).map(|it| usize::from(it.0));
    assert!(preferred.is_none() || values.is_empty(), "{data:?}");
    match (ErrorCode::from_i16(data.error_code), preferred) {
        (Some(ErrorCode::None), None) => Fetched::Records(values),
        (Some(ErrorCode::None), Some(node)) => Redirect(node),
        (code, _) => Error(code.expect("a known code"), preferred),
    }
}

/// A cluster with a rack for each node, and a partition with the record "one".
struct Fixture {
    cluster: Cluster,
    leader: usize,
    /// The follower in the consumer's rack. It is not the controller.
    near: usize,
    /// The other follower.
    far: usize,
}

impl Fixture {
    fn new(seed: u64) -> Self {
        Self::of(seed, &[1; NODES], RACK_AWARE_SELECTOR)
    }

    fn of(seed: u64, shards: &[u16], selector: &str) -> Self {
        Self::boot(Cluster::down_of(seed, shards), selector)
    }

    fn boot(mut cluster: Cluster, selector: &str) -> Self {
        for (node, rack) in RACKS[..cluster.nodes].iter().enumerate() {
            cluster.boot_in_rack(node, rack, selector);
        }
        cluster.until_healthy();
        cluster.create_topic(0, TOPIC, 1);
        cluster.until_healthy();
        let set = cluster.place(TOPIC, 0).set.expect("it is replicated");
        let set = cluster.metadata(0).and_then(|it| it.set(set)).cloned();
        let nodes = &set.expect("it exists").nodes;
        let [leader, mut near, mut far] = [0, 1, 2].map(|it| usize::from(nodes[it].0));
        if near == cluster.controller_node() {
            (near, far) = (far, near);
        }
        let mut fixture = Self {
            cluster,
            leader,
            near,
            far,
        };
        fixture.produce("one");
        fixture.cluster.advance(Span::millis(200));
        fixture
    }

    fn produce(&mut self, value: &str) {
        let code = (self.cluster).produce_within(Span::seconds(5), self.leader, value);
        assert_eq!(code, Some(0));
    }

    fn request(&self, offset: i64, wait_ms: i32) -> FetchRequest {
        fetch_of(&[(TOPIC, 0, offset)], wait_ms, 1).with_rack_id(text(RACKS[self.near]))
    }

    /// Fetches on a new connection.
    fn fetch(&mut self, node: usize, offset: i64) -> Fetched {
        fetched(&self.cluster.call(node, &self.request(offset, 100), VERSION))
    }

    fn connect(&mut self, node: usize) -> ClientSocket {
        (
            node,
            self.cluster.net.world(node).connect().expect("it is up"),
        )
    }

    /// Returns the response, if it arrives within `span`.
    fn response(&mut self, sent: SentRequest, span: Span) -> Option<FetchResponse> {
        let end = self.cluster.net.now() + span;
        while self.cluster.net.now() < end {
            if let Reply::Received(response) = self.cluster.reply::<FetchRequest>(sent) {
                return Some(response);
            }
            self.cluster.advance(Span::millis(1));
        }
        None
    }

    fn call_on(&mut self, end: ClientSocket, request: &FetchRequest) -> FetchResponse {
        let sent = self.cluster.send_on(end, request, VERSION);
        self.response(sent, Span::seconds(1))
            .expect("it does not wait")
    }

    /// Leaves a fetch waiting at the follower, with a session or without.
    fn wait_at_follower(&mut self, has_session: bool) -> SentRequest {
        let (end, mut request) = (self.connect(self.near), self.request(1, LONG_MS));
        if has_session {
            let first = self.call_on(end, &self.request(1, 0).with_session_epoch(0));
            assert_ne!(first.session_id, 0);
            request.topics.clear();
            (request.session_id, request.session_epoch) = (first.session_id, 1);
        }
        let sent = self.cluster.send_on(end, &request, VERSION);
        assert_eq!(self.response(sent, Span::millis(300)), None);
        sent
    }

    /// Returns whether a waiting fetch is sent back to the leader within `span`.
    fn is_sent_back(&mut self, sent: SentRequest, span: Span) -> bool {
        let result = self.response(sent, span).map(|it| fetched(&it));
        result == Some(Error(NotLeaderOrFollower, Some(self.leader)))
    }
}

#[test]
fn the_leader_sends_a_consumer_to_the_follower_in_its_rack_without_waiting() {
    let mut it = Fixture::of(701, &[2; NODES], RACK_AWARE_SELECTOR);
    let end = it.connect(it.leader);

    let response = it.call_on(end, &it.request(1, LONG_MS));

    let data = &response.responses[0].partitions[0];
    assert_eq!(fetched(&response), Redirect(it.near));
    assert_eq!((data.log_start_offset, data.high_watermark), (0, 1));
    assert_eq!(it.fetch(it.leader, 0), Redirect(it.near));
    assert_eq!(it.fetch(it.near, 0), records(&["one"]));
    assert_eq!(it.fetch(it.far, 0), records(&["one"]));
}

#[test]
fn the_leader_serves_its_own_rack_an_unknown_one_and_all_without_the_selector() {
    let mut it = Fixture::new(702);
    let mut unselected = Fixture::of(702, &[1; NODES], "");

    for rack in [RACKS[it.leader], "elsewhere", ""] {
        let request = it.request(0, 100).with_rack_id(text(rack));
        let response = it.cluster.call(it.leader, &request, VERSION);
        assert_eq!(fetched(&response), records(&["one"]), "{rack}");
    }
    assert_eq!(unselected.fetch(unselected.leader, 0), records(&["one"]));
}

#[test]
fn a_consumer_without_permission_is_denied_by_the_follower_and_is_not_redirected() {
    let mut cluster = Cluster::down(713, 1);
    (cluster.authenticates, cluster.logins) = (true, Some(Logins::new(0)));
    let mut it = Fixture::boot(cluster, RACK_AWARE_SELECTOR);

    for node in [it.leader, it.near] {
        let end = it.connect(node);
        let response = it.call_on(end, &it.request(0, 100));
        let denied = Error(ErrorCode::TopicAuthorizationFailed, None);
        assert_eq!(fetched(&response), denied);
    }
    assert_eq!(it.fetch(it.near, 0), records(&["one"]), "the super user");
}

#[test]
fn only_the_leader_declares_an_offset_out_of_range() {
    let mut it = Fixture::new(703);

    assert_eq!(
        it.fetch(it.near, 9),
        Error(OffsetNotAvailable, Some(it.leader))
    );
    assert_eq!(it.fetch(it.leader, 9), Error(OffsetOutOfRange, None));
}

#[test]
fn a_follower_sends_back_a_consumer_with_another_leader_epoch() {
    let mut it = Fixture::new(704);

    let results = [0, 1_000].map(|epoch| {
        let mut request = it.request(0, 100);
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        let topic = it.cluster.metadata(0).and_then(|known| known.topic(TOPIC));
        request.topics[0].topic_id = topic.expect("it exists").id;
        let response = it.cluster.call(it.near, &request, 16);
        let hint = response.responses[0].partitions[0].current_leader.leader_id;
        assert_eq!(hint, NodeId(it.leader as u16).broker_id());
        fetched(&response)
    });

    let expected = [None, Some(it.leader)].map(|named| Error(NotLeaderOrFollower, named));
    assert_eq!(results, expected);
}

#[test]
fn a_follower_serves_no_record_that_another_in_sync_replica_lacks() {
    let outcomes = [records(&["one"]), records(&["one", "two"])];
    check(
        "a follower that serves what is not committed",
        outcomes,
        || {
            let mut it = Fixture::new(705);
            it.cluster.set_faults(it.far, 0, HANGS);
            let request = produce_of(TOPIC, 0, 1, batch_of(b"two"));
            it.cluster.call(it.leader, &request, 9);
            it.cluster.advance(Span::millis(300));

            it.fetch(it.near, 0)
        },
    );
}

#[test]
fn a_fetch_that_waits_at_a_follower_gets_a_record_within_a_tick_of_its_commit() {
    for has_session in [false, true] {
        let mut it = Fixture::new(706);
        let sent = it.wait_at_follower(has_session);

        it.produce("two");

        let response = it.response(sent, Span::millis(80));
        assert_eq!(response.map(|it| fetched(&it)), Some(records(&["two"])));
    }
}

#[test]
fn a_follower_that_loses_its_leader_sends_waiting_consumers_back() {
    for has_session in [false, true] {
        let mut it = Fixture::new(707);
        let sent = it.wait_at_follower(has_session);

        it.cluster.isolate(it.near);

        assert!(it.is_sent_back(sent, Span::millis(2_200)));
        assert_eq!(it.fetch(it.leader, 0), records(&["one"]));
        it.cluster.net.heal();
        it.cluster.until_healthy();
        it.cluster.advance(Span::millis(200));
        assert_eq!(it.fetch(it.near, 0), records(&["one"]));
    }
}

#[test]
fn a_follower_that_is_catching_up_outside_the_isr_sends_consumers_back() {
    let mut it = Fixture::new(708);
    it.cluster.kill(it.near);
    it.produce(&".".repeat(500_000));
    let speed = LinkSpeed {
        bytes_per_second: Some(100_000),
        ..LinkSpeed::default()
    };
    it.cluster.net.set_link(it.leader, it.near, speed);

    (it.cluster).boot_in_rack(it.near, RACKS[it.near], RACK_AWARE_SELECTOR);
    it.cluster.advance(Span::seconds(3));

    assert_eq!(it.fetch(it.leader, 2), records(&[]));
    assert_eq!(
        it.fetch(it.near, 0),
        Error(NotLeaderOrFollower, Some(it.leader))
    );
}

#[test]
fn a_follower_with_a_hung_disk_keeps_no_consumer_waiting() {
    let mut it = Fixture::new(712);
    // With `HANGS` itself, the follower's next write may end before it counts as stalled.
    let hangs = thalweg_runtime::sim::DiskFaults {
        latency_max: Span::seconds(3_600),
        ..HANGS
    };
    it.cluster.set_faults(it.near, 0, hangs);

    it.produce("two");
    it.cluster.advance(Span::seconds(2));

    assert_eq!(
        it.fetch(it.near, 2),
        Error(NotLeaderOrFollower, Some(it.leader))
    );
    assert_eq!(it.fetch(it.leader, 1), records(&["two"]));
}

/// The follower stays connected to its leader, and neither learns that they were replaced.
#[test]
fn a_follower_in_a_minority_sends_waiting_consumers_back() {
    let mut it = Fixture::of(709, &[1; 5], RACK_AWARE_SELECTOR);
    let sent = it.wait_at_follower(false);

    let minority = [it.leader, it.near];
    for other in (0..5).filter(|node| !minority.contains(node)) {
        it.cluster.net.cut(it.leader, other);
        it.cluster.net.cut(it.near, other);
    }

    assert!(it.is_sent_back(sent, Span::seconds(3)));
}

#[test]
fn a_consumer_that_fails_at_the_follower_is_served_by_the_leader_for_a_while() {
    let mut it = Fixture::new(710);
    let (end, request) = (it.connect(it.leader), it.request(0, 100));
    assert_eq!(fetched(&it.call_on(end, &request)), Redirect(it.near));

    let second = fetched(&it.call_on(end, &request));
    it.cluster.advance(LEADER_SERVES);

    assert_eq!(fetched(&it.call_on(end, &request)), Redirect(it.near));
    assert_eq!(second, records(&["one"]));
}

#[test]
fn a_session_at_the_leader_is_redirected_once_the_follower_is_back_in_the_isr() {
    let mut it = Fixture::new(711);
    it.cluster.kill(it.near);
    it.cluster.advance(Span::seconds(1));
    let end = it.connect(it.leader);
    let first = it.call_on(end, &it.request(1, 0).with_session_epoch(0));
    assert_eq!(fetched(&first), records(&[]));
    let mut request = it.request(1, LONG_MS).with_topics(Vec::new());
    (request.session_id, request.session_epoch) = (first.session_id, 1);

    (it.cluster).boot_in_rack(it.near, RACKS[it.near], RACK_AWARE_SELECTOR);
    it.cluster.until_healthy();
    it.cluster.advance(Span::seconds(1));
    it.produce("two");

    assert_eq!(fetched(&it.call_on(end, &request)), Redirect(it.near));
    assert_eq!(it.fetch(it.near, 1), records(&["two"]));
}
