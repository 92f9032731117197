//! A client of one cluster for tasks, and the complete log of a partition as it reads it.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;
use kafka_protocol::protocol::Request;

use super::world::{Shared, Site};
use simulator::broker::fetch_of;
use simulator::clients::fetched::{self, Fetched, Offsets};
use simulator::cluster::clients::{ClientChannel, RequestState};
use thalweg_base::Span;
use thalweg_cluster::Uuid;
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::messages::fetch_response::PartitionData;

pub const OFFSET_OUT_OF_RANGE: i16 = 1;
/// The user of the operator and the mirror, in a cluster that requires a login.
pub const SUPER_USER: &str = "admin";
const RETRY_WAIT: Span = Span::millis(50);

/// A request that a `Client` can send.
pub trait Message: Request<Response: Debug> + Clone + Debug {}

impl<R: Request<Response: Debug> + Clone + Debug> Message for R {}

pub struct Client {
    pub shared: Shared,
    pub site: Site,
    channel: ClientChannel,
}

/// All that consumers can read of a partition.
#[derive(Debug, Default)]
pub struct Log {
    pub start: i64,
    pub stable_end: i64,
    pub end: i64,
    pub batches: Vec<(BatchHeader, Bytes)>,
    /// The key and value of each record that `read_committed` returns, by offset.
    pub committed: BTreeMap<i64, (Option<Bytes>, Option<Bytes>)>,
}

/// Returns true if a client must repeat its request after this error.
pub fn is_retriable(code: i16) -> bool {
    // Unknown topic, no leader, not the leader, timed out, network, coordinator loading, not
    // available or another, not enough replicas (before and after the append), concurrent
    // transactions, not attempted, storage error, fenced and unknown leader epoch, offset not
    // available, unstable offset, unknown topic id.
    const RETRIABLE: [i16; 18] = [
        3, 5, 6, 7, 13, 14, 15, 16, 19, 20, 51, 55, 56, 74, 75, 78, 88, 100,
    ];
    RETRIABLE.contains(&code)
}

/// Splits fetched records into their batches.
pub fn batches_in(records: Option<&Bytes>) -> impl Iterator<Item = (BatchHeader, Bytes)> + use<> {
    let mut rest = records.cloned().unwrap_or_default();
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(&rest).ok()?;
        let size = header.size().filter(|size| *size <= rest.len())?;
        Some((header, rest.split_to(size)))
    })
}

impl Client {
    pub fn new(shared: &Shared, site: Site) -> Self {
        Self::of_user(shared, site, SUPER_USER)
    }

    pub fn of_user(shared: &Shared, site: Site, user: &'static str) -> Self {
        let channel = shared.with(|world| world.sims[site].client());
        Self {
            shared: shared.clone(),
            site,
            channel: channel.with_user(user),
        }
    }

    /// Sends a request to a node, or to any. Returns `None` if there is no response.
    pub async fn call<R: Message>(
        &mut self,
        node: Option<usize>,
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        self.channel.node = node;
        let (channel, site) = (&mut self.channel, self.site);
        let polled = self.shared.poll(|world| {
            let cluster = &mut world.sims[site].cluster;
            match channel.poll_request(cluster, || request.clone(), version) {
                RequestState::Pending => None,
                RequestState::Failed => Some(None),
                RequestState::Received(response) => Some(Some(response)),
            }
        });
        polled.await
    }

    pub async fn call_leader<R: Message>(
        &mut self,
        (topic, partition): (&str, i32),
        request: &R,
        version: i16,
    ) -> Option<R::Response> {
        let site = self.site;
        match self
            .shared
            .with(|world| world.leader(site, topic, partition))
        {
            Some(node) => self.call(Some(node), request, version).await,
            None => None,
        }
    }

    /// Sends a request to the coordinator of a group (kind 0) or transactional id (kind 1), until
    /// it has no retriable error. Returns `None` if a response is lost.
    pub async fn call_coordinator<R: Message>(
        &mut self,
        (kind, key): (i8, &str),
        (request, version): (&R, i16),
        code: fn(&R::Response) -> i16,
    ) -> Option<R::Response> {
        loop {
            let (channel, site) = (&mut self.channel, self.site);
            let finding = self.shared.poll(|world| {
                if channel.node.is_none() {
                    channel.find_coordinator(&mut world.sims[site].cluster, key, kind);
                }
                channel.node
            });
            let node = finding.await;
            let response = self.call(Some(node), request, version).await?;
            if !is_retriable(code(&response)) {
                return Some(response);
            }
            self.channel.node = None;
            self.back_off().await;
        }
    }

    pub async fn back_off(&self) {
        self.shared.sleep(RETRY_WAIT).await;
    }

    /// Fetches once from the leader, without waiting for records.
    pub async fn fetch(
        &mut self,
        (topic, id, partition): (&str, Uuid, i32),
        offset: i64,
        reads_committed: bool,
    ) -> Option<PartitionData> {
        let mut request = fetch_of(&[("", partition, offset)], 0, 0);
        request.isolation_level = i8::from(reads_committed);
        request.topics[0].topic_id = id;
        let mut response = self.call_leader((topic, partition), &request, 13).await?;
        response.responses.pop()?.partitions.pop()
    }

    /// Validates a fetch response as a consumer does.
    pub fn decode(&self, data: &PartitionData, from: i64) -> Option<Fetched> {
        let fetched = fetched::read(data, from, Offsets::WithGaps);
        let violate = |what| self.shared.violate("a fetch is wrong", what);
        fetched.map_err(violate).ok()
    }

    /// Reads a whole partition, however long its leader is missing. Returns `None` if it does not
    /// exist.
    pub async fn read_log(&mut self, topic: &str, partition: i32) -> Option<Log> {
        let site = self.site;
        loop {
            let id = self.shared.with(|world| {
                let topic = world.topic(site, topic)?;
                topic.partition(partition as u32).map(|_| topic.id)
            })?;
            if let Some(log) = self.try_read_log((topic, id, partition)).await {
                return Some(log);
            }
            self.back_off().await;
        }
    }

    async fn try_read_log(&mut self, place: (&str, Uuid, i32)) -> Option<Log> {
        let site = self.site;
        let facts = (self.shared).with(|world| world.facts(site, place.0, place.2))?;
        let mut log = Log {
            start: facts.log_start.0,
            // A new leader's high watermark lags, and a fetch would not show that.
            end: facts.end.0,
            ..Log::default()
        };
        for reads_committed in [false, true] {
            let mut position = log.start;
            loop {
                let data = self.fetch(place, position, reads_committed).await;
                let data = data.filter(|it| it.error_code == 0 && it.high_watermark >= log.end)?;
                let fetched = self.decode(&data, position)?;
                if reads_committed {
                    let records = fetched.records.into_iter();
                    let records = records.filter(|it| !it.is_aborted && it.offset >= position);
                    let records = records.map(|it| (it.offset, (it.key, it.value)));
                    log.committed.extend(records.filter(|it| it.0 < log.end));
                    log.stable_end = data.last_stable_offset.min(log.end);
                } else {
                    let batches = batches_in(data.records.as_ref());
                    (log.batches).extend(batches.filter(|it| it.0.base_offset < log.end));
                }
                if fetched.next == position || fetched.next >= log.end {
                    break;
                }
                position = fetched.next;
            }
        }
        Some(log)
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let (channel, site) = (&mut self.channel, self.site);
        (self.shared).with(|world| channel.disconnect(&mut world.sims[site].cluster));
    }
}

impl Log {
    /// Returns the offset of the newest committed record of each key that is not deleted.
    pub fn live_keys(&self) -> BTreeMap<&Option<Bytes>, i64> {
        let mut keys = BTreeMap::new();
        for (offset, (key, value)) in &self.committed {
            match value {
                Some(_) => keys.insert(key, *offset),
                None => keys.remove(key),
            };
        }
        keys
    }
}
