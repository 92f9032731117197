//! Metadata requests whose response waits until the leaders are certain
//! (`Workaround::DelayLeaders`).

use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_base::Ticks;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;

use super::{CreationErrors, ResponseOptions};

/// A Metadata request that waits for the other nodes.
#[derive(Debug)]
pub struct HeldMetadata {
    received_at: Ticks,
    context: RequestContext,
    topics: Vec<MetadataRequestTopic>,
    options: ResponseOptions,
}

impl Shard {
    pub(super) fn hold_metadata(
        &mut self,
        context: RequestContext,
        topics: Vec<MetadataRequestTopic>,
        options: ResponseOptions,
    ) {
        let received_at = self.turn.now.ticks;
        if let Some(cluster) = &mut self.cluster {
            cluster.peers.ping_all(received_at);
        }
        let held = HeldMetadata {
            received_at,
            context,
            topics,
            options,
        };
        self.requests.held_metadata.push(held);
    }

    /// Answers the requests that need not wait any longer. Runs once per turn.
    pub(crate) fn complete_held_metadata(&mut self) {
        for held in std::mem::take(&mut self.requests.held_metadata) {
            let is_scheduled = (self.requests.disconnects).is_scheduled(held.context.connection);
            if (self.view()).must_metadata_wait(held.received_at, is_scheduled) {
                self.requests.held_metadata.push(held);
            } else {
                self.respond_with_topics(
                    held.context,
                    &held.topics,
                    &CreationErrors::new(),
                    held.options,
                );
            }
        }
    }
}
