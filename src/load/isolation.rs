//! Tells which fetched batches a `read_committed` consumer must skip (KIP-98).

/// The aborted transactions of one partition in one Fetch response.
#[derive(Default)]
pub struct AbortedTransactions {
    /// The first offset and the producer id of those that no batch has reached, descending.
    ahead: Vec<(i64, i64)>,
    /// The producers whose current transaction is aborted.
    producers: Vec<i64>,
}

impl AbortedTransactions {
    /// Begins a partition whose response lists these first offsets and producer ids.
    pub fn begin(&mut self, mut listed: Vec<(i64, i64)>) {
        listed.sort_unstable_by(|one, other| other.cmp(one));
        self.ahead = listed;
        self.producers.clear();
    }

    /// Returns true if the transactional batch of `producer` at `offset` is aborted.
    pub fn contains(&mut self, producer: i64, offset: i64) -> bool {
        while let Some((_, begun)) = self.ahead.pop_if(|it| it.0 <= offset) {
            self.producers.push(begun);
        }
        self.producers.contains(&producer)
    }

    /// Ends the transaction of `producer` at its marker.
    pub fn on_marker(&mut self, producer: i64, offset: i64) {
        if self.contains(producer, offset) {
            self.producers.retain(|it| *it != producer);
        }
    }
}
