//! Recovery: finds the log on disk, its torn tail and any damage, and rebuilds the index.
//!
//! Knows: how to derive the journal's contents from files, groups and footers.
//! Must not know: the running journal.
//! May use: `format`, `index`, `read`.
//!
//! Start reading at `recover`, then `torn`, which distinguishes unacknowledged writes from damage.

pub mod boot;
pub mod buffered;
pub mod discover;
pub mod losses;
pub mod numbering;
pub mod rebuild;
pub mod recover;
pub mod returned;
pub mod scan;
pub mod slots;
pub mod sorted;
pub mod sources;
pub mod torn;

mod quarantine;
mod table;
mod tail;
