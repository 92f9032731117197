//! Messages between shards.

use super::{Rig, Script, Topology, no_client, stops_on_request};
use crate::event::{Actions, Errand, Event};
use crate::machine::Boot;
use thalweg_base::{Now, ShardId, Span, Ticks};

/// Messages per sender. Two senders together exceed the real driver's limit per turn.
const MESSAGES: u64 = 2_500;
/// The marker for the end of a sender's messages.
const DONE: u64 = u64::MAX;

pub fn run(rig: &mut impl Rig) {
    for cores in 1..=3 {
        messages_of_one_sender_arrive_in_order(rig, cores);
        a_stopped_shard_receives_no_more_events(rig, cores);
        background_task_results_return_to_their_shard(rig, cores);
    }
}

fn messages_of_one_sender_arrive_in_order(rig: &mut impl Rig, cores: usize) {
    let topology = Topology { shards: 3, cores };
    let make = |boot: Boot<'_>| {
        let me = boot.shard;
        let others: Vec<ShardId> = boot
            .shards
            .iter()
            .copied()
            .filter(|other| *other != me)
            .collect();
        let mut next = [0_u64; 3];
        let mut done = 0;
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => {
                for number in 0..MESSAGES {
                    actions
                        .mesh
                        .extend(others.iter().map(|other| (*other, number)));
                }
                actions
                    .mesh
                    .extend(others.iter().map(|other| (*other, DONE)));
            }
            Event::Mesh { from, message } => {
                assert_ne!(from, me);
                let expected = &mut next[usize::from(from.0)];
                if message == DONE {
                    assert_eq!(*expected, MESSAGES);
                    done += 1;
                } else {
                    assert_eq!(message, *expected, "from {from} to {me}");
                    *expected += 1;
                }
                if done == others.len() {
                    actions.stopped = Some(0);
                }
            }
            other => panic!("unexpected {other:?}"),
        })
    };

    let code = rig.run(topology, make, no_client);

    assert_eq!(code, 0);
}

/// A stopped shard may have dropped its state while others still send to it.
fn a_stopped_shard_receives_no_more_events(rig: &mut impl Rig, cores: usize) {
    let topology = Topology { shards: 2, cores };
    let make = |boot: Boot<'_>| {
        let is_first = boot.shard == ShardId(0);
        let mut stopped_at: Option<Ticks> = None;
        let mut sent = 0;
        Script(move |now: Now, event, actions: &mut Actions<u64>| {
            // Events that were already queued belong to the same turn.
            let turn = stopped_at.unwrap_or(now.ticks);
            assert_eq!(now.ticks, turn, "{event:?} after the end");
            match event {
                Event::Started if is_first => {
                    stopped_at = Some(now.ticks);
                    actions.stopped = Some(0);
                }
                Event::Started | Event::Wake if sent < 5 => {
                    sent += 1;
                    actions.mesh.push((ShardId(0), sent));
                    actions.wake_at = Some(now.ticks + Span::millis(1));
                }
                Event::Wake => actions.stopped = Some(0),
                Event::Stop | Event::Mesh { .. } => {}
                other => panic!("unexpected {other:?}"),
            }
        })
    };

    let code = rig.run(topology, make, stops_on_request);

    assert_eq!(code, 0);
}

fn background_task_results_return_to_their_shard(rig: &mut impl Rig, cores: usize) {
    const ERRANDS: u64 = 50;
    let topology = Topology { shards: 3, cores };
    let make = |boot: Boot<'_>| {
        let me = boot.shard;
        let mut done = Vec::new();
        Script(move |_, event, actions: &mut Actions<u64>| match event {
            Event::Started => {
                let errand = |number| Errand(Box::new(move || u64::from(me.0) * 1_000 + number));
                actions.errands.extend((0..ERRANDS / 2).map(errand));
                actions
                    .chores
                    .extend((ERRANDS / 2..ERRANDS - 9).map(errand));
                actions.logins.extend((ERRANDS - 9..ERRANDS).map(errand));
            }
            Event::Mesh { from, message } => {
                assert_eq!(from, me);
                done.push(message);
                if done.len() as u64 == ERRANDS {
                    done.sort_unstable();
                    let first = u64::from(me.0) * 1_000;
                    assert!(done.iter().copied().eq(first..first + ERRANDS), "{done:?}");
                    actions.stopped = Some(0);
                }
            }
            other => panic!("unexpected {other:?}"),
        })
    };

    let code = rig.run(topology, make, no_client);

    assert_eq!(code, 0);
}
