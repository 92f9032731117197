//! Connects a producer to the leaders of its partitions, and to new ones after an error.

use std::thread::{self, JoinHandle};
use std::time::Duration;

use mio::Token;

use super::{Connection, Leader, Producer, Recorder};
use crate::LoadError;
use crate::follow::{LeaderConnection, response_timeout, should_retry};
use crate::sender::{Job, into_data_socket};
use thalweg_client::Stream;

/// How often a producer looks whether a search has ended.
const SEARCH_POLL_NS: u64 = 1_000_000;
/// How often connections are checked for a response timeout.
const TIMEOUT_CHECK_NS: u64 = 250_000_000;

/// A search for new leaders. It has a thread of its own, so that other partitions go on.
pub struct LeaderSearch {
    found: JoinHandle<Result<Vec<LeaderConnection>, LoadError>>,
    /// Since when its partitions have waited for an acknowledgement.
    since_ns: u64,
}

impl Producer<'_> {
    /// Connects to the leaders of the route, or starts to search for those that have failed since.
    pub(super) fn connect(&mut self) -> Result<(), LoadError> {
        let Job { plan, route, .. } = self.job;
        for partition in self.job.partitioner.partitions() {
            let leader = self.index_of(route.leaders[route.leader_of(*partition) as usize].id);
            self.accumulator.set_leader(*partition, Some(leader));
        }
        self.set_windows();
        for known in &route.leaders {
            // After a failover, the window may move to a leader that has none yet.
            let is_used = |it: &Leader<'_>| it.id == known.id && (it.window > 0 || plan.follows());
            let Some(leader) = self.leaders.iter().position(is_used) else {
                continue;
            };
            let address = known.address();
            match route.brokers.connect(address, response_timeout(plan)) {
                Err(error) if should_retry(plan, &error, Duration::ZERO) => {
                    self.start_search(leader, self.job.shared.now_ns());
                }
                connection => self.attach(leader, into_data_socket(connection?, address))?,
            }
        }
        Ok(())
    }

    /// Closes the connection to `leader`, and queues its batches for the next leaders. Returns
    /// `error` if they may not be retried.
    pub(super) fn on_error(
        &mut self,
        leader: usize,
        error: LoadError,
        recorder: &mut Recorder<'_>,
    ) -> Result<(), LoadError> {
        let now_ns = self.job.shared.now_ns();
        let connection = self.leaders[leader].connection.take();
        let batches = connection.map(Connection::close).unwrap_or_default();
        let oldest = batches.iter().filter_map(|it| it.sent_ns).min();
        let since_ns = oldest.unwrap_or(now_ns);
        let count = batches.len();
        for batch in batches.into_iter().rev() {
            self.accumulator.retry(batch);
        }
        let waited = Duration::from_nanos(now_ns - since_ns);
        if !should_retry(self.job.plan, &error, waited) {
            return Err(error);
        }
        recorder.tally.repeat(count);
        self.start_search(leader, since_ns);
        Ok(())
    }

    fn start_search(&mut self, leader: usize, since_ns: u64) {
        let partitions = self.accumulator.forget_leader(leader);
        let plan = self.job.plan.clone();
        let brokers = self.job.route.brokers.clone();
        let found = thread::spawn(move || brokers.find_leaders(&plan, &partitions));
        self.searches.push(LeaderSearch { found, since_ns });
    }

    /// Assigns the partitions of finished searches. A leader keeps one connection for all of them.
    pub(super) fn finish_searches(&mut self, recorder: &mut Recorder<'_>) -> Result<(), LoadError> {
        while let Some(at) = self.searches.iter().position(|it| it.found.is_finished()) {
            let search = self.searches.swap_remove(at);
            (recorder.tally).stall(self.job.shared.now_ns() - search.since_ns);
            for found in search.found.join().unwrap_or(Err(LoadError::Panicked))? {
                let leader = self.index_of(found.id);
                for partition in found.partitions {
                    self.accumulator.set_leader(partition, Some(leader));
                }
                if self.leaders[leader].connection.is_none() {
                    self.attach(leader, found.stream)?;
                }
            }
            self.set_windows();
        }
        Ok(())
    }

    /// Returns when searches and timeouts must next be checked.
    pub(super) fn next_check_ns(&self, now_ns: u64) -> u64 {
        if self.searches.is_empty() {
            now_ns + TIMEOUT_CHECK_NS
        } else {
            now_ns + SEARCH_POLL_NS
        }
    }

    /// Ends the producer, and records the batches that a failure has left without a response.
    pub fn close(self, recorder: &mut Recorder<'_>) {
        let now_ns = self.job.shared.now_ns();
        let connections = self.leaders.into_iter().filter_map(|it| it.connection);
        let in_flight = connections.flat_map(Connection::close);
        for batch in in_flight.chain(self.accumulator.into_batches()) {
            recorder.on_abandoned(self.number, &batch, now_ns);
        }
        for search in self.searches {
            recorder.tally.stall(now_ns - search.since_ns);
        }
    }

    /// Returns the index of the leader with the broker id `id`, and adds it if it is new.
    fn index_of(&mut self, id: i32) -> usize {
        let known = self.leaders.iter().position(|it| it.id == id);
        known.unwrap_or_else(|| {
            self.leaders.push(Leader {
                id,
                connection: None,
                window: 0,
            });
            self.leaders.len() - 1
        })
    }

    fn attach(&mut self, leader: usize, stream: Stream) -> Result<(), LoadError> {
        let connection = Connection::new(&self.job, self.number, stream)?;
        connection.register(self.registry, Token(self.first_token + leader))?;
        self.leaders[leader].connection = Some(connection);
        Ok(())
    }
}
