//! Routes requests to the current leader of one partition.

use crate::Failure;
use crate::client::{Client, check};
use thalweg_client::{Leaders, Retry};
use thalweg_wire::ErrorCode;

use super::nodes;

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
        let on_leader = || {
            let mut leader = self.leader.take().map_or_else(|| self.find(), Ok)?;
            attempt(&mut leader).inspect(|_| self.leader = Some(leader))
        };
        match Retry::FAILOVER.on_error(on_leader, Failure::is_retriable) {
            Err(failure) if failure.is_retriable() => Err(Failure::failed(format!(
                "partition {}: no response for {} s; last error: {}",
                self.partition,
                Retry::FAILOVER.timeout.as_secs(),
                failure.message
            ))),
            done => done,
        }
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
        let leaders = Leaders::of_topic(&metadata);
        let (server, topic_id) = leaders
            .leader(self.partition)
            .and_then(|id| leaders.brokers.get(&id))
            .zip(metadata.topics.first().map(|topic| topic.topic_id))
            .ok_or_else(|| Failure::try_again("it has no leader"))?;
        // Keep the metadata connection only on success: a partitioned broker reports stale leaders
        // forever.
        let client = Client::connect_advertised(server)?;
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
