//! What shards report about client connections.

use std::ops::{AddAssign, Index, IndexMut};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// What a client connection has done since its last report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientActivity {
    /// The connection, which is unique within the shard.
    pub id: u64,
    /// The principal's name, such as `ANONYMOUS`.
    pub user: Arc<str>,
    pub client_id: Arc<str>,
    /// The client's IP address.
    pub host: Arc<str>,
    /// The name and version from ApiVersions (KIP-511), or empty.
    pub software: Arc<str>,
    pub counts: ClientCounts,
    /// Some topics that the connection has recently produced to.
    pub produces: Vec<Arc<str>>,
    /// Some topics that the connection has recently fetched from.
    pub consumes: Vec<Arc<str>>,
    pub producer: Option<ProducerSettings>,
    pub consumer: Option<ConsumerSettings>,
}

/// The settings of a recent Produce request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerSettings {
    pub acks: i16,
    /// The codec's id in a batch's attributes.
    pub codec: i16,
}

/// The settings of a recent Fetch request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerSettings {
    pub min_bytes: i32,
    pub max_wait_ms: i32,
}

/// One of a client's counts. Those from `Produces` on are estimated from samples.
///
/// Nodes exchange the counts by position, so a new one goes last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    Requests,
    InBytes,
    OutBytes,
    /// The time for which quotas have throttled the connection.
    ThrottledMs,
    /// Requests for a leader or coordinator whose partitions are all on the connection's shard.
    RoutedOwn,
    /// Requests that crossed the mesh to another shard.
    RoutedMesh,
    OpenedConnections,
    /// InitProducerId requests.
    ProducerIds,
    /// Partitions of Produce and Fetch requests that were answered with an error.
    Errors,
    ProducedRecords,
    ProducedBytes,
    FetchedRecords,
    FetchedBytes,
    /// Connections that were closed after one or two records, and the time until the first of
    /// those was acknowledged.
    SingleUses,
    SingleUseMicros,

    /// Produce requests that have appended a batch, and their time in the broker.
    Produces,
    ProduceMicros,
    /// Those with one record, which arrived while the connection had no other in flight.
    SerialProduces,
    /// Those that followed two others on their connection. Then those of them that came later than
    /// the previous one did if, and only if, the broker had taken longer to respond.
    ComparedProduces,
    DependentProduces,
    Batches,
    BatchRecords,
    /// Records whose timestamps agree with the broker's clock, and their ages on arrival.
    AgedRecords,
    AgeMicros,
    /// Records whose timestamps advance like a clock, even if that is off. Then their ages on
    /// arrival without the clock's offset, and the ages of their batches' first records.
    HeldRecords,
    HeldMicros,
    HeldFirstMicros,
    /// The batches of those whose timestamps are 100 ms or more apart.
    WideBatches,
    /// Seconds in which a connection has sent many wide batches. Only the console counts them.
    LingerSeconds,

    Fetches,
    /// Fetches that followed another on their connection, and the times between them.
    RepeatedFetches,
    FetchIntervalMicros,
    /// Fetched records that were no replay, and the times for which they had been readable.
    ReadRecords,
    ReadableMicros,
    /// The same for those that became readable while a Fetch waited for its `min_bytes`.
    WithheldRecords,
    WithheldMicros,
}

impl Count {
    pub const COUNT: usize = Self::WithheldMicros as usize + 1;
}

/// A value for each `Count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientCounts(pub [u64; Count::COUNT]);

impl Default for ClientCounts {
    fn default() -> Self {
        Self([0; Count::COUNT])
    }
}

impl ClientCounts {
    /// Adds `amount` for each of `weight` records or requests.
    #[inline]
    pub fn add_weighted(&mut self, count: Count, amount: u64, weight: u64) {
        self[count] = self[count].saturating_add(amount.saturating_mul(weight));
    }
}

impl Index<Count> for ClientCounts {
    type Output = u64;

    #[inline]
    fn index(&self, count: Count) -> &u64 {
        &self.0[count as usize]
    }
}

impl IndexMut<Count> for ClientCounts {
    #[inline]
    fn index_mut(&mut self, count: Count) -> &mut u64 {
        &mut self.0[count as usize]
    }
}

impl AddAssign for ClientCounts {
    fn add_assign(&mut self, more: Self) {
        for (count, more) in self.0.iter_mut().zip(more.0) {
            *count = count.saturating_add(more);
        }
    }
}
