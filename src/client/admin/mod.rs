//! The admin client, which the commands and the console share.
//!
//! Each module adds the methods of one subject to `Admin`. A request that belongs to a sequence on
//! one connection is a method of `Client` instead.

pub mod configs;
pub mod durability;
pub mod partition_stats;
mod topics;

pub mod groups;
pub mod transactions;

pub mod acls;
pub mod users;

pub mod assignments;
mod brokers;
pub mod elections;
mod hidden_topics;
mod set_aside;
pub mod status;
pub mod verify;

use crate::coordinator::KeyType;
use crate::{Client, Cluster, Connector, Coordinator, Failure};
use thalweg_wire::ErrorCode;
use thalweg_wire::client::Message as Request;

pub use topics::{TopicCounts, name_of};

/// How long a broker may take for a change of the metadata.
pub const ADMIN_TIMEOUT_MS: i32 = 30_000;

/// A topic name and partition index.
pub type Partition = thalweg_wire::membership::PartitionOf;

/// One identity on one cluster. It holds no connection: each operation opens those that it needs.
#[derive(Clone, Debug)]
pub struct Admin {
    connector: Connector,
    /// The comma-separated bootstrap servers.
    servers: String,
}

impl Admin {
    pub fn new(connector: &Connector, bootstrap_servers: &str) -> Self {
        Self {
            connector: connector.clone(),
            servers: bootstrap_servers.to_owned(),
        }
    }

    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Connects to the first bootstrap server that responds.
    pub fn connect(&self) -> Result<Client, Failure> {
        self.connector.connect(&self.servers)
    }

    /// Finds the leaders of an existing topic.
    pub fn leaders_of(&self, topic: &str) -> Result<Cluster, Failure> {
        Cluster::open(&self.connector, &self.servers, topic, false)
    }

    /// Connects to the coordinator of a group or a transactional id.
    pub fn coordinator(&self, kind: KeyType, key: &str) -> Result<Coordinator, Failure> {
        Coordinator::open(&self.connector, &self.servers, kind, key)
    }

    fn check(&self, code: i16, message: Option<&str>, what: &str) -> Result<(), Failure> {
        self.connector.check(code, message, what)
    }

    /// Sends `request` to the bootstrap server at `max_version` or lower. Resends it to the
    /// controller if `code_of` returns `NOT_CONTROLLER`, as in ZooKeeper-based clusters.
    fn call_controller<R: Request>(
        &self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Failure> {
        let mut client = self.connect()?;
        let (_, reply) = client.call_at_most(request, max_version)?;
        if code_of(&reply) != ErrorCode::NotController.code() {
            return Ok(reply);
        }
        let metadata = client.brokers()?;
        let id = metadata.controller_id;
        // A fenced node names a controller that it does not list. Its own error says more.
        if metadata.brokers.iter().all(|it| it.node_id != id) {
            return Ok(reply);
        }
        let mut controller = client.connect_other(|_| id.0)?;
        let (_, reply) = controller.call_at_most(request, max_version)?;
        Ok(reply)
    }
}
