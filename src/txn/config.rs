//! Transaction coordinator configuration. Times in milliseconds.

/// The topic that holds transactional ids and the state of their transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The tag of Thalweg's client description in `__transaction_state` and DescribeTransactions. It is
/// far above the tags that Kafka may add, and other readers skip it.
pub const CLIENT_TAG: u32 = 10_000;

/// The coordinator's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnConfig {
    /// `transaction.state.log.num.partitions`: read once, when the topic is created.
    pub partitions: u32,
    /// `transaction.max.timeout.ms`
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`
    pub expiration_ms: i64,
}

impl Default for TxnConfig {
    fn default() -> Self {
        Self {
            partitions: 50,
            timeout_ms_max: 900_000,
            expiration_ms: 7 * 24 * 60 * 60 * 1_000,
        }
    }
}
