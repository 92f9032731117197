//! This crate as `thalweg::client` exports it: the released items, among them the functions that
//! set or use a process-wide identity. Each wraps a function that takes a `Connector`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, Mutex};

use crate::coordinator::KeyType;
use crate::leaders::{addresses, by_leader};
use crate::{Client, Cluster, Coordinator, Failure, RetryPolicy, Round, lock};
use thalweg_wire::awaited::Awaited;
use thalweg_wire::client::Message as Request;
use thalweg_wire::messages::MetadataResponse;
use thalweg_wire::messages::metadata_response::MetadataResponsePartition;

pub use crate::{
    ClientError, ClientSecurity, Connection, ConnectionConfig, Connector, EARLIEST, LATEST,
    LOGIN_FAILED, NEWEST, Retry, Stream, address_of, coordinator, first_answer, member,
    metadata_request, text,
};

static INSTALLED: LazyLock<Mutex<Connector>> = LazyLock::new(|| {
    let mut connector = Connector::plaintext();
    connector.notify = crate::notify_terminal;
    Mutex::new(connector)
});

/// Returns the process-wide identity, for released functions that have no parameter for one.
pub fn installed() -> Connector {
    lock(&INSTALLED).clone()
}

/// Calls `Connector::remember_host_name` for `Connection::open`.
pub fn remember_host_name(address: SocketAddr, host_port: &str) {
    installed().remember_host_name(address, host_port);
}

/// The leaders of partitions that the caller numbers with `P`; within one topic, that is the index.
#[derive(Debug, Default)]
pub struct Leaders<P = i32> {
    /// The advertised `HOST:PORT` of each broker, by broker id.
    pub brokers: BTreeMap<i32, String>,
    /// The broker id of each partition's leader; negative if it has none.
    pub partitions: BTreeMap<P, i32>,
}

impl Leaders {
    /// Builds the table from the metadata of a single topic.
    pub fn of_topic(metadata: &MetadataResponse) -> Self {
        let mut leaders = Self::default();
        leaders.update(metadata, |_, partition| Some(partition.partition_index));
        leaders
    }
}

impl<P: Copy + Ord> Leaders<P> {
    /// Adds the brokers of `metadata`, and each partition for which `identify`, given the topic's
    /// name, returns an id.
    pub fn update(
        &mut self,
        metadata: &MetadataResponse,
        mut identify: impl FnMut(&str, &MetadataResponsePartition) -> Option<P>,
    ) {
        self.brokers.extend(addresses(metadata));
        for topic in &metadata.topics {
            let name = topic.name.as_ref().map_or("", |it| it.0.as_str());
            for partition in &topic.partitions {
                if let Some(id) = identify(name, partition) {
                    self.partitions.insert(id, partition.leader_id.0);
                }
            }
        }
    }

    /// Returns the broker id of the leader of `partition`, if it has one.
    pub fn leader(&self, partition: P) -> Option<i32> {
        self.partitions
            .get(&partition)
            .copied()
            .filter(|id| *id >= 0)
    }

    /// Returns true if all brokers share one address. Thalweg may list each shard as a broker.
    pub fn has_one_endpoint(&self) -> bool {
        self.brokers.values().min() == self.brokers.values().max()
    }

    /// Groups `partitions` by the broker id of their leader. Those without one are under -1.
    pub fn by_leader(&self, partitions: &[P]) -> BTreeMap<i32, Vec<P>> {
        by_leader(partitions, |it| self.leader(it))
    }
}

impl ClientSecurity {
    /// Makes these the settings of all connections that are opened without a `Connector`.
    pub fn install(self: Arc<Self>) {
        lock(&INSTALLED).security = self;
    }

    /// Returns the settings that were last installed.
    pub fn installed() -> Arc<Self> {
        installed().security
    }
}

impl Connection {
    pub fn open(address: SocketAddr, config: ConnectionConfig) -> Result<Self, ClientError> {
        installed().open(address, config)
    }
}

impl Client {
    pub fn connect(bootstrap_servers: &str) -> Result<Self, Failure> {
        installed().connect(bootstrap_servers)
    }

    pub fn connect_advertised(address: &str) -> Result<Self, Failure> {
        installed().connect_advertised(address)
    }

    pub fn awaited(bootstrap_servers: &str) -> Option<Vec<Awaited>> {
        installed().awaited(bootstrap_servers)
    }

    thalweg_base::renamed! {
        fn connect_told(a: &str) -> Result<Self, Failure> = connect_advertised;
        fn tell[R: Request](self: &mut Self, a: &R) -> Result<(), Failure> = send_only;
    }
}

impl Cluster {
    pub fn connect(bootstrap_server: &str, topic: &str, create: bool) -> Result<Self, Failure> {
        Self::open(&installed(), bootstrap_server, topic, create)
    }

    thalweg_base::renamed! {
        fn look(self: &mut Self) = check_connection;
    }
}

impl Round {
    pub fn is_served(&mut self, code: i16, what: &str) -> Result<bool, Failure> {
        self.note_code(&installed(), code, what)
    }
}

impl Coordinator {
    pub fn connect(servers: &str, group: &str) -> Result<Self, Failure> {
        Self::open(&installed(), servers, KeyType::Group, group)
    }

    pub fn of_transactions(servers: &str, id: &str) -> Result<Self, Failure> {
        Self::open(&installed(), servers, KeyType::Transaction, id)
    }

    thalweg_base::renamed! {
        fn ask[R: Request](
            self: &mut Self, a: &R, b: i16, c: impl Fn(&R::Response) -> i16
        ) -> Result<R::Response, Failure> = call;
        fn ask_once[R: Request](
            self: &mut Self, a: &R, b: i16, c: impl Fn(&R::Response) -> i16
        ) -> Result<R::Response, Failure> = call_once;
    }
}

impl crate::offsets::OffsetLookup {
    thalweg_base::renamed! {
        fn ask(self: &mut Self, a: &mut Cluster, b: &mut Round) -> Result<(), Failure> = poll;
    }
}

impl RetryPolicy {
    thalweg_base::renamed! {
        fn is_tried(self: &Self) -> bool = is_retrying;
        fn went_well(self: &mut Self) = reset;
    }
}
