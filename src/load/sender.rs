//! What all workers of a run share: its context, and the settings of connections.

use std::net::SocketAddr;
use std::time::Duration;

use socket2::SockRef;

use super::admin::Admin;
use super::batch::ProducerId;
use super::batch_pool::BatchPool;
use super::encoding::Encoding;
use super::frame::CLIENT_ID;
use super::measure::Shared;
use super::route::{Partitioner, Route};
use super::{Batching, LoadError, Plan};
use thalweg_base::limits::LOCAL_CONGESTION_CONTROL;
use thalweg_client::{Connection, ConnectionConfig, Stream};

/// The default response timeout, after which a broker is considered dead.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The context shared by all workers of a run.
#[derive(Clone, Copy)]
pub struct Job<'a> {
    pub plan: &'a Plan,
    pub batches: &'a BatchPool<'a>,
    pub partitioner: &'a Partitioner,
    pub route: &'a Route,
    pub shared: &'a Shared,
    /// The Produce and Fetch encoding that the broker supports.
    pub encoding: Encoding,
    /// The rate of an open loop. `None` also while such a run fills a backlog or reads back.
    pub rate: Option<u64>,
    /// The records that each producer sends during measurement, if their number is fixed.
    pub quota: Option<u64>,
}

impl Job<'_> {
    /// Returns the transactional id of `producer`, which no other run has.
    pub fn transactional_id(&self, producer: u32) -> String {
        format!(
            "{}-{}-producer-{producer}",
            self.plan.topic, self.batches.writer
        )
    }

    /// Returns the maximum number of batches in a request.
    pub fn request_batches(&self) -> u32 {
        let wanted = self.plan.request_batches;
        match self.plan.batching {
            Batching::Librdkafka => 1,
            // A backlog is filled with full batches, of which a request holds fewer.
            Batching::Java if self.rate != self.plan.rate => {
                wanted.min(self.plan.full_batches_max())
            }
            Batching::Java | Batching::Fixed => wanted,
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
