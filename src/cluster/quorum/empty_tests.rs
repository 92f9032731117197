//! A node that has nothing gets a snapshot: when it may take one, and what it keeps of it.

use super::*;
use crate::base::plant::plant;

impl World {
    /// It is back at once, with an empty disk and new links.
    fn wipe(&mut self, id: NodeId) {
        let node = Node {
            quorum: Some(Quorum::joining(id)),
            ..Node::default()
        };
        self.nodes.insert(id, node);
        self.messages
            .retain(|_, (from, to, _)| ![*from, *to].contains(&id));
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.quorum(other).link_was_lost(id);
        }
    }

    /// An entry of this leader is decided, and all nodes that it reaches have it on their disks.
    fn decide(&mut self, leader: NodeId, data: &[u8]) {
        assert!(self.quorum(leader).propose(data.to_vec()));
        let last = self.quorum(leader).last();
        self.until(|world| {
            let is_written = world.nodes.values().all(|node| node.writing.is_empty());
            world.nodes[&leader].applied >= last && is_written
        });
    }
}

/// The first leader is paused while the others decide; then one of these loses its disk.
fn meet_a_deposed_leader(seed: u64) {
    let mut world = World::new(seed);
    let [deposed, one, other] = NODES;
    world.decide(deposed, b"before");
    let paused = world.nodes.get_mut(&deposed).expect("it is known");
    let paused = paused.quorum.take();
    world.until(|world| world.leader().is_some());
    let next = world.leader().expect("there is one");
    world.decide(next, b"without the first");

    world.nodes.get_mut(&deposed).expect("it is known").quorum = paused;
    world.isolate(other);
    world.wipe(one);
    // Until it notices that it has no majority. A new link makes it send what follows a snapshot.
    world.until(|world| {
        if world.time.is_multiple_of(30) {
            world.quorum(deposed).link_was_lost(one);
        }
        !world.quorum(deposed).propose(b"in its place".to_vec())
    });

    world.cut.clear();
    world.until(|world| {
        let leader = world.leader();
        leader.is_some_and(|it| world.quorum(it).propose_voters(Change::Learner(one)))
    });
    world.until(World::all_have_some);
}

#[test]
fn an_empty_node_makes_no_majority_with_a_leader_that_was_deposed() {
    (0..10).for_each(meet_a_deposed_leader);

    let _planted = plant("an empty node counts");
    let finding = |seed| {
        let found = std::panic::catch_unwind(|| meet_a_deposed_leader(seed)).err()?;
        found.downcast_ref::<String>().cloned()
    };
    assert!((0..10).filter_map(finding).any(|it| it.contains("differs")));
}

#[test]
fn entries_that_come_in_one_step_with_a_snapshot_are_kept_with_it() {
    let (leader, own) = (NODES[0], NODES[1]);
    let mut snapshot = Message::default();
    snapshot.set_msg_type(MessageType::MsgSnapshot);
    snapshot.term = 2;
    let about = snapshot.mut_snapshot().mut_metadata();
    (about.index, about.term) = (35, 2);
    about.mut_conf_state().voters = vec![number(leader)];
    about.mut_conf_state().learners = vec![number(own)];
    let mut append = Message::default();
    append.set_msg_type(MessageType::MsgAppend);
    (append.term, append.log_term, append.index) = (2, 2, 35);
    let mut entry = Entry::default();
    (entry.index, entry.term) = (36, 2);
    append.mut_entries().push(entry);
    let mut quorum = Quorum::joining(own);

    for message in [snapshot, append] {
        let bytes = encode(&message).expect("it has a form");
        assert_eq!(quorum.hear(leader, &bytes), Ok(()));
    }
    let record = quorum.step().and_then(|step| step.record);

    let restored = Quorum::restored(own, &[&record.expect("there is news")], 35);
    assert_eq!(restored.map(|it| it.last()), Some(36));
}
