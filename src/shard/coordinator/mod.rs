//! The runtime of the group, transaction and share coordinators, for the partitions of
//! `__consumer_offsets`, `__transaction_state` and `__share_group_state` that this shard leads.
//!
//! Knows: which partitions of these topics are loaded, and the appends in flight to them.
//! Must not know: requests.
//! May use: `partitions`, `message`, `turn`, `timers`.
//!
//! The state machines are in `groups`, `txn` and `shares`; this module performs their I/O. Start
//! reading at `GroupCoordinator::on_request`.

pub mod alarm;
pub mod groups;
pub mod shares;
pub mod transactions;

mod loader;
mod loading;

use bytes::Bytes;

use crate::message::{Message, PartIndex, ProducePart, TransactionOf};
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_journal::StreamId;
use thalweg_wire::batch::{BatchBuilder, CheckedBatch, NewRecord};

/// Logs a coordinator event at info level.
fn log_event(line: impl std::fmt::Display) {
    thalweg_base::info!("{line}");
}

/// Appends records to a partition of this shard. `Message::Produced` comes with the token once they
/// are durable.
fn append<'a>(
    stream: StreamId,
    mut builder: BatchBuilder,
    records: impl Iterator<Item = (&'a Bytes, Option<&'a Bytes>)>,
    unverified: Option<TransactionOf>,
    turn: &mut Turn,
) -> Option<Token> {
    for (key, value) in records {
        builder.push(NewRecord {
            timestamp: turn.now.wall.0,
            key: Some(key),
            value: value.map(|value| &value[..]),
            headers: &[],
        });
    }
    let batch = CheckedBatch::of_broker(builder.build()).ok()?;
    let token = turn.next_token();
    let part = ProducePart {
        place: PartIndex(0),
        stream,
        batch,
        unverified: unverified.map(Box::new),
    };
    turn.send(turn.shard_id, Message::internal_produce(token, vec![part]));
    Some(token)
}
