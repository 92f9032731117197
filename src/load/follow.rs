//! Follows a partition's leader: finds the new one when the old one is gone, or leads no more.
//!
//! A producer that does so has a connection of its own for each partition. What was not answered it
//! sends again, in the same order and with the same numbers, so that a broker that has it already
//! knows it.

use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use super::admin::{Admin, EARLIEST, LATEST, LEADERS_WITHIN, LOOK_EVERY, address_of};
use super::records::KeySpread;
use super::route::{Global, Lane, Numbering, Route};
use super::sender::{Job, REPLY_WITHIN, connect_within, set_timeout};
use super::{LoadError, Plan};
use crate::wire::ErrorCode;

/// A leader that is silent for this long is looked for anew: it may have been replaced.
const SILENCE_MAX: Duration = Duration::from_secs(2);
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
    pub(super) fn followed_route(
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

    /// Who leads this partition now, as far as this broker knows.
    fn leader(&mut self, plan: &Plan, partition: Global) -> Result<SocketAddr, LoadError> {
        let numbering = Numbering::of(plan);
        let topic = numbering.topic_of(partition);
        let index = numbering.within_topic(partition) as i32;
        let known = self.describe(plan, topic..topic + 1)?;
        let mut partitions = known.topics.iter().flat_map(|it| &it.partitions);
        let leader = partitions.find(|it| it.partition_index == index);
        let broker = known
            .brokers
            .iter()
            .find(|it| leader.is_some_and(|leader| leader.leader_id == it.node_id));
        let broker = broker.ok_or(LoadError::Refused {
            request: "Metadata",
            code: ErrorCode::LeaderNotAvailable as i16,
        })?;
        address_of(broker.host.as_str(), broker.port as u16)
    }
}

/// The longest silence of a broker that owes an answer.
pub fn reply_within(plan: &Plan) -> Duration {
    match plan.follows() {
        true => SILENCE_MAX,
        false => REPLY_WITHIN,
    }
}

/// Whether a producer that has had no answer for `silence` goes on after this error, with a leader
/// that is to be found.
pub fn goes_on(plan: &Plan, error: &LoadError, silence: Duration) -> bool {
    plan.follows() && error.may_pass() && silence < TROUBLE_MAX
}

/// A producer's first connection. The leader may have changed since the route was made.
pub fn connect_lane(job: &Job<'_>, lane: Lane) -> Result<TcpStream, LoadError> {
    // In the route of a plan that follows leaders, a leader's index is its only partition.
    connect_leader(job, job.route.address(lane), lane.leader)
}

/// A connection to `address`, which led `partition` last, or to the new leader if that fails and
/// the plan follows leaders.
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
    let begun = Instant::now();
    let mut turn = partition as usize;
    loop {
        // At first, too: who has just refused may be named for a moment longer.
        thread::sleep(RETRY_WAIT);
        // The next, for the last one may be gone, or cut off from the others.
        turn += 1;
        let guide = Admin::connect_within(brokers[turn % brokers.len()], ANSWER_WITHIN);
        let leader = guide.and_then(|mut guide| guide.leader(plan, partition));
        match leader.and_then(|address| connect_within(address, ANSWER_WITHIN)) {
            Err(error) if error.may_pass() && begun.elapsed() < TROUBLE_MAX => {}
            Err(error) => return Err(error),
            Ok(stream) => return set_timeout(&stream, SILENCE_MAX).map(|()| stream),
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
