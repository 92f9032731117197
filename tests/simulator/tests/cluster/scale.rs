//! Measures how the costs of a cluster grow with its size. Each node has one shard and leads 400
//! partitions of three replicas. The cluster starts, loses its controller, and gets it back. Then a
//! new node joins and gets its share, in clusters of up to `THALWEG_SIM_BALANCED_NODES` nodes.
//!
//!     THALWEG_SIM_NODES=12,50,150 cargo test --profile sim -p simulator scale:: -- --nocapture
//!
//! Counts and simulated times are asserted. Processor time is only printed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::chance::env_number;
use super::{Cluster, Reply, SentRequest};
use simulator::broker::{batch_of, create_topic_request, produce_of};
use thalweg_base::{ByteCount, NodeId, Span};
use thalweg_cluster::Metadata;
use thalweg_cluster::balance::ENABLE_KEY;
use thalweg_runtime::sim::TurnTimes;
use thalweg_wire::messages::ProduceRequest;

/// The partitions of a topic. There are as many topics as nodes.
const PARTITIONS: u32 = 400;
const TOPICS_PER_REQUEST: usize = 10;
/// The longest that a new node may take to get its share.
const BALANCE_TIMEOUT: Span = Span::seconds(300);
/// The metadata changes of a failover: a new epoch, the fence, and one from each node that shares a
/// replica set with the failed one. There are ten of those, however large the cluster is.
const FAILOVER_CHANGES_MAX: u64 = 12;
/// The simulated time between two reports. With hundreds of nodes it takes minutes.
const PROGRESS_INTERVAL: Span = Span::seconds(5);
/// The longest that a shard waits for its core while the cluster balances. A turn then handles many
/// heartbeats, which is much faster to simulate.
const BALANCE_TURN_DELAY_MAX: Span = Span::millis(5);

/// A topic's name and the number of one of its partitions.
type Partition = (String, u32);

/// The cost of one phase.
#[derive(Debug)]
struct Cost {
    phase: &'static str,
    simulated: Span,
    /// The number of metadata changes.
    changes: u64,
    /// The turns of the node that is the controller at the end.
    controller: TurnTimes,
    /// The turns of the node with the highest id at the start.
    other: TurnTimes,
}

struct Run {
    cluster: Cluster,
    /// The number of nodes at the start.
    nodes: usize,
    /// The offset after each partition's last acknowledged record.
    ends: BTreeMap<Partition, i64>,
    costs: BTreeMap<&'static str, Cost>,
}

/// The figures of one cluster size.
struct Figures {
    nodes: u64,
    connections_per_node: u64,
    metadata_bytes: u64,
    costs: BTreeMap<&'static str, Cost>,
}

impl Run {
    fn new(nodes: usize) -> Self {
        let mut cluster = Cluster::elastic(1, &vec![1; nodes + 1], nodes);
        (0..=nodes).for_each(|node| cluster.net.world(node).merges_pieces = true);
        cluster.broker_configs.push((ENABLE_KEY, "true".to_owned()));
        // The caches and disks of all nodes share one machine's memory. Small segments free the
        // metadata log soon after each snapshot.
        cluster.journal.segment_bytes = ByteCount::mib(2);
        cluster.journal.cache_bytes = ByteCount::mib(2);
        Self {
            cluster,
            nodes,
            ends: BTreeMap::new(),
            costs: BTreeMap::new(),
        }
    }

    /// Runs a phase, and prints and keeps its cost.
    fn measure(&mut self, phase: &'static str, act: impl FnOnce(&mut Self)) {
        let other = self.nodes - 1;
        // Reading the clock is slow, so only the nodes that may become the controller are timed.
        let voters = self
            .cluster
            .quorum_of(other)
            .map(|it| it.voters().voters.clone());
        let voters = voters.into_iter().flatten().map(|node| usize::from(node.0));
        let timed: BTreeSet<usize> = voters.chain([0, other]).collect();
        for node in &timed {
            self.cluster.net.world(*node).turn_times = Some(TurnTimes::default());
        }
        let version = |run: &mut Self| run.cluster.metadata(other).map_or(0, Metadata::version);
        let (start, first_version) = (self.cluster.net.now(), version(self));

        act(self);

        let mut take = |node: usize| (node, self.cluster.net.world(node).turn_times.take());
        let times: BTreeMap<_, _> = timed.into_iter().map(&mut take).collect();
        let cost = Cost {
            phase,
            simulated: self.cluster.net.now().since(start),
            changes: version(self) - first_version,
            controller: times[&self.controller()].expect("it is timed"),
            other: times[&other].expect("it is timed"),
        };
        println!("{} nodes, {cost}", self.nodes);
        self.costs.insert(phase, cost);
    }

    fn controller(&mut self) -> usize {
        let quorum = self.cluster.quorum_of(self.nodes - 1);
        usize::from(quorum.and_then(|it| it.leader()).expect("there is one").0)
    }

    /// Returns the metadata of a node that does not fail.
    fn known(&mut self) -> &Metadata {
        self.cluster.metadata(self.nodes - 1).expect("it is up")
    }

    fn create_topics(&mut self) {
        let request = |number| create_topic_request(&format!("t-{number}"), PARTITIONS as i32, &[]);
        for numbers in Vec::from_iter(0..self.nodes).chunks(TOPICS_PER_REQUEST) {
            let topics = numbers.iter().flat_map(|number| request(*number).topics);
            let request = request(0).with_topics(topics.collect());
            let response = self.cluster.call(0, &request.with_timeout_ms(30_000), 7);
            for topic in &response.topics {
                assert_eq!((topic.error_code, topic.replication_factor), (0, 3));
            }
        }
        self.cluster.until("all nodes have the topics", is_settled);
    }

    /// Returns the partitions whose leader is chosen.
    fn led_by(&mut self, is_chosen: impl Fn(usize) -> bool) -> BTreeSet<Partition> {
        let known = self.known();
        let mut led = BTreeSet::new();
        for topic in known.topics().filter(|topic| !topic.is_internal()) {
            for place in topic.partitions() {
                let (leader, _) = known.leader_of(place).expect("it has a leader");
                led.extend(
                    is_chosen(leader.0.into()).then(|| (topic.name.to_string(), place.partition)),
                );
            }
        }
        led
    }

    /// Writes to these partitions with `acks=all`, until each has acknowledged a record that
    /// follows all of its acknowledged ones.
    fn write(&mut self, mut unsent: BTreeSet<Partition>) {
        let deadline = super::after(&self.cluster, super::TIMEOUT);
        let mut in_flight = Vec::new();
        while !unsent.is_empty() || !in_flight.is_empty() {
            assert!(self.cluster.net.now() < deadline, "not written: {unsent:?}");
            in_flight.extend(self.send(&mut unsent));
            self.cluster.advance(Span::millis(1));
            in_flight.retain(|sent| !self.receive(*sent, &mut unsent));
        }
    }

    /// Sends one request to each running leader of these partitions, and removes what it has sent.
    fn send(&mut self, unsent: &mut BTreeSet<Partition>) -> Vec<SentRequest> {
        let mut requests = BTreeMap::<usize, ProduceRequest>::new();
        let batch = batch_of(b"a record");
        unsent.retain(|(topic, partition)| {
            let leader = self.cluster.leader(self.nodes - 1, topic, *partition);
            let Some(leader) = leader.filter(|leader| self.cluster.is_up(*leader)) else {
                return true;
            };
            let mut one = produce_of(topic, *partition as i32, -1, batch.clone());
            let topics = std::mem::take(&mut one.topic_data);
            let all = &mut requests.entry(leader).or_insert(one).topic_data;
            for topic in topics {
                match all.last_mut().filter(|last| last.name == topic.name) {
                    Some(last) => last.partition_data.extend(topic.partition_data),
                    None => all.push(topic),
                }
            }
            false
        });
        let send = |(leader, request)| self.cluster.send_request(leader, &request, 9);
        let sent: Option<_> = requests.into_iter().map(send).collect();
        sent.expect("the leaders listen")
    }

    /// Handles a response, and returns false if it has not arrived.
    fn receive(&mut self, sent: SentRequest, unsent: &mut BTreeSet<Partition>) -> bool {
        let response = match self.cluster.reply::<ProduceRequest>(sent) {
            Reply::Received(response) => response,
            Reply::Pending => return false,
            Reply::Lost => panic!("a running leader has closed the connection"),
        };
        self.cluster.disconnect(sent.end);
        for topic in response.responses {
            for part in topic.partition_responses {
                let partition = (topic.name.to_string(), part.index as u32);
                if part.error_code != 0 {
                    super::clients::assert_retriable(part.error_code, &part);
                    unsent.insert(partition);
                } else if let Some(end) = self.ends.insert(partition, part.base_offset + 1) {
                    assert!(end <= part.base_offset, "a record is lost: {part:?}");
                }
            }
        }
        true
    }

    /// Adds a node, and waits until the controller has stopped moving replicas to it.
    fn add_node(&mut self) {
        for node in 0..=self.nodes {
            let world = self.cluster.net.world(node);
            world.turn_delay_max = BALANCE_TURN_DELAY_MAX;
            // Packets keep their delay between nodes. A further one within a node is slow to
            // simulate.
            world.network.delay_max = Span(0);
        }
        self.cluster.join_next();
        let deadline = super::after(&self.cluster, BALANCE_TIMEOUT);
        let mut report_at = super::after(&self.cluster, PROGRESS_INTERVAL);
        for is_moving in [true, false] {
            while self.known().roster().move_rate.is_some() != is_moving {
                assert!(self.cluster.net.now() < deadline, "{:?}", self.loads());
                self.cluster.advance(Span::millis(50));
                if self.cluster.net.now() >= report_at {
                    report_at = report_at + PROGRESS_INTERVAL;
                    let [led, held] = self.loads().map(|loads| loads[self.nodes]);
                    println!("the new node has {held} replicas, and leads {led}");
                }
            }
        }
        self.cluster.until("the moves end", is_settled);
    }

    /// Returns the numbers of partitions that each node leads, and that it has a replica of.
    fn loads(&mut self) -> [Vec<u32>; 2] {
        let [mut led, mut held] = [(); 2].map(|()| vec![0; self.cluster.nodes]);
        let known = self.known();
        for set in known.sets_with_partitions() {
            let load = known.set_load(set.id);
            led[usize::from(set.leader.expect("it has one").0)] += load;
            (set.nodes.iter()).for_each(|node| held[usize::from(node.0)] += load);
        }
        [led, held]
    }

    /// Asserts that each node's leaders and replicas are within 10 % of the mean.
    fn assert_balanced(&mut self) {
        for loads in self.loads() {
            let mean = loads.iter().sum::<u32>() / loads.len() as u32;
            let is_even = loads.iter().all(|load| load.abs_diff(mean) <= mean / 10);
            assert!(is_even, "{loads:?}");
        }
    }

    fn write_all(&mut self) {
        let all = self.led_by(|_| true);
        assert_eq!(all.len(), self.nodes * PARTITIONS as usize);
        self.write(all);
    }
}

/// Returns true if all nodes serve with the same version of the metadata, in which all ISRs are
/// full and the preferred replicas lead. It is cheaper than `Cluster::is_healthy`.
fn is_settled(cluster: &mut Cluster) -> bool {
    let nodes = cluster.nodes;
    let version = cluster.metadata(0).map(Metadata::version);
    let is_current =
        |node| cluster.serves(node) && cluster.metadata(node).map(Metadata::version) == version;
    if !(0..nodes).all(is_current) {
        return false;
    }
    let voters = cluster.quorum_of(0).map(|it| it.voters().voters.len());
    let known = cluster.metadata(0).expect("it serves");
    voters == Some(5)
        && (0..nodes).all(|node| known.is_live(NodeId(node as u16)))
        && (known.sets()).all(|set| set.has_full_isr() && set.leader == Some(set.nodes[0]))
}

impl std::fmt::Display for Cost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        write!(
            f,
            "{}: {} ms simulated, ",
            self.phase,
            self.simulated.0 / 1_000_000
        )?;
        write!(f, "{} metadata changes", self.changes)?;
        for (node, it) in [("controller", self.controller), ("other node", self.other)] {
            let (events, total, longest) = (it.events, ms(it.total), ms(it.longest));
            write!(
                f,
                "; {node}: {events} events, {total:.1} ms, longest turn {longest:.1} ms"
            )?;
        }
        Ok(())
    }
}

fn figures_of(nodes: usize) -> Figures {
    let mut run = Run::new(nodes);
    run.measure("start", |run| {
        (0..nodes).for_each(|node| run.cluster.boot(node));
        run.cluster.until("the cluster forms", is_settled);
    });
    run.measure("create topics", Run::create_topics);
    run.measure("write to all", Run::write_all);
    run.measure("idle", |run| run.cluster.advance(Span::seconds(1)));
    let connections_per_node = (2 * run.cluster.net.connections() / nodes) as u64;
    let metadata_bytes = run.known().snapshot_bytes();
    println!(
        "{nodes} nodes: {connections_per_node} connections each, {metadata_bytes} B of metadata"
    );

    run.assert_balanced();
    let victim = run.controller();
    let led = run.led_by(|leader| leader == victim);
    let others = run.led_by(|leader| leader != victim);
    run.measure("failover", |run| {
        run.cluster.kill(victim);
        run.write(led);
    });
    // All partitions get the same size, because the balancer evens bytes before replicas.
    run.write(others);
    run.measure("return", |run| {
        run.cluster.boot(victim);
        run.cluster.until("the node leads again", is_settled);
    });
    if nodes as u64 <= env_number("THALWEG_SIM_BALANCED_NODES").unwrap_or(8) {
        run.measure("balance", Run::add_node);
    }
    run.assert_balanced();
    run.write_all();
    Figures {
        nodes: nodes as u64,
        connections_per_node,
        metadata_bytes,
        costs: run.costs,
    }
}

#[test]
fn no_cost_of_a_running_cluster_grows_faster_than_its_size() {
    let sizes = std::env::var("THALWEG_SIM_NODES").unwrap_or("8,24".to_owned());
    let sizes = sizes
        .split(',')
        .map(|it| it.parse().expect("it is a number"));

    let all: Vec<Figures> = sizes.map(figures_of).collect();

    for figures in &all {
        assert_eq!(figures.connections_per_node, 2 * (figures.nodes - 1));
        assert!(figures.costs["failover"].simulated < Span::millis(500));
        assert!(figures.costs["failover"].changes <= FAILOVER_CHANGES_MAX);
        // A topic lists the sets that its partitions take in turns. The list grows with the cluster
        // until each partition has an entry, so small clusters stay well below this bound.
        let bytes_per_node = figures.metadata_bytes / figures.nodes;
        assert!(bytes_per_node <= 1_500 + 8 * u64::from(PARTITIONS));
    }
    for (small, large) in all.iter().zip(&all[1..]) {
        // A quarter is allowed for the phase of the heartbeats.
        let check = |what: &str, of: &dyn Fn(&Figures) -> u64| {
            let limit = of(small) * (large.nodes - 1) * 5 / (4 * (small.nodes - 1));
            assert!(of(large) <= limit, "{what}: {} -> {}", of(small), of(large));
        };
        for phase in ["start", "create topics", "return"] {
            check(phase, &|it| it.costs[phase].changes);
        }
        for phase in ["idle", "return"] {
            check(phase, &|it| it.costs[phase].controller.events);
        }
        // A cluster of eight has only seven other nodes, and so stays below the limit of changes.
        check("failover", &|it| {
            it.costs["failover"].controller.events / it.costs["failover"].changes
        });
    }
}
