//! Finds a group or transaction coordinator, sends it requests, and follows it when it moves.

use std::time::Duration;

use crate::admin::status::Status;
use crate::connector::REQUEST_TIMEOUT;
use crate::leaders::addresses;
use crate::member::GroupCoordinator;
use crate::retry::{Retry, RetryPolicy};
use crate::{Client, ClientError, Connection, Connector, Failure, address_of, shown, text};
use thalweg_wire::client::Message as Request;
use thalweg_wire::messages::{FindCoordinatorRequest, FindCoordinatorResponse, GroupId};
use thalweg_wire::{ApiKey, ErrorCode, StrBytes};

/// The last FindCoordinator version with a single key; later versions are batched.
pub const FIND_VERSION_MAX: i16 = 3;
/// JoinGroup timeout. A member can delay a rebalance by `max.poll.interval.ms` (default 5 minutes).
const JOIN_TIMEOUT: Duration = Duration::from_secs(310);

/// The `key_type` of FindCoordinator.
#[derive(Clone, Copy, Debug)]
pub enum KeyType {
    Group = 0,
    Transaction = 1,
}

/// A broker's response to FindCoordinator.
#[derive(Debug)]
pub enum Lookup {
    /// The coordinator's advertised `HOST:PORT`.
    Found(String),
    /// The error code and message.
    Rejected(i16, Option<StrBytes>),
}

impl Lookup {
    pub(crate) fn request(kind: KeyType, key: &str) -> FindCoordinatorRequest {
        FindCoordinatorRequest::default()
            .with_key(text(key))
            .with_key_type(kind as i8)
    }

    pub(crate) fn of(response: FindCoordinatorResponse) -> Self {
        match response.error_code {
            0 => Self::Found(address_of(&response.host, response.port)),
            code => Self::Rejected(code, response.error_message),
        }
    }
}

impl Connection {
    /// Sends FindCoordinator for `key`, at a `version` up to `FIND_VERSION_MAX`.
    pub fn find_coordinator(
        &mut self,
        kind: KeyType,
        key: &str,
        version: i16,
    ) -> Result<Lookup, ClientError> {
        Ok(Lookup::of(self.call(&Lookup::request(kind, key), version)?))
    }
}

/// A connection to the broker that coordinates one group, or one transactional id.
#[derive(Debug)]
pub struct Coordinator {
    connector: Connector,
    /// Comma-separated brokers to send FindCoordinator to.
    servers: String,
    kind: KeyType,
    /// The group id or transactional id.
    key: String,
    /// The connection, or `None` if the coordinator must be rediscovered.
    client: Option<Client>,
    /// Whether a response was COORDINATOR_NOT_AVAILABLE since the last `take_unavailable`.
    was_unavailable: bool,
    policy: CoordinatorPolicy,
}

/// How long a `Coordinator` waits, and what it retries.
#[derive(Clone, Copy, Debug)]
pub struct CoordinatorPolicy {
    pub retry: Retry,
    /// Selects the error codes after which the coordinator is looked up and asked again.
    pub retries_code: fn(i16) -> bool,
    /// Whether a failed connection is retried too.
    pub reconnects: bool,
    /// The timeout of JoinGroup, whose response waits for the other members.
    pub join_timeout: Duration,
}

/// A request that has not reached a working coordinator.
#[derive(Debug)]
pub struct CoordinatorError {
    pub failure: Failure,
    /// The error code of FindCoordinator, if the lookup was rejected.
    pub lookup_code: Option<i16>,
}

impl From<Failure> for CoordinatorError {
    fn from(failure: Failure) -> Self {
        Self {
            failure,
            lookup_code: None,
        }
    }
}

impl Coordinator {
    /// Connects to the coordinator of `key`. Retries during an election, but fails at once on an
    /// unreachable address, which indicates a misconfiguration.
    pub fn open(
        connector: &Connector,
        servers: &str,
        kind: KeyType,
        key: &str,
    ) -> Result<Self, Failure> {
        let mut client = connector.connect(servers)?;
        let address =
            connector.with_retries(|| find(&mut client, kind, key).map_err(|it| it.failure))?;
        let policy = CoordinatorPolicy {
            retry: Retry::within(connector.retry_timeout),
            retries_code: is_coordinator_error,
            reconnects: true,
            join_timeout: JOIN_TIMEOUT,
        };
        Ok(Self {
            client: Some(connector.connect_advertised(&address)?),
            ..Self::unconnected(connector, servers, kind, key, policy)
        })
    }

    /// Returns a handle that finds the coordinator with its first request.
    pub fn unconnected(
        connector: &Connector,
        servers: &str,
        kind: KeyType,
        key: &str,
        policy: CoordinatorPolicy,
    ) -> Self {
        Self {
            connector: connector.clone(),
            servers: servers.to_owned(),
            kind,
            key: key.to_owned(),
            client: None,
            was_unavailable: false,
            policy,
        }
    }

    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// See `Connector::check`.
    pub(crate) fn check(
        &self,
        code: i16,
        message: Option<&str>,
        what: &str,
    ) -> Result<(), Failure> {
        self.connector.check(code, message, what)
    }

    /// Returns a handle to the same coordinator with a separate connection.
    pub fn another(&self) -> Self {
        Self::unconnected(
            &self.connector,
            &self.servers,
            self.kind,
            &self.key,
            self.policy,
        )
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
        let result = self.call_unchecked(request, max_version, &code_of);
        self.check_served(result, code_of)
    }

    /// Like `call`, but returns the last response whatever its error code is.
    pub fn call_unchecked<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, CoordinatorError> {
        let policy = self.policy;
        let attempt = || self.send(request, max_version, &code_of);
        RetryPolicy::with(policy.retry).repeat(attempt, |result| match result {
            Ok(reply) => (policy.retries_code)(code_of(reply)),
            Err(error) => {
                crate::is_worth_waiting(&error.failure)
                    && (policy.reconnects || error.lookup_code.is_some())
            }
        })
    }

    /// Sends `request` to the coordinator once, without retries.
    pub fn call_once<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Failure> {
        let result = self.send(request, max_version, &code_of);
        self.check_served(result, code_of)
    }

    /// Sends `request`, and keeps the connection unless the coordinator may have moved.
    fn send<R: Request>(
        &mut self,
        request: &R,
        max_version: i16,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, CoordinatorError> {
        let mut client = self.take_client()?;
        let (_, reply) = match ApiKey::try_from(R::KEY) {
            // This response waits for the group's leader, which may outlast a short timeout.
            Ok(ApiKey::SyncGroup) => client.call_within(request, max_version, REQUEST_TIMEOUT)?,
            Ok(ApiKey::JoinGroup) => {
                client.call_within(request, max_version, self.policy.join_timeout)?
            }
            _ => client.call_at_most(request, max_version)?,
        };
        let code = code_of(&reply);
        self.was_unavailable |= code == ErrorCode::CoordinatorNotAvailable.code();
        if !(self.policy.retries_code)(code) {
            self.client = Some(client);
        }
        Ok(reply)
    }

    /// Returns a response unless it says that the coordinator is loading, unavailable or has moved.
    fn check_served<T>(
        &self,
        result: Result<T, CoordinatorError>,
        code_of: impl Fn(&T) -> i16,
    ) -> Result<T, Failure> {
        let reply = result.map_err(|it| it.failure)?;
        let code = code_of(&reply);
        if is_coordinator_error(code) {
            let kind = match self.kind {
                KeyType::Group => "group",
                KeyType::Transaction => "transactional id",
            };
            self.check(code, None, &format!("{kind} {}", shown(&self.key)))?;
        }
        Ok(reply)
    }

    /// Returns whether a response was COORDINATOR_NOT_AVAILABLE since the last call of this.
    pub fn take_unavailable(&mut self) -> bool {
        std::mem::take(&mut self.was_unavailable)
    }

    /// Returns the failure for a group whose state cannot be written. The error code has no cause,
    /// so that is taken from the cluster's status, if the user may see it.
    pub fn write_failure(&self) -> Failure {
        let client = self.connector.connect(&self.servers);
        let status = client.and_then(|mut it| Status::gather(&mut it));
        let cause = match status.map(|it| it.without_unknowns().problems()) {
            Ok(problems) if !problems.is_empty() => problems.join("; "),
            _ => "its disk may be full, or too few replicas in sync".to_owned(),
        };
        Failure::try_again(format!(
            "the coordinator of group {} cannot store the group's assignment: {cause}",
            shown(&self.key)
        ))
    }

    /// Returns true if the coordinator supports requests of type `R`.
    pub fn supports<R: Request>(&mut self) -> Result<bool, Failure> {
        let client = RetryPolicy::with(self.policy.retry)
            .run(|| self.take_client().map_err(|it| it.failure))?;
        Ok(self.client.insert(client).version_for::<R>().is_ok())
    }

    /// Takes the open connection, or finds the coordinator again and connects to it.
    fn take_client(&mut self) -> Result<Client, CoordinatorError> {
        if let Some(client) = self.client.take().filter(Client::is_open) {
            return Ok(client);
        }
        let mut client = self.connector.connect(&self.servers)?;
        let address = find(&mut client, self.kind, &self.key)?;
        drop(client);
        Ok(self.connector.connect_advertised(&address)?)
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

    /// Names no user in a denial; `check_code` does.
    fn check(code: i16, _: &'static str, what: &str) -> Result<(), Failure> {
        Connector::plaintext().check(code, None, what)
    }

    fn check_code(&self, code: i16, _: &'static str, what: &str) -> Result<(), Failure> {
        self.connector.check(code, None, what)
    }
}

impl Connector {
    /// Sends `request` to every broker, since each lists only what it coordinates. Yields each
    /// connection with its response.
    pub fn call_each<R: Request>(
        self,
        servers: &str,
        request: &R,
        code_of: impl Fn(&R::Response) -> i16,
    ) -> Result<impl Iterator<Item = Result<(Client, R::Response), Failure>>, Failure> {
        let metadata = self.connect(servers)?.brokers()?;
        Ok(addresses(&metadata).into_values().map(move |address| {
            let mut client = self.connect_advertised(&address)?;
            // Retry: a broker that has just started is still loading its coordinator state.
            let reply = self.with_retries(|| {
                let (_, reply) = client.call(request)?;
                self.check(code_of(&reply), None, &address)?;
                Ok(reply)
            })?;
            Ok((client, reply))
        }))
    }
}

/// Returns the address of the coordinator of `key`.
fn find(client: &mut Client, kind: KeyType, key: &str) -> Result<String, CoordinatorError> {
    let lookup = client.with_connection(|connection| {
        let version = connection.negotiate::<FindCoordinatorRequest>(FIND_VERSION_MAX)?;
        connection.find_coordinator(kind, key, version)
    });
    match lookup? {
        Lookup::Found(address) => Ok(address),
        Lookup::Rejected(code, message) => {
            let what = format!("the coordinator of {}", shown(key));
            Err(CoordinatorError {
                failure: client.connector.rejection(code, message.as_deref(), &what),
                lookup_code: Some(code),
            })
        }
    }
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
