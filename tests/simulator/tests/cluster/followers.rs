//! Tests of consumers that fetch from a follower which their rack has not chosen.

use super::handover::identify_as;
use super::scripted::{TOPIC, with_topic};
use super::{ClientSocket, Cluster, NODES, Reply};
use simulator::broker::{fetch_of, values_in};
use thalweg_base::{NodeId, Span};
use thalweg_cluster::balance::{BalanceRequest, BalanceResponse};
use thalweg_shard::testing::FOLLOWER_SERVES;
use thalweg_wire::ErrorCode::{self, FencedLeaderEpoch, NotLeaderOrFollower};
use thalweg_wire::messages::fetch_response::PartitionData;
use thalweg_wire::messages::{FetchRequest, FetchResponse, MetadataRequest};

const NO_EPOCH: i32 = -1;

/// A cluster with a partition that has one record.
struct Fixture {
    cluster: Cluster,
    leader: usize,
    follower: usize,
}

impl Fixture {
    fn new(seed: u64) -> Self {
        let (mut cluster, leader) = with_topic(seed);
        cluster.produce("read me");
        cluster.advance(Span::millis(200));
        Self {
            cluster,
            leader,
            follower: (leader + 1) % NODES,
        }
    }

    fn connect(&mut self, node: usize) -> ClientSocket {
        let socket = self.cluster.net.world(node).connect();
        (node, socket.expect("it is up"))
    }

    fn request(&mut self, epoch: i32) -> FetchRequest {
        let mut request = fetch_of(&[(TOPIC, 0, 0)], 100, 1);
        let known = self.cluster.metadata(self.follower).expect("it is up");
        request.topics[0].topic_id = known.topic(TOPIC).expect("it exists").id;
        request.topics[0].partitions[0].current_leader_epoch = epoch;
        request
    }

    fn call(&mut self, end: ClientSocket, request: &FetchRequest, version: i16) -> FetchResponse {
        let sent = self.cluster.send_on(end, request, version);
        loop {
            match self.cluster.reply::<FetchRequest>(sent) {
                Reply::Pending => self.cluster.advance(Span::millis(1)),
                Reply::Lost => panic!("the connection has ended"),
                Reply::Received(response) => return response,
            }
        }
    }

    fn fetch(&mut self, end: ClientSocket, epoch: i32, version: i16) -> PartitionData {
        let request = self.request(epoch);
        let mut response = self.call(end, &request, version);
        response.responses.remove(0).partitions.remove(0)
    }

    /// Waits until the leader knows its successor, and returns that one's broker id.
    fn until_replaced(&mut self) -> i32 {
        let (former, mut next) = (self.leader, None);
        self.cluster.until("another node leads", |cluster| {
            next = cluster.leader(former, TOPIC, 0).filter(|it| *it != former);
            next.is_some()
        });
        broker_of(next.expect("it leads"))
    }

    /// Stops the leader, and returns how long it runs on after `clients`.
    fn stop_leader(&mut self, clients: impl FnOnce(&mut Self)) -> Span {
        let leader = self.leader;
        self.cluster.stop(leader);
        clients(self);
        let since = self.cluster.net.now();
        self.cluster.until("it exits", |it| !it.is_up(leader));
        self.cluster.net.now().since(since)
    }

    /// Fetches from the former leader as @platformatic/kafka does, which repeats a fetch there.
    fn check_repeated_fetch(&mut self, end: ClientSocket) {
        let next = self.until_replaced();
        let refused = self.fetch(end, 0, 17);
        self.cluster.advance(Span::seconds(1));
        let request = MetadataRequest::default();
        let brokers = self.cluster.call(self.follower, &request, 12).brokers;
        let repeated = self.fetch(end, NO_EPOCH, 17);

        assert_eq!(code(&refused), NotLeaderOrFollower);
        assert_eq!(refused.current_leader.leader_id, next);
        assert!((brokers.iter()).any(|it| it.node_id == broker_of(self.leader)));
        assert_eq!(code(&repeated), ErrorCode::None);
        assert_eq!(repeated.preferred_read_replica, next);
    }
}

fn broker_of(node: usize) -> i32 {
    NodeId(node as u16).broker_id()
}

fn code(data: &PartitionData) -> ErrorCode {
    ErrorCode::from_i16(data.error_code).expect("a known code")
}

fn has_record(data: &PartitionData) -> bool {
    values_in(data.records.as_ref()).contains(&b"read me".to_vec())
}

#[test]
fn a_follower_serves_a_consumer_without_a_rack_from_fetch_11_on() {
    let mut it = Fixture::new(720);

    let results = [10, 11, 12, 17].map(|version| {
        let end = it.connect(it.follower);
        let data = it.fetch(end, NO_EPOCH, version);
        (code(&data), has_record(&data))
    });

    let served = (ErrorCode::None, true);
    assert_eq!(
        results,
        [(NotLeaderOrFollower, false), served, served, served]
    );
}

#[test]
fn a_stale_epoch_is_fenced_unless_the_response_can_name_the_leader() {
    let mut it = Fixture::new(721);
    let end = it.connect(it.follower);

    let [old, hinted] = [12, 16].map(|version| it.fetch(end, 0, version));

    assert_eq!(code(&old), FencedLeaderEpoch);
    assert_eq!(code(&hinted), NotLeaderOrFollower);
    assert_eq!(hinted.current_leader.leader_id, broker_of(it.leader));
}

#[test]
fn a_follower_refuses_a_consumer_after_some_seconds_and_serves_it_if_it_returns() {
    for has_session in [false, true] {
        let mut it = Fixture::new(722);
        let (end, mut request) = (it.connect(it.follower), it.request(NO_EPOCH));
        request.session_epoch = if has_session { 0 } else { -1 };
        let mut fetch = |it: &mut Fixture| {
            let response = it.call(end, &request, 11);
            request.session_id = response.session_id;
            request.session_epoch += i32::from(has_session);
            code(&response.responses[0].partitions[0])
        };

        let since = it.cluster.net.now();
        while fetch(&mut it) == ErrorCode::None {
            assert!(it.cluster.net.now() < since + FOLLOWER_SERVES + Span::millis(500));
            it.cluster.advance(Span::millis(200));
        }

        assert!(it.cluster.net.now() >= since + FOLLOWER_SERVES);
        assert_eq!(fetch(&mut it), ErrorCode::None);
    }
}

#[test]
fn a_demoted_leader_answers_a_repeated_fetch_with_its_successor() {
    let mut it = Fixture::new(723);
    let (end, other) = (it.connect(it.leader), it.connect(it.leader));
    identify_as(&mut it.cluster, other, "sarama");

    let demote = BalanceRequest::Demote(NodeId(it.leader as u16));
    let response = it.cluster.balance(it.follower, demote);

    assert_eq!(response, BalanceResponse::Accepted);
    it.check_repeated_fetch(end);
    let codes = [(); 2].map(|()| code(&it.fetch(other, NO_EPOCH, 17)));
    assert_eq!(codes, [NotLeaderOrFollower; 2], "other libraries");
}

#[test]
fn a_stopping_leader_waits_for_a_repeated_fetch_and_no_longer() {
    let mut it = Fixture::new(724);
    let end = it.connect(it.leader);
    assert!(has_record(&it.fetch(end, NO_EPOCH, 17)));

    let stayed = it.stop_leader(|it| it.check_repeated_fetch(end));

    assert!(stayed < Span::millis(300), "{stayed:?}");
}

#[test]
fn only_a_consumer_that_repeats_fetches_delays_a_stop() {
    let seconds = [
        "platformatic-kafka",
        "apache-kafka-java",
        "librdkafka",
        "kgo",
    ]
    .map(|software| {
        let mut it = Fixture::new(725);
        let end = it.connect(it.leader);
        identify_as(&mut it.cluster, end, software);
        assert!(has_record(&it.fetch(end, NO_EPOCH, 17)));

        it.stop_leader(|_| {}).0 / Span::seconds(1).0
    });

    assert_eq!(seconds, [3, 0, 0, 0]);
}
