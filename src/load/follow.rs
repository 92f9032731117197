//! Leader failover: finds a partition's new leader when the old one fails or steps down.
//!
//! A producer resends unacknowledged batches in the same order with the same sequence numbers, so
//! that brokers can deduplicate them. If the partitions of one connection end up with several
//! leaders, its producer or consumer is split into one per leader.

use std::io;
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use super::admin::{Admin, NO_LEADER, RETRY, chunks, resolve};
use super::records::KeySpread;
use super::route::{GlobalPartition, Lane, Numbering, Route};
use super::sender::{Job, RESPONSE_TIMEOUT, connect_within, connection_config, into_data_socket};
use super::{LoadError, Plan};
use thalweg_client::{Connection, EARLIEST, LATEST, Leaders, Retry, Stream};

/// The response timeout of a single-partition connection, after which its leader is looked up
/// again.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(2);
/// The response timeout of a connection with many partitions. A broker with thousands of them can
/// take seconds to respond, and resent requests would add to its load.
const SHARED_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum in-flight batches per partition for an idempotent producer: the number brokers cache.
pub const IN_FLIGHT_MAX: usize = 5;
/// The connection and Metadata timeout during a leader lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// The handshake timeout for other admin requests, after which the next broker is tried.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

impl Admin {
    /// Builds a route that treats each partition as having its own leader, giving it its own lane.
    pub(super) fn route_by_partition(
        &mut self,
        plan: &Plan,
        spread: Option<&KeySpread>,
    ) -> Result<Route, LoadError> {
        let by_leader = self.route(plan, spread)?;
        let all: Vec<GlobalPartition> = (0..plan.all_partitions() as u32).collect();
        let address =
            |it: &GlobalPartition| by_leader.leaders[by_leader.leader_of(*it) as usize].address();
        let addresses: Vec<SocketAddr> = all.iter().map(address).collect();
        let numbering = Numbering::of(plan);
        let route = Route::new(plan.all_producers(), &addresses, &all, spread, numbering);
        Ok(route.with_brokers(by_leader.brokers))
    }

    /// Groups `partitions` by their current leader, as far as this broker knows, and connects to
    /// each leader.
    fn connect_leaders(
        &mut self,
        plan: &Plan,
        partitions: &[GlobalPartition],
    ) -> Result<Vec<LeaderConnection>, LoadError> {
        let numbering = Numbering::of(plan);
        let topics = || partitions.iter().map(|it| numbering.topic_of(*it));
        let (first, last) = (topics().min().unwrap_or(0), topics().max().unwrap_or(0));
        let mut leaders = Leaders::default();
        for chunk in chunks(last + 1 - first) {
            let metadata = self.describe(plan, first + chunk.start..first + chunk.end)?;
            leaders.update(&metadata, |topic, partition| {
                Some(numbering.global_named(topic, partition.partition_index))
            });
        }
        let by_leader = leaders.by_leader(partitions);
        if !by_leader.keys().all(|id| leaders.brokers.contains_key(id)) {
            return Err(NO_LEADER);
        }
        let connect = |(leader, partitions)| {
            let address = resolve(&leaders.brokers[&leader])?;
            let mut connection = Connection::open(address, connection_config(LOOKUP_TIMEOUT))?;
            connection.set_timeout(response_timeout(plan))?;
            let stream = into_data_socket(connection, address);
            Ok(LeaderConnection { partitions, stream })
        };
        by_leader.into_iter().map(connect).collect()
    }
}

/// A connection to the current leader of some partitions.
pub struct LeaderConnection {
    pub partitions: Vec<GlobalPartition>,
    pub stream: Stream,
}

/// Returns the response timeout for the connections of `plan`.
pub fn response_timeout(plan: &Plan) -> Duration {
    if plan.has_lane_per_partition() {
        PARTITION_TIMEOUT
    } else if plan.follows() {
        SHARED_TIMEOUT
    } else {
        RESPONSE_TIMEOUT
    }
}

/// Returns true if a client should look up the leader and retry after `error`. `silence` is the
/// time since its last successful response.
pub fn should_retry(plan: &Plan, error: &LoadError, silence: Duration) -> bool {
    plan.follows() && error.is_retriable() && silence < Retry::FAILOVER.timeout
}

/// Opens a lane's first connection, allowing for a leader change since the route was built.
pub fn connect_lane(job: &Job<'_>, lane: Lane) -> Result<Stream, LoadError> {
    let first = job.route.slot(lane, 0).partition;
    connect_leader(job, job.route.address(lane), first)
}

/// Connects to `address`, the last known leader of `partition`. If that fails and the plan follows
/// leaders, connects to the new leader. The first response shows whether the caller's other
/// partitions have moved.
pub fn connect_leader(
    job: &Job<'_>,
    address: SocketAddr,
    partition: GlobalPartition,
) -> Result<Stream, LoadError> {
    match connect_within(address, response_timeout(job.plan)) {
        Err(error) if should_retry(job.plan, &error, Duration::ZERO) => {
            find_leader(job.plan, &job.route.brokers, partition)
        }
        connected => connected,
    }
}

/// Looks up the current leader of `partition` and connects to it.
pub fn find_leader(
    plan: &Plan,
    brokers: &[SocketAddr],
    partition: GlobalPartition,
) -> Result<Stream, LoadError> {
    let found = find_leaders(plan, brokers, &[partition])?.pop();
    let found = found.ok_or(LoadError::Reply("a partition without a leader"))?;
    Ok(found.stream)
}

/// Waits until each of `partitions` has a leader that accepts a connection. Returns one connection
/// for each leader.
pub fn find_leaders(
    plan: &Plan,
    brokers: &[SocketAddr],
    partitions: &[GlobalPartition],
) -> Result<Vec<LeaderConnection>, LoadError> {
    let Retry { backoff, timeout } = Retry::FAILOVER;
    let mut index = partitions.first().map_or(0, |it| *it as usize);
    let attempt = || {
        // Rotate through the brokers, since the last one may be down or partitioned.
        index += 1;
        let mut admin = Admin::connect_within(brokers[index % brokers.len()], LOOKUP_TIMEOUT)?;
        admin.connect_leaders(plan, partitions)
    };
    // Back off before the first attempt too: the metadata may briefly still name the old leader.
    thread::sleep(backoff);
    match Retry::FAILOVER.on_error(attempt, LoadError::is_retriable) {
        Err(error) if error.is_retriable() => {
            let why = format!("none was found in {timeout:?}; the last attempt: {error}");
            Err(LoadError::Socket {
                doing: "looking for a partition's leader",
                error: io::Error::new(io::ErrorKind::TimedOut, why),
            })
        }
        found => found,
    }
}

/// Returns the latest offset of each partition.
pub fn ends(plan: &Plan, route: &Route) -> Result<Vec<i64>, LoadError> {
    offsets(plan, route, LATEST)
}

/// Returns the log start offset of each partition.
pub fn log_starts(plan: &Plan, route: &Route) -> Result<Vec<i64>, LoadError> {
    offsets(plan, route, EARLIEST)
}

fn offsets(plan: &Plan, route: &Route, timestamp: i64) -> Result<Vec<i64>, LoadError> {
    if plan.is_replicated() {
        // Leaders may have changed since the run started.
        with_any_broker(&route.brokers, |admin| {
            offsets_of(plan, &admin.route(plan, None)?, timestamp)
        })
    } else {
        offsets_of(plan, route, timestamp)
    }
}

/// Sends ListOffsets to each leader of `route`, and returns the offsets by partition.
fn offsets_of(plan: &Plan, route: &Route, timestamp: i64) -> Result<Vec<i64>, LoadError> {
    let mut ends = vec![0; plan.all_partitions() as usize];
    for (index, leader) in route.leaders.iter().enumerate() {
        let all = 0..plan.all_partitions() as u32;
        let led: Vec<GlobalPartition> = all
            .filter(|it| route.leader_of(*it) == index as u32)
            .collect();
        let mut admin = if plan.is_replicated() {
            Admin::connect_if_responsive(leader.address(), HANDSHAKE_TIMEOUT)?
        } else {
            Admin::connect(leader.address())?
        };
        for (partition, end) in admin.list_offsets(plan, &led, timestamp)? {
            if let Some(slot) = ends.get_mut(partition as usize) {
                *slot = end;
            }
        }
    }
    Ok(ends)
}

/// Runs `call` on any available broker in a replicated run, or else on the plan's broker.
pub fn with_admin<T>(
    plan: &Plan,
    route: &Route,
    mut call: impl FnMut(&mut Admin) -> Result<T, LoadError>,
) -> Result<T, LoadError> {
    if plan.is_replicated() {
        with_any_broker(&route.brokers, call)
    } else {
        call(&mut Admin::connect(plan.address)?)
    }
}

/// Runs `call` on one of `brokers`, moving to the next after a retriable error.
pub fn with_any_broker<T>(
    brokers: &[SocketAddr],
    mut call: impl FnMut(&mut Admin) -> Result<T, LoadError>,
) -> Result<T, LoadError> {
    let mut candidates = brokers.iter().cycle();
    let attempt = || {
        let broker = candidates.next();
        let broker = broker.ok_or(LoadError::Reply("no broker is known"))?;
        let mut admin = Admin::connect_if_responsive(*broker, HANDSHAKE_TIMEOUT)?;
        call(&mut admin)
    };
    RETRY.on_error(attempt, LoadError::is_retriable)
}
