//! Measures the coordinator's CPU cost of rebalancing a large consumer group (KIP-848): all members
//! join, then one more does. Writes complete immediately.
//!
//! `cargo bench --bench rebalance`

mod support;

use std::time::Instant;

use support::{Size, print_head};
use thalweg_base::random::Random;
use thalweg_base::{Now, Ticks, WallMs};
use thalweg_groups::request::ConsumerHeartbeat;
use thalweg_groups::topics::Partitions;
use thalweg_groups::{Caller, Effects, GroupConfig, GroupRequest, GroupResponse, Groups};
use uuid::Uuid;

const SEED: u64 = 1;
const OFFSETS_PARTITION: u32 = 0;

struct Member {
    id: String,
    epoch: i32,
    owned: Partitions,
}

/// A consumer group, with statistics of its heartbeats.
struct Group {
    groups: Groups,
    members: Vec<Member>,
    longest_us: f64,
    heartbeats: u64,
}

fn main() {
    let size = Size::from_args(20, 1_000);
    print_head(SEED);
    for per_member in [1, 10] {
        let partitions = size.runs as u32 * per_member;
        let mut group = Group::new(partitions);
        let all = group.timed(size.runs);
        let one = group.timed(1);
        println!(
            "{partitions} partitions: {} members join: {all}; one more: {one}",
            size.runs
        );
        let owned = group
            .members
            .iter()
            .flat_map(|member| member.owned.values());
        let owned: usize = owned.map(|numbers| numbers.len()).sum();
        assert_eq!(
            owned, partitions as usize,
            "not every partition has an owner"
        );
    }
}

impl Group {
    fn new(partitions: u32) -> Self {
        let mut groups = Groups::new(GroupConfig::default(), Random::with_seed(SEED));
        groups
            .topics
            .put(&"t".into(), Uuid::from_u128(1), partitions);
        groups.open(OFFSETS_PARTITION);
        groups.loaded(OFFSETS_PARTITION, &|_| true, now(), &mut Effects::default());
        Self {
            groups,
            members: Vec::new(),
            longest_us: 0.0,
            heartbeats: 0,
        }
    }

    /// Adds `joining` members, and sends heartbeats until the group is stable.
    fn timed(&mut self, joining: u64) -> String {
        (self.longest_us, self.heartbeats) = (0.0, 0);
        let began = Instant::now();
        for _ in 0..joining {
            self.members.push(Member {
                id: format!("member-{}", self.members.len()),
                epoch: 0,
                owned: Partitions::new(),
            });
            self.heartbeat(self.members.len() - 1);
        }
        let mut is_new = true;
        while std::mem::take(&mut is_new) {
            for index in 0..self.members.len() {
                is_new |= self.heartbeat(index);
            }
        }
        format!(
            "{:.1} ms in {} heartbeats, the longest {:.0} us",
            began.elapsed().as_secs_f64() * 1e3,
            self.heartbeats,
            self.longest_us
        )
    }

    /// Sends a heartbeat. Returns true if the member's epoch or assignment changed.
    fn heartbeat(&mut self, index: usize) -> bool {
        let member = &self.members[index];
        let request = ConsumerHeartbeat {
            group: "g".into(),
            member: member.id.as_str().into(),
            epoch: member.epoch,
            rebalance_timeout_ms: 60_000,
            topics: Some(["t".into()].into()),
            owned: Some(member.owned.clone()),
            names_itself: true,
            client_id: "bench".into(),
            ..ConsumerHeartbeat::default()
        };
        let caller = Caller {
            shard: Default::default(),
            token: 0,
            part: 0,
        };
        let mut out = Effects::default();
        let began = Instant::now();
        let request = GroupRequest::Beat(Box::new(request));
        self.groups
            .handle(caller, OFFSETS_PARTITION, request, now(), &mut out);
        for write in std::mem::take(&mut out.writes) {
            self.groups.written(write.id, Ok(()), now(), &mut out);
        }
        self.longest_us = self.longest_us.max(began.elapsed().as_secs_f64() * 1e6);
        self.heartbeats += 1;
        let Some((_, GroupResponse::Beaten(Ok(response)))) = out.answers.pop() else {
            panic!("no answer to {}", self.members[index].id);
        };
        let member = &mut self.members[index];
        let owned = response.assigned.unwrap_or_else(|| member.owned.clone());
        let is_new = member.epoch != response.epoch || member.owned != owned;
        (member.epoch, member.owned) = (response.epoch, owned);
        is_new
    }
}

fn now() -> Now {
    Now {
        ticks: Ticks(1),
        wall: WallMs(1),
    }
}
