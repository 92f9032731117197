//! Finds a group or transaction coordinator, sends it requests, and follows it when it moves.

use std::time::Duration;

use kafka_protocol::protocol::Request;

use super::Failure;
use super::client::{Client, address_of, check, shown, text};
use super::retry::with_retries;
use thalweg_client::coordinator::KeyType;
use thalweg_client::member::GroupCoordinator;
use thalweg_wire::messages::{GroupId, MetadataRequest};
use thalweg_wire::{ApiKey, ErrorCode};

/// JoinGroup timeout. A member can delay a rebalance by `max.poll.interval.ms` (default 5 minutes).
const JOIN_TIMEOUT: Duration = Duration::from_secs(310);

/// A connection to the broker that coordinates one group, or one transactional id.
#[derive(Debug)]
pub struct Coordinator {
    /// Comma-separated brokers to send FindCoordinator to.
    servers: String,
    kind: KeyType,
    /// The group id or transactional id.
    key: String,
    /// The connection, or `None` if the coordinator must be rediscovered.
    client: Option<Client>,
    /// Whether a response was COORDINATOR_NOT_AVAILABLE since the last `take_unavailable`.
    was_unavailable: bool,
}

impl Coordinator {
    /// Connects to a group's coordinator. Retries during an election, but fails at once on an
    /// unreachable address, which indicates a misconfiguration.
    pub fn connect(servers: &str, group: &str) -> Result<Self, Failure> {
        Self::connect_to(servers, KeyType::Group, group)
    }

    /// Connects to the coordinator of a transactional id.
    pub fn of_transactions(servers: &str, id: &str) -> Result<Self, Failure> {
        Self::connect_to(servers, KeyType::Transaction, id)
    }

    fn connect_to(servers: &str, kind: KeyType, key: &str) -> Result<Self, Failure> {
        let mut client = Client::connect(servers)?;
        let address = with_retries(|| client.find_coordinator(kind, key))?;
        Ok(Self {
            servers: servers.to_owned(),
            kind,
            key: key.to_owned(),
            client: Some(Client::connect_advertised(&address)?),
            was_unavailable: false,
        })
    }

    /// Returns a handle to the same coordinator with a separate connection.
    pub fn another(&self) -> Self {
        Self {
            servers: self.servers.clone(),
            kind: self.kind,
            key: self.key.clone(),
            client: None,
            was_unavailable: false,
        }
    }

    pub fn group_id(&self) -> GroupId {
        GroupId(text(&self.key))
    }

    /// Sends `request` at `max_version` or lower. Retries while the coordinator is unreachable, or
    /// the error code from `code_of` says that it has moved or is loading.
    pub fn call<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Failure> {
        with_retries(|| self.call_once(request, max_version, &code_of))
    }

    /// Sends `request` to the coordinator once, without retries.
    pub fn call_once<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Failure> {
        let mut client = self.take_client()?;
        let (_, reply) = if R::KEY == ApiKey::JoinGroup as i16 {
            client.call_within(request, max_version, JOIN_TIMEOUT)?
        } else {
            client.call_at_most(request, max_version)?
        };
        let code = code_of(&reply);
        self.was_unavailable |= code == ErrorCode::CoordinatorNotAvailable.code();
        if is_coordinator_error(code) {
            let kind = match self.kind {
                KeyType::Group => "group",
                KeyType::Transaction => "transactional id",
            };
            check(code, None, &format!("{kind} {}", shown(&self.key)))?;
        }
        self.client = Some(client);
        Ok(reply)
    }

    /// Returns whether a response was COORDINATOR_NOT_AVAILABLE since the last call of this.
    pub(super) fn take_unavailable(&mut self) -> bool {
        std::mem::take(&mut self.was_unavailable)
    }

    /// Returns the failure for a group whose state cannot be written. The error code has no cause,
    /// so that is taken from the cluster's status, if the user may see it.
    pub(super) fn write_failure(&self) -> Failure {
        let cause = match super::status::problems(&self.servers) {
            Ok(problems) if !problems.is_empty() => problems.join("; "),
            _ => "its disk may be full, or too few replicas in sync".to_owned(),
        };
        Failure::try_again(format!(
            "the coordinator of group {} cannot store the group's assignment: {cause}",
            shown(&self.key)
        ))
    }

    /// Returns true if the coordinator supports requests of type `R`.
    pub(super) fn supports<R: Request>(&mut self) -> Result<bool, Failure> {
        let client = with_retries(|| self.take_client())?;
        Ok(self.client.insert(client).version_for::<R>().is_ok())
    }

    /// Takes the open connection, or finds the coordinator again and connects to it.
    fn take_client(&mut self) -> Result<Client, Failure> {
        if let Some(client) = self.client.take().filter(Client::is_open) {
            return Ok(client);
        }
        let address = Client::connect(&self.servers)?.find_coordinator(self.kind, &self.key)?;
        Client::connect_advertised(&address)
    }
}

impl GroupCoordinator for Coordinator {
    type Error = Failure;

    fn group_id(&self) -> GroupId {
        self.group_id()
    }

    fn call<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Failure> {
        // A command leaves its group on exit, which retries must not delay.
        if R::KEY == ApiKey::LeaveGroup as i16 {
            return self.call_once(request, max_version, code_of);
        }
        self.call(request, max_version, code_of)
    }

    fn check(code: i16, _: &'static str, what: &str) -> Result<(), Failure> {
        check(code, None, what)
    }
}

/// Sends `request` to every broker, since each lists only what it coordinates. Yields each
/// connection with its response.
pub fn call_each<R: Request>(
    servers: &str,
    request: &R,
    code_of: impl Fn(&R::Response) -> i16,
) -> Result<impl Iterator<Item = Result<(Client, R::Response), Failure>>, Failure> {
    let no_topics = MetadataRequest::default().with_topics(Some(Vec::new()));
    let (_, metadata) = Client::connect(servers)?.call(&no_topics)?;
    Ok(metadata.brokers.into_iter().map(move |broker| {
        let address = address_of(broker.host.as_str(), broker.port);
        let mut client = Client::connect_advertised(&address)?;
        // Retry: a broker that has just started is still loading its coordinator state.
        let reply = with_retries(|| {
            let (_, reply) = client.call(request)?;
            check(code_of(&reply), None, &address)?;
            Ok(reply)
        })?;
        Ok((client, reply))
    }))
}

/// Returns true if `code` means that the coordinator is loading, unavailable or has moved.
fn is_coordinator_error(code: i16) -> bool {
    matches!(
        ErrorCode::from_i16(code),
        Some(
            ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NotCoordinator
        )
    )
}
