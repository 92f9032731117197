//! Routes the requests of `lag` to the partitions' leaders, and answers them there.

use crate::machine::Shard;
use crate::message::{Message, PartIndex, RelayMessage, RequestId};
use crate::peer_protocol::request::{PeerRequest, PeerResponse};
use crate::timers::{Token, TokenOwner};
use thalweg_base::limits::LAG_CHANGES_PER_LEADER_MAX;
use thalweg_base::{NodeId, ShardId};
use thalweg_journal::{ChangedStreams, Generation};
use thalweg_log::{Backlog, BacklogQuery};

impl Shard {
    /// Handles `Timer::Lag`.
    pub(crate) fn continue_lag_round(&mut self) {
        let now = self.turn.now;
        let is_stopping = self.lifecycle.stopping.is_some();
        let wake = |lag: &mut Box<super::LagMonitor>| lag.wake(now, &self.coordinators);
        if is_stopping || !self.lag.as_mut().is_some_and(wake) {
            return;
        }
        let (token, mut requests) = (self.turn.next_token(TokenOwner::Lag), Vec::new());
        let repeated = (self.lag.as_mut()).and_then(|lag| lag.repeat_if_due(token, now.ticks));
        let lag = self.lag.as_ref().filter(|_| repeated.is_none());
        let slice = lag.and_then(|lag| lag.next_slice(&self.view(), &self.coordinators));
        let Some(lag) = &mut self.lag else { return };
        let backlogs = |((node, shard), queries)| (node, PeerRequest::Backlogs(shard, queries));
        if let Some(repeated) = repeated {
            requests.extend(repeated.into_iter().map(backlogs));
        } else if let Some(mut slice) = slice {
            requests.extend(slice.requests.drain(..).map(backlogs));
            lag.on_sent(token, slice, now.ticks);
        } else {
            for ((node, shard), since) in lag.begin_if_due(token, now.ticks) {
                requests.push((node, PeerRequest::Changes(shard, since)));
            }
        }
        lag.set_alarm(&mut self.turn);
        self.send_lag_requests(token, requests);
    }

    fn send_lag_requests(&mut self, token: Token, requests: Vec<(Option<NodeId>, PeerRequest)>) {
        for (index, (node, request)) in (0..).zip(requests) {
            let id = (token, PartIndex(index));
            match node {
                Some(node) => self.send_to_peer(node, id, request),
                None => self.on_peer_request(id, request),
            }
        }
    }

    /// Answers a request about this shard's partitions.
    pub(crate) fn answer_lag_request(&mut self, from: ShardId, id: RequestId, it: PeerRequest) {
        let response = match it {
            PeerRequest::Backlogs(_, queries) => PeerResponse::Backlogs(self.backlogs(&queries)),
            PeerRequest::Changes(_, since) => PeerResponse::Changes(Some(self.changes(since))),
            other => unreachable!("{other:?} is not about lag"),
        };
        let response = Box::new(RelayMessage::Response(response));
        self.turn.send(from, Message::Relay(id, response));
    }

    /// Answers the queries about partitions that this shard is sure to lead.
    fn backlogs(&mut self, queries: &[BacklogQuery]) -> Vec<Option<Backlog>> {
        let replicas = &mut self.replicas;
        let is_serving = self.metadata.is_current && !replicas.has_failed();
        let may_be_deposed = replicas.may_be_deposed(self.turn.now.ticks);
        let backlogs = queries.iter().map(|query| {
            if !is_serving || may_be_deposed && replicas.partitions.is_shared(query.stream) {
                return None;
            }
            let (log, now) = (&mut replicas.partitions, self.turn.now.ticks);
            let local = log.backlog(&mut replicas.journal, *query);
            (replicas.tiering).complete_backlog(query.stream, local, log, now)
        });
        backlogs.collect()
    }

    /// Lists the changed partitions, unless this shard may no longer lead the others.
    fn changes(&mut self, since: Generation) -> ChangedStreams {
        let (replicas, now) = (&mut self.replicas, self.turn.now);
        let mut changes = (replicas.journal).changed_since(since, LAG_CHANGES_PER_LEADER_MAX, now);
        let is_serving = self.metadata.is_current && !replicas.has_failed();
        if !is_serving || replicas.may_be_deposed(now.ticks) {
            changes.streams = None;
        }
        // The coordinator then only has to merge the lists.
        changes.streams.iter_mut().for_each(|it| it.sort_unstable());
        changes
    }
}
