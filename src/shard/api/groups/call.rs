//! Collects the responses to a request that was split among coordinators.

use crate::message::{PartIndex, RequestContext};
use thalweg_base::ShardId;

/// A coordinator on this node: its shard, and its partition of the internal topic.
type Home = (ShardId, u32);

/// A request that is waiting for coordinator responses of type `R`.
#[derive(Debug)]
pub struct CoordinatorCall<K, R> {
    pub context: RequestContext,
    /// The type of reply to build.
    pub kind: K,
    /// The response to each part of the request, once it has arrived.
    pub responses: Vec<Option<R>>,
    missing: usize,
}

impl<K, R: Clone> CoordinatorCall<K, R> {
    pub fn new(context: RequestContext, kind: K, parts: usize) -> Self {
        Self {
            context,
            kind,
            responses: vec![None; parts],
            missing: parts,
        }
    }

    /// Creates a call in which each request without a coordinator is already refused. Returns it
    /// with the other requests.
    pub fn routed<Q, E>(
        context: RequestContext,
        kind: K,
        requests: Vec<(Q, Result<Home, E>)>,
        refuse: impl Fn(&Q, E) -> R,
    ) -> (Self, Vec<(PartIndex, Home, Q)>) {
        let mut call = Self::new(context, kind, requests.len());
        let mut routable = Vec::new();
        for (part, (request, home)) in (0..).map(PartIndex).zip(requests) {
            match home {
                Ok(home) => routable.push((part, home, request)),
                Err(error) => call.record(part, refuse(&request, error)),
            }
        }
        (call, routable)
    }

    pub fn record(&mut self, part: PartIndex, response: R) {
        if self.responses[part.0 as usize].replace(response).is_none() {
            self.missing -= 1;
        }
    }

    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }
}
