//! What all kinds of producers share: their job, connections and requests.

use std::collections::HashMap;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use socket2::SockRef;

use super::admin::{Admin, greet};
use super::batch::ProducerId;
use super::cargo::Cargo;
use super::follow::ask_cluster;
use super::form::Form;
use super::frame::Encoder;
use super::measure::{Shared, Side};
use super::open::Schedule;
use super::places::Places;
use super::route::{Global, Lane, Route};
use super::{LoadError, Plan, WindowScope};
use crate::base::limits::LOCAL_CONGESTION_CONTROL;

/// A broker that is silent for 30 s counts as dead.
pub const REPLY_WITHIN: Duration = Duration::from_secs(30);
/// Small requests are sent together up to this size.
const SEND_BYTES: usize = 256 << 10;
pub const CONNECT_WITHIN: Duration = Duration::from_secs(5);

/// What every worker of a run is given.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    pub plan: &'a Plan,
    pub cargo: &'a Cargo,
    pub route: &'a Route,
    pub shared: &'a Shared,
    /// The form of Produce and Fetch that the broker supports.
    pub form: Form,
    pub scope: WindowScope,
    /// When records are due. Open loops only.
    pub schedule: Option<&'a Schedule<'a>>,
    /// How many records one lane sends in the measured part, if that is what ends it.
    pub quota: Option<u64>,
}

impl Job<'_> {
    /// The requests that this lane has in flight in a closed loop.
    pub fn window(&self, lane: Lane) -> usize {
        self.scope.window(self.plan, self.route, lane) as usize
    }

    /// Whether this lane sends anything.
    pub fn uses(&self, lane: Lane) -> bool {
        self.plan.rate.is_some() || self.window(lane) > 0
    }

    /// Batches in one request of this lane.
    pub fn request_batches(&self, lane: Lane) -> u64 {
        let wanted = self.plan.request_batches;
        u64::from(self.route.request_batches(lane, wanted))
    }

    pub fn request_records(&self, lane: Lane) -> u64 {
        u64::from(self.cargo.records) * self.request_batches(lane)
    }
}

/// The results of a lane's producer, also when its connection failed.
#[derive(Default)]
pub struct ProducerEnd {
    pub side: Side,
    pub streams: HashMap<u32, Vec<i64>>,
    pub failure: Option<LoadError>,
}

impl ProducerEnd {
    /// Adds the results of a producer that took over some of this one's partitions.
    pub fn absorb(&mut self, other: Self) {
        self.side.absorb(&other.side);
        self.streams.extend(other.streams);
        self.failure = self.failure.take().or(other.failure);
    }

    pub fn panicked() -> Self {
        Self {
            failure: Some(LoadError::Panicked),
            ..Self::default()
        }
    }
}

/// The stream of a producer's batches to a partition.
pub fn stream_of(plan: &Plan, producer: u32, partition: Global) -> u32 {
    producer * plan.all_partitions() as u32 + partition
}

pub fn connect(address: SocketAddr) -> Result<TcpStream, LoadError> {
    connect_within(address, REPLY_WITHIN)
}

/// A connection on which nothing is waited for longer than `within`.
pub fn connect_within(address: SocketAddr, within: Duration) -> Result<TcpStream, LoadError> {
    let mut stream = TcpStream::connect_timeout(&address, within.min(CONNECT_WITHIN))
        .map_err(LoadError::unreachable(address))?;
    stream
        .set_nodelay(true)
        .map_err(LoadError::socket("setting TCP_NODELAY"))?;
    set_timeout(&stream, within)?;
    if address.ip().is_loopback() {
        let _ = SockRef::from(&stream).set_tcp_congestion(LOCAL_CONGESTION_CONTROL);
    }
    greet(&mut stream)?;
    Ok(stream)
}

/// Sets how long a read or a write may block.
pub fn set_timeout(stream: &TcpStream, within: Duration) -> Result<(), LoadError> {
    stream
        .set_read_timeout(Some(within))
        .and_then(|()| stream.set_write_timeout(Some(within)))
        .map_err(LoadError::socket("setting a time-out"))
}

/// Asks for a producer id if the plan's producers are idempotent.
pub fn producer_id(job: &Job<'_>) -> Result<Option<ProducerId>, LoadError> {
    let ask = || ask_cluster(job.plan, job.route, Admin::producer_id);
    job.plan.idempotent.then(ask).transpose()
}

/// Requests ready to be stamped: as many as one send may carry.
pub fn encoder<'a>(
    job: &Job<'a>,
    places: &Places<'_>,
    producer: Option<ProducerId>,
    window: usize,
) -> Encoder<'a> {
    let one = job.cargo.batch_bytes * places.request_batches();
    let count = (SEND_BYTES / one.max(1) as usize).clamp(1, window);
    Encoder::new(job, places, producer, count)
}

/// Makes `count` requests carry the next batches.
pub fn stamp(frames: &mut Encoder<'_>, places: &mut Places<'_>, next_id: &mut i32, count: usize) {
    for at in 0..count {
        frames.set(at, *next_id, || places.next_load());
        *next_id = next_id.wrapping_add(1);
    }
}

/// Stamps a request with the next batches and sends it.
pub fn send(
    stream: &mut TcpStream,
    frames: &mut Encoder<'_>,
    places: &mut Places<'_>,
    next_id: &mut i32,
) -> Result<(), LoadError> {
    stamp(frames, places, next_id, 1);
    stream
        .write_all(frames.bytes(1))
        .map_err(LoadError::socket("sending a request"))
}
