use std::collections::{BTreeMap, BTreeSet};

use super::*;
use thalweg_base::plant::plant;
use thalweg_base::random::Random;

/// Simulated Raft nodes whose disks keep flushed data, on a network that drops and delays messages.
struct World {
    random: Random,
    nodes: BTreeMap<NodeId, Node>,
    /// Messages in flight with sender and receiver, keyed by arrival time.
    messages: BTreeMap<(u64, u64), (NodeId, NodeId, Vec<u8>)>,
    time: u64,
    order: u64,
    /// The directed links that are partitioned.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Every entry that any node has seen as committed, by index.
    committed: BTreeMap<u64, Option<Vec<u8>>>,
    loss_one_in: u64,
    /// Planted bug: votes and entries count before they are flushed.
    counts_unflushed: bool,
    /// Planted bug: an entry on a majority counts as committed, regardless of its term.
    counts_old_terms: bool,
    /// The leader of each term so far, to check that no term has two.
    leaders: BTreeMap<u64, NodeId>,
}

#[derive(Default)]
struct Node {
    quorum: Option<Quorum>,
    /// Records that are durable.
    disk: Vec<Vec<u8>>,
    /// Steps whose records are being written.
    writing: Vec<(u64, Option<Vec<u8>>)>,
    /// The applied index, which stands in for the metadata log.
    applied: u64,
}

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

impl World {
    /// Bootstraps a quorum on node 0 and adds two voters, by joint consensus for odd seeds.
    fn new(seed: u64) -> Self {
        let mut world = Self::bootstrapped(seed);
        let [_, one, other] = NODES;
        let steps = match seed % 2 {
            0 => [
                Change::Learner(one),
                Change::Voter(one),
                Change::Learner(other),
                Change::Voter(other),
            ],
            _ => [
                Change::Learner(one),
                Change::Learner(other),
                Change::Pair([one, other]),
                Change::Voter(other),
            ],
        };
        for change in steps {
            match change {
                Change::Pair(_) => world.until(Self::all_have_snapshot),
                Change::Voter(id) => world.until(|world| world.quorum(id).last() > 0),
                Change::Learner(_) | Change::Remove(_) => {}
            }
            world.until(|world| world.quorum(NODES[0]).propose_voters(change));
        }
        world.until(Self::all_vote);
        world
    }

    /// Returns true once every learner has persisted a snapshot.
    fn all_have_snapshot(&mut self) -> bool {
        let has_some = |node: &Node| node.quorum.as_ref().is_some_and(|it| it.last() > 0);
        (self.nodes.values()).all(|node| has_some(node) && node.writing.is_empty())
    }

    /// Returns true once every node sees all nodes as voters.
    fn all_vote(&mut self) -> bool {
        let votes = |node: &Node| {
            let quorum = node.quorum.as_ref();
            quorum.is_some_and(|it| it.voters().voters.len() == NODES.len())
        };
        self.nodes.values().all(votes)
    }

    /// Creates a quorum with node 0 as its only member.
    fn bootstrapped(seed: u64) -> Self {
        let mut world = Self {
            random: Random::with_seed(seed),
            nodes: BTreeMap::new(),
            messages: BTreeMap::new(),
            time: 0,
            order: 0,
            cut: BTreeSet::new(),
            committed: BTreeMap::new(),
            loss_one_in: 0,
            counts_unflushed: false,
            counts_old_terms: false,
            leaders: BTreeMap::new(),
        };
        let (quorum, record) = Quorum::bootstrap(NODES[0], 1);
        let founder = Node {
            quorum: Some(quorum),
            disk: vec![record],
            applied: 1,
            ..Node::default()
        };
        world.nodes.insert(NODES[0], founder);
        for id in &NODES[1..] {
            let quorum = Some(Quorum::joining(*id));
            world.nodes.insert(
                *id,
                Node {
                    quorum,
                    ..Node::default()
                },
            );
        }
        world
    }

    fn quorum(&mut self, id: NodeId) -> &mut Quorum {
        let node = self.nodes.get_mut(&id).expect("it is known");
        node.quorum.as_mut().expect("it is up")
    }

    #[track_caller]
    fn until(&mut self, mut condition: impl FnMut(&mut Self) -> bool) {
        for _ in 0..20_000 {
            if condition(self) {
                return;
            }
            self.pass();
        }
        panic!("timed out waiting for the condition");
    }

    /// Advances the simulation by one time step.
    fn pass(&mut self) {
        self.time += 1;
        while let Some(entry) = self.messages.first_entry()
            && entry.key().0 <= self.time
        {
            let (from, to, message) = entry.remove();
            let is_cut = self.cut.contains(&(from, to)) || self.random.one_in(self.loss_one_in);
            let sender = self
                .nodes
                .get_mut(&from)
                .and_then(|node| node.quorum.as_mut());
            if let Some(sender) = sender.filter(|_| is_cut) {
                sender.link_was_lost(to);
            }
            if let Some(quorum) = self
                .nodes
                .get_mut(&to)
                .and_then(|node| node.quorum.as_mut())
                && !is_cut
            {
                assert_eq!(
                    quorum.on_message(from, &message),
                    Ok(()),
                    "{from:?} to {to:?}"
                );
            }
        }
        for id in NODES {
            let pace = 8 + self.random.below(5);
            let node = self.nodes.get_mut(&id).expect("it is known");
            let Some(quorum) = &mut node.quorum else {
                continue;
            };
            if self.time.is_multiple_of(pace) {
                quorum.tick();
            }
            if self.random.one_in(3) {
                let count = self.random.below(1 + node.writing.len() as u64) as usize;
                self.flush(id, count);
            }
            self.steps(id);
            if self.counts_old_terms {
                self.commit_by_count(id);
            }
            let quorum = self.quorum(id);
            if quorum.leads() {
                let term = quorum.term();
                let leader = *self.leaders.entry(term).or_insert(id);
                assert_eq!(leader, id, "two leaders in term {term}");
            }
        }
    }

    fn flush(&mut self, id: NodeId, count: usize) {
        let node = self.nodes.get_mut(&id).expect("it is known");
        let done: Vec<_> = node.writing.drain(..count).collect();
        let mut out = Vec::new();
        for (number, record) in done {
            node.disk.extend(record);
            if !self.counts_unflushed {
                out.extend(node.quorum.as_mut().expect("it is up").on_persisted(number));
            }
        }
        self.send(id, out);
    }

    fn steps(&mut self, id: NodeId) {
        let unsent = self.quorum(id).unsent();
        self.send(id, unsent);
        while let Some(mut step) = self.quorum(id).step() {
            self.send(id, std::mem::take(&mut step.messages));
            let node = self.nodes.get_mut(&id).expect("it is known");
            if let Some(snapshot) = &step.snapshot {
                assert_eq!(snapshot.data, Some(snapshot.index.to_le_bytes().to_vec()));
                node.applied = snapshot.index;
            }
            for entry in step.committed {
                assert_eq!(entry.index, node.applied + 1, "{id:?} has a gap");
                node.applied = entry.index;
                let before = self
                    .committed
                    .entry(entry.index)
                    .or_insert(entry.data.clone());
                assert_eq!(*before, entry.data, "{id:?} differs at {}", entry.index);
            }
            node.writing.push((step.number, step.record));
            if self.counts_unflushed {
                let responses = self.quorum(id).on_persisted(step.number);
                self.send(id, responses);
            }
            let node = self.nodes.get_mut(&id).expect("it is known");
            let quorum = node.quorum.as_mut().expect("it is up");
            if quorum.wants_snapshot() {
                quorum.offer_snapshot(node.applied.to_le_bytes().to_vec());
            }
        }
    }

    /// Implements `counts_old_terms`: marks all entries that a majority has as committed.
    fn commit_by_count(&mut self, id: NodeId) {
        let quorum = self.quorum(id);
        if !quorum.leads() {
            return;
        }
        let others = NODES.into_iter().filter(|other| *other != id);
        let reached = others.filter_map(|other| quorum.match_index(other)).max();
        let rest = quorum.rest().into_iter();
        for entry in rest.filter(|entry| Some(entry.index) <= reached) {
            self.committed.insert(entry.index, entry.data);
        }
    }

    fn send(&mut self, from: NodeId, messages: Vec<(NodeId, Vec<u8>)>) {
        for (to, message) in messages {
            self.order += 1;
            let at = self.time + 1 + self.random.below(4);
            self.messages.insert((at, self.order), (from, to, message));
        }
    }

    /// Crashes a node, dropping its unflushed records.
    fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("it is known");
        node.quorum = None;
        node.writing.clear();
    }

    fn start(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("it is known");
        let records: Vec<&[u8]> = node.disk.iter().map(Vec::as_slice).collect();
        // The applied index may lag, as long as the records continue from it.
        let restored = Quorum::restored(id, &records, node.applied);
        let restored = restored.or_else(|| {
            let last = (0..node.applied).rev();
            last.map_while(|applied| Some((applied, Quorum::restored(id, &records, applied))))
                .find_map(|(applied, quorum)| {
                    node.applied = applied;
                    quorum
                })
        });
        node.quorum = Some(restored.expect("the records are whole"));
        for other in NODES.into_iter().filter(|other| *other != id) {
            if self.nodes[&other].quorum.is_some() {
                self.quorum(other).announce_term(id);
                self.quorum(id).announce_term(other);
            }
        }
    }

    /// Partitions a node from all others.
    fn isolate(&mut self, id: NodeId) {
        self.cut.extend(
            NODES
                .into_iter()
                .flat_map(|other| [(id, other), (other, id)]),
        );
    }

    fn leader(&self) -> Option<NodeId> {
        let up = self
            .nodes
            .iter()
            .filter_map(|(id, node)| Some((*id, node.quorum.as_ref()?)));
        let leaders = up.filter(|(_, quorum)| quorum.may_decide());
        leaders
            .max_by_key(|(_, quorum)| quorum.term())
            .map(|(id, _)| id)
    }
}

#[test]
fn committed_entries_survive_crashes_partitions_and_message_loss() {
    (0..60).for_each(|seed| run_seed(seed, false));
}

/// Plants both bugs together. `quorum_log::tests` plants them separately.
#[test]
fn counting_unflushed_votes_and_entries_is_detected() {
    let is_caught = |seed| std::panic::catch_unwind(|| run_seed(seed, true)).is_err();
    assert!((0..60).any(is_caught));
}

fn run_seed(seed: u64, counts_unflushed: bool) {
    let mut world = World::new(seed);
    world.counts_unflushed = counts_unflushed;
    world.loss_one_in = [0, 50, 10][seed as usize % 3];
    for number in 0..1_500_u32 {
        if let Some(leader) = world.leader() {
            world.quorum(leader).propose(number.to_le_bytes().to_vec());
        }
        let down = NODES
            .iter()
            .find(|id| world.nodes[id].quorum.is_none())
            .copied();
        match (world.random.below(150), down) {
            (0, None) => {
                let victim = NODES[world.random.below(3) as usize];
                world.crash(victim);
            }
            (1..=3, Some(down)) => world.start(down),
            (4, _) => {
                let pair = (
                    NODES[world.random.below(3) as usize],
                    NODES[world.random.below(3) as usize],
                );
                world.cut.insert(pair);
            }
            (5..=8, _) => world.cut.clear(),
            // The report may be false.
            (9, _) => {
                let [one, other] = [(); 2].map(|()| NODES[world.random.below(3) as usize]);
                if let Some(quorum) = &mut world.nodes.get_mut(&one).expect("known").quorum {
                    quorum.leader_is_gone(other);
                }
            }
            _ => {}
        }
        world.pass();
    }

    world.cut.clear();
    world.loss_one_in = 0;
    for id in NODES {
        if world.nodes[&id].quorum.is_none() {
            world.start(id);
        }
    }
    let before = world.committed.len();
    world.until(|world| {
        let leader = world.leader();
        leader.is_some_and(|leader| world.quorum(leader).propose(b"last".to_vec()))
    });
    world.until(|world| {
        let last = world.committed.last_key_value().map(|(index, _)| *index);
        let all = world.nodes.values().all(|node| Some(node.applied) == last);
        all && world.committed.len() > before
    });
    assert!(
        before > 100,
        "seed {seed}: only {before} entries in all that time"
    );
}

/// Makes a node lose its vote in a power cut. The elected leader is then isolated, and the third
/// node campaigns in the same term.
fn forget_a_vote(seed: u64, bug: Option<&'static str>) {
    let mut world = World::new(seed);
    world.until(|world| world.nodes.values().all(|node| node.writing.is_empty()));
    let former = world.leader().expect("there is one");
    let others = NODES.into_iter().filter(|id| *id != former);
    let kept: BTreeMap<NodeId, usize> =
        others.map(|id| (id, world.nodes[&id].disk.len())).collect();
    world.isolate(former);
    let leads = |world: &World, but: &[NodeId]| {
        let mut others = NODES.into_iter().filter(|id| !but.contains(id));
        others.find(|id| world.nodes[id].quorum.as_ref().is_some_and(Quorum::leads))
    };
    world.until(|world| leads(world, &[former]).is_some());
    let leader = leads(&world, &[former]).expect("there is one");
    let forgetful = *kept.keys().find(|id| **id != leader).expect("there is one");

    world.crash(forgetful);
    let node = world.nodes.get_mut(&forgetful).expect("it is known");
    node.disk.truncate(kept[&forgetful]);
    world.cut.clear();
    world.isolate(leader);
    world.start(forgetful);
    let _planted = bug.map(plant);
    let since = world.time;
    world.until(|world| leads(world, &[leader]).is_some());
    assert!(world.time - since < 1_000, "{} moments", world.time - since);

    world.cut.clear();
    world.until(|world| {
        let leader = world.leader();
        leader.is_some_and(|leader| world.quorum(leader).propose(b"last".to_vec()))
    });
}

#[test]
fn a_node_that_loses_its_vote_does_not_vote_twice() {
    (0..40).for_each(|seed| forget_a_vote(seed, None));

    let bug = Some("stored vote trusted");
    let is_caught = |seed| std::panic::catch_unwind(|| forget_a_vote(seed, bug)).is_err();
    assert!((0..40).any(is_caught), "the planted bug was not detected");
}

/// Lets nodes lead in turn, and isolates each soon after its election.
fn rotate_leaders(seed: u64, counts_old_terms: bool) {
    let mut world = World::new(seed);
    world.counts_old_terms = counts_old_terms;
    let is_idle = |world: &mut World| world.nodes.values().all(|node| node.writing.is_empty());
    world.until(is_idle);
    let first = world.leader().expect("there is one");
    let leads =
        |world: &World, id: &NodeId| world.nodes[id].quorum.as_ref().is_some_and(Quorum::leads);
    world.isolate(first);
    // The entry is so large that it fills a message alone.
    let large = vec![7; MESSAGE_BYTES_MAX as usize];
    assert!(world.quorum(first).propose(large));
    let index = world.quorum(first).last();

    let mut others = NODES.into_iter().filter(|id| *id != first);
    let others = [(); 2].map(|()| others.next().expect("there are three"));
    world.until(|world| others.iter().any(|id| leads(world, id)));
    let [second, third] = if leads(&world, &others[0]) {
        others
    } else {
        [others[1], others[0]]
    };
    world.cut.clear();
    world.isolate(second);
    world.until(|world| {
        leads(world, &first) && world.quorum(first).match_index(third) == Some(index)
    });
    world.cut.clear();
    world.isolate(first);
    world.until(|world| leads(world, &second) && world.nodes[&third].applied > index);

    world.cut.clear();
    world.until(|world| {
        let all = world.nodes.values().map(|node| node.applied);
        all.min() > Some(index)
    });
}

/// A majority has the entry, and the next leader does not.
#[test]
fn an_entry_of_an_old_term_is_not_committed_by_counting_replicas() {
    (0..10).for_each(|seed| rotate_leaders(seed, false));

    let is_caught = |seed| std::panic::catch_unwind(|| rotate_leaders(seed, true)).is_err();
    assert!((0..10).all(is_caught));
}

/// Both nodes may have lost a vote for the node that stays down.
#[test]
fn two_nodes_elect_a_leader_soon_after_a_power_cut_of_all_three() {
    for seed in 0..40 {
        let mut world = World::new(seed);
        NODES.into_iter().for_each(|id| world.crash(id));
        let since = world.time;
        NODES[..2].iter().for_each(|id| world.start(*id));

        world.until(|world| world.leader().is_some());

        // The election timeout is about 120 time steps.
        let waited = world.time - since;
        assert!(waited < 1_000, "seed {seed}: {waited} moments");
    }
}

#[test]
fn the_only_voter_does_not_repeat_a_term_when_it_starts_twice_on_the_same_disk() {
    let (mut quorum, record) = Quorum::bootstrap(NodeId(0), 5);
    let mut disk = vec![record];
    run(&mut quorum, &mut disk);
    let records: Vec<&[u8]> = disk.iter().map(Vec::as_slice).collect();

    let [first, second] = [7, 8].map(|seed| {
        let restored = Quorum::restored_with_seed(NodeId(0), &records, 6, seed);
        let mut restored = restored.expect("the records are whole");
        run(&mut restored, &mut Vec::new()).remove(0)
    });

    assert_eq!(first.index, second.index);
    assert_ne!(first.term, second.term);
}

#[test]
fn a_single_voter_commits_immediately_and_continues_after_a_restart() {
    let (mut quorum, record) = Quorum::bootstrap(NodeId(0), 5);
    let mut disk = vec![record];

    let initial = run(&mut quorum, &mut disk);
    assert_eq!((initial[0].index, &initial[0].data), (6, &None));
    assert!(quorum.may_decide());
    assert!(quorum.propose(b"a".to_vec()));
    let found = run(&mut quorum, &mut disk);
    assert_eq!(
        (found[0].index, found[0].data.as_deref()),
        (7, Some(&b"a"[..]))
    );

    let records = disk.clone();
    let records: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
    let mut restored = Quorum::restored(NodeId(0), &records, 6).expect("the records are whole");

    assert_eq!(run(&mut restored, &mut disk)[0], found[0]);
    assert!(
        Quorum::restored(NodeId(0), &records, 8).is_none(),
        "beyond the end"
    );
    assert!(
        Quorum::restored(NodeId(0), &records, 4).is_none(),
        "before the beginning"
    );
}

/// Runs all pending steps with instant flushes, and returns the committed entries.
fn run(quorum: &mut Quorum, disk: &mut Vec<Vec<u8>>) -> Vec<CommittedEntry> {
    let mut found = Vec::new();
    while let Some(step) = quorum.step() {
        disk.extend(step.record);
        assert_eq!(quorum.on_persisted(step.number), []);
        found.extend(step.committed);
    }
    found
}

#[test]
fn corrupt_messages_never_cause_a_panic() {
    let mut random = Random::with_seed(7);
    let mut world = World::new(7);
    let leader = world.leader().expect("there is one");
    let follower = NODES
        .into_iter()
        .find(|id| *id != leader)
        .expect("there is one");
    let mut seen = Vec::new();
    for number in 0..200_u32 {
        world.quorum(leader).propose(number.to_le_bytes().to_vec());
        world.pass();
        seen.extend(world.messages.values().cloned());
    }
    for round in 0..20_000 {
        let (from, _, mut message) = seen[random.below(seen.len() as u64) as usize].clone();
        for _ in 0..1 + random.below(3) {
            let place = random.below(message.len() as u64) as usize;
            message[place] = random.next_u64() as u8;
        }
        if random.one_in(4) {
            message.truncate(random.below(message.len() as u64) as usize);
        }
        let to = if round % 2 == 0 { leader } else { follower };
        let quorum = world.quorum(to);
        let _ = quorum.on_message(from, &message);
        while let Some(step) = quorum.step() {
            quorum.on_persisted(step.number);
        }
    }
}

mod empty;
mod joining;
