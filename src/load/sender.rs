//! Code shared by all producers: the job context, connections, and request encoding.

use std::collections::HashMap;
use std::io::Write;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::SockRef;

use super::admin::Admin;
use super::batch::ProducerId;
use super::batch_pool::BatchPool;
use super::encoding::Encoding;
use super::frame::{CLIENT_ID, Encoder};
use super::measure::{Shared, Side};
use super::open_loop::Schedule;
use super::progress::LaneProgress;
use super::route::{Lane, Route};
use super::{LoadError, Plan, WindowScope};
use thalweg_base::limits::LOCAL_CONGESTION_CONTROL;
use thalweg_client::{Connection, ConnectionConfig, Stream};

/// The default response timeout, after which a broker is considered dead.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The context shared by all workers of a run.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    pub plan: &'a Plan,
    pub batches: &'a BatchPool,
    pub route: &'a Route,
    pub shared: &'a Shared,
    /// The Produce and Fetch encoding that the broker supports.
    pub encoding: Encoding,
    pub scope: WindowScope,
    /// The records' due times. Open loop only.
    pub schedule: Option<&'a Schedule<'a>>,
    /// The records that each lane sends during measurement, if the run has a fixed record count.
    pub quota: Option<u64>,
}

impl Job<'_> {
    /// Returns the maximum in-flight requests of `lane` in a closed loop.
    pub fn window(&self, lane: Lane) -> usize {
        self.scope.window(self.plan, self.route, lane) as usize
    }

    /// Returns true if `lane` sends any requests.
    pub fn uses(&self, lane: Lane) -> bool {
        self.plan.rate.is_some() || self.window(lane) > 0
    }

    /// Returns the number of batches per request of `lane`.
    pub fn request_batches(&self, lane: Lane) -> u64 {
        let wanted = self.plan.request_batches;
        u64::from(self.route.request_batches(lane, wanted))
    }

    pub fn request_records(&self, lane: Lane) -> u64 {
        u64::from(self.batches.records) * self.request_batches(lane)
    }
}

/// The results of a lane's producer, even if its connection failed.
#[derive(Default)]
pub struct ProducerResult {
    pub side: Side,
    pub streams: HashMap<u32, Vec<i64>>,
    pub failure: Option<LoadError>,
}

impl ProducerResult {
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

/// Returns the settings of a connection with `timeout` for every operation.
pub fn connection_config(timeout: Duration) -> ConnectionConfig {
    ConnectionConfig {
        client_id: CLIENT_ID,
        software: "thalweg-loadgen",
        connect_timeout: timeout.min(CONNECT_TIMEOUT),
        timeout,
    }
}

/// Takes over the socket of a connection to `address`, to pipeline Produce or Fetch requests.
pub fn into_data_socket(connection: Connection, address: SocketAddr) -> Stream {
    let stream = connection.into_stream();
    if address.ip().is_loopback() {
        let _ = SockRef::from(stream.socket()).set_tcp_congestion(LOCAL_CONGESTION_CONTROL);
    }
    stream
}

/// Allocates a producer id if the plan's producers are idempotent.
pub fn producer_id(job: &Job<'_>) -> Result<Option<ProducerId>, LoadError> {
    let allocate = || job.route.brokers.with_admin(job.plan, Admin::producer_id);
    job.plan.idempotent.then(allocate).transpose()
}

/// Encodes the next batches into `count` requests.
pub fn stamp(
    frames: &mut Encoder<'_>,
    progress: &mut LaneProgress<'_>,
    next_id: &mut i32,
    count: usize,
) {
    for at in 0..count {
        frames.set(at, *next_id, || progress.next_batch());
        *next_id = next_id.wrapping_add(1);
    }
}

/// Stamps a request with the next batches and sends it.
pub fn send(
    stream: &mut Stream,
    frames: &mut Encoder<'_>,
    progress: &mut LaneProgress<'_>,
    next_id: &mut i32,
) -> Result<(), LoadError> {
    stamp(frames, progress, next_id, 1);
    stream
        .write_all(frames.bytes(1))
        .map_err(LoadError::socket("sending a request"))
}
