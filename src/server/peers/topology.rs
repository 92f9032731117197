//! Kafka configurations that describe a cluster which Thalweg cannot form.
//!
//! There is no ZooKeeper, and Bitnami's variables are not read. Brokers that expect to find each
//! other through either would start as unrelated single nodes, without any error that a client
//! could see. So the first start with such a configuration is refused.

use std::collections::BTreeMap;

use thalweg_admin::BrokerConfig;
use thalweg_base::NodeId;

use super::{VOTERS, bootstrap};

pub const ROLES: &str = "process.roles";
pub const ZOOKEEPER: &str = "zookeeper.connect";
const OFFSETS_FACTOR: &str = "offsets.topic.replication.factor";

const COMBINED_MODE: &str = "for a cluster, give each node process.roles=broker,controller, a \
    controller listener, and controller.quorum.voters=1@HOST:PORT,2@HOST:PORT,3@HOST:PORT with all \
    of them";

/// The parts of a configuration that indicate whether other nodes exist.
#[derive(Clone, Copy)]
pub struct Topology<'a> {
    pub broker: &'a BrokerConfig,
    /// The keys of Bitnami's `KAFKA_CFG_*` variables, which are not applied.
    pub bitnami: &'a BTreeMap<String, String>,
    /// Whether `zookeeper.connect` is set; `broker` does not store it.
    pub has_zookeeper: bool,
}

/// The reason why a node must not start standalone.
#[derive(Debug, PartialEq, Eq)]
pub struct ImpliedCluster {
    /// The config key that implies a cluster.
    pub key: &'static str,
    pub reason: String,
}

impl ImpliedCluster {
    /// Returns the error message: the reason, and what to configure instead.
    pub fn refusal(&self) -> String {
        let remove = match self.key {
            ROLES => "process.roles and the list of controllers",
            key => key,
        };
        let reason = &self.reason;
        format!("{reason}; {COMBINED_MODE}; for a single node, remove {remove}")
    }
}

impl Topology<'_> {
    /// Checks a node without peers. Returns `None` if its configuration describes a single node.
    pub fn implied_cluster(&self) -> Option<ImpliedCluster> {
        let lists = [VOTERS, bootstrap::KEY].into_iter();
        let mut lists = lists.filter_map(|key| Some((key, self.value(key)?)));
        let Some((key, list)) = lists.next() else {
            return self.zookeeper_cluster();
        };
        let roles = self.value(ROLES);
        if let Some(roles) = roles.filter(|roles| !has_role(roles, "controller")) {
            let obstacle = match self.broker.given(ROLES).and(self.broker.given(key)) {
                Some(_) => "that needs an id of its own, and data that has not run alone",
                None => "KAFKA_CFG_* variables are not read: name them KAFKA_*",
            };
            let reason = format!(
                "{ROLES}={roles} describes a broker of separate controllers ({list}), but \
                 {obstacle}"
            );
            return Some(ImpliedCluster { key: ROLES, reason });
        }
        if list.contains(',') {
            let reason = format!(
                "KAFKA_CFG_* variables describe a cluster ({list}), but are not read: name them \
                 KAFKA_* as for Apache Kafka's image"
            );
            let is_unread = self.broker.given(key).is_none();
            return is_unread.then_some(ImpliedCluster { key, reason });
        }
        let voter: u16 = list.split_once('@')?.0.parse().ok()?;
        let node = self.node().filter(|node| node.0 != voter)?;
        let reason = format!("the only voter is {list}, and this is node {}", node.0);
        Some(ImpliedCluster { key, reason })
    }

    /// Detects a ZooKeeper-based cluster. Only ZooKeeper lists the other brokers, so this relies on
    /// other configs; for example, a single Kafka broker must lower the offsets topic's replication
    /// factor from 3.
    fn zookeeper_cluster(&self) -> Option<ImpliedCluster> {
        if !self.has_zookeeper && !self.bitnami.contains_key(ZOOKEEPER) {
            return None;
        }
        let above_one = [
            "broker.id",
            "node.id",
            "default.replication.factor",
            "min.insync.replicas",
            OFFSETS_FACTOR,
        ];
        let above_one = above_one.into_iter().find_map(|key| {
            let number = self.number(key).filter(|number| *number > 1)?;
            Some(format!("{key} is {number}"))
        });
        let is_default = self.value(OFFSETS_FACTOR).is_none();
        let default = is_default.then(|| format!("{OFFSETS_FACTOR} is 3 by default"));
        let sign = above_one.or(default)?;
        let reason = format!(
            "this looks like one of several brokers ({sign}) that find each other through \
             ZooKeeper, which Thalweg does not use"
        );
        let key = ZOOKEEPER;
        Some(ImpliedCluster { key, reason })
    }

    fn node(&self) -> Option<NodeId> {
        let id = self.number("node.id").or(self.number("broker.id"))?;
        u16::try_from(id).ok().map(NodeId)
    }

    fn number(&self, key: &str) -> Option<i64> {
        self.value(key)?.parse().ok()
    }

    fn value(&self, key: &str) -> Option<&str> {
        let unread = || self.bitnami.get(key).map(String::as_str);
        let value = self.broker.given(key).or_else(unread).map(str::trim);
        value.filter(|value| !value.is_empty())
    }
}

/// True if a value of `process.roles` includes this role.
pub(super) fn has_role(roles: &str, role: &str) -> bool {
    roles.split(',').any(|one| one.trim() == role)
}
