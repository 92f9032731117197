//! A connection with the memory that it holds in its shard's budgets.

use std::ops::{Deref, DerefMut};

use crate::connection::Connection;
use crate::reservation::Reservation;

/// Only the `Connection` moves to another shard, because a reservation cannot leave its thread.
#[derive(Debug)]
pub struct OpenConnection {
    pub connection: Connection,
    /// The request memory of the receive buffer.
    pub buffer: Reservation,
    /// The response memory of the replies that are not completely sent.
    pub unsent: Reservation,
    /// The size of its share sessions, in partitions.
    pub share_partitions: Reservation,
}

impl Deref for OpenConnection {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl DerefMut for OpenConnection {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}
