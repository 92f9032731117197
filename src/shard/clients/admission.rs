//! Admission of connections: the kernel may give a connection to any shard, and shard 0 counts them
//! all (`quotas`).
//!
//! The shard that accepted a connection asks shard 0 and reads nothing before the answer. The quota
//! is given back when the connection is closed; one that moves to another shard keeps it.
//!
//! Connections that have not logged in may take all free memory. When it is used up, a request goes
//! from shard to shard until one closes such a connection, so that they lock no client out.

use std::fmt;

use crate::connection::{QuotaError, QuotaKey};
use crate::message::{Message, QuotaMessage};
use crate::timers::Timer;
use crate::turn::Turn;
use thalweg_base::ShardId;
use thalweg_runtime::ConnectionId;

use super::Clients;
use super::quotas::{MAX, PendingConnection, QUEUE_SECONDS_MAX, RATE};

/// A quota error with its listener name, formatted for the log.
struct Reason<'a>(QuotaError, &'a str);

impl fmt::Display for Reason<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(error, listener) = self;
        match error {
            QuotaError::Broker { max } => {
                write!(f, "the broker has {max} connections already ({MAX})")
            }
            QuotaError::Listener { max } => {
                let of = listener.to_ascii_lowercase();
                write!(
                    f,
                    "listener {listener} has {max} connections already (listener.name.{of}.{MAX})"
                )
            }
            QuotaError::Ip { max } => {
                write!(
                    f,
                    "its address has {max} connections already (max.connections.per.ip)"
                )
            }
            QuotaError::Queue { max } => write!(
                f,
                "{max} connections wait for listener {listener} already, the most that it admits \
                 in {QUEUE_SECONDS_MAX} s ({RATE})"
            ),
            QuotaError::Memory { max } => write!(
                f,
                "the broker's connections take all {max} of memory that they may have: close some, \
                 or raise the memory limit"
            ),
            QuotaError::ListenerClosed => write!(f, "its listener was closed"),
        }
    }
}

impl Clients {
    pub fn quota_message(&mut self, message: QuotaMessage, turn: &mut Turn) {
        match message {
            QuotaMessage::Acquire(shard, connection, key) => {
                let pending = PendingConnection {
                    shard,
                    connection,
                    key,
                };
                match self.quotas.enqueue(pending) {
                    Ok(()) => self.admit_connections(turn),
                    Err(error) => respond_to_pending(pending, Err(error), turn),
                }
            }
            QuotaMessage::Acquired {
                connection,
                key,
                result,
            } => self.connection_quota_acquired(connection, key, result, turn),
            // No shard has a connection to close.
            QuotaMessage::Evict(shard, connection, key) if shard == turn.shard_id => {
                let max = self.quotas.bytes_max;
                self.refuse_connection(connection, key, QuotaError::Memory { max });
            }
            QuotaMessage::Evict(shard, connection, key) => {
                self.evict_for(shard, connection, key, turn);
            }
            QuotaMessage::Release(key) => self.quotas.release(key),
        }
    }

    /// Answers every connection that need not wait, and sets a timer for the next. Runs on shard 0.
    pub fn admit_connections(&mut self, turn: &mut Turn) {
        let retry_at = loop {
            match self.quotas.dequeue(turn.now.ticks) {
                Ok((pending, result)) => respond_to_pending(pending, result, turn),
                Err(at) => break at,
            }
        };
        if let Some(at) = retry_at.and_then(|at| self.quotas.schedule(at)) {
            turn.timers.set(at, Timer::ConnectionQuota);
        }
    }

    pub fn connection_quota_timer(&mut self, turn: &mut Turn) {
        self.quotas.timer_fired(turn.now.ticks);
        self.admit_connections(turn);
    }

    fn connection_quota_acquired(
        &mut self,
        id: ConnectionId,
        key: QuotaKey,
        result: Result<(), QuotaError>,
        turn: &mut Turn,
    ) {
        let connection = self.connections.get_mut(id);
        match (result, connection) {
            (Ok(()), Some(connection)) => {
                connection.admit(key, turn.now.ticks);
                self.connections.start_tls(id);
                self.connections.touch(id);
            }
            // The connection was closed while it waited.
            (Ok(()), None) => release_quota(Some(key), turn),
            (Err(QuotaError::Memory { .. }), Some(_)) => {
                self.evict_for(turn.shard_id, id, key, turn);
            }
            (Err(error), Some(_)) => self.refuse_connection(id, key, error),
            (Err(_), None) => {}
        }
    }

    /// Closes a connection that has not logged in, and repeats the request for the connection `id`
    /// of `shard`. Without such a connection, passes the request to the next shard.
    fn evict_for(&mut self, shard: ShardId, id: ConnectionId, key: QuotaKey, turn: &mut Turn) {
        let (to, message) = if let Some(freed) = self.close_oldest_login() {
            release_quota(Some(freed), turn);
            (ShardId::ZERO, QuotaMessage::Acquire(shard, id, key))
        } else {
            let mut rest = self.shards.iter().skip_while(|it| **it != turn.shard_id);
            let next = rest.nth(1).or(self.shards.first()).unwrap_or(&shard);
            (*next, QuotaMessage::Evict(shard, id, key))
        };
        turn.send(to, Message::ConnectionQuota(message));
    }

    fn refuse_connection(&mut self, id: ConnectionId, key: QuotaKey, error: QuotaError) {
        let listener = self.listeners.addresses.listener(key.listener);
        let reason = Reason(error, listener.map_or("", |listener| &listener.name));
        self.connections.refuse(id, &reason, true);
    }
}

fn respond_to_pending(pending: PendingConnection, result: Result<(), QuotaError>, turn: &mut Turn) {
    let message = QuotaMessage::Acquired {
        connection: pending.connection,
        key: pending.key,
        result,
    };
    turn.send(pending.shard, Message::ConnectionQuota(message));
}

/// Asks shard 0 to admit a connection that was accepted here.
pub(super) fn acquire_quota(connection: ConnectionId, key: QuotaKey, turn: &mut Turn) {
    let message = QuotaMessage::Acquire(turn.shard_id, connection, key);
    turn.send(ShardId::ZERO, Message::ConnectionQuota(message));
}

/// Gives the quota of a closed connection back, if it was admitted.
pub(super) fn release_quota(key: Option<QuotaKey>, turn: &mut Turn) {
    if let Some(key) = key {
        let message = QuotaMessage::Release(key);
        turn.send(ShardId::ZERO, Message::ConnectionQuota(message));
    }
}
