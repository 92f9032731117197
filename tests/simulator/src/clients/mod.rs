//! What the simulated clients send and check, whether they use one broker or a cluster.
//!
//! `requests` builds the requests of transactions and offsets. `take_frame` splits the responses,
//! `fetched` validates one to a Fetch, and `order` checks all records of a partition. `copied`
//! builds mirror appends.
//!
//! When a client acts, and which faults excuse a violation, is left to `random_brokers` and
//! `cluster::random`.

pub mod copied;
pub mod fetched;
pub mod order;
pub mod requests;

use bytes::Bytes;

/// Removes the first frame from the received bytes if it is complete, and returns it without its
/// length.
pub fn take_frame(received: &mut Vec<u8>) -> Option<Bytes> {
    let end = 4 + u32::from_be_bytes(*received.first_chunk()?) as usize;
    let rest = (received.len() >= end).then(|| received.split_off(end))?;
    Some(Bytes::from(std::mem::replace(received, rest)).slice(4..))
}
