//! Tests of promoting two voters by joint consensus under random failures.

use super::*;
use thalweg_base::scale::scale_down;

impl World {
    /// Proposes the next change toward three voters, if there is one.
    fn grow(&mut self) {
        let Some(leader) = self.leader() else {
            return;
        };
        let [_, one, other] = NODES;
        let quorum = self.quorum(leader);
        let voters = quorum.voters();
        let change = match voters.joining {
            Some(_) => Change::Voter(other),
            None if voters.voters.len() > 1 => return,
            None => Change::Pair([one, other]),
        };
        quorum.propose_voters(change);
    }

    /// Crashes a node, possibly with its applied index behind its commit index.
    fn crash_behind(&mut self, id: NodeId) {
        self.crash(id);
        if id == NODES[0] {
            let applied = self.nodes[&id].applied;
            let back = self.random.below(applied.min(20));
            self.nodes.get_mut(&id).expect("it is known").applied -= back;
        }
    }

    fn inject_fault(&mut self) {
        let id = NODES[self.random.below(3) as usize];
        let other = NODES[self.random.below(3) as usize];
        match self.random.below(60) {
            0 if self.nodes[&id].quorum.is_some() => self.crash_behind(id),
            1..=6 if self.nodes[&id].quorum.is_none() => self.start(id),
            7 => drop(self.cut.insert((id, other))),
            8..=9 => self.cut.clear(),
            _ => {}
        }
    }
}

/// Grows the quorum under random faults. Returns whether a node was down during joint consensus.
fn grow_through_failures(seed: u64) -> bool {
    // With small limits the leader keeps few entries, so a node that is away needs a snapshot.
    scale_down(Some(seed.is_multiple_of(2)));
    let mut world = World::bootstrapped(seed);
    for id in &NODES[1..] {
        world.until(|world| world.quorum(NODES[0]).propose_voters(Change::Learner(*id)));
    }
    world.until(World::all_have_snapshot);
    let mut is_hit = false;
    for number in 0..400_u32 {
        world.grow();
        if let Some(leader) = world.leader().filter(|_| number % 16 < 8) {
            for _ in 0..3 {
                world.quorum(leader).propose(number.to_le_bytes().to_vec());
            }
        }
        world.inject_fault();
        let up = world.nodes.values().filter_map(|node| node.quorum.as_ref());
        let joining = up
            .filter(|quorum| quorum.voters().joining.is_some())
            .count();
        let are_down = world.nodes.values().any(|node| node.quorum.is_none());
        is_hit |= joining > 0 && are_down;
        world.pass();
    }

    world.cut.clear();
    for id in NODES {
        if world.nodes[&id].quorum.is_none() {
            world.start(id);
        }
    }
    // A snapshot may have been sent to a node that was down. A real link reports that.
    for (from, to) in NODES
        .into_iter()
        .flat_map(|from| NODES.map(|to| (from, to)))
    {
        world.quorum(from).link_was_lost(to);
    }
    world.until(|world| {
        world.grow();
        world.all_vote()
    });
    scale_down(None);
    is_hit
}

#[test]
fn joint_consensus_completes_despite_random_failures() {
    let hits = (0..300).filter(|seed| grow_through_failures(*seed)).count();

    assert!(hits > 20, "only {hits} runs had a failure in between");
}

#[test]
fn older_releases_read_joint_consensus_as_two_single_changes() {
    let [one, other] = [NodeId(4), NodeId(7)];

    // Older releases read the kind and one node, and ignore the rest.
    let both = Change::Pair([one, other]).context();
    assert!(both.starts_with(&Change::Voter(one).context()));

    let mut voters = Voters {
        voters: vec![NodeId(1)],
        learners: vec![one, other],
        joining: None,
    };
    voters.apply(Change::Pair([one, other]));
    assert!(voters.change(Change::Learner(one)).is_none());
    voters.apply(Change::Voter(other));
    assert_eq!(voters.voters, [NodeId(1), one, other]);
    assert_eq!((voters.learners, voters.joining), (vec![], None));
}

/// The node's disk hangs while the leader times out or transfers leadership.
#[test]
fn a_node_campaigns_only_once_its_snapshot_is_durable() {
    let [leader, local_node, _] = NODES;
    let message_of = |kind| Message {
        msg_type: kind,
        term: 3,
        ..Message::default()
    };
    let mut snapshot = message_of(MessageType::MsgSnapshot);
    let header = snapshot.mut_snapshot().mut_metadata();
    (header.index, header.term) = (94, 3);
    header.mut_conf_state().voters = NODES.map(raft_id).to_vec();
    // The node is a voter that lags behind the leader's first retained entry.
    let mut storage = RaftStorage::default();
    let voters = Voters::of(snapshot.get_snapshot().get_metadata().get_conf_state());
    storage.hard.commit = 1;
    storage.reset(1, 1, voters);
    let mut quorum = Quorum::with(local_node, storage, 1);
    let deliver = |quorum: &mut Quorum, message: &Message| {
        let bytes = encode(message).expect("the message encodes");
        quorum
            .on_message(leader, &bytes)
            .expect("the message is valid");
    };
    deliver(&mut quorum, &snapshot);
    let step = quorum.step().expect("there is a snapshot to keep");

    deliver(&mut quorum, &message_of(MessageType::MsgTimeoutNow));
    (0..2 * ELECTION_TICKS).for_each(|_| quorum.tick());
    quorum.leader_is_gone(leader);
    quorum.campaign();
    assert_eq!(quorum.node.raft.state, StateRole::Follower);

    let last = quorum.step().unwrap_or(step);
    quorum.on_persisted(last.number);
    (0..2 * ELECTION_TICKS).for_each(|_| quorum.tick());
    assert_eq!(quorum.node.raft.state, StateRole::PreCandidate);
}
