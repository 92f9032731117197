//! The transaction coordinator (KIP-98, KIP-890).
//!
//! Knows: transactional ids, their producers, the partitions in each transaction, the records of
//! `__transaction_state`.
//! Must not know: groups, sockets, wire formats and API versions, partition placement.
//! May use: `base`. Used by: `shard`.
//!
//! One `Transactions` per shard holds the ids whose `__transaction_state` partition that shard
//! leads. It does no I/O: requests go in with a `Caller`; responses, records and transaction
//! markers come out in `Effects`. `Transactions::send_markers` emits the markers, and the shard
//! writes them in `write_txn_marker`.
//!
//! Atomicity depends on this order: the commit or abort decision is durable before the first marker
//! is written, so recovery writes the same markers; and all markers are durable before the
//! transaction completes and the next one may start.
//!
//! Start reading at `coordinator`, then `transaction`, which has the state transitions.

pub mod coordinator;

pub mod config;
pub mod error;
pub mod request;

mod transaction;

mod dispatch;
mod invariants;
mod listing;
mod long_running;
mod records;
mod restore;

#[cfg(test)]
mod tests;

pub use config::{CLIENT_TAG, TRANSACTIONS_TOPIC, TxnConfig};
pub use coordinator::{Effects, Transactions, TxnMarker, Write, WriteId};
pub use error::TxnError;
pub use long_running::LongTransaction;
pub use request::{Caller, EpochPolicy, Producer, TxnRequest, TxnResponse};
