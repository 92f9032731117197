//! The completions that result from the journal's and replicas' progress.

use super::offset::{AckToken, FetchToken, Offset, WatchToken};
use thalweg_journal::StreamId;

/// Completed requests and partition changes. `Partitions::settle` fills it; the caller drains and
/// reuses it.
#[derive(Debug, Default)]
pub struct Settled {
    /// Changes that are now as durable as their topic requires and can be acknowledged. In append
    /// order, except across topics of different durability.
    pub acked: Vec<AckToken>,
    /// Fetches that now have enough data or whose partition changed. They are no longer waiting,
    /// and must be planned again and completed.
    pub woken: Vec<FetchToken>,
    /// Partitions whose high watermark advanced, possibly with duplicates.
    pub advanced: Vec<StreamId>,
    /// Transactions whose markers are now below the high watermark.
    pub decided: Vec<Decided>,
    /// Watched partitions whose high watermark, log start or leader changed. These watches have
    /// ended.
    pub changed: Vec<(WatchToken, StreamId)>,
}

/// The outcome of a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decided {
    pub stream: StreamId,
    pub producer: i64,
    /// The offset of the transaction marker.
    pub marker: Offset,
    pub commits: bool,
}

impl Settled {
    pub fn is_empty(&self) -> bool {
        self.acked.is_empty()
            && self.decided.is_empty()
            && self.woken.is_empty()
            && self.advanced.is_empty()
            && self.changed.is_empty()
    }

    pub fn clear(&mut self) {
        self.acked.clear();
        self.woken.clear();
        self.advanced.clear();
        self.decided.clear();
        self.changed.clear();
    }
}
