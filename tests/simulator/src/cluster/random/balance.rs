//! Runs in which the controller balances with a short delay, and an operator cordons nodes and
//! starts the balancer. Before the checks it must come to rest, and is then turned off.

use super::super::balance::{request_of, response_in};
use super::super::clients::{ClientChannel, RequestState};
use super::features::Feature;
use super::scenario::pick;
use super::secured::OPERATOR;
use super::sim::Sim;
use crate::broker::configs::{BROKER, SET, edit_of};
use thalweg_base::NodeId;
use thalweg_base::random::Random;
use thalweg_cluster::balance::{
    BalanceRequest, BalanceResponse, DELAY_KEY, ENABLE_KEY, Hold, RATE_KEY,
};
use thalweg_cluster::{BrokerScope, Metadata};

const MOVED: &str = "balance: the controller moves replicas";
const RESUMED: &str = "balance: a node is fenced during the controller's moves";
const CORDONED: &str = "balance: node cordoned";
const EMPTIED: &str = "balance: cordoned node emptied";
pub const AT_REST: &str = "check: the balancer comes to rest";
pub const EVENTS: &[&str] = &[MOVED, RESUMED, CORDONED, EMPTIED, AT_REST];

pub struct Operator {
    random: Random,
    client: ClientChannel,
    request: Option<BalanceRequest>,
    /// The response to the last request that got one.
    response: Option<BalanceResponse>,
    /// The metadata at the last step.
    earlier: Metadata,
    /// Whether the operator has stopped making changes of its own.
    has_ended: bool,
}

impl Operator {
    /// Configures the nodes, none of which may have started.
    pub fn of(sim: &mut Sim) -> Option<Self> {
        let mut random = sim.scenario.stream_of(Feature::Balancing)?;
        // At the low rate, each move of the huge batch takes half of a check's timeout.
        let rates = &["1000000", "64000000"][usize::from(sim.scenario.has(Feature::HugeBatch))..];
        let configs = [
            (ENABLE_KEY, "true"),
            (DELAY_KEY, pick(&mut random, &["100", "100", "1000"])),
            (RATE_KEY, pick(&mut random, rates)),
        ];
        (sim.cluster.broker_configs).extend(configs.map(|(key, it)| (key, it.to_owned())));
        Some(Self {
            client: ClientChannel::new(random.fork(1)).with_user(OPERATOR),
            random,
            request: None,
            response: None,
            earlier: Metadata::default(),
            has_ended: false,
        })
    }

    pub fn step(&mut self, sim: &mut Sim, may_start: bool) {
        if self.earlier.version() != sim.metadata.version() {
            self.count_events(sim);
            self.earlier = sim.metadata.clone();
        }
        if self.request.is_none() && may_start && !self.has_ended && self.random.one_in(60) {
            let node = NodeId(self.random.below(sim.cluster.nodes as u64) as u16);
            self.request = Some(match sim.metadata.roster().cordoned.first() {
                Some(node) if self.random.one_in(8) => BalanceRequest::Uncordon(*node),
                None if self.random.one_in(5) => BalanceRequest::Cordon(node),
                _ => pick(
                    &mut self.random,
                    &[BalanceRequest::Start, BalanceRequest::Plan(None)],
                ),
            });
        }
        let Some(request) = self.request else {
            return;
        };
        match (self.client).poll_request(&mut sim.cluster, || request_of(request), 1) {
            RequestState::Pending => return,
            RequestState::Failed => {}
            RequestState::Received(it) if it.error_code != 0 => {}
            RequestState::Received(it) => {
                self.response = Some(response_in(&it.unknown_tagged_fields));
            }
        }
        self.client.disconnect(&mut sim.cluster);
        self.request = None;
    }

    fn count_events(&self, sim: &mut Sim) {
        let (before, after) = (&self.earlier, sim.metadata.clone());
        let holds = |known: &Metadata, node: NodeId| {
            (known.sets_with_partitions()).any(|set| set.nodes.contains(&node))
        };
        let is_moving = after.roster().move_rate.is_some();
        if is_moving && before.roster().move_rate.is_none() {
            sim.event(MOVED, "");
        }
        for (node, _) in after.nodes() {
            let is_cordoned = !after.takes_replicas(node);
            if is_moving && before.is_live(node) && !after.is_live(node) {
                sim.tally.hit(RESUMED);
            } else if is_cordoned && before.takes_replicas(node) {
                sim.event(CORDONED, node.0);
            } else if is_cordoned && holds(before, node) && !holds(&after, node) {
                sim.event(EMPTIED, node.0);
            }
        }
    }

    /// Returns true once no node is cordoned.
    pub fn uncordon(&mut self, sim: &Sim) -> bool {
        let cordoned = sim.metadata.roster().cordoned.first();
        self.request = (self.request).or(cordoned.map(|node| BalanceRequest::Uncordon(*node)));
        self.request.is_none()
    }

    /// Uncordons all nodes. Returns true once the controller has found nothing left to move.
    pub fn settle(&mut self, sim: &Sim) -> bool {
        if self.request.is_some() {
            return false;
        }
        let cordoned = sim.metadata.roster().cordoned.first();
        let request = match (cordoned, self.response.take()) {
            (Some(node), _) => BalanceRequest::Uncordon(*node),
            (None, Some(BalanceResponse::Plan(it))) if it.is_balanced() && self.has_ended => {
                return true;
            }
            (None, Some(BalanceResponse::Plan(it)))
                if matches!(it.hold, Some(Hold::Delay { .. })) =>
            {
                BalanceRequest::Start
            }
            (None, Some(BalanceResponse::Planning(number))) if self.has_ended => {
                BalanceRequest::Plan(Some(number))
            }
            (None, _) => BalanceRequest::Plan(None),
        };
        (self.request, self.has_ended) = (Some(request), true);
        false
    }

    /// Returns true once the switch is off.
    pub fn turn_off(&mut self, sim: &mut Sim) -> bool {
        let request = || edit_of(BROKER, "", &[(ENABLE_KEY, SET, Some("false"))]);
        let state = self.client.poll_request(&mut sim.cluster, request, 1);
        let overrides = sim.metadata.broker_overrides(BrokerScope::Cluster);
        matches!(state, RequestState::Received(_)) && overrides.contains_key(ENABLE_KEY)
    }
}
