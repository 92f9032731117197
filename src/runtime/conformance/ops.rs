//! Helpers to build disk operations, and a state machine that submits them in batches.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{PAGE, Rig, Topology, no_client};
use crate::block::BlockPool;
use crate::disk::{Directory, DiskError, DiskOp, DiskOutput, FileId, Ticket};
use crate::event::{Actions, Event};
use crate::machine::{Boot, Machine};
use thalweg_base::{ByteCount, Now, Position};

pub const FILE: FileId = FileId(3);
pub const OTHER: FileId = FileId(12);

/// Linux's errno for a missing file.
pub const ENOENT: i32 = 2;

/// Returns `count` pages filled with one byte.
pub fn pages(count: u64, fill: u8) -> Bytes {
    let pool = BlockPool::default();
    let mut block = pool.take(bytes(count));
    block.append(&vec![fill; bytes(count).as_usize()]);
    block.freeze()
}

pub fn bytes(pages: u64) -> ByteCount {
    ByteCount(PAGE.0 * pages)
}

pub fn page(number: u64) -> Position {
    Position(PAGE.0 * number)
}

/// Returns each page's fill byte, asserting that the page is uniform.
pub fn fills(bytes: &[u8]) -> Vec<u8> {
    let fill = |page: &[u8]| {
        assert!(page.iter().all(|byte| *byte == page[0]), "a page is mixed");
        page[0]
    };
    bytes.chunks(PAGE.as_usize()).map(fill).collect()
}

/// Returns the fill bytes of the first `count` pages of `file`.
pub fn stored(directory: &mut dyn Directory, file: FileId, count: u64) -> Vec<u8> {
    let read = directory.read(file, page(0), bytes(count)).expect("read");
    fills(read.filled_bytes())
}

/// Returns the files and their lengths in pages.
pub fn listed(directory: &mut dyn Directory) -> Vec<(FileId, u64)> {
    let listed = directory.list().expect("list").into_iter();
    let lengths = listed.map(|found| (found.file, found.length.0 / PAGE.0));
    lengths.collect()
}

/// A range of pages in a file.
#[derive(Clone, Copy, Debug)]
pub struct Extent {
    pub file: FileId,
    pub page: u64,
    pub count: u64,
}

pub const fn extent(file: FileId, page: u64, count: u64) -> Extent {
    Extent { file, page, count }
}

pub fn write(ticket: u64, to: Extent, fill: u8) -> DiskOp {
    DiskOp::Write {
        ticket: Ticket(ticket),
        file: to.file,
        at: page(to.page),
        data: pages(to.count, fill),
        durable: false,
    }
}

pub fn write_durably(number: u64, to: Extent, fill: u8) -> DiskOp {
    let mut op = write(number, to, fill);
    if let DiskOp::Write { durable, .. } = &mut op {
        *durable = true;
    }
    op
}

pub fn read(ticket: u64, from: Extent) -> DiskOp {
    DiskOp::Read {
        ticket: Ticket(ticket),
        file: from.file,
        at: page(from.page),
        length: bytes(from.count),
    }
}

pub fn flush(ticket: u64, file: FileId) -> DiskOp {
    let ticket = Ticket(ticket);
    DiskOp::Flush { ticket, file }
}

pub fn prepare(ticket: u64, file: FileId, pages: u64) -> DiskOp {
    DiskOp::Prepare {
        ticket: Ticket(ticket),
        file,
        length: bytes(pages),
    }
}

pub fn remove(ticket: u64, file: FileId) -> DiskOp {
    let ticket = Ticket(ticket);
    DiskOp::Remove { ticket, file }
}

/// The results of one batch, by ticket.
pub struct BatchResults(BTreeMap<u64, Result<DiskOutput, DiskError>>);

impl BatchResults {
    fn of(&self, ticket: u64) -> &DiskOutput {
        match &self.0[&ticket] {
            Ok(output) => output,
            Err(error) => panic!("operation {ticket} failed: {error:?}"),
        }
    }

    /// Returns the number of pages that a write wrote.
    pub fn written(&self, ticket: u64) -> u64 {
        match self.of(ticket) {
            DiskOutput::Written(count) => count.0 / PAGE.0,
            other => panic!("a write brought {other:?}"),
        }
    }

    /// Returns the fill bytes of the pages that a read returned.
    pub fn read(&self, ticket: u64) -> Vec<u8> {
        match self.of(ticket) {
            DiskOutput::Read(block) => fills(block.filled_bytes()),
            other => panic!("a read brought {other:?}"),
        }
    }

    pub fn error(&self, ticket: u64) -> Option<&DiskError> {
        self.0[&ticket].as_ref().err()
    }

    /// Returns true if all operations succeeded.
    pub fn all_ok(&self) -> bool {
        self.0.values().all(Result::is_ok)
    }
}

/// Batches of operations, each submitted after the previous one completed. An empty batch ends the
/// plan.
#[derive(Clone, Copy)]
pub struct Plan {
    pub batch: fn(usize) -> Vec<DiskOp>,
    pub check: fn(usize, &BatchResults),
}

struct Batches {
    plan: Plan,
    number: usize,
    /// The tickets in flight, in submission order.
    in_flight: Vec<u64>,
    ended: BatchResults,
    /// Whether any operation completed out of order.
    reordered: bool,
}

impl Machine for Batches {
    type Message = u64;

    fn handle(&mut self, _: Now, event: Event<u64>, actions: &mut Actions<u64>) {
        match event {
            Event::Started => {}
            Event::Disk(done) => {
                let ticket = done.ticket.0;
                let index = self.in_flight.iter().position(|pending| *pending == ticket);
                let index = index.unwrap_or_else(|| panic!("{ticket} is not in flight"));
                self.reordered |= index > 0;
                self.in_flight.remove(index);
                self.ended.0.insert(ticket, done.result);
                if !self.in_flight.is_empty() {
                    return;
                }
                (self.plan.check)(self.number, &self.ended);
                self.number += 1;
                self.ended.0.clear();
            }
            other => panic!("unexpected {other:?}"),
        }
        actions.disk = (self.plan.batch)(self.number);
        self.in_flight = actions.disk.iter().map(|op| op.ticket().0).collect();
        if self.in_flight.is_empty() {
            actions.stopped = Some(u8::from(self.reordered));
        }
    }

    fn end_turn(&mut self, _: Now, _: &mut Actions<u64>) {}
}

/// Recorded when operations completed out of submission order.
pub const REORDERED: &str = "disk: ended in another order";

/// Runs a plan over an empty directory, and passes the result to `inspect`.
pub fn run_plan(rig: &mut impl Rig, plan: Plan, inspect: impl FnOnce(&mut dyn Directory)) {
    let make = move |_: Boot<'_>| Batches {
        plan,
        number: 0,
        in_flight: Vec::new(),
        ended: BatchResults(BTreeMap::new()),
        reordered: false,
    };

    let code = rig.run_and_inspect(Topology::ONE, make, no_client, inspect);

    assert!(code <= 1, "{code}");
    if code == 1 {
        rig.note(REORDERED);
    }
}
