//! The connection of one sequence to one broker, with the retries that every client makes.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{FindCoordinatorRequest, GroupId, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::{Request, StrBytes};

use crate::connection::{Connection, Received};

/// The maximum time for a broker to reach an expected state.
const WAIT_MAX: Duration = Duration::from_secs(25);
const BACKOFF_MIN: Duration = Duration::from_millis(4);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR and
/// CONCURRENT_TRANSACTIONS: clients retry these, so applications do not see them.
const RETRIABLE: [i16; 4] = [14, 15, 16, 51];
const GROUP_RESOURCE: i8 = 32;

/// A result whose error explains why the sequence cannot continue on this broker.
pub type Fallible<T = ()> = Result<T, String>;

pub struct Client {
    address: SocketAddr,
    connection: Connection,
    /// The prefix of every name, so that sequences share no topic, group or transactional id.
    prefix: String,
    /// Milliseconds since 1970, the same for both brokers.
    pub now: i64,
}

/// Paces a polling loop, and ends it after `WAIT_MAX`.
pub struct Backoff {
    until: Instant,
    pause: Duration,
}

impl Backoff {
    pub fn new() -> Self {
        Self {
            until: Instant::now() + WAIT_MAX,
            pause: BACKOFF_MIN,
        }
    }

    pub fn is_expired(&self) -> bool {
        Instant::now() > self.until
    }

    /// Sleeps before the next attempt. Returns false if the time is up.
    pub fn pause(&mut self) -> bool {
        thread::sleep(self.pause);
        self.pause = (self.pause * 2).min(BACKOFF_MAX);
        !self.is_expired()
    }
}

impl Client {
    pub fn connect(address: SocketAddr, prefix: String, now: i64) -> Fallible<Self> {
        let mut client = Self {
            address,
            connection: open(address)?,
            prefix,
            now,
        };
        // Kafka creates its internal topics when a coordinator is first looked up.
        for key_type in [0, 1] {
            let request = FindCoordinatorRequest::default().with_key(client.group().0);
            let request = request.with_key_type(key_type);
            let (code, _) = client.call_retrying(&request, 3, |it| it.error_code)?;
            succeeded("FindCoordinator", code)?;
        }
        Ok(client)
    }

    /// Closes the connection, waits until the broker has closed its end, and opens another.
    pub fn reconnect(&mut self) -> Fallible {
        self.connection.close();
        self.connection = open(self.address)?;
        Ok(())
    }

    pub fn name(&self, suffix: &str) -> StrBytes {
        StrBytes::from_string(format!("{}-{suffix}", self.prefix))
    }

    /// Returns the id of the sequence's only group.
    pub fn group(&self) -> GroupId {
        GroupId(self.name("group"))
    }

    pub fn call<R: Request>(&mut self, request: &R, version: i16) -> Fallible<R::Response> {
        self.connection.send(request, version)?;
        match self.connection.receive::<R>(version) {
            Ok(Received::Message(response, _)) => Ok(response),
            Ok(Received::Undecodable(why)) => Err(format!("API {}: {why}", R::KEY)),
            Err(silence) => Err(format!("API {}: {silence:?}", R::KEY)),
        }
    }

    /// Repeats the request until `is_final` holds or the time is up. Returns the last response.
    pub fn call_until<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        is_final: impl Fn(&R::Response) -> bool,
    ) -> Fallible<R::Response> {
        let mut backoff = Backoff::new();
        loop {
            let response = self.call(request, version)?;
            if is_final(&response) || !backoff.pause() {
                return Ok(response);
            }
        }
    }

    /// Repeats the request while its error is retriable. Returns the error code and the response.
    pub fn call_retrying<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        code: impl Fn(&R::Response) -> i16,
    ) -> Fallible<(i16, R::Response)> {
        let response = self.call_until(request, version, |it| !RETRIABLE.contains(&code(it)))?;
        Ok((code(&response), response))
    }

    /// Sets configs of the group. Kafka applies them shortly after it has responded.
    pub fn configure_group(&mut self, configs: &[(&str, String)]) -> Fallible {
        let configs = configs.iter().map(|(key, value)| {
            AlterableConfig::default()
                .with_name(StrBytes::from_string(key.to_string()))
                .with_value(Some(StrBytes::from_string(value.clone())))
        });
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP_RESOURCE)
            .with_resource_name(self.group().0)
            .with_configs(configs.collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        let response = self.call(&request, 1)?;
        let mut results = response.responses.iter();
        match results.find(|it| it.error_code != 0) {
            Some(refused) => Err(format!("group config: {:?}", refused.error_message)),
            None => Ok(()),
        }
    }
}

fn open(address: SocketAddr) -> Fallible<Connection> {
    Connection::open(address).map_err(|error| format!("connect: {error}"))
}

/// Returns the first nonzero error code, or 0.
pub fn first_error(codes: impl IntoIterator<Item = i16>) -> i16 {
    codes.into_iter().find(|code| *code != 0).unwrap_or(0)
}

/// Converts a nonzero error code into an error that stops the sequence.
pub fn succeeded(what: &str, code: i16) -> Fallible {
    match code {
        0 => Ok(()),
        code => Err(format!("{what}: error {code}")),
    }
}
