//! Reads the start offsets and the lag of share groups (KIP-1226).

use super::*;
use thalweg_wire::shares::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupToDescribe,
    PartitionOffsets,
};

/// Builds a DescribeShareGroupOffsets request for all partitions of group `g`.
pub fn offsets_request() -> DescribeShareGroupOffsetsRequest {
    let group = GroupToDescribe {
        group_id: text("g"),
        ..Default::default()
    };
    DescribeShareGroupOffsetsRequest {
        groups: vec![group],
        ..Default::default()
    }
}

/// Returns the group's start offset and lag in each partition of topic `t`.
pub fn starts_and_lags(reply: DescribeShareGroupOffsetsResponse) -> Vec<(i64, i64)> {
    let mut group = reply.groups.into_iter().next().expect("the group");
    assert_eq!(group.error_code, 0, "{group:?}");
    let topic = group.topics.pop().expect("its topic");
    let start_and_lag = |part: &PartitionOffsets| (part.start_offset, part.lag.0);
    topic.partitions.iter().map(start_and_lag).collect()
}

impl Broker {
    pub fn start_and_lag(&mut self) -> (i64, i64) {
        let socket = self.connect();
        starts_and_lags(self.call(socket, &offsets_request(), 1))[0]
    }
}
