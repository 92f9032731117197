//! Tests of when an empty node accepts a snapshot, and of what it persists.

use super::*;
use thalweg_base::plant::plant;

impl World {
    /// Restarts a node with an empty disk and new links.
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

    /// Commits an entry, and waits until all reachable nodes have flushed it.
    fn commit(&mut self, leader: NodeId, data: &[u8]) {
        assert!(self.quorum(leader).propose(data.to_vec()));
        let last = self.quorum(leader).last();
        self.until(|world| {
            let is_written = world.nodes.values().all(|node| node.writing.is_empty());
            world.nodes[&leader].applied >= last && is_written
        });
    }
}

/// Pauses the first leader while the others commit, then wipes one of their disks.
fn meet_a_deposed_leader(seed: u64) {
    let mut world = World::new(seed);
    let [deposed, one, other] = NODES;
    world.commit(deposed, b"before");
    let paused = world.nodes.get_mut(&deposed).expect("it is known");
    let paused = paused.quorum.take();
    world.until(|world| world.leader().is_some());
    let next = world.leader().expect("there is one");
    world.commit(next, b"without the first");

    world.nodes.get_mut(&deposed).expect("it is known").quorum = paused;
    world.isolate(other);
    world.wipe(one);
    // Run until the old leader steps down. Each new link makes it send the entries after a
    // snapshot.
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
    world.until(World::all_have_snapshot);
}

#[test]
fn an_empty_node_forms_no_majority_with_a_deposed_leader() {
    (0..10).for_each(meet_a_deposed_leader);

    let _planted = plant("an empty node counts");
    let finding = |seed| {
        let found = std::panic::catch_unwind(|| meet_a_deposed_leader(seed)).err()?;
        found.downcast_ref::<String>().cloned()
    };
    assert!((0..10).filter_map(finding).any(|it| it.contains("differs")));
}

#[test]
fn entries_in_the_same_step_as_a_snapshot_are_persisted_with_it() {
    let (leader, local_node) = (NODES[0], NODES[1]);
    let mut snapshot = Message::default();
    snapshot.set_msg_type(MessageType::MsgSnapshot);
    snapshot.term = 2;
    let header = snapshot.mut_snapshot().mut_metadata();
    (header.index, header.term) = (35, 2);
    header.mut_conf_state().voters = vec![raft_id(leader)];
    header.mut_conf_state().learners = vec![raft_id(local_node)];
    let mut append = Message::default();
    append.set_msg_type(MessageType::MsgAppend);
    (append.term, append.log_term, append.index) = (2, 2, 35);
    let mut entry = Entry::default();
    (entry.index, entry.term) = (36, 2);
    append.mut_entries().push(entry);
    let mut quorum = Quorum::joining(local_node);

    for message in [snapshot, append] {
        let bytes = encode(&message).expect("the message encodes");
        assert_eq!(quorum.on_message(leader, &bytes), Ok(()));
    }
    let record = quorum.step().and_then(|step| step.record);

    let restored = Quorum::restored(local_node, &[&record.expect("the step has a record")], 35);
    assert_eq!(restored.map(|it| it.last()), Some(36));
}
