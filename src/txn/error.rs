//! Transaction coordinator errors.

/// A transaction coordinator error. `shard` maps each variant to its Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnError {
    /// An empty transactional id (INVALID_REQUEST).
    NoId,
    /// The timeout is not positive or exceeds `transaction.max.timeout.ms`
    /// (INVALID_TRANSACTION_TIMEOUT).
    InvalidTimeout,
    /// The id is unknown, or has another producer (INVALID_PRODUCER_ID_MAPPING).
    InvalidMapping,
    /// A newer producer owns the transactional id (PRODUCER_FENCED).
    Fenced,
    /// The previous transaction is still completing (CONCURRENT_TRANSACTIONS).
    Concurrent,
    /// The request is not valid in the transaction's current state (INVALID_TXN_STATE).
    InvalidState,
    /// The memory for transactional ids is used up (POLICY_VIOLATION).
    Full,
    /// TRANSACTIONAL_ID_NOT_FOUND
    NotFound,
    /// The id's partition is being loaded (COORDINATOR_LOAD_IN_PROGRESS).
    Loading,
    /// This node does not lead the id's partition (NOT_COORDINATOR).
    NotCoordinator,
    /// The id's partition is not writable (COORDINATOR_NOT_AVAILABLE).
    NotAvailable,
}
