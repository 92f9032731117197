//! Txn: transactions of producers (KIP-98, KIP-890), and how each of them ends.
//!
//! Knows: transactional ids, the producer that has each, the partitions that its transaction wrote
//! to, the records of `__transaction_state`.
//! Must not know: groups, sockets, requests and their versions, where a partition lives.
//! May use: `base`. Used by: `shard`.
//!
//! One `Transactions` per shard has the ids whose partition of `__transaction_state` is there. It
//! decides and never waits: a question goes in with its caller's name; answers, records to be
//! written and markers to be sent come out in `Effects`. The order of an end is what everything
//! rests on: the decision is durable before its first marker is written, so that a crash between
//! them is followed by the same markers; and all markers are durable before the end is complete and
//! the next transaction may begin.
//!
//! Begin at `coordinator`, then `transaction`, which has the rules of a single one.

pub mod coordinator;

pub mod ask;
pub mod config;
pub mod error;

mod transaction;

mod dispatch;
mod held_up;
mod invariants;
mod listing;
mod records;
mod restore;

#[cfg(test)]
mod tests;

pub use ask::{Answer, Ask, Caller, Producer, Then};
pub use config::{CLIENT_TAG, TRANSACTIONS_TOPIC, TxnConfig};
pub use coordinator::{Effects, Mark, Transactions, Write, WriteId};
pub use error::TxnError;
pub use held_up::HeldUp;
