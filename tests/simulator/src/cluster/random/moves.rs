//! An operator who moves, shrinks and reorders the replicas of any topic, also of internal ones,
//! and who cancels or redirects moves that are in progress.

use super::super::clients::{ClientChannel, RequestState};
use super::super::reassignment::reassignment_of;
use super::outline::DiskLoss;
use super::scenario::{TOMBSTONES_TOPIC, pick};
use super::secured::OPERATOR;
use super::sim::Sim;
use thalweg_base::NodeId;
use thalweg_base::random::Random;
use thalweg_cluster::{Metadata, PartitionLocation, Topic};
use thalweg_wire::messages::AlterPartitionReassignmentsRequest;

const MOVED: &str = "admin: replicas moved";
const MOVED_INTERNAL: &str = "admin: replicas of an internal topic moved";
const SHRUNK: &str = "admin: replication factor lowered";
const CANCELLED: &str = "admin: move cancelled";
const REDIRECTED: &str = "admin: move redirected";
const REMOVED: &str = "check: replica removed";
const RETURNED: &str = "event: replica returns to a node";
pub const EVENTS: &[&str] = &[
    MOVED,
    MOVED_INTERNAL,
    SHRUNK,
    CANCELLED,
    REDIRECTED,
    REMOVED,
    RETURNED,
];

pub struct Mover {
    random: Random,
    client: ClientChannel,
    /// The average number of simulation steps between two requests.
    steps: u64,
    /// The request in flight, and the event that its success counts as.
    request: Option<(&'static str, AlterPartitionReassignmentsRequest)>,
    /// The metadata at the last step.
    earlier: Metadata,
    /// The replicas that have been removed.
    removed: Vec<(NodeId, PartitionLocation)>,
}

impl Mover {
    pub fn new(mut random: Random) -> Self {
        let client = ClientChannel::new(random.fork(1));
        Self {
            steps: pick(&mut random, &[5, 20, 60]),
            random,
            client: client.with_user(OPERATOR),
            request: None,
            earlier: Metadata::default(),
            removed: Vec::new(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.request.is_none()
    }

    pub fn step(&mut self, sim: &mut Sim, may_start: bool) {
        if self.earlier.version() != sim.metadata.version() {
            self.check_removals(sim);
            self.earlier = sim.metadata.clone();
        }
        if self.request.is_none() && may_start && self.random.one_in(self.steps) {
            self.request = self.draw(sim);
        }
        let Some((event, request)) = &self.request else {
            return;
        };
        match (self.client).poll_request(&mut sim.cluster, || request.clone(), 1) {
            RequestState::Pending => return,
            RequestState::Failed => {}
            RequestState::Received(response) => {
                let mut results = response.responses.iter().flat_map(|it| &it.partitions);
                if results.any(|it| it.error_code == 0) {
                    let topic = &request.topics[0];
                    let lists = topic.partitions.iter();
                    let lists = Vec::from_iter(lists.map(|it| (it.partition_index, &it.replicas)));
                    sim.event(event, format_args!("{} {lists:?}", topic.name.as_str()));
                }
            }
        }
        self.client.disconnect(&mut sim.cluster);
        self.request = None;
    }

    fn draw(&mut self, sim: &Sim) -> Option<(&'static str, AlterPartitionReassignmentsRequest)> {
        let known = &sim.metadata;
        let set_of = |place: PartitionLocation| known.set(place.set?);
        let all = known.topics();
        let mut all = Vec::from_iter(all.flat_map(|it| it.partitions().map(move |at| (it, at))));
        let is_moving = |place| set_of(place).is_some_and(|set| set.is_reassigning());
        if self.random.one_in(3) && all.iter().any(|it| is_moving(it.1)) {
            all.retain(|it| is_moving(it.1));
        } else if self.random.one_in(2) {
            all.retain(|it| !it.0.is_internal());
        }
        let (topic, place) = pick(&mut self.random, &all);
        let brokers = self.draw_replicas(sim, topic);
        // All partitions, every second or one. Those with the same target share their sets.
        let stride = pick(&mut self.random, &[1, 1, 2, u32::MAX, u32::MAX, u32::MAX]);
        let is_moved = |it: &PartitionLocation| it.partition % stride == place.partition % stride;
        let places = topic.partitions().filter(is_moved);
        let lists = Vec::from_iter(places.map(|it| (it.partition as i32, &brokers[..])));
        let mut request = reassignment_of(&topic.name, &lists);
        let event = if is_moving(place) && self.random.one_in(2) {
            (request.topics[0].partitions.iter_mut()).for_each(|it| it.replicas = None);
            CANCELLED
        } else if is_moving(place) {
            REDIRECTED
        } else if topic.is_internal() {
            MOVED_INTERNAL
        } else if brokers.len() < set_of(place).map_or(1, |set| set.nodes.len()) {
            SHRUNK
        } else {
            MOVED
        };
        Some((event, request))
    }

    /// Draws enough brokers that the run's faults leave a good copy of every record.
    fn draw_replicas(&mut self, sim: &Sim, topic: &Topic) -> Vec<i32> {
        let scenario = &sim.scenario;
        let mut factor = scenario.factor(&mut self.random) as usize;
        let needs_three = topic.is_internal() || *topic.name == *TOMBSTONES_TOPIC;
        if needs_three && scenario.disk_loss != DiskLoss::None {
            factor = factor.max(3);
        }
        let mut nodes = Vec::from_iter((0..sim.cluster.nodes as u16).map(NodeId));
        nodes.drain(..scenario.controllers);
        let draw = |_| nodes.swap_remove(self.random.below(nodes.len() as u64) as usize);
        (0..factor).map(draw).map(NodeId::broker_id).collect()
    }

    /// Checks that the remaining replicas have the newest records wherever one was removed.
    fn check_removals(&mut self, sim: &mut Sim) {
        let holds = |known: &Metadata, node, place: Option<PartitionLocation>| {
            place.is_some_and(|place| known.holds(node, place))
        };
        for id in sim.ledger.live() {
            let topic = self.earlier.topic_by_id(id.topic);
            let before = topic.and_then(|it| it.partition(id.index as u32));
            let (Some(place), Some(set)) = (sim.place(id), sim.set(id)) else {
                continue;
            };
            for node in (0..sim.cluster.nodes as u16).map(NodeId) {
                let is_same =
                    |it: &(NodeId, PartitionLocation)| (it.0, it.1.stream) == (node, place.stream);
                match (
                    holds(&self.earlier, node, before),
                    set.nodes.contains(&node),
                ) {
                    (true, false) => {
                        sim.tally.hit(REMOVED);
                        self.removed.push((node, place));
                        if !sim.were_relaxed.contains(&id.topic) {
                            sim.check_newest_flushed(id, &set);
                        }
                    }
                    (false, true) if self.removed.iter().any(is_same) => sim.tally.hit(RETURNED),
                    _ => {}
                }
            }
        }
    }
}
