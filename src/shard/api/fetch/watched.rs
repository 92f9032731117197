//! Connects `kept` and `tails`, which both depend on the owners' watches, to the shard.

use crate::api::calls::Call;
use crate::machine::Shard;
use crate::message::{FetchedPart, Message, ShardFetch};
use crate::timers::Token;
use crate::turn::Turn;
use thalweg_base::ShardId;
use thalweg_journal::StreamId;
use thalweg_runtime::ConnectionId;

use super::call::FetchCall;
use super::forgotten::Location;
use super::kept::{Conditions, KeptFetches, KeptId};
use super::racks::ClientRack;

/// The largest `min_bytes` of a kept fetch. A watch causes a read after each append, so a fetch
/// that waits for many batches is cheaper with a wait, which counts their bytes.
const BYTES_MIN_MAX: usize = 4 << 10;

impl Shard {
    /// Begins a request in its connection's kept fetch, which is created if there is memory.
    /// Returns `None` if the request must read all of its partitions.
    pub(super) fn keep_fetch(&mut self, call: &FetchCall) -> Option<KeptId> {
        // A change on another shard takes a moment to arrive here, so a fetch that does not wait
        // asks the owners. So does one that they may send to a follower.
        let waits = call.deadline > self.turn.now.ticks
            && (1..=call.bytes_max.min(BYTES_MIN_MAX)).contains(&call.bytes_min);
        if !waits || call.session.is_some() || matches!(call.rack, ClientRack::Remote(_)) {
            return None;
        }
        let conditions = Conditions {
            metadata_version: self.metadata.image()?.version(),
            api_version: call.context.to.version,
            allows_followers: call.replicas.allows_followers,
            is_inspection: call.replicas.is_inspection,
        };
        let connection = call.context.connection;
        let calls = &self.requests.calls;
        match self.requests.kept.of_connection(connection) {
            Some((_, kept)) if kept.call.is_some_and(|it| calls.is_open(it)) => return None,
            Some((_, kept)) if kept.has_capacity_for(call.requested) => {}
            _ => self.renew_kept_fetch(connection, call.requested),
        }
        let (id, kept) = self.requests.kept.of_connection(connection)?;
        kept.begin_request(conditions);
        Some(id)
    }

    /// Ends the kept fetch of a connection, and the wait of a request that depends on its watches.
    pub(crate) fn end_kept_fetch(&mut self, connection: ConnectionId) {
        let Some((id, kept)) = self.requests.kept.close(connection) else {
            return;
        };
        self.turn.end_watches(id.0, kept.owners);
        self.requests.tails.end(id.0);
        if let Some(token) = kept.call
            && let Some(Call::Fetch(call)) = self.requests.calls.get_mut(token)
        {
            call.kept = None;
            self.end_waits(vec![token]);
        }
    }

    /// Ends kept fetches until they fit beside the sessions, which have grown.
    pub(super) fn evict_kept_fetches(&mut self) {
        let free = self.requests.sessions.free_capacity();
        while self.requests.kept.size() > free
            && let Some(connection) = self.requests.kept.any_connection()
        {
            self.end_kept_fetch(connection);
        }
    }

    /// Handles an owner's notification that watched streams have changed.
    pub(crate) fn on_streams_changed(
        &mut self,
        from: ShardId,
        watch: i32,
        streams: &[StreamId],
        reads: Vec<FetchedPart>,
    ) {
        if from != self.id {
            for stream in self.requests.tails.on_changed(watch, from, streams, reads) {
                self.turn.end_watch(watch, (from, stream));
            }
        }
        let Some(kept) = self.requests.kept.get_mut(KeptId(watch)) else {
            return self.session_changed(from, watch, streams);
        };
        let token = kept.call;
        let reads = streams.iter().filter_map(|it| kept.on_changed(from, *it));
        let call = token.and_then(|token| self.requests.calls.get_mut(token));
        let Some((token, Call::Fetch(call))) = token.zip(call) else {
            return reads.for_each(drop);
        };
        call.changed.extend(reads.map(|read| (from, read)));
        if from != self.id {
            self.requests.tails.begin(watch);
        }
        if !call.is_scanning() && !call.changed.is_empty() {
            self.read_next_slice(token);
        }
    }

    /// Answers a read with the batches that came with `Changed`, or else sends it to the owner.
    pub(super) fn read_tail(
        &mut self,
        token: Token,
        owner: ShardId,
        watch: i32,
        mut request: ShardFetch,
    ) {
        let tails = &mut self.requests.tails;
        let Some(parts) = tails.take(watch, owner, &request.parts, request.bytes_max.as_usize())
        else {
            request.is_tailing = tails.on_reading(watch, owner, &request.parts);
            return self.turn.send_fetch(owner, token, request);
        };
        // A direct call could complete the fetch before its other owners have been asked.
        let message = Message::FetchedEarlier {
            owner,
            token,
            parts,
        };
        self.turn.send(self.id, message);
    }

    #[cold]
    fn renew_kept_fetch(&mut self, connection: ConnectionId, partitions: usize) {
        self.end_kept_fetch(connection);
        let size = self.requests.kept.size() + KeptFetches::size_for(partitions);
        if size <= self.requests.sessions.free_capacity() {
            self.requests.kept.open(connection, partitions);
        }
    }
}

impl Turn {
    /// Ends the watch that a session or a kept fetch has on one partition.
    pub(super) fn end_watch(&mut self, session: i32, location: Location) {
        let (owner, stream) = location;
        let stream = Some(stream);
        self.send(owner, Message::EndWatch { session, stream });
    }

    /// Ends all watches of a session or of a kept fetch.
    pub(super) fn end_watches(&mut self, session: i32, owners: impl IntoIterator<Item = ShardId>) {
        for owner in owners {
            let stream = None;
            self.send(owner, Message::EndWatch { session, stream });
        }
    }
}
