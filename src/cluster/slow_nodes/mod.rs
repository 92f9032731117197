//! Finds a node that works, but is much slower than the others.
//!
//! Each shard samples how long its peers and its own disk and process take (`monitor`). Shard 0
//! sends the sums of the last ten seconds to the controller (`report`), which compares the reports
//! of all nodes (`evidence`) by one rule (`guards`), and names nodes and takes them back
//! (`detector`). Reports are not stored, so a new controller decides from the next.
//!
//! A queue alone proves nothing: under overload it forms at whichever node is a little slower than
//! the others. So a node is named only with a cause that the others do not share.

mod detector;
mod evidence;
mod guards;
mod monitor;
mod report;
#[cfg(test)]
mod tests;

pub use detector::{Decisions, SlowNodeDetector};
pub use guards::Verdict;
pub use monitor::{AckSample, ByteTotals, LatencyMonitor, LocalSample, PeerSample, PingSample};
pub use report::{LatencyReport, REPORT_INTERVAL};
