//! Follows the leaders of partitions: finds the new ones when the old one is gone, or leads no
//! more.
//!
//! A producer resends what was not answered, in the same order and with the same sequence numbers,
//! so that a broker recognises the batches that it already has. If the partitions of one connection
//! now have several leaders, its producer or consumer is split into one for each of them.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::admin::{Admin, EARLIEST, LATEST, LEADERS_WITHIN, LOOK_EVERY, address_of, chunks};
use super::records::KeySpread;
use super::route::{Global, Lane, Numbering, Route};
use super::sender::{Job, REPLY_WITHIN, connect_within, set_timeout};
use super::{LoadError, Plan};
use crate::wire::ErrorCode;

/// A leader that is silent for this long is looked up again: it may have been replaced.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The same for a connection with many partitions. A broker with thousands of them can take
/// seconds to respond, and resent requests would add to its load.
const SHARED_SILENCE_MAX: Duration = Duration::from_secs(10);
/// What an idempotent producer may have in flight in one partition: brokers remember as many.
pub const IN_FLIGHT_MAX: usize = 5;
/// Short, as it is part of the gap that is measured.
const RETRY_WAIT: Duration = Duration::from_millis(5);
/// A broker that is asked who leads.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// The same for a broker that is asked anything else: after this time the next one is tried.
const GREETING_WITHIN: Duration = Duration::from_secs(3);
/// Another leads long before.
const TROUBLE_MAX: Duration = Duration::from_secs(30);

impl Admin {
    /// As `route`, with each partition as if it had a leader for itself.
    pub(super) fn route_by_partition(
        &mut self,
        plan: &Plan,
        spread: Option<&KeySpread>,
    ) -> Result<Route, LoadError> {
        let by_leader = self.route(plan, spread)?;
        let all: Vec<Global> = (0..plan.all_partitions() as u32).collect();
        let address = |it: &Global| by_leader.leaders[by_leader.leader_of(*it) as usize].address();
        let addresses: Vec<SocketAddr> = all.iter().map(address).collect();
        let numbering = Numbering::of(plan);
        let route = Route::new(plan.all_producers(), &addresses, &all, spread, numbering);
        Ok(route.among(by_leader.brokers))
    }

    /// Groups `partitions` by their current leader, as far as this broker knows, and connects to
    /// each leader.
    fn connect_leaders(
        &mut self,
        plan: &Plan,
        partitions: &[Global],
    ) -> Result<Vec<LeaderConnection>, LoadError> {
        let numbering = Numbering::of(plan);
        let topics = || partitions.iter().map(|it| numbering.topic_of(*it));
        let (first, last) = (topics().min().unwrap_or(0), topics().max().unwrap_or(0));
        let (mut leaders, mut brokers) = (HashMap::new(), Vec::new());
        for some in chunks(last + 1 - first) {
            let described = self.describe(plan, first + some.start..first + some.end)?;
            for topic in &described.topics {
                let name = topic.name.as_ref().map_or("", |it| it.0.as_str());
                let number = numbering.topic_named(name.as_bytes());
                for partition in &topic.partitions {
                    let global = numbering.global(number, partition.partition_index as u32);
                    leaders.insert(global, partition.leader_id);
                }
            }
            brokers = described.brokers;
        }
        let mut by_leader: BTreeMap<_, Vec<Global>> = BTreeMap::new();
        for partition in partitions {
            let leader = leaders.get(partition);
            let broker = brokers.iter().position(|it| Some(&it.node_id) == leader);
            let broker = broker.ok_or(LoadError::Refused {
                request: "Metadata",
                code: ErrorCode::LeaderNotAvailable as i16,
            })?;
            by_leader.entry(broker).or_default().push(*partition);
        }
        let connect = |(broker, partitions): (usize, Vec<Global>)| {
            let address = address_of(brokers[broker].host.as_str(), brokers[broker].port as u16)?;
            let stream = connect_within(address, ANSWER_WITHIN)?;
            set_timeout(&stream, reply_within(plan))?;
            Ok(LeaderConnection { partitions, stream })
        };
        by_leader.into_iter().map(connect).collect()
    }
}

/// A connection to the current leader of some partitions.
pub struct LeaderConnection {
    pub partitions: Vec<Global>,
    pub stream: TcpStream,
}

/// The longest silence of a broker that owes an answer.
pub fn reply_within(plan: &Plan) -> Duration {
    if plan.has_lane_per_partition() {
        SILENCE_MAX
    } else if plan.follows() {
        SHARED_SILENCE_MAX
    } else {
        REPLY_WITHIN
    }
}

/// Whether a producer that has had no answer for `silence` goes on after this error, with a leader
/// that is to be found.
pub fn goes_on(plan: &Plan, error: &LoadError, silence: Duration) -> bool {
    plan.follows() && error.may_pass() && silence < TROUBLE_MAX
}

/// A producer's first connection. The leader may have changed since the route was made.
pub fn connect_lane(job: &Job<'_>, lane: Lane) -> Result<TcpStream, LoadError> {
    let first = job.route.turn(lane, 0).partition;
    connect_leader(job, job.route.address(lane), first)
}

/// A connection to `address`, which led `partition` last, or to the new leader if that fails and
/// the plan follows leaders. If other partitions of the caller have moved elsewhere, it learns that
/// from the first response.
pub fn connect_leader(
    job: &Job<'_>,
    address: SocketAddr,
    partition: Global,
) -> Result<TcpStream, LoadError> {
    match connect_within(address, reply_within(job.plan)) {
        Err(error) if goes_on(job.plan, &error, Duration::ZERO) => {
            find_leader(job.plan, &job.route.brokers, partition)
        }
        connected => connected,
    }
}

/// A connection to the leader of a partition, whoever that is now.
pub fn find_leader(
    plan: &Plan,
    brokers: &[SocketAddr],
    partition: Global,
) -> Result<TcpStream, LoadError> {
    let found = find_leaders(plan, brokers, &[partition])?.pop();
    let found = found.ok_or(LoadError::Reply("a partition without a leader"))?;
    Ok(found.stream)
}

/// Waits until each of `partitions` has a leader that accepts a connection. Returns one connection
/// for each leader.
pub fn find_leaders(
    plan: &Plan,
    brokers: &[SocketAddr],
    partitions: &[Global],
) -> Result<Vec<LeaderConnection>, LoadError> {
    let begun = Instant::now();
    let mut turn = partitions.first().map_or(0, |it| *it as usize);
    loop {
        // Also before the first attempt: the old leader may be named for a moment longer.
        thread::sleep(RETRY_WAIT);
        // Another broker each time, as the last one may be gone or cut off from the others.
        turn += 1;
        let admin = Admin::connect_within(brokers[turn % brokers.len()], ANSWER_WITHIN);
        match admin.and_then(|mut admin| admin.connect_leaders(plan, partitions)) {
            Err(error) if error.may_pass() && begun.elapsed() < TROUBLE_MAX => {}
            Err(error) if error.may_pass() => {
                let why = format!("none was found in {TROUBLE_MAX:?}; the last attempt: {error}");
                return Err(LoadError::Socket {
                    doing: "looking for a partition's leader",
                    error: io::Error::new(io::ErrorKind::TimedOut, why),
                });
            }
            found => return found,
        }
    }
}

/// The offset at which each partition ends now.
pub fn ends(plan: &Plan, route: &Route) -> Result<Vec<i64>, LoadError> {
    offsets(plan, route, LATEST)
}

/// The offset at which each partition begins now.
pub fn begins(plan: &Plan, route: &Route) -> Result<Vec<i64>, LoadError> {
    offsets(plan, route, EARLIEST)
}

fn offsets(plan: &Plan, route: &Route, timestamp: i64) -> Result<Vec<i64>, LoadError> {
    match plan.is_replicated() {
        false => offsets_of(plan, route, timestamp),
        // Others may lead since the run began.
        true => ask_any(&route.brokers, |guide| {
            offsets_of(plan, &guide.route(plan, None)?, timestamp)
        }),
    }
}

/// Asks each leader of the route.
fn offsets_of(plan: &Plan, route: &Route, timestamp: i64) -> Result<Vec<i64>, LoadError> {
    let mut ends = vec![0; plan.all_partitions() as usize];
    for (index, leader) in route.leaders.iter().enumerate() {
        let all = 0..plan.all_partitions() as u32;
        let led: Vec<Global> = all
            .filter(|it| route.leader_of(*it) == index as u32)
            .collect();
        let mut admin = match plan.is_replicated() {
            true => Admin::connect_if_responsive(leader.address(), GREETING_WITHIN)?,
            false => Admin::connect(leader.address())?,
        };
        for (partition, end) in admin.places_of(plan, &led, timestamp)? {
            if let Some(place) = ends.get_mut(partition as usize) {
                *place = end;
            }
        }
    }
    Ok(ends)
}

/// Asks any broker of the route if the run can outlive one, otherwise that of the plan.
pub fn ask_cluster<T>(
    plan: &Plan,
    route: &Route,
    mut ask: impl FnMut(&mut Admin) -> Result<T, LoadError>,
) -> Result<T, LoadError> {
    match plan.is_replicated() {
        true => ask_any(&route.brokers, ask),
        false => ask(&mut Admin::connect(plan.address)?),
    }
}

/// Asks any of these brokers, and others while the trouble may pass.
pub fn ask_any<T>(
    brokers: &[SocketAddr],
    mut ask: impl FnMut(&mut Admin) -> Result<T, LoadError>,
) -> Result<T, LoadError> {
    let begun = Instant::now();
    let mut turns = brokers.iter().cycle();
    loop {
        let broker = turns.next().ok_or(LoadError::Reply("no broker is known"))?;
        let connected = Admin::connect_if_responsive(*broker, GREETING_WITHIN);
        match connected.and_then(|mut admin| ask(&mut admin)) {
            Err(error) if error.may_pass() && begun.elapsed() < LEADERS_WITHIN => {
                thread::sleep(LOOK_EVERY);
            }
            done => return done,
        }
    }
}
