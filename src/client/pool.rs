//! Keeps connections open between uses, for a caller that polls, such as the console.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::{ClientSecurity, Connection, lock};

const IDLE_CONNECTIONS_MAX: usize = 64;
/// Longer than the interval at which any page of the console polls.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Unused connections, the oldest first. The connectors of several users may share a pool.
#[derive(Debug, Default)]
pub struct Pool(Mutex<Vec<Idle>>);

#[derive(Debug)]
struct Idle {
    connection: Connection,
    address: String,
    /// Compared by identity, so that a connection never serves another login.
    security: Arc<ClientSecurity>,
    since: Instant,
}

impl Pool {
    /// Closes the connections that have been unused for long, or that the broker has closed.
    pub fn close_idle(&self) {
        lock(&self.0).retain(|it| it.since.elapsed() < IDLE_TIMEOUT && it.connection.is_open());
    }

    /// Takes an unused connection that is still open.
    pub(crate) fn take(&self, address: &str, security: &Arc<ClientSecurity>) -> Option<Connection> {
        let is_match = |it: &Idle| it.address == address && Arc::ptr_eq(&it.security, security);
        let mut idle = lock(&self.0);
        loop {
            let index = idle.iter().rposition(is_match)?;
            let connection = idle.remove(index).connection;
            if connection.is_open() {
                return Some(connection);
            }
        }
    }

    pub(crate) fn put(
        &self,
        address: &str,
        security: &Arc<ClientSecurity>,
        connection: Connection,
    ) {
        let mut idle = lock(&self.0);
        if idle.len() == IDLE_CONNECTIONS_MAX {
            idle.remove(0);
        }
        idle.push(Idle {
            connection,
            address: address.to_owned(),
            security: Arc::clone(security),
            since: Instant::now(),
        });
    }
}
