//! The mirror append (`thalweg_wire::mirror`), which stores batches at the offsets that they have
//! in another cluster.
//!
//! `check` validates the batches, and `append` stages them as ordinary entries, with holes for the
//! offsets between them. So replication, recovery and repair need no rules of their own. `note`
//! keeps the copied batches out of the producer state.

mod append;
mod check;
mod note;

pub use append::MirrorProgress;
pub use check::{CheckedAppend, MirrorCheck};
pub(super) use note::{CopiedNote, CopiedRole};

use super::offset::Offset;
use thalweg_wire::batch::BatchError;
use thalweg_wire::mirror::MirrorState;

/// The cost of one entry against a turn's budget, besides its bytes.
const ENTRY_COST: usize = 256;

/// The reason why a mirror append is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorError {
    /// The log ends at this offset, and not at the expected one (OFFSET_OUT_OF_RANGE).
    UnexpectedEnd(Offset),
    /// The topic has another `mirror.state` than the append needs (POLICY_VIOLATION).
    State {
        found: MirrorState,
        needed: MirrorState,
    },
    /// A local transaction is open since this offset, and its marker will take the next one
    /// (POLICY_VIOLATION).
    LocalTransaction(Offset),
    /// The partition has too many open transactions (POLICY_VIOLATION).
    TooManyTransactions,
    /// The batch at this offset is malformed (INVALID_RECORD).
    Batch(Offset, BatchError),
    /// The batch at `first` begins below `end`, where it should at the earliest (INVALID_RECORD).
    Overlap { first: Offset, end: Offset },
    /// The gaps up to this offset are too many or too long (INVALID_RECORD).
    Gaps(Offset),
    /// The batch at `first` exceeds the limit of a batch, an append or a segment
    /// (MESSAGE_TOO_LARGE).
    TooLarge { first: Offset, bytes: usize },
    /// An append that closes has batches or a log start (INVALID_REQUEST).
    ClosesWithContent,
}
