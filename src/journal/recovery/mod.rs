//! What a start finds on disk: the log, its torn end, its damage, and the index again.
//!
//! Knows: how files, groups and footers tell what the journal held.
//! Must not know: the running journal.
//! May use: `format`, `index`, `read`.
//!
//! Begin at `recover`, then `torn`: which bad group was never acknowledged, and which is damage.

pub mod boot;
pub mod buffered;
pub mod look;
pub mod losses;
pub mod numbering;
pub mod rebuild;
pub mod recover;
pub mod scan;
pub mod slots;
pub mod sources;
pub mod torn;

mod tail;
