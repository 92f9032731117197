//! The settings of a run that `Plan` cannot gain, because programs construct it field by field.

use super::WindowScope;

/// How producers form batches and requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Batching {
    /// As Apache's Java producer: each partition's batch grows until it is sent. Once any batch is
    /// full or has lingered, a request takes one of each partition of that leader, up to
    /// `Plan::request_batches`. Tailing consumers use fetch sessions.
    Java,
    /// As librdkafka: batches grow likewise, but a request has only one, which is full or has
    /// lingered. Tailing consumers list up to 512 partitions in every fetch.
    Librdkafka,
    /// All batches have one size. At a fixed rate, it is what is due within the linger. A broker
    /// that responds slowly gets no larger batches, so it is overloaded sooner than by real
    /// clients.
    Fixed,
}

/// How a plan is run. The default behaves like Apache's Java clients.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Options {
    pub batching: Batching,
    pub scope: WindowScope,
    /// Whether the run ends with two cold reads of what it has produced: of one partition, and then
    /// of all. See `Observer::before_replay`.
    pub replays: bool,
    /// Whether tailing consumers report every 16th record: see `Observer::records_sampled`.
    pub samples_records: bool,
    /// The records of all producers after which a measurement ends before its time.
    pub records_max: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            batching: Batching::Java,
            scope: WindowScope::Leader,
            replays: false,
            samples_records: false,
            records_max: None,
        }
    }
}
