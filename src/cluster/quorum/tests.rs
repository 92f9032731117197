use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::base::random::Random;

/// Nodes whose disks keep what was flushed, over a network that loses and delays.
struct World {
    random: Random,
    nodes: BTreeMap<NodeId, Node>,
    /// On their way: when they arrive, from whom, to whom.
    messages: BTreeMap<(u64, u64), (NodeId, NodeId, Vec<u8>)>,
    time: u64,
    order: u64,
    /// Connections that are cut, one way.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// What any node was ever told to be decided, by index.
    decided: BTreeMap<u64, Option<Vec<u8>>>,
    loses: u64,
    /// A planted mistake: votes and entries count before they are on the disk.
    counts_unflushed: bool,
    /// Another: what most nodes have is decided, in whatever term it was added.
    counts_old_terms: bool,
    /// The leader of each term so far: a second one in the same term is a fault.
    leaders: BTreeMap<u64, NodeId>,
}

#[derive(Default)]
struct Node {
    quorum: Option<Quorum>,
    /// Records that are durable.
    disk: Vec<Vec<u8>>,
    /// Steps whose records are being written.
    writing: Vec<(u64, Option<Vec<u8>>)>,
    /// Everything that is decided, as kept beside the records.
    applied: u64,
}

const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

impl World {
    /// Node 0 founds a cluster and takes the others in: with every other seed both together.
    fn new(seed: u64) -> Self {
        let mut world = Self::founded(seed);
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
                Change::Pair(_) => world.until(Self::all_have_some),
                Change::Voter(id) => world.until(|world| world.quorum(id).last() > 0),
                Change::Learner(_) => {}
            }
            world.until(|world| world.quorum(NODES[0]).propose_voters(change));
        }
        world.until(Self::all_vote);
        world
    }

    /// Each learner has a snapshot on its disk.
    fn all_have_some(&mut self) -> bool {
        let has_some = |node: &Node| node.quorum.as_ref().is_some_and(|it| it.last() > 0);
        (self.nodes.values()).all(|node| has_some(node) && node.writing.is_empty())
    }

    /// As far as all of them know.
    fn all_vote(&mut self) -> bool {
        let votes = |node: &Node| {
            let quorum = node.quorum.as_ref();
            quorum.is_some_and(|it| it.voters().voters.len() == NODES.len())
        };
        self.nodes.values().all(votes)
    }

    /// Node 0 alone has a cluster.
    fn founded(seed: u64) -> Self {
        let mut world = Self {
            random: Random::with_seed(seed),
            nodes: BTreeMap::new(),
            messages: BTreeMap::new(),
            time: 0,
            order: 0,
            cut: BTreeSet::new(),
            decided: BTreeMap::new(),
            loses: 0,
            counts_unflushed: false,
            counts_old_terms: false,
            leaders: BTreeMap::new(),
        };
        let (quorum, record) = Quorum::found(NODES[0], 1);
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
    fn until(&mut self, mut is_so: impl FnMut(&mut Self) -> bool) {
        for _ in 0..20_000 {
            if is_so(self) {
                return;
            }
            self.pass();
        }
        panic!("it does not come about");
    }

    /// A moment passes.
    fn pass(&mut self) {
        self.time += 1;
        while let Some(entry) = self.messages.first_entry()
            && entry.key().0 <= self.time
        {
            let (from, to, message) = entry.remove();
            let is_cut = self.cut.contains(&(from, to)) || self.random.one_in(self.loses);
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
                assert_eq!(quorum.hear(from, &message), Ok(()), "{from:?} to {to:?}");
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
                self.count(id);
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
                out.extend(node.quorum.as_mut().expect("it is up").kept(number));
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
            for agreed in step.committed {
                assert_eq!(agreed.index, node.applied + 1, "{id:?} has a gap");
                node.applied = agreed.index;
                let before = self
                    .decided
                    .entry(agreed.index)
                    .or_insert(agreed.data.clone());
                assert_eq!(*before, agreed.data, "{id:?} differs at {}", agreed.index);
            }
            node.writing.push((step.number, step.record));
            if self.counts_unflushed {
                let answers = self.quorum(id).kept(step.number);
                self.send(id, answers);
            }
            let node = self.nodes.get_mut(&id).expect("it is known");
            let quorum = node.quorum.as_mut().expect("it is up");
            if quorum.wants_snapshot() {
                quorum.offer_snapshot(node.applied.to_le_bytes().to_vec());
            }
        }
    }

    /// The mistake `counts_old_terms`: what a leader would take for decided.
    fn count(&mut self, id: NodeId) {
        let quorum = self.quorum(id);
        if !quorum.leads() {
            return;
        }
        let others = NODES.into_iter().filter(|other| *other != id);
        let reached = others.filter_map(|other| quorum.reached(other)).max();
        let rest = quorum.rest().into_iter();
        for agreed in rest.filter(|agreed| Some(agreed.index) <= reached) {
            self.decided.insert(agreed.index, agreed.data);
        }
    }

    fn send(&mut self, from: NodeId, messages: Vec<(NodeId, Vec<u8>)>) {
        for (to, message) in messages {
            self.order += 1;
            let at = self.time + 1 + self.random.below(4);
            self.messages.insert((at, self.order), (from, to, message));
        }
    }

    /// What was not flushed is gone.
    fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("it is known");
        node.quorum = None;
        node.writing.clear();
    }

    fn start(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("it is known");
        let records: Vec<&[u8]> = node.disk.iter().map(Vec::as_slice).collect();
        // What is kept elsewhere may be behind, as long as the records go on from there.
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
                self.quorum(other).tell_term(id);
                self.quorum(id).tell_term(other);
            }
        }
    }

    /// Nothing comes from this node or to it.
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
fn what_was_decided_stays_through_crashes_cuts_and_losses() {
    (0..60).for_each(|seed| run_seed(seed, false));
}

/// All at once. `quorum_log_tests` plants the vote alone, and the leader's own entry.
#[test]
fn votes_and_entries_that_count_before_they_are_on_the_disk_are_noticed() {
    let is_caught = |seed| std::panic::catch_unwind(|| run_seed(seed, true)).is_err();
    assert!((0..60).any(is_caught));
}

fn run_seed(seed: u64, counts_unflushed: bool) {
    let mut world = World::new(seed);
    world.counts_unflushed = counts_unflushed;
    world.loses = [0, 50, 10][seed as usize % 3];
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
            // Whether it is so or not.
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
    world.loses = 0;
    for id in NODES {
        if world.nodes[&id].quorum.is_none() {
            world.start(id);
        }
    }
    let before = world.decided.len();
    world.until(|world| {
        let leader = world.leader();
        leader.is_some_and(|leader| world.quorum(leader).propose(b"last".to_vec()))
    });
    world.until(|world| {
        let last = world.decided.last_key_value().map(|(index, _)| *index);
        let all = world.nodes.values().all(|node| Some(node.applied) == last);
        all && world.decided.len() > before
    });
    assert!(
        before > 100,
        "seed {seed}: only {before} entries in all that time"
    );
}

/// The disk of a node ignores flushes, and the power fails after it has voted. Then the one that it
/// voted for is cut off, and the third asks for votes in the same term.
fn forget_a_vote(seed: u64, is_trusted: bool) {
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
    world.quorum(forgetful).past.is_trusted = is_trusted;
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
fn a_vote_that_a_disk_forgets_is_not_given_twice() {
    (0..40).for_each(|seed| forget_a_vote(seed, false));

    let is_caught = |seed| std::panic::catch_unwind(|| forget_a_vote(seed, true)).is_err();
    assert!((0..40).any(is_caught), "the mistake was not noticed");
}

/// One node after the other leads, and none of them reaches the others for long.
fn take_turns(seed: u64, counts_old_terms: bool) {
    let mut world = World::new(seed);
    world.counts_old_terms = counts_old_terms;
    let is_idle = |world: &mut World| world.nodes.values().all(|node| node.writing.is_empty());
    world.until(is_idle);
    let first = world.leader().expect("there is one");
    let leads =
        |world: &World, id: &NodeId| world.nodes[id].quorum.as_ref().is_some_and(Quorum::leads);
    world.isolate(first);
    // So large that nothing else comes with it.
    let large = vec![7; MESSAGE_BYTES_MAX as usize];
    assert!(world.quorum(first).propose(large));
    let index = world.quorum(first).last();

    let mut others = NODES.into_iter().filter(|id| *id != first);
    let others = [(); 2].map(|()| others.next().expect("there are three"));
    world.until(|world| others.iter().any(|id| leads(world, id)));
    let [second, third] = match leads(&world, &others[0]) {
        true => others,
        false => [others[1], others[0]],
    };
    world.cut.clear();
    world.isolate(second);
    world.until(|world| leads(world, &first) && world.quorum(first).reached(third) == Some(index));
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
fn an_entry_of_an_old_term_is_not_decided_because_most_have_it() {
    (0..10).for_each(|seed| take_turns(seed, false));

    let is_caught = |seed| std::panic::catch_unwind(|| take_turns(seed, true)).is_err();
    assert!((0..10).all(is_caught));
}

/// Each may have forgotten a vote for the one that does not come back.
#[test]
fn two_nodes_go_on_soon_after_a_power_cut_of_all_three() {
    for seed in 0..40 {
        let mut world = World::new(seed);
        NODES.into_iter().for_each(|id| world.crash(id));
        let since = world.time;
        NODES[..2].iter().for_each(|id| world.start(*id));

        world.until(|world| world.leader().is_some());

        // A node that hears of no leader tries after about 120.
        let waited = world.time - since;
        assert!(waited < 1_000, "seed {seed}: {waited} moments");
    }
}

#[test]
fn one_alone_decides_at_once_and_goes_on_after_a_restart() {
    let (mut quorum, record) = Quorum::found(NodeId(0), 5);
    let mut disk = vec![record];

    let own = run(&mut quorum, &mut disk);
    assert_eq!((own[0].index, &own[0].data), (6, &None));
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

/// Does all that there is to do, with a disk that takes no time.
fn run(quorum: &mut Quorum, disk: &mut Vec<Vec<u8>>) -> Vec<Agreed> {
    let mut found = Vec::new();
    while let Some(step) = quorum.step() {
        disk.extend(step.record);
        assert_eq!(quorum.kept(step.number), []);
        found.extend(step.committed);
    }
    found
}

#[test]
fn what_no_sound_node_says_is_refused_and_harms_nobody() {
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
        let _ = quorum.hear(from, &message);
        while let Some(step) = quorum.step() {
            quorum.kept(step.number);
        }
    }
}

#[path = "empty_tests.rs"]
mod empty;
#[path = "joining_tests.rs"]
mod joining;
