//! A shard's request handling state that outlives a turn.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::BytesMut;

use crate::clients::Clients;
use crate::config::ShardConfig;
use crate::connection::slots::Slot;
use crate::message::LoginReply;
use crate::metrics::requests::RequestMetrics;
use crate::metrics::topic_traffic::TopicTraffic;
use crate::reservation::Reservation;
use crate::timers::Token;
use crate::workarounds::disconnect::Disconnects;
use thalweg_access::sasl::Mechanism;
use thalweg_base::{LogThrottle, Ticks};
use thalweg_runtime::ConnectionId;
use thalweg_wire::ApiSet;

use super::authorize::Amendment;
use super::calls::Calls;
use super::fetch::kept::KeptFetches;
use super::fetch::redirects::Redirects;
use super::fetch::sessions::Sessions;
use super::fetch::tails::Tails;
use super::init_producer_id::ProducerIds;
use super::large_responses::LargeResponses;
use super::long_work::LongWork;
use super::metadata::cache::MetadataCache;
use super::metadata::held::HeldMetadata;
use super::produce::call::{ProduceCall, SpareCalls};
use super::produce::conversions::WaitingConversions;
use super::produce::slice::Slice;
use super::topics::declared::DeclaredTopics;
use super::topics::internal_topics::WaitingRequests;

#[derive(Debug)]
pub struct Requests {
    /// The APIs that are served.
    pub apis: ApiSet,
    pub calls: Calls,
    /// Fetch sessions (KIP-227) that were created on this shard.
    pub sessions: Sessions,
    /// The partitions of sessionless fetches, which take the memory that sessions leave.
    pub kept: KeptFetches,
    pub tails: Tails,
    pub spare_produces: SpareCalls,
    /// The lists and the buffer in which each Produce request is grouped and answered.
    pub produce_slice: Slice,
    pub produce_reply: BytesMut,
    /// Consumers that were sent to a follower (KIP-392).
    pub redirects: Redirects,
    /// Sliced work that takes more than one turn.
    pub long: LongWork,
    pub large: LargeResponses,
    /// Batches to be stored in another codec.
    pub conversions: WaitingConversions,
    /// The request memory of all work that runs on another thread.
    pub offloaded: Reservation,
    /// Rejected Produce requests that wait for the new leader to take over, with their deadlines.
    pub refusals: Vec<(Ticks, Box<ProduceCall>)>,
    /// Metadata requests that wait until the leaders are certain.
    pub held_metadata: Vec<HeldMetadata>,
    pub waiting_for_topics: WaitingRequests,
    /// The topics of `create.topics`. Only shard 0 creates them.
    pub declared_topics: DeclaredTopics,
    /// Connections that are closed so that their clients send a Metadata request.
    pub disconnects: Disconnects,
    /// The throttle of each share group for warnings about dropped dead letters.
    pub dead_letter_warnings: BTreeMap<Arc<str>, LogThrottle>,
    pub producer_ids: ProducerIds,
    pub metadata_cache: MetadataCache,
    pub metrics: RequestMetrics,
    /// The totals by topic, once the metrics have a reader.
    pub topic_traffic: Option<TopicTraffic>,
    /// The changes that authorization makes to responses that are not ready yet.
    pub amendments: BTreeMap<(ConnectionId, Slot), Amendment>,
    /// Failed logins whose error is delayed.
    pub failed_logins: BTreeMap<Token, (LoginReply, Mechanism)>,
}

impl Requests {
    /// Creates empty state, with the limits of `config`.
    pub fn new(config: &ShardConfig, clients: &Clients) -> Self {
        let defaults = &config.defaults;
        let mut sessions = Sessions::new(defaults.fetch_sessions);
        sessions.partitions_max = defaults.memory.session_partitions;
        Self {
            apis: ApiSet::ENGINE,
            calls: Calls::default(),
            sessions,
            kept: KeptFetches::default(),
            tails: Tails::default(),
            spare_produces: SpareCalls::default(),
            produce_slice: Slice::default(),
            produce_reply: BytesMut::new(),
            redirects: Redirects::default(),
            long: LongWork::default(),
            large: LargeResponses::default(),
            conversions: WaitingConversions::new(clients.reserve_request(0)),
            offloaded: clients.reserve_request(0),
            refusals: Vec::new(),
            held_metadata: Vec::new(),
            waiting_for_topics: WaitingRequests::new(),
            declared_topics: DeclaredTopics::of(&config.broker),
            disconnects: Disconnects::default(),
            dead_letter_warnings: BTreeMap::new(),
            producer_ids: ProducerIds::default(),
            metadata_cache: MetadataCache::default(),
            metrics: RequestMetrics::default(),
            topic_traffic: None,
            amendments: BTreeMap::new(),
            failed_logins: BTreeMap::new(),
        }
    }

    /// Drops the amendments of a closed connection, whose responses are not sent.
    pub fn forget_amendments(&mut self, id: ConnectionId) {
        let of_connection = (id, Slot::FIRST)..=(id, Slot::LAST);
        (self.amendments.extract_if(of_connection, |_, _| true)).for_each(drop);
    }
}
