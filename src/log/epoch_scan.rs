//! Restores the oldest leader epochs of a partition from the terms of its rows.
//!
//! A checkpoint can lack them: releases before metadata version 13 kept the newest 32, and its
//! format holds about 65,000. They are read only when a comparison of two logs needs them, and the
//! partition serves clients meanwhile.

use super::epochs::Epochs;
use super::offset::Offset;
use super::partitions::Partitions;
use thalweg_journal::{Journal, JournalError, Slice, StreamId};

#[derive(Debug)]
pub(super) enum EpochScan {
    /// `found` has the epochs of the rows below `next`.
    Reading { found: Epochs, next: Offset },
    /// Rows are lost, and an epoch may have started among them. A repair allows another scan.
    Failed,
}

impl Partitions {
    /// Requests the partition's missing epochs. Returns true while they are being restored, and
    /// false if none is missing or the rows cannot be read.
    pub fn restore_epochs(&mut self, stream: StreamId) -> bool {
        let partition = self.find(stream);
        let Some(partition) = partition.filter(|it| it.epochs_known_from() > it.local_start) else {
            return false;
        };
        let (found, next) = (Epochs::default(), partition.local_start);
        let scan = self.damage.epoch_scans.entry(stream);
        let scan = scan.or_insert(EpochScan::Reading { found, next });
        matches!(scan, EpochScan::Reading { .. })
    }

    /// Returns the rows that a requested scan needs next. Completes the scans that need none.
    pub fn rows_to_scan(&mut self, journal: &mut Journal) -> Option<(StreamId, Offset, Offset)> {
        loop {
            let mut scans = self.damage.epoch_scans.iter();
            let (stream, next) = scans.find_map(|(stream, scan)| match scan {
                EpochScan::Reading { next, .. } => Some((*stream, *next)),
                EpochScan::Failed => None,
            })?;
            let partition = self.find(stream)?;
            let (from, until) = (
                next.max(partition.local_start),
                partition.epochs_known_from(),
            );
            if from < until {
                return Some((stream, from, until));
            }
            self.complete_scan(stream);
            journal.save_state(stream, self);
        }
    }

    /// Advances a scan by the result of the read that `rows_to_scan` asked for.
    pub fn scan_rows(&mut self, stream: StreamId, rows: Result<Vec<Slice>, JournalError>) {
        let start = self.find(stream).map_or(Offset(0), |it| it.local_start);
        let Some(scan) = self.damage.epoch_scans.get_mut(&stream) else {
            return;
        };
        let EpochScan::Reading { found, next } = scan else {
            return;
        };
        let rows = rows.unwrap_or_default();
        if rows.is_empty() && *next >= start {
            *scan = EpochScan::Failed;
            return;
        }
        // Retention may have deleted the rows meanwhile.
        *next = start.max(*next);
        for head in rows.iter().map(|row| &row.head) {
            if (head.first..head.end()).contains(&(*next).into()) {
                found.note(head.term.into(), *next);
                *next = head.end().into();
            } else if Offset::from(head.first) > *next {
                *scan = EpochScan::Failed;
                return;
            }
        }
    }

    fn complete_scan(&mut self, stream: StreamId) {
        let scan = self.damage.epoch_scans.remove(&stream);
        let (Some(EpochScan::Reading { mut found, .. }), Some(partition)) =
            (scan, self.find_mut(stream))
        else {
            return;
        };
        found.truncate(partition.epochs_known_from());
        for known in partition.epochs.iter() {
            found.note(known.epoch, known.start);
        }
        found.trim(partition.local_start);
        partition.epochs = found;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offset::LeaderEpoch;
    use crate::test_world::{P, World, batch};
    use thalweg_base::plant::plant;

    /// Returns a world whose partition has two records in each of 100 epochs, and a checkpoint.
    fn with_many_epochs() -> World {
        let mut world = World::with(&[]);
        for epoch in 1..=100 {
            world.partitions.begin_epoch(LeaderEpoch(epoch));
            world.append(&batch(&[1, 2])).expect("appended");
            world.flush();
        }
        world.journal.save_state(P, &world.partitions);
        world.flush();
        world
    }

    fn epochs(world: &World) -> Vec<(LeaderEpoch, Offset)> {
        world
            .partitions
            .stored_history(P)
            .expect("it exists")
            .epochs
    }

    fn scan_step(world: &mut World) -> bool {
        let Some((stream, from, _)) = world.partitions.rows_to_scan(&mut world.journal) else {
            return false;
        };
        let mut done = (world.journal).read_rows(stream, from.into(), from.plus(10).into());
        while done.is_none() {
            world.step();
            done = world.journal.take_finished().pop();
        }
        (world.partitions).scan_rows(stream, done.expect("it has ended").result);
        true
    }

    #[test]
    fn a_checkpoint_keeps_every_epoch() {
        let mut world = with_many_epochs();

        world.crash();

        assert_eq!(epochs(&world).len(), 100);
        assert!(!world.partitions.restore_epochs(P));
    }

    #[test]
    fn epochs_that_a_checkpoint_lacks_are_restored_while_records_are_deleted_and_then_stored() {
        let mut expected = with_many_epochs();
        expected.trim(Some(31)).expect("trimmed");
        let planted = plant("only 32 epochs are kept");
        let mut world = with_many_epochs();
        drop(planted);
        world.crash();
        assert_eq!(epochs(&world).len(), 32);

        assert!(world.partitions.restore_epochs(P));
        assert!(scan_step(&mut world));
        world.trim(Some(31)).expect("trimmed");
        while scan_step(&mut world) {}
        world.flush();
        world.crash();

        assert_eq!(epochs(&world), epochs(&expected));
    }

    #[test]
    fn a_scan_that_meets_lost_rows_gives_up_and_invents_no_epoch() {
        let _planted = plant("only 32 epochs are kept");
        let mut world = with_many_epochs();
        let before = epochs(&world);
        assert!(world.partitions.restore_epochs(P));
        assert!(scan_step(&mut world));

        world.partitions.scan_rows(P, Err(JournalError::Stopped));

        assert!(!scan_step(&mut world) && !world.partitions.restore_epochs(P));
        assert_eq!(epochs(&world), before);
    }
}
