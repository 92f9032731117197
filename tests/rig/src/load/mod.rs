//! Writers that record every batch they send, and a ledger that verifies the results.
//!
//! Each value contains its writer's id and a serial number, which determine its other bytes, so any
//! record can be verified on its own. Start reading at `Writer`, then `Ledger`.

mod ledger;
mod reader;
mod value;
mod writer;

pub use ledger::{Count, Ledger};
pub use reader::{Observed, Reader};
pub(crate) use value::ValueId;
pub use writer::{Outcome, Sent, Writer};
