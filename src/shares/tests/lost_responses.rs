//! Randomized test of heartbeats with joins, crashes, lost responses, a growing topic and restarts
//! of the coordinator: each partition gets a reader in the members' own view.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::config::ShareConfig;
use crate::members::Members;
use crate::request::{JOIN_EPOCH, ShareHeartbeat};
use thalweg_base::random::Random;
use thalweg_base::{Span, Ticks};

const WALKS: u64 = 300;
const STEPS_PER_WALK: u64 = 100;
const NAMES: u64 = 5;
/// A fenced member needs one heartbeat to learn of it, and one to join.
const ROUNDS_TO_SETTLE: usize = 2;

/// A client that repeats a heartbeat unchanged if it gets no response.
#[derive(Debug, Default)]
struct Client {
    epoch: i32,
    partitions: Vec<i32>,
}

#[derive(Default)]
struct Walk {
    members: Members,
    clients: BTreeMap<u64, Client>,
    partitions: u32,
    seconds: u64,
}

impl Walk {
    fn now(&self) -> Ticks {
        Ticks(0) + Span::seconds(self.seconds)
    }

    fn step(&mut self, random: &mut Random) {
        let name = random.below(NAMES);
        match random.below(20) {
            0 => _ = self.clients.remove(&name),
            1 => self.partitions += 1,
            2 if random.one_in(4) => self.members = Members::default(),
            3 => self.seconds += 20,
            _ => self.heartbeat(name, random.one_in(3)),
        }
        self.members.expire(self.now());
    }

    fn heartbeat(&mut self, name: u64, is_response_lost: bool) {
        let (now, partitions) = (self.now(), self.partitions);
        let client = self.clients.entry(name).or_default();
        let request = ShareHeartbeat {
            group: "g".into(),
            member: name.to_string().into(),
            epoch: client.epoch,
            rack: None,
            topics: (client.epoch == JOIN_EPOCH).then(|| vec!["t".into()]),
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
        };
        let topics = |_: &str| Some((Uuid::nil(), partitions));
        match (self.members).heartbeat(request, &topics, &ShareConfig::default(), now) {
            _ if is_response_lost => {}
            Ok(result) => {
                client.epoch = result.epoch;
                if let Some(assignment) = result.assignment {
                    client.partitions = assignment.into_iter().flat_map(|(_, it)| it).collect();
                }
            }
            Err(_) => *client = Client::default(),
        }
    }

    fn round(&mut self) {
        for name in Vec::from_iter(self.clients.keys().copied()) {
            self.heartbeat(name, false);
        }
    }

    /// Runs without faults until the sessions of crashed members have expired.
    fn settle(&mut self) {
        self.clients.entry(0).or_default();
        for _ in 0..ROUNDS_TO_SETTLE {
            self.seconds += 25;
            self.round();
            self.members.expire(self.now());
        }
        self.round();
    }
}

#[test]
fn each_partition_gets_a_reader_after_any_lost_response() {
    let mut random = Random::for_fuzz("share groups with lost responses");
    for walk in 0..WALKS {
        let mut random = random.fork(walk);
        let mut walk = Walk::default();
        for _ in 0..STEPS_PER_WALK {
            walk.step(&mut random);
        }

        walk.settle();

        let read = walk.clients.values().flat_map(|it| &it.partitions);
        let all = BTreeSet::from_iter(0..walk.partitions as i32);
        assert_eq!(
            BTreeSet::from_iter(read.copied()),
            all,
            "{:?}",
            walk.clients
        );
    }
}
