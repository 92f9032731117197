//! Tests of replicating one journal to another, group by group.

use super::world::{World, settings};
use crate::{Entry, Sequence, Settings, StreamId};
use thalweg_base::ByteCount;

/// Copies the groups sealed after `last` to the follower, and returns their number.
fn follow(leader: &World, follower: &mut World, last: &mut Sequence) -> usize {
    let groups = leader.journal.sealed_after(*last).expect("in memory");
    let count = groups.len();
    for group in groups {
        assert_eq!(group.sequence().0, last.0 + 1);
        *last = group.sequence();
        for entry in group.entries() {
            let (row, payload) = (entry.row(), entry.payload());
            assert_eq!(group.slice(entry.payload_range()), payload);
            let received = Entry::received(&row, &payload).expect("an entry");
            assert_eq!(received.first, entry.head.first);
            follower.journal.stage(&received).expect("it follows");
        }
    }
    count
}

#[test]
fn a_follower_has_the_same_entries_before_the_leader_has_written_them() {
    let (mut leader, mut follower) = (World::new(1), World::new(2));
    let mut last = leader.journal.sealed();
    assert_eq!(follow(&leader, &mut follower, &mut last), 0);
    for number in 0..200 {
        leader.stage_retrying(16 + number % 7, 3, 900);
        if number % 5 == 4 {
            leader.turn();
            follow(&leader, &mut follower, &mut last);
            assert_eq!(last, leader.journal.sealed());
            follower.step();
            leader.step();
        }
    }
    leader.settle();
    follow(&leader, &mut follower, &mut last);
    follower.settle();

    for stream in 16..23 {
        let (first, end) = leader.journal.range(StreamId(stream)).expect("a range");
        let [ours, theirs] = [&mut leader, &mut follower].map(|world| {
            let slices = world.read_range(StreamId(stream), first.0, end.0);
            let slices = slices.into_iter().map(|it| (it.head, it.payload));
            slices.collect::<Vec<_>>()
        });
        assert_eq!(ours, theirs);
    }
}

#[test]
fn tailing_fails_for_a_follower_behind_the_cache() {
    let mut leader = World::with(
        3,
        Settings {
            cache_bytes: ByteCount::kib(128),
            ..settings()
        },
    );
    let before = leader.journal.sealed();
    for _ in 0..400 {
        leader.stage_retrying(16, 1, 2_000);
        leader.step();
    }
    leader.settle();

    assert!(leader.journal.sealed_after(before).is_none());
    let newest = leader.journal.sealed();
    let groups = leader.journal.sealed_after(newest);
    assert_eq!(groups.map(|groups| groups.len()), Some(0));
}

#[test]
fn an_entry_corrupted_in_transit_is_rejected() {
    let mut leader = World::new(4);
    let before = leader.journal.sealed();
    leader.stage_retrying(16, 3, 100);
    leader.turn();
    let mut groups = leader.journal.sealed_after(before).expect("in memory");
    let entry = groups.next().and_then(|group| group.entries().next());
    let entry = entry.expect("an entry");
    let (row, payload) = (entry.row(), entry.payload());

    for at in [0, 50, 99] {
        let mut corrupted = payload.to_vec();
        corrupted[at] ^= 1;
        assert!(Entry::received(&row, &corrupted).is_none(), "{at}");
    }
    assert!(Entry::received(&row, &payload[..99]).is_none());
    assert!(Entry::received(&row[..63], &payload).is_none());
    assert!(Entry::received(&row, &payload).is_some());
}
