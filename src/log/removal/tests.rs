use super::*;
use crate::RetentionTime;
use crate::set_aside::{CopyFacts, SET_ASIDE_READ};
use crate::test_world::{P, World, batch};
use thalweg_base::random::Random;
use thalweg_base::{Position, Span, WallMs};
use thalweg_journal::{Index, JournalError, Sequence};
use thalweg_runtime::FileId;

const SET: SetId = SetId(1);
const COMPLETE: OtherReplicas = OtherReplicas::Led {
    unclean_epoch: None,
};

/// Returns a follower that has `batches` batches of two records from epoch 1, of which it knows
/// the first `committed` to be committed.
fn follower(overrides: &[(&str, &str)], batches: i64, committed: i64) -> World {
    let mut world = World::with(&[]);
    world.partitions.enter_set(P, SET);
    world.partitions.lead_set(SET, true);
    (world.partitions).continue_in_epoch(SET, LeaderEpoch(1), Sequence(0));
    for number in 0..batches {
        world.append(&batch(&[number, number])).expect("it leads");
        if number < committed {
            let group = world.journal.newest_staged();
            world.partitions.commit_set(SET, group);
        }
        world.flush();
    }
    world.partitions.lead_set(SET, false);
    world.create(P, overrides);
    world
}

impl World {
    fn truncate(&mut self, start: i64, end: i64) -> Result<(), LogError> {
        let range = (Offset(start), Offset(end));
        (self.partitions).truncate_to_leader(&mut self.journal, P, range)
    }

    fn copy_for_one_turn(&mut self) {
        let read = self.journal.take_finished().pop();
        assert!(read.as_ref().is_none_or(|it| it.token == SET_ASIDE_READ));
        (self.partitions).continue_set_aside(&mut self.journal, read, self.now);
        self.step();
    }

    /// Completes the next read of a job. It can fail on the first batch.
    fn read_for_copy(&mut self, is_damaged: bool) {
        self.copy_for_one_turn();
        let read = (0..50).find_map(|_| {
            self.step();
            self.journal.take_finished().pop()
        });
        let mut read = read.expect("it is read from the disk");
        if is_damaged {
            read.result = Err(JournalError::Lost {
                file: FileId(1),
                at: Position(0),
                first: Index(0),
                end: Index(2),
            });
        }
        (self.partitions).continue_set_aside(&mut self.journal, Some(read), self.now);
    }

    fn truncate_when_proven(&mut self, start: i64, end: i64) {
        for _ in 0..1_000 {
            match self.truncate(start, end) {
                Err(LogError::RemovalUnproven) => self.copy_for_one_turn(),
                result => return result.expect("the journal has space"),
            }
        }
        panic!("the records are never set aside");
    }

    fn copies(&self) -> Vec<CopyFacts> {
        Vec::from_iter(self.partitions.set_aside_after(&self.journal, StreamId(0)))
    }

    fn copied_offsets(&self) -> Vec<Range<i64>> {
        let copies = self.copies().into_iter();
        Vec::from_iter(copies.map(|it| it.offsets.start.0..it.offsets.end.0))
    }

    /// Cuts the power, and opens `P` as a follower that has missed an unclean election.
    fn restart(&mut self) {
        self.crash();
        let config = self.partitions.config_of(P).expect("it has records");
        let mut wanted = [(P, LeaderEpoch(2), config)].into_iter();
        let opened = (self.partitions).reconcile(&mut wanted, StreamId(99), &mut self.journal);
        opened.expect("a copy is no sign of lost metadata");
        self.partitions.enter_set(P, SET);
        (self.partitions).note_unclean_epoch(SET, Some(LeaderEpoch(2)));
    }

    fn remove_former(&mut self, others: OtherReplicas) -> usize {
        (self.partitions).remove_former_replicas(&mut self.journal, 10, |_| others)
    }
}

#[test]
fn a_tail_that_a_complete_leader_lacks_is_truncated_without_a_copy() {
    let mut world = follower(&[], 5, 3);

    assert_eq!(world.truncate(0, 6), Ok(()));

    assert_eq!((world.end(P), world.copies()), (6, Vec::new()));
}

#[test]
fn committed_records_that_the_leader_lacks_are_set_aside_before_the_truncation() {
    let mut world = follower(&[], 5, 3);
    let original = world.entries(P);
    assert_eq!(world.truncate(0, 4), Err(LogError::RemovalUnproven));
    assert_eq!(world.end(P), 10);

    world.truncate_when_proven(0, 4);

    assert_eq!(world.end(P), 4);
    assert_eq!(world.copied_offsets(), vec![4..10]);
    let stream = world.copies()[0].id.stream().expect("it exists");
    let mut copied = world.entries(stream);
    copied.iter_mut().for_each(|head| head.stream = P);
    assert_eq!(copied, original[2..]);
    assert_eq!(world.partitions.take_set_aside(), [P]);
    assert_eq!(world.partitions.count(), 2);
}

#[test]
fn a_tail_from_before_an_unclean_election_is_set_aside_and_a_later_one_is_not() {
    for (unclean_epoch, copies) in [(1, 0), (2, 1)] {
        let mut world = follower(&[], 5, 0);
        (world.partitions).note_unclean_epoch(SET, Some(LeaderEpoch(unclean_epoch)));

        world.truncate_when_proven(0, 2);

        assert_eq!(world.copies().len(), copies, "{unclean_epoch}");
    }
}

#[test]
fn records_that_the_leader_may_have_lost_are_set_aside_whatever_the_cleanup_policy() {
    for policy in ["delete", "compact"] {
        let mut world = follower(&[("cleanup.policy", policy)], 5, 0);
        world.partitions.note_unproven(&[P]);

        world.truncate_when_proven(0, 0);

        assert_eq!(world.copied_offsets(), vec![0..10], "{policy}");
    }
}

#[test]
fn the_tail_of_a_replaced_leader_is_set_aside_after_a_restart_unless_it_was_reconciled() {
    for (is_reconciled, copies) in [(false, 1), (true, 0)] {
        let mut world = follower(&[], 5, 3);
        world.partitions.pending.note_leader_acks(SET);
        world.partitions.keep_leader_acks(&mut world.journal, SET);
        if is_reconciled {
            (world.partitions).store_reconciled(&mut world.journal, SET, LeaderEpoch(2));
        }
        world.flush();

        world.restart();
        world.partitions.note_unclean_epoch(SET, None);
        world.truncate_when_proven(0, 6);

        assert_eq!(world.copied_offsets(), vec![6..10; copies]);
    }
}

#[test]
fn the_tail_of_a_replaced_leader_is_set_aside_if_its_replica_moves_away() {
    let mut world = follower(&[], 5, 3);
    world.partitions.pending.note_leader_acks(SET);
    world.partitions.keep_leader_acks(&mut world.journal, SET);

    world.partitions.give_up([P]);
    let mut turns = 0..1_000;
    while world.remove_former(COMPLETE) == 0 {
        turns.next().expect("the copy ends");
        world.copy_for_one_turn();
    }

    assert_eq!(world.copied_offsets(), vec![6..10]);
}

#[test]
fn records_below_the_leaders_log_start_are_set_aside_only_after_an_unclean_election() {
    for (unclean_epoch, kept) in [(None, 3..10), (Some(LeaderEpoch(2)), 0..10)] {
        let mut world = follower(&[], 5, 5);
        world.partitions.note_unclean_epoch(SET, unclean_epoch);

        world.truncate_when_proven(3, 0);

        assert_eq!(world.copied_offsets(), [kept]);
    }
}

#[test]
fn a_former_replica_waits_for_a_leader_and_is_set_aside_if_the_partition_is_lost() {
    let mut world = follower(&[], 5, 5);
    world.partitions.give_up([P]);
    for _ in 0..20 {
        assert_eq!(world.remove_former(OtherReplicas::Offline), 0);
        world.copy_for_one_turn();
    }
    assert_eq!((world.end(P), world.copies()), (10, Vec::new()));

    let mut turns = 0..1_000;
    while world.remove_former(OtherReplicas::Lost) == 0 {
        turns.next().expect("the copy ends");
        world.copy_for_one_turn();
    }

    assert!(!world.partitions.contains(P));
    assert_eq!(world.copied_offsets(), vec![0..10]);
}

#[test]
fn a_move_does_not_delete_records_that_wait_to_be_set_aside() {
    let mut world = follower(&[], 5, 5);
    assert_eq!(world.truncate(0, 4), Err(LogError::RemovalUnproven));

    world.partitions.give_up([P]);
    let mut turns = 0..1_000;
    while world.remove_former(COMPLETE) == 0 {
        turns.next().expect("the copy ends");
        world.copy_for_one_turn();
    }

    assert_eq!(world.copied_offsets(), vec![0..10]);
}

#[test]
fn an_idle_former_replica_needs_no_copy_if_it_was_reconciled_after_the_unclean_election() {
    let unclean_epoch = Some(LeaderEpoch(2));
    for (is_reconciled, others, removed) in [
        (false, COMPLETE, 1),
        (false, OtherReplicas::Led { unclean_epoch }, 0),
        (true, OtherReplicas::Led { unclean_epoch }, 1),
    ] {
        let mut world = follower(&[], 5, 5);
        world.partitions.note_unclean_epoch(SET, unclean_epoch);
        if is_reconciled {
            world.partitions.note_reconciled(SET, LeaderEpoch(2));
        }
        world.partitions.give_up([P]);

        assert_eq!(world.remove_former(others), removed, "{others:?}");
    }
}

#[test]
fn deleting_an_incomplete_copy_lets_the_truncation_proceed() {
    thalweg_base::scale::mark_test_thread();
    let mut world = follower(&[], 50, 50);
    assert_eq!(world.truncate(0, 0), Err(LogError::RemovalUnproven));
    world
        .partitions
        .continue_set_aside(&mut world.journal, None, world.now);
    let copy = world.copies().remove(0);
    assert!(copy.is_incomplete);

    let stream = copy.id.stream().expect("it exists");
    let deleted = (world.partitions).delete_set_aside(&mut world.journal, stream, None);

    assert_eq!((deleted, world.truncate(0, 0)), (Ok(()), Ok(())));
    world.flush();
    world.crash();
    assert_eq!(world.copies(), []);
}

#[test]
fn an_interrupted_copy_is_incomplete_until_its_replica_leads_or_is_reconciled() {
    thalweg_base::scale::mark_test_thread();
    for leads in [false, true] {
        let mut world = follower(&[], 50, 50);
        assert_eq!(world.truncate(0, 0), Err(LogError::RemovalUnproven));
        world.copy_for_one_turn();
        world.flush();
        world.restart();
        assert!(world.copies()[0].is_incomplete);

        if leads {
            world.partitions.lead_set(SET, true);
        } else {
            world.partitions.note_reconciled(SET, LeaderEpoch(3));
        }

        world.partitions.adopt_copies(&mut world.journal);
        assert!(!world.copies()[0].is_incomplete, "{leads}");
    }
}

#[test]
fn deleting_the_copy_of_records_that_stayed_after_all_permits_no_later_truncation() {
    let mut world = follower(&[], 5, 5);
    assert_eq!(world.truncate(0, 4), Err(LogError::RemovalUnproven));
    world.copy_for_one_turn();
    world.partitions.note_reconciled(SET, LeaderEpoch(3));
    let stream = world.copies()[0].id.stream().expect("it exists");
    let deleted = (world.partitions).delete_set_aside(&mut world.journal, stream, None);
    assert_eq!(deleted, Ok(()));

    world.truncate_when_proven(0, 4);

    assert_eq!(world.copied_offsets(), vec![4..10]);
}

#[test]
fn power_cuts_during_a_copy_lose_no_record_and_leave_one_copy() {
    let mut resumed = 0;
    for seed in 0..60 {
        let mut random = Random::with_seed(seed);
        thalweg_base::scale::mark_test_thread();
        let mut world = follower(&[], 20, 0);
        let (start, end) = (random.below(9) as i64, 2 * random.below(10) as i64);
        for _ in 0..random.below(4) {
            world.restart();
            for _ in 0..random.below(12) {
                let _ = world.truncate(start, end);
                world.copy_for_one_turn();
            }
        }
        world.restart();
        resumed += usize::from(world.end(P) == 40 && !world.copies().is_empty());
        for copy in world.copies() {
            assert_eq!(copy.is_incomplete, copy.offsets.end.0 < 40, "seed {seed}");
        }

        world.truncate_when_proven(start, end);
        world.flush();
        world.restart();

        let expected = end..40;
        assert_eq!(world.copied_offsets(), [expected], "seed {seed}");
    }
    assert!(resumed > 5, "only {resumed} copies were interrupted");
}

#[test]
fn an_earlier_copy_permits_a_truncation_only_if_it_is_still_readable() {
    for (is_damaged, copies) in [(false, 1), (true, 2)] {
        let mut world = follower(&[], 5, 5);
        assert_eq!(world.truncate(0, 0), Err(LogError::RemovalUnproven));
        (0..50).for_each(|_| world.copy_for_one_turn());
        world.partitions.note_reconciled(SET, LeaderEpoch(3));
        assert_eq!(world.truncate(0, 0), Err(LogError::RemovalUnproven));
        world.restart();
        world.flush();

        assert_eq!(world.truncate(0, 0), Err(LogError::RemovalUnproven));
        world.read_for_copy(is_damaged);
        world.truncate_when_proven(0, 0);

        assert_eq!(world.copied_offsets(), vec![0..10; copies]);
    }
}

#[test]
fn damage_that_the_shard_does_not_list_is_set_aside_as_a_gap() {
    let mut world = follower(&[], 5, 5);
    let bytes = world.journal.stream_bytes(P).0;
    world.restart();
    world.flush();
    assert_eq!(world.truncate(0, 0), Err(LogError::RemovalUnproven));

    world.read_for_copy(true);
    world.truncate_when_proven(0, 0);

    assert_eq!(world.copied_offsets(), vec![0..10]);
    assert_eq!(world.copies()[0].bytes.0, bytes / 5 * 4);
}

#[test]
fn of_a_log_that_is_fetched_again_only_what_the_leader_lacks_is_set_aside() {
    for unclean_epoch in [None, Some(LeaderEpoch(2))] {
        for (common_end, kept) in [(10, None), (6, Some(6..10)), (0, Some(0..10))] {
            let mut world = follower(&[("cleanup.policy", "compact")], 5, 5);
            world.partitions.note_unclean_epoch(SET, unclean_epoch);

            for _ in 0..100 {
                let (journal, range) = (&mut world.journal, (Offset(0), Offset(0)));
                let _ = (world.partitions).truncate_follower(journal, P, range, Offset(common_end));
                world.copy_for_one_turn();
            }

            assert_eq!(world.end(P), 0);
            assert_eq!(world.copied_offsets(), Vec::from_iter(kept));
        }
    }
}

/// Applies this config to the copies of `P` for an hour, long after their timestamps.
fn apply_retention(world: &mut World, overrides: &[(&str, &str)]) {
    world.create(P, overrides);
    let config = world.partitions.config_of(P).expect("it exists");
    world.partitions.configure_copies(P, &config);
    for _ in 0..6 {
        world.now.ticks = world.now.ticks + Span::seconds(600);
        let time = RetentionTime {
            at: WallMs(1 << 40),
            held_back_ms: 0,
            ticks: world.now.ticks,
        };
        (world.partitions.retain(&mut world.journal, time, 10)).expect("the journal has space");
    }
}

#[test]
fn a_copy_expires_with_its_topics_retention_unless_it_dates_from_before_the_upgrade() {
    for (is_older, config, copies) in [
        (false, ("retention.ms", "1000"), 0),
        (false, ("retention.ms", "-1"), 1),
        (false, ("cleanup.policy", "compact"), 1),
        (true, ("retention.ms", "1000"), 1),
    ] {
        let mut world = follower(&[], 5, 5);
        world.partitions.has_older_nodes = is_older;
        world.truncate_when_proven(0, 4);
        world.flush();
        world.restart();

        apply_retention(&mut world, &[config]);

        assert_eq!(world.copied_offsets(), vec![4..10; copies], "{config:?}");
    }
}

#[test]
fn a_copy_does_not_expire_while_it_is_incomplete() {
    thalweg_base::scale::mark_test_thread();
    let mut world = follower(&[], 50, 50);
    assert_eq!(world.truncate(0, 0), Err(LogError::RemovalUnproven));
    world.copy_for_one_turn();
    world.flush();
    let copied = world.copied_offsets();
    assert!((1..100).contains(&copied[0].end), "{copied:?}");

    apply_retention(&mut world, &[("retention.ms", "1000")]);

    assert_eq!(world.copied_offsets(), copied);
}
