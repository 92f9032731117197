//! What a shard keeps for the requests of its clients from turn to turn.

use crate::base::Ticks;
use crate::shard::workarounds::disconnect::Disconnects;
use crate::wire::ApiSet;

use super::calls::Calls;
use super::fetch::sessions::Sessions;
use super::init_producer_id::ProducerIds;
use super::long_work::LongWork;
use super::metadata::cache::MetadataCache;
use super::metadata::held::HeldMetadata;
use super::metrics::RequestMetrics;
use super::produce::call::ProduceCall;
use super::produce::conversions::WaitingConversions;
use super::shares::links::ShareLinks;

#[derive(Debug)]
pub struct Requests {
    /// The APIs that are served.
    pub apis: ApiSet,
    pub calls: Calls,
    /// Fetch sessions (KIP-227) that were created on this shard.
    pub sessions: Sessions,
    /// What takes more than one turn.
    pub long: LongWork,
    /// Batches to be stored in another codec.
    pub conversions: WaitingConversions,
    /// Refused ones that wait until those who are to lead know it, and for how long at most.
    pub refusals: Vec<(Ticks, Box<ProduceCall>)>,
    /// Metadata requests that wait until the leaders are certain.
    pub held_metadata: Vec<HeldMetadata>,
    /// Connections that are closed so that their clients send a Metadata request.
    pub disconnects: Disconnects,
    /// Questions about share groups between nodes.
    pub share_links: ShareLinks,
    pub producer_ids: ProducerIds,
    pub metadata_cache: MetadataCache,
    pub metrics: RequestMetrics,
}

impl Requests {
    /// `fetch_sessions`: the most partitions that all fetch sessions may have.
    pub fn new(fetch_sessions: usize) -> Self {
        Self {
            apis: ApiSet::ENGINE,
            calls: Calls::default(),
            sessions: Sessions::new(fetch_sessions),
            long: LongWork::default(),
            conversions: WaitingConversions::default(),
            refusals: Vec::new(),
            held_metadata: Vec::new(),
            disconnects: Disconnects::default(),
            share_links: ShareLinks::default(),
            producer_ids: ProducerIds::default(),
            metadata_cache: MetadataCache::default(),
            metrics: RequestMetrics::default(),
        }
    }
}
