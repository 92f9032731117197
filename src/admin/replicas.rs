//! Replica placement and min ISR of new partitions in a multi-node cluster.

use thalweg_base::NodeId;
use thalweg_cluster::roles::BrokerDefaults;
use thalweg_cluster::{MIN_ISR_KEY, Metadata, Placement, Replicas, SetKind, Topic};
use thalweg_log::Overrides;
use thalweg_wire::messages::BrokerId;
use thalweg_wire::messages::create_topics_request::CreatableTopic;

use super::broker_config::BrokerConfig;
use super::broker_key::BrokerKey;
use super::error::AdminError;
use super::in_force::InForce;

const INTERNAL_FACTOR_KEY: &str = "offsets.topic.replication.factor";
/// The internal topics share their replica sets, so all get the highest of these factors.
const INTERNAL_FACTOR_KEYS: [&str; 3] = [
    INTERNAL_FACTOR_KEY,
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.replication.factor",
];

/// The cluster state and broker config that replica placement depends on.
#[derive(Clone, Copy)]
pub struct PlacementContext<'a> {
    pub known: &'a Metadata,
    pub broker: InForce<'a>,
    /// The only voter of the metadata quorum, if there is exactly one.
    pub decides_alone: Option<NodeId>,
    /// The number of brokers, including configured ones that have not registered.
    pub listed: usize,
}

impl PlacementContext<'_> {
    /// Returns the default replication factor. For internal topics it is capped at the number of
    /// nodes, so that groups are always available.
    pub fn default_replicas(self, is_internal: bool) -> Replicas {
        let (factor, max) = if is_internal {
            let hosts = self
                .known
                .brokers()
                .filter(|node| self.known.takes_replicas(*node));
            (internal_factor(self.broker), hosts.count())
        } else {
            let factor = self.broker.number("default.replication.factor");
            (factor, usize::from(u16::MAX))
        };
        Replicas::Factor(factor.unwrap_or(1).clamp(1, max.max(1) as i64) as u16)
    }

    /// Returns the placement of an auto-created or internal topic.
    pub fn default_placement(self, is_internal: bool) -> Placement {
        self.default_placement_with(&Overrides::new(), is_internal)
    }

    /// Like `default_placement`, for a topic that is created with these `configs`.
    pub fn default_placement_with(self, configs: &Overrides, is_internal: bool) -> Placement {
        let replicas = self.default_replicas(is_internal);
        let placement = self.placement(replicas, configs, is_internal);
        self.on_founder(&placement).unwrap_or(placement)
    }

    /// Keeps a new internal topic on the founder while a single node grows into a cluster, so that
    /// groups and transactions do not depend on the new nodes. The topic is replicated once those
    /// are voters. Empty nodes that start together replicate it immediately.
    fn on_founder(self, placement: &Placement) -> Option<Placement> {
        let Placement::Replicated { kind, .. } = placement else {
            return None;
        };
        // Partitions without a replica set are stored on the founder.
        let alone = self.known.founder().filter(|_| kind.is_internal);
        let alone = alone.filter(|founder| self.decides_alone == Some(*founder))?;
        // Separate brokers never become voters, and a separate controller stores no partition.
        if !self.known.roster().brokers.is_empty() || !self.known.is_broker(alone) {
            return None;
        }
        let is_one_missing = self.known.brokers().count() < self.listed;
        if !is_one_missing && (kind.min_in_sync < 2 || !self.known.has_unreplicated_data()) {
            return None;
        }
        let (_, shards) = self.known.nodes().find(|(node, _)| *node == alone)?;
        Some(Placement::Among(shards.to_vec()))
    }

    /// Returns the requested or default replication factor of a topic without manual assignments.
    pub(super) fn requested_replicas(self, topic: &CreatableTopic) -> Replicas {
        let factor = u16::try_from(topic.replication_factor);
        factor.map_or_else(|_| self.default_replicas(false), Replicas::Factor)
    }

    /// Validates a partition's replica list and returns its nodes, preferred leader first.
    pub fn resolve_nodes(self, brokers: &[BrokerId]) -> Result<Vec<NodeId>, AdminError> {
        let mut nodes = Vec::new();
        for broker in brokers {
            let node = NodeId::named_by(broker.0);
            let node = node.filter(|node| self.known.brokers().any(|it| it == *node));
            let Some(node) = node else {
                let message = format!("there is no broker {}", broker.0);
                return Err(AdminError::Assignment(message));
            };
            if let Some(position) = nodes.iter().position(|other| *other == node) {
                let (first, second) = (brokers[position].0, broker.0);
                let message = if first == second {
                    format!("broker {second} is listed twice")
                } else {
                    format!(
                        "brokers {first} and {second} are both node {}, and two replicas never \
                         share a node: name one of them",
                        node.0
                    )
                };
                return Err(AdminError::Assignment(message));
            }
            nodes.push(node);
        }
        if nodes.is_empty() {
            Err(AdminError::Assignment(
                "the list of replicas is empty".to_owned(),
            ))
        } else {
            Ok(nodes)
        }
    }

    /// Builds a replicated placement. The min ISR is the topic's, or else the broker's, capped at
    /// the replication factor as in Kafka.
    pub fn placement(
        self,
        replicas: Replicas,
        configs: &Overrides,
        is_internal: bool,
    ) -> Placement {
        let count = count(&replicas);
        let topic_min = configs
            .get(MIN_ISR_KEY)
            .and_then(|value| value.trim().parse().ok());
        let minimum = topic_min
            .or_else(|| self.broker.number(MIN_ISR_KEY))
            .unwrap_or(1);
        let min_in_sync = minimum.clamp(1, i64::from(count.max(1))) as u16;
        let kind = SetKind {
            min_in_sync,
            is_internal,
        };
        Placement::Replicated { replicas, kind }
    }

    /// Returns the replication settings that a topic's new partitions inherit, or `None` if the
    /// topic is unreplicated.
    pub(super) fn inherited(self, topic: &Topic) -> Option<(Replicas, SetKind)> {
        let set = self.known.set(topic.partition(0)?.set?)?;
        let factor = set.target().len();
        Some((Replicas::Factor(factor as u16), set.kind.at_most(factor)))
    }
}

fn internal_factor(broker: InForce<'_>) -> Option<i64> {
    let factors = INTERNAL_FACTOR_KEYS.into_iter();
    factors.filter_map(|name| broker.number(name)).max()
}

/// Sets the default replication factor and min ISR for the cluster size, unless configured: 2 and 1
/// for two nodes, 3 and 2 for more. A later call replaces the values of an earlier one.
pub fn replicate(broker: &mut BrokerConfig, nodes: usize) {
    let [factor, minimum] = match nodes {
        0 | 1 if broker.derived.is_empty() => return,
        0 | 1 => ["1", "1"],
        2 => ["2", "1"],
        _ => ["3", "2"],
    };
    for (name, value) in [
        ("default.replication.factor", factor),
        (MIN_ISR_KEY, minimum),
    ] {
        let is_default = broker.given(name).is_none() || broker.derived.contains(name);
        if let Some(key) = BrokerKey::find(name).filter(|_| is_default) {
            let set = broker.set(key, value);
            debug_assert!(set.is_ok(), "{name}={value}");
            broker.derived.insert(name);
        }
    }
}

/// Returns the values of a static config that a separate controller needs to know.
pub fn configured_defaults(broker: &BrokerConfig) -> BrokerDefaults {
    let configured = |name| {
        broker
            .given(name)
            .filter(|_| !broker.derived.contains(name))?;
        Some(u16::try_from(broker.number(name)?).unwrap_or(u16::MAX))
    };
    let has_factor = INTERNAL_FACTOR_KEYS.iter().any(|name| broker.has(name));
    let factor = internal_factor(InForce::fixed(broker)).filter(|_| has_factor);
    BrokerDefaults {
        min_isr: configured(MIN_ISR_KEY),
        internal_factor: factor.and_then(|it| u16::try_from(it).ok()),
    }
}

/// Returns a separate controller's static config with the values of its brokers.
pub fn with_defaults(controller: &BrokerConfig, defaults: BrokerDefaults) -> BrokerConfig {
    let mut config = controller.clone();
    for (name, value) in [
        (MIN_ISR_KEY, defaults.min_isr),
        (INTERNAL_FACTOR_KEY, defaults.internal_factor),
    ] {
        if let Some((key, value)) = BrokerKey::find(name).zip(value) {
            // A value that this release rejects leaves the controller's in force.
            let _ = config.set(key, &value.to_string());
        }
    }
    config
}

/// Returns the number of replicas per partition.
pub fn count(replicas: &Replicas) -> u16 {
    match replicas {
        Replicas::Factor(factor) => *factor,
        Replicas::Listed(lists) => lists.first().map_or(0, |nodes| nodes.len() as u16),
    }
}

/// Builds a manual assignment, checking that all partitions have the same number of replicas.
pub(super) fn listed(lists: Vec<Vec<NodeId>>) -> Result<Replicas, AdminError> {
    let differs = |nodes: &Vec<NodeId>| nodes.len() != lists[0].len();
    if lists.iter().any(differs) {
        Err(AdminError::Assignment(
            "all partitions of a topic have the same number of replicas".to_owned(),
        ))
    } else {
        Ok(Replicas::Listed(lists))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::ShardId;
    use thalweg_cluster::Command;

    fn three_nodes() -> Metadata {
        let mut metadata = Metadata::default();
        for node in [1, 2, 3].map(NodeId) {
            let shards = vec![ShardId(0)];
            let registered = metadata.apply(&Command::RegisterNode { node, shards });
            registered.expect("it is new");
        }
        metadata
    }

    #[test]
    fn a_topic_can_override_min_insync_replicas() {
        let metadata = three_nodes();
        let mut fixed = BrokerConfig::default();
        let key = BrokerKey::find(MIN_ISR_KEY).expect("it is a key");
        fixed.set(key, "2").expect("it is a number");
        let context = PlacementContext {
            known: &metadata,
            broker: InForce::fixed(&fixed),
            decides_alone: None,
            listed: 3,
        };
        let minimum = |factor, overrides: &[(&str, &str)]| {
            let overrides = overrides
                .iter()
                .map(|(name, value)| (name.to_string(), value.to_string()));
            let replicas = Replicas::Factor(factor);
            match context.placement(replicas, &overrides.collect(), false) {
                Placement::Replicated { kind, .. } => kind.min_in_sync,
                other => panic!("{other:?}"),
            }
        };

        assert_eq!(minimum(3, &[]), 2);
        assert_eq!(minimum(1, &[]), 1);
        assert_eq!(minimum(3, &[(MIN_ISR_KEY, "1")]), 1);
        assert_eq!(minimum(3, &[(MIN_ISR_KEY, "3")]), 3);
        assert_eq!(minimum(3, &[(MIN_ISR_KEY, "9")]), 3);
    }

    #[test]
    fn internal_topics_get_the_highest_factor_also_from_a_separate_controller() {
        let metadata = three_nodes();
        for (offsets, other, expected) in [(1, 3, 3), (2, 1, 2), (1, 1, 1)] {
            for name in &INTERNAL_FACTOR_KEYS[1..] {
                let mut broker = BrokerConfig::default();
                for (name, value) in [(INTERNAL_FACTOR_KEY, offsets), (*name, other)] {
                    let key = BrokerKey::find(name).expect("it is a key");
                    broker.set(key, &value.to_string()).expect("it is a number");
                }
                let controller =
                    with_defaults(&BrokerConfig::default(), configured_defaults(&broker));

                let factors = [&broker, &controller].map(|fixed| {
                    let context = PlacementContext {
                        known: &metadata,
                        broker: InForce::fixed(fixed),
                        decides_alone: None,
                        listed: 3,
                    };
                    count(&context.default_replicas(true))
                });

                assert_eq!(factors, [expected; 2], "{name}={other}");
            }
        }
    }

    #[test]
    fn two_broker_ids_of_one_node_are_refused_as_such() {
        let (metadata, fixed) = (three_nodes(), BrokerConfig::default());
        let context = PlacementContext {
            known: &metadata,
            broker: InForce::fixed(&fixed),
            decides_alone: None,
            listed: 3,
        };
        let refusal = |ids: [i32; 3]| match context.resolve_nodes(&ids.map(BrokerId)) {
            Err(AdminError::Assignment(message)) => message,
            other => panic!("{other:?}"),
        };

        let of_one_node = refusal([1000, 1001, 2000]);

        assert!(of_one_node.starts_with("brokers 1000 and 1001 are both node 1,"));
        assert_eq!(refusal([1000, 2000, 2000]), "broker 2000 is listed twice");
    }

    #[test]
    fn defaults_follow_the_number_of_nodes_and_configured_values_stay() {
        let mut broker = BrokerConfig::default();
        let key = BrokerKey::find(MIN_ISR_KEY).expect("it is a key");
        broker.set(key, "3").expect("it is a number");

        let values = [1, 2, 5, 1].map(|nodes| {
            replicate(&mut broker, nodes);
            ["default.replication.factor", MIN_ISR_KEY].map(|name| broker.number(name))
        });

        assert_eq!(values, [1, 2, 3, 1].map(|it| [Some(it), Some(3)]));
    }

    #[test]
    fn a_list_of_replicas_names_each_broker_once() {
        let (metadata, fixed) = (three_nodes(), BrokerConfig::default());
        let context = PlacementContext {
            known: &metadata,
            broker: InForce::fixed(&fixed),
            decides_alone: None,
            listed: 3,
        };
        let named = |ids: &[i32]| {
            let ids: Vec<BrokerId> = ids.iter().map(|id| BrokerId(*id)).collect();
            context.resolve_nodes(&ids).ok()
        };

        assert_eq!(named(&[2000, 1000]), Some(vec![NodeId(2), NodeId(1)]));
        assert_eq!(named(&[3, 1]), Some(vec![NodeId(3), NodeId(1)]));
        for wrong in [&[][..], &[1000, 1], &[4000], &[-1]] {
            assert_eq!(named(wrong), None, "{wrong:?}");
        }
    }

    #[test]
    fn partitions_with_different_numbers_of_replicas_are_refused() {
        let (one, two) = (vec![NodeId(1)], vec![NodeId(1), NodeId(2)]);

        assert!(listed(vec![two.clone(), two.clone()]).is_ok());
        assert!(listed(vec![two, one]).is_err());
    }
}
