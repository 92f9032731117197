//! Ids for the disk operations of one journal.

use thalweg_runtime::Ticket;

/// A generator of unique ids for a journal's disk operations.
#[derive(Debug, Default)]
pub(super) struct Tickets(u64);

impl Tickets {
    pub fn allocate(&mut self) -> Ticket {
        self.0 += 1;
        Ticket(self.0)
    }
}
