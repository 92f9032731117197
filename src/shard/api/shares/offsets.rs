//! DescribeShareGroupOffsets 0-1: the start offset and lag of each share partition.
//!
//! The coordinator has the start offset. The lag (KIP-1226) also needs the end offset, which is
//! requested from the partition leader. If the leader does not respond, the lag is reported as
//! unknown, whereas Kafka would fail the whole partition.

use std::collections::BTreeMap;

use crate::api::error::ApiError;
use crate::machine::Shard;
use crate::message::{Message, PartIndex, RequestContext, RequestId, ShareMessage};
use crate::metadata::MetadataCopy;
use crate::peer_protocol::request::PeerRequest;
use thalweg_base::{NodeId, ShardId};
use thalweg_cluster::Uuid;
use thalweg_shares::request::TopicIdPartition;
use thalweg_shares::{ShareError, ShareProgress, ShareRequest, ShareResponse};
use thalweg_wire::shares::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupOffsets,
    GroupToDescribe, Lag, PartitionOffsets, TopicOffsets, TopicToDescribe,
};

use super::by_topic;
use super::groups::{PendingLag, ReplyKind, topic_name};

/// The first version that reports the lag.
const LAGS_SINCE: i16 = 1;

/// A group's progress by partition, as reported by its coordinator.
type GroupProgress = BTreeMap<TopicIdPartition, ShareProgress>;

/// A partition's leader (`None` for this node) and owning shard.
type Location = (Option<NodeId>, ShardId);

impl Shard {
    pub(in crate::api) fn describe_share_offsets(
        &mut self,
        context: RequestContext,
        request: DescribeShareGroupOffsetsRequest,
    ) {
        let requests = request.groups.iter().map(|group| ShareRequest::Offsets {
            group: group.group_id.as_str().into(),
            counts: true,
        });
        let requests = requests.collect();
        self.route_share_requests(context, ReplyKind::Offsets(request.groups), requests);
    }

    /// Requests the end offsets, with one request per leader and shard.
    pub(super) fn query_lags(
        &mut self,
        context: RequestContext,
        response: DescribeShareGroupOffsetsResponse,
        lags: Vec<PendingLag>,
    ) {
        let mut homes: BTreeMap<Location, Vec<PendingLag>> = BTreeMap::new();
        for one in lags
            .into_iter()
            .filter(|_| context.to.version >= LAGS_SINCE)
        {
            if let Some(home) = partition_home(&self.metadata, one.reached.0) {
                homes.entry(home).or_default().push(one);
            }
        }
        let (homes, pending): (Vec<Location>, Vec<Vec<PendingLag>>) = homes.into_iter().unzip();
        let queries = pending.iter().map(|parts| {
            let partitions = parts.iter().map(|one| one.reached.0);
            partitions.collect::<Vec<_>>()
        });
        let queries: Vec<_> = queries.collect();
        let token = self.open_share_call(context, ReplyKind::Ends(response, pending), homes.len());
        for (index, ((leader, _), partitions)) in homes.into_iter().zip(queries).enumerate() {
            let at = (token, PartIndex(index as u32));
            match leader {
                Some(leader) => self.send_to_peer(leader, at, PeerRequest::EndOffsets(partitions)),
                None => self.query_local_end_offsets(at, &partitions),
            }
        }
    }

    /// Requests end offsets from a local shard. The result goes to `on_share_response`.
    pub(crate) fn query_local_end_offsets(
        &mut self,
        id: RequestId,
        partitions: &[TopicIdPartition],
    ) {
        let homes = partitions.iter().map(|at| {
            let home = self.metadata.locate("", at.0, at.1);
            home.filter(|home| self.metadata.is_led_here(*home))
        });
        let homes: Vec<_> = homes.collect();
        let Some(shard) = homes.iter().flatten().next().map(|home| home.shard) else {
            return self.on_share_response(id, ShareResponse::Ends(Vec::new()));
        };
        let streams = homes.into_iter();
        let streams = streams.map(|home| Some(home.filter(|home| home.shard == shard)?.stream));
        let message = ShareMessage::EndOffsets {
            token: id.0,
            place: id.1,
            streams: streams.collect(),
        };
        self.turn.send(shard, Message::Share(message));
    }
}

/// Builds the response from the coordinators' start offsets, and lists the lags to query.
pub(super) fn start_offsets(
    metadata: &MetadataCopy,
    wanted: Vec<GroupToDescribe>,
    responses: impl Iterator<Item = ShareResponse>,
) -> (DescribeShareGroupOffsetsResponse, Vec<PendingLag>) {
    let mut response = DescribeShareGroupOffsetsResponse::default();
    let mut lags = Vec::new();
    for (group, outcome) in wanted.into_iter().zip(responses) {
        let mut entry = GroupOffsets {
            group_id: group.group_id,
            ..Default::default()
        };
        let found = match outcome {
            ShareResponse::Offsets(found) => found,
            _ => Err(ShareError::NotAvailable),
        };
        match found {
            Ok(found) => {
                let offsets = found.into_iter().map(|progress| (progress.0, progress));
                let offsets = offsets.collect();
                entry.topics = offsets_of(metadata, group.topics, &offsets);
                lags.extend(pending_lags(response.groups.len(), &entry.topics, &offsets));
            }
            Err(error) => entry.error_code = ApiError::from(error).code.code(),
        }
        response.groups.push(entry);
    }
    (response, lags)
}

/// Fills in the lags. `pending` and `responses` are in request order.
pub(super) fn add_lags(
    response: &mut DescribeShareGroupOffsetsResponse,
    pending: Vec<Vec<PendingLag>>,
    responses: impl Iterator<Item = ShareResponse>,
) {
    for (parts, outcome) in pending.into_iter().zip(responses) {
        let ShareResponse::Ends(ends) = outcome else {
            continue;
        };
        for (one, end) in parts.iter().zip(ends) {
            let [group, topic, index] = one.at;
            let part = &mut response.groups[group].topics[topic].partitions[index];
            part.lag = Lag(end.and_then(|end| one.reached.lag(end)).unwrap_or(-1));
        }
    }
}

fn offsets_of(
    metadata: &MetadataCopy,
    wanted: Option<Vec<TopicToDescribe>>,
    offsets: &GroupProgress,
) -> Vec<TopicOffsets> {
    let part = |id, index| {
        let found = offsets.get(&(id, index));
        let (start, epoch) = found.map_or((-1, 0), |progress| (progress.1, progress.2));
        PartitionOffsets {
            partition_index: index,
            start_offset: start,
            leader_epoch: epoch,
            ..Default::default()
        }
    };
    let topic = |name, id, partitions| TopicOffsets {
        topic_name: name,
        topic_id: id,
        partitions,
        ..Default::default()
    };
    let Some(wanted) = wanted else {
        let all = offsets.keys().map(|(id, index)| (*id, part(*id, *index)));
        let topics = by_topic(all).into_iter();
        let topics =
            topics.filter_map(|(id, parts)| Some(topic(topic_name(metadata, id)?.0, id, parts)));
        return topics.collect();
    };
    let topics = wanted.into_iter().map(|wanted| {
        let found = metadata.find_topic(&wanted.topic_name, Uuid::nil());
        let id = found.map_or(Uuid::nil(), |found| found.id);
        let parts = wanted.partitions.into_iter().map(|index| part(id, index));
        topic(wanted.topic_name, id, parts.collect())
    });
    topics.collect()
}

/// Returns where a partition is led, or `None` if it has no leader or was deleted.
fn partition_home(metadata: &MetadataCopy, at: TopicIdPartition) -> Option<Location> {
    let location = metadata.locate("", at.0, at.1)?;
    if metadata.is_led_here(location) {
        return Some((None, location.shard));
    }
    let image = metadata.image()?;
    let (leader, _) = image.leader_of(location)?;
    Some((Some(leader), image.shard_on(leader, location)))
}

/// Returns the partitions of a group for which a lag can be computed.
fn pending_lags(group: usize, topics: &[TopicOffsets], offsets: &GroupProgress) -> Vec<PendingLag> {
    let mut lags = Vec::new();
    for (topic, entry) in topics.iter().enumerate() {
        for (index, part) in entry.partitions.iter().enumerate() {
            let progress = offsets.get(&(entry.topic_id, part.partition_index));
            let progress = progress.filter(|progress| progress.lag(0).is_some());
            lags.extend(progress.map(|progress| PendingLag {
                at: [group, topic, index],
                reached: *progress,
            }));
        }
    }
    lags
}
