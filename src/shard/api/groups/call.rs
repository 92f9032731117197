//! Collects the responses to a request that was split among coordinators.

use crate::message::{PartIndex, RequestContext};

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

    pub fn record(&mut self, part: PartIndex, response: R) {
        if self.responses[part.0 as usize].replace(response).is_none() {
            self.missing -= 1;
        }
    }

    pub fn is_complete(&self) -> bool {
        self.missing == 0
    }
}
