mod deadlines;

use super::*;
use crate::{Placement, Uuid};
use thalweg_base::random::Random;
use thalweg_base::{ShardId, Span};
use thalweg_journal::Index;
use thalweg_log::Overrides;
use thalweg_log::test_world::World;
use thalweg_runtime::BlockPool;

/// Shard 0 of one node, over a simulated disk.
struct Node {
    id: NodeId,
    world: World,
    log: Option<QuorumLog>,
    /// The metadata as published to the node's shards.
    copy: Metadata,
    results: BTreeMap<u64, Result<Change, super::super::Refusal>>,
    fault: Option<Fault>,
    /// The node's monotonic clock. The clocks of two nodes are hours apart.
    now: Ticks,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// The node's disk completes no flush.
    Stalled,
    /// The node's outgoing messages are dropped.
    Mute,
    /// The node receives messages, but runs no turn.
    Paused,
}

/// Three nodes and the messages in flight between them, in order for each pair.
struct Cluster {
    random: Random,
    nodes: Vec<Node>,
    messages: Vec<(NodeId, NodeId, Vec<u8>)>,
    tokens: u64,
}

impl Node {
    fn start(&mut self, seed: u64) {
        let mut directory = self.world.disk.directory(BlockPool::default(), None);
        let journal = &mut self.world.journal;
        let applied_log = MetadataLog::open(journal, &mut directory).expect("it is readable");
        let opened = QuorumLog::open(self.id, applied_log, journal, &mut directory, seed);
        let log = match opened.expect("it is readable") {
            Ok(log) => log,
            Err(applied_log) => QuorumLog::join(self.id, applied_log, journal, seed),
        };
        self.copy = log.metadata().clone();
        self.log = Some(log);
    }

    fn leads(&self) -> bool {
        self.log.as_ref().is_some_and(QuorumLog::leads)
    }
}

impl Cluster {
    /// Bootstraps a cluster on node 1, which already has a topic, and adds the other nodes.
    fn new(seed: u64) -> Self {
        let nodes = (1..=3).map(|id| Node {
            id: NodeId(id),
            world: World::empty(),
            log: None,
            copy: Metadata::default(),
            results: BTreeMap::new(),
            fault: None,
            now: Ticks(0) + Span::seconds(u64::from(id % 3) * 10_000),
        });
        let mut cluster = Self {
            random: Random::with_seed(seed),
            nodes: nodes.collect(),
            messages: Vec::new(),
            tokens: 0,
        };
        cluster.nodes.iter_mut().for_each(|node| node.start(seed));
        let first = &mut cluster.nodes[0];
        let mut directory = first.world.disk.directory(BlockPool::default(), None);
        let journal = &mut first.world.journal;
        let mut applied_log = MetadataLog::open(journal, &mut directory).expect("it is readable");
        let shards = vec![ShardId(0)];
        for command in [
            Command::RegisterNode {
                node: NodeId(1),
                shards,
            },
            create("before", 1),
        ] {
            assert!(applied_log.propose(journal, &command, ProposalToken(0)));
        }
        first.world.flush();
        assert_eq!(applied_log.settle(&mut first.world.journal).len(), 2);
        first.copy = applied_log.metadata().clone();
        let founded =
            QuorumLog::bootstrap(NodeId(1), applied_log, "c", &mut first.world.journal, seed);
        first.log = Some(founded.expect("the journal has capacity"));
        for (index, node) in [(1, NodeId(2)), (2, NodeId(3))] {
            cluster.until(|cluster| cluster.log(0).change_voters(VoterChange::Learner(node)));
            cluster.until(|cluster| cluster.log(index).last() > 0);
            cluster.until(|cluster| cluster.log(0).change_voters(VoterChange::Voter(node)));
        }
        cluster.until(|cluster| {
            cluster
                .nodes
                .iter()
                .all(|node| node.copy.topic("before").is_some())
        });
        cluster
    }

    fn log(&mut self, node: usize) -> &mut QuorumLog {
        self.nodes[node].log.as_mut().expect("it is up")
    }

    #[track_caller]
    fn until(&mut self, mut condition: impl FnMut(&mut Self) -> bool) {
        for _ in 0..5_000 {
            if condition(self) {
                return;
            }
            self.pass();
        }
        panic!("timed out waiting for the condition");
    }

    fn pass(&mut self) {
        for node in &mut self.nodes {
            node.now = node.now + Span::millis(10);
            node.log.iter_mut().for_each(|log| log.set_time(node.now));
        }
        (0..self.nodes.len()).for_each(|index| self.turn(index));
        let count = self.random.below(1 + self.messages.len() as u64) as usize;
        for (from, to, message) in self.messages.drain(..count) {
            let node = &mut self.nodes[usize::from(to.0) - 1];
            if let Some(log) = &mut node.log {
                assert_eq!(log.on_message(from, &message), Ok(()), "{from:?} to {to:?}");
            }
        }
    }

    fn turn(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(log) = &mut node.log else { return };
        if node.fault == Some(Fault::Paused) {
            return;
        }
        if self.random.one_in(5) {
            log.tick();
        }
        if self.random.one_in(2) && node.fault != Some(Fault::Stalled) {
            node.world.flush();
        }
        for Settlement { token, outcome } in log.settle(&mut node.world.journal) {
            // A new node gets a snapshot instead of the individual changes.
            if let Ok(change) = &outcome
                && change.version == node.copy.version() + 1
            {
                node.copy.apply_change(change);
            }
            if let Some(token) = token {
                let before = node.results.insert(token.0, outcome);
                assert!(before.is_none(), "answered twice: {token:?}");
            }
        }
        if node.copy.version() != log.metadata().version() {
            node.copy = log.metadata().clone();
        }
        let from = node.id;
        let messages = log.take_messages().into_iter();
        let messages = messages.filter(|_| node.fault != Some(Fault::Mute));
        self.messages
            .extend(messages.map(|(to, message)| (from, to, message)));
    }

    /// Runs until the cluster is idle. Returns the leader, then the followers in order.
    fn quiesce(&mut self) -> [usize; 3] {
        (0..200).for_each(|_| self.pass());
        let mut indexes = [0, 1, 2];
        indexes.sort_by_key(|index| !self.nodes[*index].leads());
        assert!(self.log(indexes[0]).is_active_controller());
        indexes
    }

    fn propose(&mut self, node: usize, command: &Command) -> u64 {
        self.tokens += 1;
        let token = ProposalToken(self.tokens);
        self.log(node).propose(command, token);
        token.0
    }

    /// Cuts a node's power, and restarts it immediately.
    fn restart(&mut self, index: usize) {
        let seed = self.random.next_u64();
        let node = &mut self.nodes[index];
        node.log = None;
        node.world.crash();
        node.start(seed);
        node.results.clear();
        self.relink(index);
    }

    /// Reconnects a node's links, dropping the messages in flight.
    fn relink(&mut self, index: usize) {
        let id = self.nodes[index].id;
        self.messages
            .retain(|(from, to, _)| *from != id && *to != id);
        for other in 0..self.nodes.len() {
            if other != index {
                let peer = self.nodes[other].id;
                self.log(other).link_began(id);
                self.log(index).link_began(peer);
            }
        }
    }
}

fn create(name: &str, id: u128) -> Command {
    Command::CreateTopic {
        name: name.to_owned(),
        id: Uuid::from_u128(1_000 + id),
        partitions: 1,
        placement: Placement::Spread,
        configs: Overrides::new(),
    }
}

#[test]
fn any_node_can_propose_and_receives_the_result() {
    let mut cluster = Cluster::new(1);

    let created = cluster.propose(1, &create("t", 5));
    cluster.until(|cluster| cluster.nodes[1].results.contains_key(&created));
    let again = cluster.propose(2, &create("t", 6));
    cluster.until(|cluster| cluster.nodes[2].results.contains_key(&again));

    assert!(cluster.nodes[1].results[&created].is_ok());
    let refusal = cluster.nodes[2].results[&again]
        .clone()
        .expect_err("there is such a topic");
    let name = "t".into();
    assert_eq!(refusal, super::super::Refusal::TopicExists { name });
}

/// The controller stays in the same term, and never receives the first request.
#[test]
fn a_command_lost_with_its_link_is_resent() {
    let mut cluster = Cluster::new(4);
    let mut others = (0..3).filter(|index| !cluster.nodes[*index].leads());
    let proposer = others.next().expect("one leads");

    let created = cluster.propose(proposer, &create("t", 5));
    cluster.turn(proposer);
    cluster.relink(proposer);
    (0..1_000).for_each(|_| cluster.pass());

    assert!(cluster.nodes[proposer].results.contains_key(&created));
}

/// Simulates a controller on an older release, which does not know the command.
#[test]
fn an_unknown_command_is_rejected_and_the_link_stays_up() {
    let mut cluster = Cluster::new(6);
    let mut others = (0..3).filter(|index| !cluster.nodes[*index].leads());
    let proposer = others.next().expect("one leads");
    let token = cluster.propose(proposer, &create("t", 5));
    while !cluster
        .messages
        .iter()
        .any(|(_, _, message)| message[0] == PROPOSE)
    {
        cluster.turn(proposer);
    }
    for (_, _, message) in cluster.messages.iter_mut().filter(|it| it.2[0] == PROPOSE) {
        message.truncate(9);
        message.extend_from_slice(br#"{"MoveTopic":{"to":"the moon"}}"#);
    }

    cluster.until(|cluster| cluster.nodes[proposer].results.contains_key(&token));

    let answer = cluster.nodes[proposer].results[&token].clone();
    let refusal = answer.expect_err("the command is unknown");
    assert!(
        matches!(refusal, super::super::Refusal::NotPossible { .. }),
        "{refusal:?}"
    );
}

/// The next leader's first entry has the index of the change that was never committed.
#[test]
fn a_rejection_based_on_an_uncommitted_change_is_never_delivered() {
    let mut cluster = Cluster::new(7);
    assert_eq!(cluster.quiesce()[0], 0, "the founder leads");
    cluster.nodes[0].fault = Some(Fault::Mute);
    let tokens = [5, 6].map(|id| cluster.propose(0, &create("t", id)));
    cluster.until(|cluster| cluster.nodes[1..].iter().any(Node::leads));

    cluster.nodes[0].fault = None;
    cluster.until(|cluster| cluster.nodes[0].results.len() == tokens.len());

    let [first, second] = tokens.map(|token| cluster.nodes[0].results[&token].clone());
    assert!(first.is_ok(), "{first:?}");
    let is_odd = matches!(second, Err(super::super::Refusal::NotPossible { .. }));
    assert!(second.is_err() && !is_odd, "{second:?}");
}

/// Created topics persist, no proposal completes twice, and all nodes converge.
#[test]
fn committed_changes_survive_power_cuts_of_single_nodes() {
    for seed in 0..12 {
        let mut cluster = Cluster::new(seed);
        let mut created = Vec::new();
        for number in 0..40 {
            let node = cluster.random.below(3) as usize;
            let name = format!("topic-{number}");
            let token = cluster.propose(node, &create(&name, 100 + number));
            if cluster.random.one_in(4) {
                let victim = cluster.random.below(3) as usize;
                (0..cluster.random.below(40)).for_each(|_| cluster.pass());
                cluster.restart(victim);
                if victim == node {
                    continue;
                }
            }
            cluster.until(|cluster| cluster.nodes[node].results.contains_key(&token));
            assert!(cluster.nodes[node].results[&token].is_ok(), "seed {seed}");
            created.push(name);
        }

        cluster.until(|cluster| {
            let first = cluster.nodes[0].copy.version();
            cluster
                .nodes
                .iter()
                .all(|node| node.copy.version() == first)
        });
        for node in &cluster.nodes {
            assert_eq!(node.copy, cluster.nodes[0].copy, "seed {seed}");
            let exists = |name: &String| node.copy.topic(name).is_some();
            assert!(created.iter().all(exists), "seed {seed}: {created:?}");
        }
    }
}

#[test]
fn a_long_raft_log_is_compacted() {
    let mut cluster = Cluster::new(3);
    let long = "x".repeat(200_000);
    for number in 0..12 {
        let configs = Overrides::from([("compression.type".to_owned(), "gzip".to_owned())]);
        let scope = crate::BrokerScope::Node(NodeId(number));
        let configs = configs
            .into_iter()
            .chain([("k".to_owned(), long.clone())])
            .collect();
        let command = Command::AlterBrokerConfig { scope, configs };
        let token = cluster.propose(0, &command);
        cluster.until(|cluster| cluster.nodes[0].results.contains_key(&token));
    }
    cluster.until(|cluster| {
        let range = cluster.nodes[1].world.journal.range(StreamId::QUORUM);
        range.is_some_and(|(first, _)| first > Index(0))
    });

    cluster.restart(1);
    let created = cluster.propose(1, &create("after", 5));
    cluster.until(|cluster| cluster.nodes[1].results.contains_key(&created));
    assert!(cluster.nodes[1].results[&created].is_ok());
}

#[test]
fn a_change_that_exceeds_a_segment_is_committed_and_survives_restarts() {
    let mut cluster = Cluster::new(4);
    let configs = Overrides::from([("k".to_owned(), "x".repeat(600_000))]);
    let scope = crate::BrokerScope::Cluster;
    let command = Command::AlterBrokerConfig {
        scope,
        configs: configs.clone(),
    };

    let altered = cluster.propose(0, &command);
    cluster.until(|cluster| cluster.nodes[0].results.contains_key(&altered));
    // Each node then replaces its log by a snapshot, whose first part exceeds a segment too.
    cluster.until(|cluster| {
        let mut ranges =
            (cluster.nodes.iter()).map(|it| it.world.journal.range(StreamId::METADATA));
        ranges.all(|range| range.is_some_and(|(first, _)| first > Index(0)))
    });

    for node in 0..3 {
        cluster.restart(node);
        assert!(*cluster.log(node).metadata().broker_overrides(scope) == configs);
    }
}

#[test]
fn a_checkpoint_with_long_uncommitted_entries_is_not_written_again_and_again() {
    thalweg_base::scale::scale_down(Some(true));
    let mut cluster = Cluster::new(4);
    assert!(cluster.nodes[0].leads());
    for follower in &mut cluster.nodes[1..] {
        follower.fault = Some(Fault::Stalled);
    }
    for number in 0..8 {
        let configs = Overrides::from([("k".to_owned(), "x".repeat(4_000))]);
        let scope = crate::BrokerScope::Node(NodeId(number));
        cluster.propose(0, &Command::AlterBrokerConfig { scope, configs });
    }
    let first = |cluster: &Cluster| {
        let range = cluster.nodes[0].world.journal.range(StreamId::QUORUM);
        range.map_or(Index(0), |(first, _)| first)
    };
    cluster.until(|cluster| first(cluster) > Index(0));
    let compacted = first(&cluster);

    (0..20).for_each(|_| cluster.pass());

    assert_eq!(first(&cluster), compacted);
}

#[test]
fn a_vote_counts_only_once_it_is_flushed() {
    let mut cluster = Cluster::new(7);
    let [former, candidate, voter] = cluster.quiesce();
    cluster.nodes[voter].fault = Some(Fault::Stalled);

    cluster.nodes[former].log = None;
    let gone = cluster.nodes[former].id;
    cluster.log(voter).leader_is_gone(gone);
    cluster.log(candidate).leader_is_gone(gone);
    let has_led = (0..500).any(|_| {
        cluster.pass();
        cluster.nodes.iter().any(Node::leads)
    });

    cluster.nodes[voter].fault = None;
    cluster.until(|cluster| cluster.nodes.iter().any(Node::leads));
    assert!(!has_led);
}

/// One node is down, so a majority needs the leader's disk.
#[test]
fn a_leader_counts_toward_a_commit_only_after_its_own_flush() {
    let mut cluster = Cluster::new(8);
    let [leader, _, down] = cluster.quiesce();
    cluster.nodes[down].log = None;
    cluster.nodes[leader].fault = Some(Fault::Stalled);

    let created = cluster.propose(leader, &create("t", 5));
    (0..200).for_each(|_| cluster.pass());
    let is_answered = cluster.nodes[leader].results.contains_key(&created);

    cluster.nodes[leader].fault = None;
    cluster.until(|cluster| cluster.nodes[leader].results.contains_key(&created));
    assert!(!is_answered);
}

/// Each node snapshots only committed state. So a leader's snapshot stays valid after it is
/// deposed, and the parts need no term.
#[test]
fn a_leader_deposed_during_a_snapshot_persists_no_uncommitted_change() {
    let mut cluster = Cluster::new(9);
    let [leader, other, _] = cluster.quiesce();
    // Enough topics for three parts, but too few bytes to trigger a snapshot.
    for number in 0..600 {
        let topic = create(&format!("topic-{number}"), 100 + number);
        assert!(cluster.log(leader).propose_as_controller(&topic));
    }
    cluster.quiesce();
    let kept = |cluster: &Cluster| {
        let node = &cluster.nodes[leader];
        let range = node.world.journal.range(StreamId::METADATA);
        let (first, end) = range.expect("it has some");
        (first, end.0 - node.copy.version() as i64)
    };
    let (first, no_parts) = kept(&cluster);
    // This change triggers the snapshot.
    let scope = crate::BrokerScope::Cluster;
    let configs = Overrides::from([("k".to_owned(), "x".repeat(200_000))]);
    cluster.propose(leader, &Command::AlterBrokerConfig { scope, configs });
    cluster.turn(leader);

    cluster.nodes[leader].fault = Some(Fault::Mute);
    assert!(
        cluster
            .log(leader)
            .propose_as_controller(&create("a-ghost", 5))
    );
    cluster.until(|cluster| kept(cluster).1 > no_parts);
    cluster.nodes[leader].fault = Some(Fault::Paused);
    assert!(cluster.nodes[leader].leads());
    let created = cluster.propose(other, &create("later", 6));
    cluster.until(|cluster| cluster.nodes[other].results.contains_key(&created));
    assert!(!cluster.nodes[leader].leads());
    assert_eq!(kept(&cluster), (first, no_parts + 1), "one part is written");
    cluster.nodes[leader].fault = None;
    cluster.quiesce();
    assert!(kept(&cluster).0 > first, "a start needs the snapshot");
    cluster.restart(leader);

    let loaded = &cluster.nodes[leader].copy;
    assert!(loaded.topic("a-ghost").is_none() && loaded.topic("later").is_some());
    assert_eq!(*loaded, cluster.nodes[other].copy);
}
