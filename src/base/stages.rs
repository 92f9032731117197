//! The stages of Produce and Fetch requests, and how long they took.

use std::ops::{Index, IndexMut};

use super::reading::SpanHistogram;
use super::time::{Span, WallMs};

/// The length of a list of the slowest requests.
pub const SLOW_REQUESTS_MAX: usize = 32;

/// How long a request stays in a list of the slowest.
pub const SLOW_REQUESTS_WINDOW: Span = Span::seconds(60);

/// What a request waits for. A request is in exactly one stage at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// The end of a pause of its connection, which a quota imposed (KIP-219).
    Throttle,
    /// Its turn to be decoded, or work that is done in slices or on another thread.
    #[default]
    Queue,
    /// The messages to the shard that owns the partition, and back.
    Mesh,
    /// New records, for at most the `max_wait_ms` of the Fetch.
    Wait,
    /// The append to a write group, and the sealing of that group.
    WriteGroup,
    /// The leader's write and flush, or a read that missed the cache.
    Disk,
    /// The followers, after the leader has stored the batch.
    Replicas,
    /// The responses to the connection's earlier requests, which must be sent first.
    EarlierResponses,
    /// The completion of the send.
    Socket,
}

impl Stage {
    pub const COUNT: usize = Self::Socket as usize + 1;

    /// Returns the value of the label `stage`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Throttle => "throttle",
            Self::Queue => "queue",
            Self::Mesh => "mesh",
            Self::Wait => "wait",
            Self::WriteGroup => "write_group",
            Self::Disk => "disk",
            Self::Replicas => "replicas",
            Self::EarlierResponses => "earlier_responses",
            Self::Socket => "socket",
        }
    }
}

/// An API whose requests are split into stages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimedApi {
    #[default]
    Produce,
    Fetch,
}

impl TimedApi {
    pub const ALL: [Self; 2] = [Self::Produce, Self::Fetch];

    /// Returns the value of the label `api`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Produce => "Produce",
            Self::Fetch => "Fetch",
        }
    }

    /// Returns the stages that a request of this API can be in, in their usual order.
    pub const fn stages(self) -> &'static [Stage] {
        use Stage::*;
        match self {
            Self::Produce => &[
                Throttle,
                Queue,
                Mesh,
                WriteGroup,
                Disk,
                Replicas,
                EarlierResponses,
                Socket,
            ],
            Self::Fetch => &[Throttle, Queue, Mesh, Wait, Disk, EarlierResponses, Socket],
        }
    }
}

/// One value for each stage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ByStage<T>(pub [T; Stage::COUNT]);

impl<T> Index<Stage> for ByStage<T> {
    type Output = T;

    fn index(&self, stage: Stage) -> &T {
        &self.0[stage as usize]
    }
}

impl<T> IndexMut<Stage> for ByStage<T> {
    fn index_mut(&mut self, stage: Stage) -> &mut T {
        &mut self.0[stage as usize]
    }
}

impl ByStage<Span> {
    pub fn sum(&self) -> Span {
        Span(self.0.iter().map(|span| span.0).sum())
    }
}

/// The stages of a Produce request on the shard that owns its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AppendStages {
    pub write_group: Span,
    pub disk: Span,
    pub replicas: Span,
}

/// A shard's request stages since its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StageReport {
    /// Indexed by `TimedApi`. A request counts in every stage of its API, even one that took no
    /// time, so the means of the stages add up to the mean of the totals.
    pub histograms: [ByStage<SpanHistogram>; TimedApi::ALL.len()],
    /// The `delay` of each request, indexed by `TimedApi`.
    pub totals: [SpanHistogram; TimedApi::ALL.len()],
    /// The requests of the last minute with the largest `delay`, slowest first.
    pub slowest: Vec<SlowRequest>,
}

/// One of the slowest requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlowRequest {
    pub api: TimedApi,
    pub ended: WallMs,
    pub client_id: String,
    /// The topic of the part that finished last, or `None` if no shard had a part.
    pub topic: Option<String>,
    /// The time from the request's last byte to its response's last byte, plus a pause for a quota
    /// before that. It equals the sum of `stages`.
    pub total: Span,
    pub stages: ByStage<Span>,
}

impl SlowRequest {
    /// Returns the time that the client did not ask for, by which requests are ranked.
    pub fn delay(&self) -> Span {
        Span(self.total.0.saturating_sub(self.stages[Stage::Wait].0))
    }
}
