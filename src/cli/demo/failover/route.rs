//! Routes requests to the current leader of one partition.

use std::thread;
use std::time::{Duration, Instant};

use crate::Failure;
use crate::client::{Client, check};
use thalweg_wire::ErrorCode;

use super::nodes;

/// The retry backoff. Short, because it adds to the measured gap.
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
/// The retry timeout, far longer than a failover takes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Connections to a partition's leader and to a broker that supplies metadata.
pub struct Route {
    servers: Vec<String>,
    partition: i32,
    /// The round-robin index into `servers` for metadata requests.
    next_server: usize,
    metadata_client: Option<Client>,
    leader: Option<Leader>,
}

pub struct Leader {
    pub client: Client,
    pub topic_id: uuid::Uuid,
}

impl Route {
    pub fn new(servers: Vec<String>, partition: i32) -> Self {
        Self {
            servers,
            partition,
            next_server: partition as usize,
            metadata_client: None,
            leader: None,
        }
    }

    /// Calls `attempt` on the leader until it succeeds. Rediscovers the leader after a retriable
    /// error.
    pub fn with_retries<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Leader) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let started = Instant::now();
        loop {
            let result = self.leader().and_then(&mut attempt);
            match result {
                Err(failure) if failure.is_retriable() => {
                    self.leader = None;
                    if started.elapsed() > RETRY_TIMEOUT {
                        let Failure { message, .. } = failure;
                        return Err(Failure::failed(format!(
                            "partition {}: no response for {} s; last error: {message}",
                            self.partition,
                            RETRY_TIMEOUT.as_secs()
                        )));
                    }
                    thread::sleep(RETRY_BACKOFF);
                }
                done => return done,
            }
        }
    }

    fn leader(&mut self) -> Result<&mut Leader, Failure> {
        let leader = match self.leader.take() {
            Some(leader) => leader,
            None => self.find()?,
        };
        Ok(self.leader.insert(leader))
    }

    fn find(&mut self) -> Result<Leader, Failure> {
        let mut metadata_client = match self.metadata_client.take() {
            Some(metadata_client) => metadata_client,
            None => {
                // Try the next server, since the previous one may be down.
                self.next_server += 1;
                Client::connect(&self.servers[self.next_server % self.servers.len()])?
            }
        };
        let metadata = nodes::fetch_metadata(&mut metadata_client)?;
        let (server, topic_id) = nodes::leader_of(&metadata, self.partition)
            .ok_or_else(|| Failure::try_again("it has no leader"))?;
        // Keep the metadata connection only on success: a partitioned broker reports stale leaders
        // forever.
        let client = Client::connect_advertised(&server)?;
        self.metadata_client = Some(metadata_client);
        Ok(Leader { client, topic_id })
    }
}

/// Checks an error code like `check`, but treats all of Kafka's retriable errors as retriable.
pub fn check_retriable(code: i16, what: &str) -> Result<(), Failure> {
    let is_retriable = ErrorCode::from_i16(code).is_some_and(ErrorCode::is_retriable);
    check(code, None, what).map_err(|failure| {
        if is_retriable {
            Failure::try_again(failure.message)
        } else {
            failure
        }
    })
}
