//! Durability: everything that a flush covered survives a power cut.

use super::ops::{
    BatchResults, FILE, OTHER, Plan, bytes, extent, flush, listed, page, pages, prepare, run_plan,
    stored, write, write_durably,
};
use super::{Rig, Script, Topology, no_client};
use crate::disk::{Directory, FileId};
use crate::event::{Actions, Event};
use crate::machine::Boot;

pub fn run(rig: &mut impl Rig) {
    a_flush_persists_the_writes_that_completed_before_it(rig);
    a_durable_write_persists_itself_but_need_not_persist_others(rig);
    data_flushed_at_startup_is_durable_before_any_event(rig);
}

/// Recorded when unflushed bytes were lost. A run that never loses any proves nothing about
/// flushes.
pub const LOST: &str = "disk: lost what no flush had covered";

/// Returns true if the page does not contain the written `fill`.
fn is_lost(directory: &mut dyn Directory, number: u64, fill: u8) -> bool {
    let read = directory.read(FILE, page(number), bytes(1)).expect("read");
    read.filled_bytes().iter().any(|byte| *byte != fill)
}

fn kept(directory: &mut dyn Directory, number: u64) -> u8 {
    let read = directory.read(FILE, page(number), bytes(1)).expect("read");
    super::ops::fills(read.filled_bytes())[0]
}

fn assert_all_ok(_: usize, ended: &BatchResults) {
    assert!(ended.all_ok());
}

fn a_flush_persists_the_writes_that_completed_before_it(rig: &mut impl Rig) {
    let batch = |number| match number {
        0 => vec![prepare(0, FILE, 16)],
        1 => vec![
            write(0, extent(FILE, 2, 1), 1),
            write(1, extent(FILE, 9, 1), 2),
        ],
        // The flush covers only the previous batch.
        2 => vec![
            write(0, extent(FILE, 4, 1), 3),
            flush(1, FILE),
            write(2, extent(FILE, 6, 1), 4),
        ],
        _ => Vec::new(),
    };
    let plan = Plan {
        batch,
        check: assert_all_ok,
    };
    let mut lost = false;

    run_plan(rig, plan, |directory| {
        assert_eq!((kept(directory, 2), kept(directory, 9)), (1, 2));
        lost = is_lost(directory, 4, 3) || is_lost(directory, 6, 4);
    });

    if lost {
        rig.note(LOST);
    }
}

fn a_durable_write_persists_itself_but_need_not_persist_others(rig: &mut impl Rig) {
    let batch = |number| match number {
        0 => vec![prepare(0, FILE, 16)],
        1 => vec![write(0, extent(FILE, 2, 1), 1)],
        2 => vec![
            write_durably(0, extent(FILE, 4, 1), 3),
            write_durably(1, extent(FILE, 5, 1), 4),
        ],
        _ => Vec::new(),
    };
    let plan = Plan {
        batch,
        check: assert_all_ok,
    };
    let mut lost = false;

    run_plan(rig, plan, |directory| {
        assert_eq!((kept(directory, 4), kept(directory, 5)), (3, 4));
        lost = is_lost(directory, 2, 1);
    });

    if lost {
        rig.note(LOST);
    }
}

fn data_flushed_at_startup_is_durable_before_any_event(rig: &mut impl Rig) {
    const REMOVED: FileId = FileId(77);
    let make = |boot: Boot<'_>| {
        let directory = boot.directory;
        directory.prepare(OTHER, bytes(3)).expect("prepare");
        directory.prepare(REMOVED, bytes(3)).expect("prepare");
        // This write creates the file, so the flush must persist its name too.
        directory.write(FILE, page(1), &pages(1, 6)).expect("write");
        directory.flush(FILE).expect("flush");
        directory.remove(REMOVED).expect("remove");
        Script(|_, event, actions: &mut Actions<u64>| {
            if let Event::Started = event {
                actions.stopped = Some(0);
            }
        })
    };

    let code = rig.run_and_inspect(Topology::ONE, make, no_client, |directory| {
        assert_eq!(listed(directory), [(FILE, 2), (OTHER, 3)]);
        assert_eq!(stored(directory, FILE, 2), [0, 6]);
    });

    assert_eq!(code, 0);
}
