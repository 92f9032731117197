//! Connection quotas: `max.connections`, `max.connections.per.ip` with its overrides, and
//! `max.connection.creation.rate`; the first and the last also per listener
//! (`listener.name.NAME.max.connections`). The memory for connections is a further limit.
//!
//! Plain state of shard 0, which counts the connections of the whole process; `admission` asks it.
//! A connection beyond the creation rate waits in its listener's queue, as in Kafka. The queues are
//! served round robin, and a connection that exceeds a limit takes no token of the rate, so a flood
//! at one listener does not starve the others.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::net::IpAddr;

use crate::config::address::Addresses;
use crate::connection::{QuotaError, QuotaKey};
use thalweg_admin::InForce;
use thalweg_admin::broker_config::ip_limits;
use thalweg_base::{ByteCount, ShardId, Ticks};
use thalweg_runtime::{ConnectionId, ListenerId};

use super::rate_limiter::RateLimiter;

/// Connections that would wait longer than this for the creation rate are closed at once. Clients
/// have given up by then, and a waiting connection is not read, so nobody would notice.
pub const QUEUE_SECONDS_MAX: u64 = 30;

pub const MAX: &str = "max.connections";
pub const RATE: &str = "max.connection.creation.rate";

/// The effective limits on connections and connections per second; `usize::MAX` means no limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaConfig {
    broker_max: usize,
    ip_max: usize,
    ip_overrides: BTreeMap<IpAddr, u32>,
    per_second: u64,
    /// The per-listener limits, in listener order.
    listeners: Vec<(ListenerId, ListenerQuotaConfig)>,
}

/// The limits of one listener, which apply in addition to the broker's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ListenerQuotaConfig {
    max: usize,
    per_second: u64,
}

/// Counts the connections of the whole process. Only shard 0's is used.
#[derive(Debug)]
pub struct ConnectionQuotas {
    config: QuotaConfig,
    count: usize,
    /// The memory of the admitted connections, and its limit.
    bytes: u64,
    pub bytes_max: ByteCount,
    /// The connection count of each address that has connections.
    count_by_ip: HashMap<IpAddr, usize>,
    rate: RateLimiter,
    listeners: Vec<ListenerQuota>,
    /// The listener whose queue is served next: an index of `listeners`.
    next_listener: usize,
    /// When the earliest pending timer fires.
    timer_at: Option<Ticks>,
}

/// One listener's count, and the connections that wait for its creation rate or the broker's.
#[derive(Debug)]
struct ListenerQuota {
    id: ListenerId,
    config: ListenerQuotaConfig,
    count: usize,
    rate: RateLimiter,
    queue: VecDeque<PendingConnection>,
}

/// An accepted connection that is not admitted yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingConnection {
    pub shard: ShardId,
    pub connection: ConnectionId,
    pub key: QuotaKey,
}

impl QuotaConfig {
    pub fn new(broker: InForce<'_>, addresses: &Addresses) -> Self {
        let limit = |number: Option<i64>| {
            let limit = number.and_then(|number| usize::try_from(number).ok());
            limit.unwrap_or(usize::MAX)
        };
        let overrides = broker.set("max.connections.per.ip.overrides").next();
        let listeners = addresses.listeners.iter().map(|listener| {
            let config = ListenerQuotaConfig {
                max: limit(broker.listener_number(&listener.name, MAX)),
                per_second: limit(broker.listener_number(&listener.name, RATE)) as u64,
            };
            (listener.id, config)
        });
        Self {
            broker_max: limit(broker.number(MAX)),
            ip_max: limit(broker.number("max.connections.per.ip")),
            ip_overrides: overrides
                .and_then(|(_, list)| ip_limits(list))
                .unwrap_or_default(),
            per_second: limit(broker.number(RATE)) as u64,
            listeners: listeners.collect(),
        }
    }

    fn max_of(&self, ip: IpAddr) -> usize {
        let limit = self.ip_overrides.get(&ip);
        limit.map_or(self.ip_max, |max| *max as usize)
    }
}

impl ListenerQuota {
    fn new(id: ListenerId, config: ListenerQuotaConfig) -> Self {
        Self {
            id,
            config,
            count: 0,
            rate: RateLimiter::new(config.per_second),
            queue: VecDeque::new(),
        }
    }

    fn reconfigure(&mut self, config: ListenerQuotaConfig) {
        self.rate.set_rate(config.per_second);
        self.config = config;
    }
}

impl ConnectionQuotas {
    pub fn new(config: QuotaConfig) -> Self {
        let listeners = config.listeners.iter();
        Self {
            rate: RateLimiter::new(config.per_second),
            listeners: listeners
                .map(|(id, limit)| ListenerQuota::new(*id, *limit))
                .collect(),
            config,
            count: 0,
            bytes: 0,
            bytes_max: ByteCount(u64::MAX),
            count_by_ip: HashMap::new(),
            next_listener: 0,
            timer_at: None,
        }
    }

    /// Sets the limits for future admissions, without closing any connection. A removed listener's
    /// queue is dropped; the shards that hold those connections close them.
    pub fn reconfigure(&mut self, config: QuotaConfig) {
        self.rate.set_rate(config.per_second);
        let mut before = std::mem::take(&mut self.listeners);
        for &(id, limit) in &config.listeners {
            let index = before.iter().position(|listener| listener.id == id);
            let mut listener = index.map_or_else(
                || ListenerQuota::new(id, limit),
                |index| before.swap_remove(index),
            );
            listener.reconfigure(limit);
            self.listeners.push(listener);
        }
        self.next_listener %= self.listeners.len().max(1);
        self.config = config;
    }

    fn listener(&self, id: ListenerId) -> Option<&ListenerQuota> {
        self.listeners.iter().find(|listener| listener.id == id)
    }

    fn listener_mut(&mut self, id: ListenerId) -> Option<&mut ListenerQuota> {
        self.listeners.iter_mut().find(|listener| listener.id == id)
    }

    /// Appends a connection to its listener's queue.
    pub fn enqueue(&mut self, pending: PendingConnection) -> Result<(), QuotaError> {
        let per_second = self.config.per_second;
        let listener = self
            .listener_mut(pending.key.listener)
            .ok_or(QuotaError::ListenerClosed)?;
        let rate = per_second.min(listener.config.per_second);
        let max = rate.saturating_mul(QUEUE_SECONDS_MAX);
        if listener.queue.len() as u64 >= max {
            return Err(QuotaError::Queue { max });
        }
        listener.queue.push_back(pending);
        Ok(())
    }

    /// Dequeues the next connection that can be admitted or rejected now. Otherwise returns the
    /// time to retry, if any connection is queued.
    pub fn dequeue(
        &mut self,
        now: Ticks,
    ) -> Result<(PendingConnection, Result<(), QuotaError>), Option<Ticks>> {
        let mut retry_at: Option<Ticks> = None;
        let count = self.listeners.len();
        let from = self.next_listener;
        for index in (from..from + count).map(|index| index % count) {
            let listener = &self.listeners[index];
            let Some(pending) = listener.queue.front().copied() else {
                continue;
            };
            let result = self.check_limits(pending.key);
            // The broker's limiter comes last, because this call consumes its token.
            let token = match result {
                Err(_) => Ok(()),
                Ok(()) => listener
                    .rate
                    .check(now)
                    .and_then(|_| self.rate.acquire(now)),
            };
            if let Err(at) = token {
                retry_at = Some(retry_at.map_or(at, |other| other.min(at)));
                continue;
            }
            let listener = &mut self.listeners[index];
            listener.queue.pop_front();
            if result.is_ok() {
                let acquired = listener.rate.acquire(now);
                debug_assert!(acquired.is_ok(), "it was checked before");
                self.acquire(pending.key);
            }
            self.next_listener = (index + 1) % count;
            return Ok((pending, result));
        }
        Err(retry_at)
    }

    /// Returns `at` if a new timer is needed because no pending one fires by then.
    pub fn schedule(&mut self, at: Ticks) -> Option<Ticks> {
        let is_earlier = self.timer_at.is_none_or(|pending| at < pending);
        is_earlier.then(|| *self.timer_at.insert(at))
    }

    /// Clears the pending timer if it is due. A superseded timer leaves it in place.
    pub fn timer_fired(&mut self, now: Ticks) {
        self.timer_at = self.timer_at.filter(|at| *at > now);
    }

    fn check_limits(&self, key: QuotaKey) -> Result<(), QuotaError> {
        let max = self.config.broker_max;
        if self.count >= max {
            return Err(QuotaError::Broker { max });
        }
        let listener = self
            .listener(key.listener)
            .ok_or(QuotaError::ListenerClosed)?;
        let max = listener.config.max;
        if listener.count >= max {
            return Err(QuotaError::Listener { max });
        }
        let max = self.config.max_of(key.ip);
        if self.count_by_ip.get(&key.ip).copied().unwrap_or(0) >= max {
            return Err(QuotaError::Ip { max });
        }
        // The memory comes last, because another connection may be closed for this error.
        let max = self.bytes_max;
        if self.bytes + key.bytes() > max.0 {
            return Err(QuotaError::Memory { max });
        }
        Ok(())
    }

    fn acquire(&mut self, key: QuotaKey) {
        self.count += 1;
        self.bytes += key.bytes();
        if let Some(listener) = self.listener_mut(key.listener) {
            listener.count += 1;
        }
        *self.count_by_ip.entry(key.ip).or_default() += 1;
    }

    /// Releases the quota of a closed connection.
    pub fn release(&mut self, key: QuotaKey) {
        let QuotaKey { ip, listener, .. } = key;
        assert!(self.count > 0, "more connections released than acquired");
        self.count -= 1;
        self.bytes -= key.bytes();
        if let Some(listener) = self.listener_mut(listener) {
            listener.count -= 1;
        }
        let count = self.count_by_ip.get_mut(&ip);
        let count = count.unwrap_or_else(|| panic!("{ip} is released and was never acquired"));
        *count -= 1;
        if *count == 0 {
            self.count_by_ip.remove(&ip);
        }
    }
}

#[cfg(test)]
mod tests;
