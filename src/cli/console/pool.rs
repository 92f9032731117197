//! Keeps the console's connections to brokers open between requests, since pages poll.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use thalweg_client::{ClientSecurity, Connection};

use super::lock;

const IDLE_CONNECTIONS_MAX: usize = 64;
/// Longer than the interval of any page's polls.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The unused connections, the oldest first.
static IDLE: Mutex<Vec<(Key, Connection, Instant)>> = Mutex::new(Vec::new());
static LOCAL_ADDRESSES: OnceLock<BTreeMap<String, String>> = OnceLock::new();

/// What a connection may be reused for.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub address: String,
    /// Compared by identity, so that a connection never serves another login.
    pub security: Arc<ClientSecurity>,
}

/// A connection that returns to the pool when it is dropped, if it has a key.
#[derive(Debug)]
pub(crate) struct Pooled {
    /// `None` only during the drop.
    connection: Option<Connection>,
    key: Option<Key>,
}

impl Pooled {
    pub fn new(connection: Connection, key: Option<Key>) -> Self {
        let connection = Some(connection);
        Self { connection, key }
    }

    /// Takes an unused connection that is still open.
    pub fn take(key: &Key) -> Option<Self> {
        let is_match = |(other, ..): &(Key, _, _)| {
            other.address == key.address && Arc::ptr_eq(&other.security, &key.security)
        };
        let mut idle = lock(&IDLE);
        loop {
            let index = idle.iter().rposition(is_match)?;
            let (key, connection, _) = idle.remove(index);
            if connection.is_open() {
                return Some(Self::new(connection, Some(key)));
            }
        }
    }

    /// Makes the drop close the connection.
    pub fn discard(&mut self) {
        self.key = None;
    }
}

impl Deref for Pooled {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        self.connection.as_ref().expect("it is not dropped")
    }
}

impl DerefMut for Pooled {
    fn deref_mut(&mut self) -> &mut Connection {
        self.connection.as_mut().expect("it is not dropped")
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        let both = self.key.take().zip(self.connection.take());
        if let Some((key, connection)) = both.filter(|_| !std::thread::panicking()) {
            let mut idle = lock(&IDLE);
            if idle.len() == IDLE_CONNECTIONS_MAX {
                idle.remove(0);
            }
            idle.push((key, connection, Instant::now()));
        }
    }
}

/// Closes the connections that have been unused for long, or that the broker has closed.
pub(super) fn close_idle() {
    let mut idle = lock(&IDLE);
    idle.retain(|(_, connection, since)| since.elapsed() < IDLE_TIMEOUT && connection.is_open());
}

/// Sets the local address for each of this node's advertised addresses. In a container or behind
/// NAT, a node often cannot reach the address that it advertises.
pub(super) fn set_local_addresses(by_advertised: BTreeMap<String, String>) {
    LOCAL_ADDRESSES.get_or_init(|| by_advertised);
}

/// Returns the address at which the console reaches the broker that advertises `address`.
pub(crate) fn reachable(address: &str) -> &str {
    let local = LOCAL_ADDRESSES.get().and_then(|all| all.get(address));
    local.map_or(address, String::as_str)
}
