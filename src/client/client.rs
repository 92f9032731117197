//! A connection to one broker that negotiates versions and words its errors for the user.

use std::time::{Duration, Instant};

use crate::failures::connection_failure;
use crate::{
    ClientError, Connection, Connector, Failure, NEWEST, NodeNumbers, Waiting, address_of,
    metadata_request, requests,
};
use thalweg_base::NodeId;
use thalweg_wire::awaited::{AWAITED_TAG, Awaited};
use thalweg_wire::client::Message as Request;
use thalweg_wire::codes::BROKER_IDS_OF_NODES;
use thalweg_wire::messages::MetadataResponse;

/// A connection to a broker. `Connector::connect` opens one.
#[derive(Debug)]
pub struct Client {
    /// `None` only while the client is closed or dropped.
    pub(crate) connection: Option<Connection>,
    pub(crate) address: String,
    pub(crate) connector: Connector,
}

impl Client {
    /// Returns the connector of this connection, which opens others with the same identity.
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// See `Connector::check`.
    pub fn check(&self, code: i16, message: Option<&str>, what: &str) -> Result<(), Failure> {
        self.connector.check(code, message, what)
    }

    /// Fetches the metadata of `topic`, or of all topics. It creates no topic.
    pub fn metadata(&mut self, topic: Option<&str>) -> Result<MetadataResponse, Failure> {
        let request = topic.map_or_else(requests::all_topics, |it| metadata_request([it]));
        Ok(self.call(&request)?.1)
    }

    /// Fetches the metadata without any topic: the brokers and the controller.
    pub fn brokers(&mut self) -> Result<MetadataResponse, Failure> {
        Ok(self.call(&requests::brokers())?.1)
    }

    /// Connects to the broker that `id_of` selects from the cluster metadata. A Thalweg node has
    /// several broker ids, not all of them listed; any of them, or the node id, selects that node.
    pub fn connect_other(
        &mut self,
        id_of: impl Fn(&MetadataResponse) -> i32,
    ) -> Result<Self, Failure> {
        let metadata = self.brokers()?;
        let id = id_of(&metadata);
        let listed = |id| metadata.brokers.iter().find(|one| one.node_id.0 == id);
        let node = || NodeId::named_by(id).and_then(|node| listed(node.broker_id()));
        let Some(found) = listed(id).or_else(node) else {
            let numbers = self.node_numbers();
            let ids = metadata.brokers.iter().map(|one| match one.node_id.0 {
                id if numbers.of(id) == id => id.to_string(),
                id => format!("{id} (node {})", numbers.of(id)),
            });
            let ids: Vec<String> = ids.collect();
            return Err(Failure::not_found(format!(
                "broker {id}; there are {}",
                ids.join(", ")
            )));
        };
        let address = address_of(&found.host, found.port);
        self.connector.connect_advertised(&address)
    }

    /// Returns the cluster's mapping from broker ids to node ids.
    pub fn node_numbers(&self) -> NodeNumbers {
        let tags = &self.connection().versions().unknown_tagged_fields;
        if tags.contains_key(&BROKER_IDS_OF_NODES) {
            NodeNumbers::OfThalweg
        } else {
            NodeNumbers::BrokerIds
        }
    }

    pub(crate) fn awaited_nodes(&self) -> Option<Vec<Awaited>> {
        let tags = &self.connection().versions().unknown_tagged_fields;
        let tag = tags.get(&AWAITED_TAG)?;
        Some(Awaited::decode(tag).unwrap_or_default())
    }

    /// Sends `request` at the latest version both sides support. Returns the version and response.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<(i16, R::Response), Failure> {
        self.call_at_most(request, R::VERSIONS.max)
    }

    /// Sends `request` at version `max_version` or lower, for APIs whose fields changed later.
    pub fn call_at_most<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
    ) -> Result<(i16, R::Response), Failure> {
        if (self.connector.deadline).is_some_and(|it| it <= Instant::now()) {
            return Err(Failure::try_again(
                "the operation took too long, and was stopped",
            ));
        }
        self.with_connection(|connection| {
            let version = connection.negotiate::<R>(max_version)?;
            Ok((version, connection.call(request, version)?))
        })
    }

    /// Sends `request` with a custom timeout, for delayed responses such as JoinGroup's.
    pub fn call_within<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        timeout: Duration,
    ) -> Result<(i16, R::Response), Failure> {
        let usual = self.connection().timeout();
        self.with_connection(|it| it.set_timeout(timeout))?;
        let response = self.call_at_most(request, max_version);
        self.with_connection(|it| it.set_timeout(usual))?;
        response
    }

    /// Returns the `HOST:PORT` that this client has connected to.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Closes the connection, even if a pool could reuse it.
    pub fn close(mut self) {
        self.connection = None;
    }

    /// Returns true if the connection is reusable: still open, and without unread bytes.
    pub fn is_open(&self) -> bool {
        self.connection().is_open()
    }

    /// Returns the version that `call` would use for a request of type `R`.
    pub fn version_for<R: Request>(&self) -> Result<i16, Failure> {
        let version = self.connection().negotiate::<R>(NEWEST);
        version.map_err(|error| self.failure_of(error))
    }

    /// Sends a request that has no response: Produce with acks=0.
    pub fn send_only<R: Request>(&mut self, request: &R) -> Result<(), Failure> {
        self.with_connection(|it| it.send(request, it.negotiate::<R>(NEWEST)?))
    }

    pub(crate) fn connection(&self) -> &Connection {
        self.connection.as_ref().expect("it is not dropped")
    }

    pub(crate) fn connection_mut(&mut self) -> &mut Connection {
        self.connection.as_mut().expect("it is not dropped")
    }

    fn failure_of(&self, error: ClientError) -> Failure {
        let connection = self.connection.as_ref();
        connection_failure(&self.address, connection, &self.connector, error)
    }

    /// Runs `action` on the connection, and converts its error.
    pub(crate) fn with_connection<T>(
        &mut self,
        action: impl FnOnce(&mut Connection) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        let _waiting = Waiting::begin(|| no_response(&self.address));
        let result = action(self.connection.as_mut().expect("it is not dropped"));
        result.map_err(|error| self.failure_of(error))
    }
}

/// Describes the wait for a broker.
pub(crate) fn no_response(address: &str) -> String {
    format!("{address} has not responded yet; 'thalweg cluster status' may show why")
}

impl Drop for Client {
    fn drop(&mut self) {
        // A panic may have interrupted a request.
        let connection = self.connection.take().filter(|_| !std::thread::panicking());
        if let Some((pool, connection)) = self.connector.pool.as_ref().zip(connection) {
            pool.put(&self.address, &self.connector.security, connection);
        }
    }
}
