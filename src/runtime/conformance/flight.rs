//! Concurrent disk operations, missing files, and file removal and recreation.

use super::Rig;
use super::ops::{
    BatchResults, ENOENT, Extent, FILE, OTHER, Plan, extent, flush, listed, page, prepare, read,
    remove, run_plan, stored, write, write_durably,
};
use crate::disk::{DiskOp, FileId, Ticket};

pub fn run(rig: &mut impl Rig) {
    each_concurrent_operation_completes_once_with_its_length(rig);
    reads_end_where_the_file_does(rig);
    io_on_a_missing_file_fails_and_does_not_create_it(rig);
    a_file_prepared_again_is_zeroes_in_front_and_keeps_the_rest(rig);
    a_recreated_file_does_not_have_the_old_contents(rig);
}

/// Operations per batch. They are `STRIDE` pages apart, and some are large enough for the real
/// driver to use kernel workers.
const MANY: u64 = 24;
const STRIDE: u64 = 18;
const SPAN: u64 = MANY * STRIDE;

fn length(number: u64) -> u64 {
    1 + number * 5 % (STRIDE - 1)
}

/// Returns an operation's pages in the first or second half of the file.
fn part(half: u64, number: u64) -> Extent {
    extent(FILE, half * SPAN + number * STRIDE, length(number))
}

fn fill(half: u64, number: u64) -> u8 {
    (1 + half * 100 + number) as u8
}

fn many_writes(half: u64) -> Vec<DiskOp> {
    let write = |number: u64| {
        let write = if number.is_multiple_of(3) {
            write_durably
        } else {
            write
        };
        // Tickets are not in submission order.
        write(1_000 - number, part(half, number), fill(half, number))
    };
    (0..MANY).map(write).collect()
}

fn many_reads(half: u64) -> Vec<DiskOp> {
    let read = |number: u64| {
        let first = half * SPAN + number * STRIDE;
        read(number, extent(FILE, first, STRIDE))
    };
    (0..MANY).map(read).collect()
}

fn many(batch: usize) -> Vec<DiskOp> {
    let mixed = || {
        let mut all = many_writes(1);
        all.extend(many_reads(0));
        all.push(flush(2_000, FILE));
        all.push(prepare(2_001, OTHER, 4));
        all.push(DiskOp::Space {
            ticket: Ticket(2_002),
        });
        all
    };
    match batch {
        0 => vec![prepare(0, FILE, 2 * SPAN)],
        1 => many_writes(0),
        2 => mixed(),
        3 => many_reads(1),
        _ => Vec::new(),
    }
}

fn check_many(batch: usize, ended: &BatchResults) {
    assert!(ended.all_ok());
    for number in (0..MANY).filter(|_| matches!(batch, 1 | 2)) {
        assert_eq!(ended.written(1_000 - number), length(number));
    }
    for number in (0..MANY).filter(|_| matches!(batch, 2 | 3)) {
        let half = batch as u64 - 2;
        let mut expected = vec![0; STRIDE as usize];
        expected[..length(number) as usize].fill(fill(half, number));
        assert_eq!(ended.read(number), expected, "{number} of {half}");
    }
}

fn each_concurrent_operation_completes_once_with_its_length(rig: &mut impl Rig) {
    let plan = Plan {
        batch: many,
        check: check_many,
    };

    run_plan(rig, plan, |directory| {
        assert_eq!(listed(directory), [(FILE, 2 * SPAN), (OTHER, 4)]);
    });
}

fn reads_end_where_the_file_does(rig: &mut impl Rig) {
    let batch = |number| match number {
        0 => vec![prepare(0, FILE, 4)],
        1 => vec![write_durably(0, extent(FILE, 3, 1), 8)],
        2 => vec![
            read(0, extent(FILE, 2, 40)),
            read(1, extent(FILE, 4, 1)),
            read(2, extent(FILE, 400, 2)),
            read(3, extent(FILE, 0, 4)),
        ],
        _ => Vec::new(),
    };
    let check = |number, ended: &BatchResults| {
        assert!(ended.all_ok());
        if number == 2 {
            assert_eq!(ended.read(0), [0, 8]);
            assert!(ended.read(1).is_empty());
            assert!(ended.read(2).is_empty());
            assert_eq!(ended.read(3), [0, 0, 0, 8]);
        }
    };

    run_plan(rig, Plan { batch, check }, |_| {});
}

/// Returns one of each operation that needs `file` to exist.
fn all_of(file: FileId) -> Vec<DiskOp> {
    vec![
        write(0, extent(file, 1, 2), 1),
        write_durably(1, extent(file, 2, 1), 2),
        read(2, extent(file, 1, 1)),
        flush(3, file),
    ]
}

fn io_on_a_missing_file_fails_and_does_not_create_it(rig: &mut impl Rig) {
    let batch = |number| match number {
        0 => all_of(OTHER),
        1 => vec![prepare(0, FILE, 4)],
        2 => vec![write(0, extent(FILE, 0, 4), 9)],
        3 => vec![remove(0, FILE), remove(1, OTHER)],
        4 => all_of(FILE),
        _ => Vec::new(),
    };
    let check = |number, ended: &BatchResults| {
        let file = match number {
            0 => OTHER,
            4 => FILE,
            _ => return assert!(ended.all_ok()),
        };
        for (ticket, at) in [(0, page(1)), (1, page(2)), (2, page(1)), (3, page(0))] {
            let error = ended.error(ticket).expect("there is no such file");
            assert_eq!((error.errno, error.file, error.at), (ENOENT, file, at));
        }
    };

    run_plan(rig, Plan { batch, check }, |directory| {
        assert_eq!(listed(directory), []);
    });
}

fn a_file_prepared_again_is_zeroes_in_front_and_keeps_the_rest(rig: &mut impl Rig) {
    let batch = |number| match number {
        0 => vec![prepare(0, FILE, 8)],
        1 => vec![write(0, extent(FILE, 0, 8), 5)],
        2 => vec![prepare(0, FILE, 2)],
        3 => vec![read(0, extent(FILE, 0, 8))],
        _ => Vec::new(),
    };
    let check = |number, ended: &BatchResults| {
        assert!(ended.all_ok());
        if number == 3 {
            assert_eq!(ended.read(0), [0, 0, 5, 5, 5, 5, 5, 5]);
        }
    };

    run_plan(rig, Plan { batch, check }, |directory| {
        assert_eq!(listed(directory), [(FILE, 8)]);
        assert_eq!(stored(directory, FILE, 2), [0, 0]);
    });
}

/// A read that races with a removal may succeed, but must not keep the old file open. It may be
/// short, because a removal truncates the unlinked file. The journal removes no file that it reads.
fn a_recreated_file_does_not_have_the_old_contents(rig: &mut impl Rig) {
    let batch = |number| match number {
        0 => vec![prepare(0, FILE, 4)],
        1 => vec![write_durably(0, extent(FILE, 1, 1), 7)],
        2 => vec![remove(0, FILE), read(1, extent(FILE, 0, 4))],
        3 => vec![prepare(0, FILE, 4)],
        4 => vec![write_durably(0, extent(FILE, 2, 1), 9)],
        5 => vec![read(0, extent(FILE, 0, 4))],
        _ => Vec::new(),
    };
    let check = |number, ended: &BatchResults| match number {
        2 => match ended.error(1) {
            Some(error) => assert_eq!(error.errno, ENOENT),
            None => {
                let pages = ended.read(1);
                assert!([0, 7, 0, 0].starts_with(&pages), "{pages:?}");
            }
        },
        5 => assert_eq!(ended.read(0), [0, 0, 9, 0]),
        _ => assert!(ended.all_ok()),
    };

    run_plan(rig, Plan { batch, check }, |directory| {
        assert_eq!(listed(directory), [(FILE, 4)]);
        assert_eq!(stored(directory, FILE, 4), [0, 0, 9, 0]);
    });
}
