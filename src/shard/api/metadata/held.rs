//! Metadata requests whose response waits until the leaders are certain
//! (`Workaround::DelayLeaders`).

use crate::base::Ticks;
use crate::shard::machine::Shard;
use crate::shard::message::RequestContext;
use crate::wire::messages::metadata_request::MetadataRequestTopic;

use super::{Details, Refused};

/// A Metadata request that waits for the other nodes.
#[derive(Debug)]
pub struct HeldMetadata {
    asked_at: Ticks,
    context: RequestContext,
    topics: Vec<MetadataRequestTopic>,
    details: Details,
}

impl Shard {
    pub(super) fn hold_metadata(
        &mut self,
        context: RequestContext,
        topics: Vec<MetadataRequestTopic>,
        details: Details,
    ) {
        let asked_at = self.turn.now.ticks;
        if let Some(nodes) = &mut self.nodes {
            nodes.peers.ask_for_life(asked_at);
        }
        let held = HeldMetadata {
            asked_at,
            context,
            topics,
            details,
        };
        self.requests.held_metadata.push(held);
    }

    /// Once per turn: answers the requests that need not wait any longer.
    pub(in crate::shard) fn answer_held_metadata(&mut self) {
        for held in std::mem::take(&mut self.requests.held_metadata) {
            if self.must_metadata_wait(held.context.connection, held.asked_at) {
                self.requests.held_metadata.push(held);
            } else {
                self.answer_topics(held.context, &held.topics, &Refused::new(), held.details);
            }
        }
    }
}
