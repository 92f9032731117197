//! Runs in which an operator changes the widths of topics beside all other faults, and new
//! connections move to the shard with the fewest.

use std::collections::BTreeSet;

use super::super::clients::{ClientChannel, RequestState};
use super::super::logins::SUPER_USER;
use super::admin::FIRST_TOPIC;
use super::features::Feature;
use super::run::Run;
use super::scenario::pick;
use super::sim::Sim;
use crate::broker::configs::{SET, TOPIC, edit_of};
use thalweg_base::random::Random;
use thalweg_cluster::{Metadata, Topic};
use thalweg_log::SHARD_COUNT;

const CHANGED: &str = "shards: width set";
const REACHED: &str = "check: the topics get their widths";
pub const EVENTS: &[&str] = &[CHANGED, REACHED];

pub struct Widths {
    random: Random,
    client: ClientChannel,
    /// The topic and the width of the request in flight.
    request: Option<(&'static str, &'static str)>,
}

impl Widths {
    pub fn of(sim: &mut Sim) -> Option<Self> {
        let mut random = sim.scenario.stream_of(Feature::Widths)?;
        sim.cluster.deployment.has_widths = true;
        Some(Self {
            client: ClientChannel::new(random.fork(1)).with_user(SUPER_USER),
            random,
            request: None,
        })
    }

    pub fn inject(&mut self) {
        if self.request.is_none() && self.random.one_in(100) {
            let topic = pick(&mut self.random, &[FIRST_TOPIC, "second"]);
            self.request = Some((topic, pick(&mut self.random, &["1", "1", "2", "8", "0"])));
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        let Some((topic, width)) = self.request else {
            return;
        };
        let request = || edit_of(TOPIC, topic, &[(SHARD_COUNT, SET, Some(width))]);
        match self.client.poll_request(&mut sim.cluster, request, 1) {
            RequestState::Pending => return,
            RequestState::Received(response) if response.responses[0].error_code == 0 => {
                sim.event(CHANGED, format_args!("{topic} to {width}"));
            }
            _ => {}
        }
        self.client.disconnect(&mut sim.cluster);
        self.request = None;
    }

    pub fn is_idle(&self) -> bool {
        self.request.is_none()
    }
}

/// Returns whether a topic lies on as many shards of each live node as it sets and can fill.
fn has_its_width(metadata: &Metadata, topic: &Topic) -> bool {
    let Some(width) = topic.config.shard_count else {
        return true;
    };
    let mut nodes = metadata.nodes().map(|(node, _)| node);
    nodes.all(|node| {
        let held = topic.partitions().filter(|it| metadata.holds(node, *it));
        let shards = Vec::from_iter(held.map(|it| metadata.shard_on(node, it)));
        let possible = shards.len().min(metadata.shard_count(node));
        BTreeSet::from_iter(shards).len() == possible.min(width.into())
    })
}

impl Run {
    /// Checks that the moves end with the widths that are set, while clients write.
    pub fn check_widths(&mut self) -> Option<()> {
        self.sim.tally.hit(REACHED);
        self.until("a topic does not get its width", |run| {
            let metadata = &run.sim.metadata;
            metadata.topics().all(|it| has_its_width(metadata, it))
        })
    }
}
