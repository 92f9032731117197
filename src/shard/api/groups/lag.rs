//! Routes the queries of `lag` to the partitions' leaders, and answers them there.

use crate::machine::Shard;
use crate::message::{Message, PartIndex, RelayMessage};
use crate::peer_protocol::codec::RequestId;
use crate::peer_protocol::request::{PeerRequest, PeerResponse};
use thalweg_base::ShardId;
use thalweg_log::BacklogQuery;

impl Shard {
    /// Handles `Timer::Lag`.
    pub(crate) fn continue_lag_round(&mut self) {
        let now = self.turn.now.ticks;
        let is_stopping = self.lifecycle.stopping.is_some();
        if is_stopping || !self.lag.as_mut().is_some_and(|lag| lag.wake(now)) {
            return;
        }
        let lag = self.lag.as_ref();
        let slice = lag.and_then(|lag| lag.next_slice(&self.view(), &self.coordinators));
        let Some(lag) = &mut self.lag else { return };
        let (token, mut requests) = (self.turn.next_token(), Vec::new());
        if let Some(mut slice) = slice {
            requests = std::mem::take(&mut slice.requests);
            lag.on_sent(token, slice, now);
        }
        lag.set_alarm(&mut self.turn);
        for (index, ((node, shard), queries)) in (0..).zip(requests) {
            let id = (token, PartIndex(index));
            match node {
                Some(node) => self.send_to_peer(node, id, PeerRequest::Backlogs(shard, queries)),
                None => self.query_backlogs(id, shard, queries),
            }
        }
    }

    /// Sends queries to a shard of this node. `complete_request` always follows.
    pub(crate) fn query_backlogs(&mut self, id: RequestId, to: ShardId, all: Vec<BacklogQuery>) {
        if !self.config.shards.contains(&to) {
            return self.complete_request(id, PeerResponse::Backlogs(Vec::new()));
        }
        let message = Box::new(RelayMessage::Backlogs(all));
        self.turn.send(to, Message::Relay(id, message));
    }

    /// Answers the queries about partitions that this shard is sure to lead.
    pub(crate) fn answer_backlogs(&mut self, from: ShardId, id: RequestId, all: &[BacklogQuery]) {
        let owner = &mut self.owner;
        let is_serving = self.metadata.is_current && !owner.has_failed();
        let may_be_deposed = owner.may_be_deposed(self.turn.now.ticks);
        let backlogs = all.iter().map(|query| {
            if !is_serving || may_be_deposed && owner.partitions.is_shared(query.stream) {
                return None;
            }
            owner.partitions.backlog(&mut owner.journal, *query)
        });
        let response = RelayMessage::Response(PeerResponse::Backlogs(backlogs.collect()));
        self.turn.send(from, Message::Relay(id, Box::new(response)));
    }
}
