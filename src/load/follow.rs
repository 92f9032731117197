//! Leader failover: finds a partition's new leader when the old one fails or steps down.
//!
//! A producer resends unacknowledged batches in the same order with the same sequence numbers, so
//! that brokers can deduplicate them. If the partitions of one connection end up with several
//! leaders, its consumer is split into one per leader.

use std::io;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use super::admin::{Admin, NO_LEADER, REQUEST_TIMEOUT, RETRY, leader_of, resolve};
use super::route::{GlobalPartition, Numbering, Route};
use super::sender::{Job, RESPONSE_TIMEOUT, connection_config, into_data_socket};
use super::{LoadError, Plan};
use thalweg_client::coordinator::{CoordinatorPolicy, KeyType};
use thalweg_client::{Connection, Connector, Coordinator, LATEST, Retry, Stream, by_leader};

/// Maximum producers times partitions of a small run.
const SMALL_RUN_STREAMS_MAX: u64 = 256;
/// The response timeout of a small run on a cluster, after which leaders are looked up again.
const SMALL_RUN_TIMEOUT: Duration = Duration::from_secs(2);
/// The response timeout of a run with many partitions. A broker with thousands of them can
/// take seconds to respond, and resent requests would add to its load.
const LARGE_RUN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum in-flight batches per partition for an idempotent producer: the number brokers cache.
pub const IN_FLIGHT_MAX: usize = 5;
/// The connection and Metadata timeout during a leader lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The handshake timeout for other admin requests, after which the next broker is tried.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// The response timeout for JoinGroup, longer than a rebalance may take.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The brokers of a run, and the identity with which it connects to them.
#[derive(Clone)]
pub struct Brokers {
    /// The addresses of all brokers, including those that lead no partition.
    pub addresses: Vec<SocketAddr>,
    pub connector: Connector,
}

impl Brokers {
    /// Connects to a broker, with `timeout` for every operation.
    pub fn connect(&self, address: SocketAddr, timeout: Duration) -> Result<Connection, LoadError> {
        let config = connection_config(timeout);
        Ok(self.connector.open(address, config)?)
    }

    /// Returns a handle to the coordinator of `key`. It retries the error codes for which
    /// `retries_code` holds, and lost connections only in a replicated run.
    pub fn coordinator(
        &self,
        plan: &Plan,
        kind: KeyType,
        key: &str,
        timeout: Duration,
        retries_code: fn(i16) -> bool,
    ) -> Coordinator {
        let mut connector = self.connector.clone();
        connector.config = connection_config(timeout);
        let servers = Vec::from_iter(self.addresses.iter().map(SocketAddr::to_string));
        let policy = CoordinatorPolicy {
            retry: RETRY,
            retries_code,
            reconnects: plan.is_replicated(),
            join_timeout: JOIN_TIMEOUT,
        };
        Coordinator::unconnected(&connector, &servers.join(","), kind, key, policy)
    }

    /// Opens an admin connection. In a replicated run, a broker that is slow to respond to the
    /// handshake is given up, so that another can be tried.
    fn admin(&self, plan: &Plan, address: SocketAddr) -> Result<Admin, LoadError> {
        if !plan.is_replicated() {
            return Admin::connect(address, &self.connector);
        }
        let mut admin = Admin::open(address, &self.connector, HANDSHAKE_TIMEOUT)?;
        admin.connection.set_timeout(REQUEST_TIMEOUT)?;
        Ok(admin)
    }

    /// Runs `call` on a new connection to the plan's broker. A replicated run uses any broker, and
    /// moves to the next after a retriable error.
    pub fn with_admin<T>(
        &self,
        plan: &Plan,
        mut call: impl FnMut(&mut Admin) -> Result<T, LoadError>,
    ) -> Result<T, LoadError> {
        let mut attempt = |address: &SocketAddr| call(&mut self.admin(plan, *address)?);
        if plan.is_replicated() {
            RETRY.on_any(&self.addresses, 0, attempt, LoadError::is_retriable)
        } else {
            attempt(&plan.address)
        }
    }

    /// Looks up the current leader of `partition` and connects to it.
    pub fn find_leader(
        &self,
        plan: &Plan,
        partition: GlobalPartition,
    ) -> Result<Stream, LoadError> {
        Ok(self.find_leaders(plan, &[partition])?.remove(0).stream)
    }

    /// Waits until each of `partitions` has a leader that accepts a connection. Returns one
    /// connection for each leader.
    pub fn find_leaders(
        &self,
        plan: &Plan,
        partitions: &[GlobalPartition],
    ) -> Result<Vec<LeaderConnection>, LoadError> {
        let Retry { backoff, timeout } = Retry::FAILOVER;
        // Concurrent lookups start at different brokers.
        let first = 1 + partitions.first().map_or(0, |it| *it as usize);
        let attempt = |broker: &SocketAddr| self.connect_leaders(*broker, plan, partitions);
        // Back off before the first attempt too: the metadata may still name the old leader.
        thread::sleep(backoff);
        match Retry::FAILOVER.on_any(&self.addresses, first, attempt, LoadError::is_retriable) {
            Err(error) if error.is_retriable() => {
                let why = format!("none was found in {timeout:?}; the last attempt: {error}");
                let error = io::Error::new(io::ErrorKind::TimedOut, why);
                Err(LoadError::socket("looking for a partition's leader")(error))
            }
            found => found,
        }
    }

    /// Groups `partitions` by their leader in the metadata of `broker`, and connects to each.
    fn connect_leaders(
        &self,
        broker: SocketAddr,
        plan: &Plan,
        partitions: &[GlobalPartition],
    ) -> Result<Vec<LeaderConnection>, LoadError> {
        let numbering = Numbering::of(plan);
        let topics = || partitions.iter().map(|it| numbering.topic_of(*it));
        let topics = topics().min().unwrap_or(0)..topics().max().unwrap_or(0) + 1;
        let mut admin = Admin::open(broker, &self.connector, LOOKUP_TIMEOUT)?;
        let leaders = admin.leaders(plan, topics)?;
        let by_leader = by_leader(partitions, |it| leader_of(plan, &leaders, it));
        if !by_leader.keys().all(|id| leaders.brokers.contains_key(id)) {
            return Err(NO_LEADER);
        }
        let connect = |(leader, partitions)| {
            let address = resolve(&self.connector, &leaders.brokers[&leader])?;
            let mut connection = self.connect(address, LOOKUP_TIMEOUT)?;
            connection.set_timeout(response_timeout(plan))?;
            let stream = into_data_socket(connection, address);
            Ok(LeaderConnection {
                id: leader,
                partitions,
                stream,
            })
        };
        by_leader.into_iter().map(connect).collect()
    }
}

/// A connection to the current leader of some partitions.
pub struct LeaderConnection {
    /// The broker id.
    pub id: i32,
    pub partitions: Vec<GlobalPartition>,
    pub stream: Stream,
}

/// Returns the response timeout for the connections of `plan`.
pub fn response_timeout(plan: &Plan) -> Duration {
    let streams = u64::from(plan.producers) * plan.all_partitions();
    if plan.follows() && streams <= SMALL_RUN_STREAMS_MAX {
        SMALL_RUN_TIMEOUT
    } else if plan.follows() {
        LARGE_RUN_TIMEOUT
    } else {
        RESPONSE_TIMEOUT
    }
}

/// Returns true if a client should look up the leader and retry after `error`. `silence` is the
/// time since its last successful response.
pub fn should_retry(plan: &Plan, error: &LoadError, silence: Duration) -> bool {
    plan.follows() && error.is_retriable() && silence < Retry::FAILOVER.timeout
}

/// Connects to `address`, the last known leader of `partition`. If that fails and the plan follows
/// leaders, connects to the new leader. The first response shows whether the caller's other
/// partitions have moved.
pub fn connect_leader(
    job: &Job<'_>,
    address: SocketAddr,
    partition: GlobalPartition,
) -> Result<Stream, LoadError> {
    let Job { plan, route, .. } = job;
    match route.brokers.connect(address, response_timeout(plan)) {
        Err(error) if should_retry(plan, &error, Duration::ZERO) => {
            route.brokers.find_leader(plan, partition)
        }
        connection => Ok(into_data_socket(connection?, address)),
    }
}

/// Returns the latest offset of each partition.
pub fn ends(plan: &Plan, route: &Route) -> Result<Vec<i64>, LoadError> {
    offsets(plan, route, LATEST)
}

/// Asks the leaders for the offset of each partition at `timestamp`.
pub fn offsets(plan: &Plan, route: &Route, timestamp: i64) -> Result<Vec<i64>, LoadError> {
    with_current_leaders(plan, route, |route| {
        let mut offsets = vec![0; plan.all_partitions() as usize];
        for (index, leader) in (0..).zip(&route.leaders) {
            let all = 0..plan.all_partitions() as u32;
            let led = Vec::from_iter(all.filter(|it| route.leader_of(*it) == index));
            let mut admin = route.brokers.admin(plan, leader.address())?;
            for (partition, offset) in admin.list_offsets(plan, &led, timestamp)? {
                if let Some(slot) = offsets.get_mut(partition as usize) {
                    *slot = offset;
                }
            }
        }
        Ok(offsets)
    })
}

/// Runs `call` with `route`. In a replicated run, whose leaders may have changed, builds a new
/// route first, and again after each retriable error.
pub fn with_current_leaders<T>(
    plan: &Plan,
    route: &Route,
    mut call: impl FnMut(&Route) -> Result<T, LoadError>,
) -> Result<T, LoadError> {
    if !plan.is_replicated() {
        return call(route);
    }
    let reroute = |admin: &mut Admin| call(&admin.route(plan)?);
    route.brokers.with_admin(plan, reroute)
}
