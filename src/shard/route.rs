//! Sends messages between shards, and dispatches received ones to their handlers.

use thalweg_base::ShardId;

use super::machine::Shard;
use super::message::{AccessMessage, Message, ShareMessage, TxnMessage};
use thalweg_shares::ShareResponse;

impl Shard {
    /// Handles messages to this shard itself, and those that follow from them. Messages to other
    /// shards are kept for the end of the turn.
    #[inline(always)]
    pub(super) fn deliver_local(&mut self) {
        // This runs after each event and twice in each turn, mostly without a message.
        if !self.turn.outbox.is_empty() {
            self.drain_outbox();
        }
    }

    #[inline(never)]
    fn drain_outbox(&mut self) {
        while let Some((shard, message)) = self.turn.outbox.pop_front() {
            if shard == self.id {
                self.deliver(shard, message);
            } else {
                debug_assert!(
                    self.config.shards.contains(&shard),
                    "no {shard:?}: {message:?}"
                );
                self.turn.mesh_outbox.push((shard, message));
            }
        }
    }

    /// Handles one message. `from` may be this shard.
    pub(super) fn deliver(&mut self, from: ShardId, message: Message) {
        match message {
            Message::Join => self.join_requested(from),
            Message::MetadataTailLost => self.metadata.history.is_tail_lost = true,
            Message::PauseCleanup => self.pause_cleanup(),
            Message::Snapshot { metadata } => self.metadata_received(*metadata),
            Message::Joined { epoch } => self.joined(from, epoch),
            Message::Listen => self.start_listening(),
            Message::Propose { token, commands } => {
                self.proposal_received((from, token), commands, None)
            }
            Message::ProposeUntil {
                token,
                commands,
                deadline,
            } => self.proposal_received((from, token), commands, Some(deadline)),
            Message::Proposed { token, outcomes } => self.on_proposal_decided(token, outcomes),
            Message::Changes { changes } => self.changes_received(changes),
            Message::Applied { version } => self.applied(from, version),
            Message::Failed => self.on_journal_failed(from),
            Message::Room(free_space) => self.on_free_space(from, free_space),
            Message::Troubled { is_so: is_offline } => self.on_storage_offline(from, is_offline),
            Message::Quorum(seen) => self.on_quorum_status(*seen),
            Message::Drained => _ = self.lifecycle.drained.insert(from),
            Message::Listeners(all) => self.apply_listeners(all),
            Message::ConnectionQuota(it) => self.clients.quota_message(it, &mut self.turn),
            Message::KnownClient(client) => self.clients.learn(client, &self.turn),
            Message::Access(message) => self.on_access_message(message),
            Message::Offloaded(ended) => self.on_offload_done(*ended),
            Message::Compacted(worked) => self.replicas.compacted(*worked),
            Message::Migrate(migrating) => self.clients.connection_migrated(*migrating),
            Message::MigratePeer(peer) => self.peer_migrated(*peer),
            Message::Produce {
                token,
                connection: client,
                parts,
                wait,
            } => (self.replicas).produce((from, client), token, parts, wait, &mut self.turn),
            Message::Produced { token, parts, took } => self.on_produced(token, parts, took),
            Message::Fetch { token, ask } => self.replicas.fetch(from, token, ask, &mut self.turn),
            Message::Fetched {
                token,
                parts,
                waits,
                disk,
            } => self.on_fetched(from, token, parts, (waits, disk)),
            Message::Woken { token } => self.on_fetch_woken(from, token),
            Message::Unwatch { token } => self.replicas.unwatch(from, token),
            Message::Changed { session, streams } => self.session_changed(from, session, streams),
            Message::EndWatch { session, stream } => self.replicas.end_watch(from, session, stream),
            Message::Query { token, ask } => {
                self.replicas.query((from, token), ask, &mut self.turn)
            }
            Message::Queried { token, parts } => self.on_queried(token, parts),
            Message::Group { .. } | Message::Grouped { .. } => self.deliver_group(from, message),
            Message::Relay(id, message) => self.on_relay(from, id, *message),
            Message::Link(message) => self.on_link_message(from, *message),
            Message::ShardMove(message) => self.on_shard_move_message(*message),
            Message::Txn(message) => self.deliver_txn_message(from, message),
            Message::Share(message) => self.deliver_share_message(from, message),
        }
    }

    fn deliver_group(&mut self, from: ShardId, message: Message) {
        match message {
            Message::Group {
                token,
                place,
                partition,
                ask: request,
                topic_ids,
            } => self.on_group_request((from, token, place), partition, *request, &topic_ids),
            Message::Grouped {
                token,
                place,
                answer,
            } => self.on_group_response(token, place, *answer),
            other => unreachable!("not a group's message: {other:?}"),
        }
    }

    fn on_access_message(&mut self, message: AccessMessage) {
        match message {
            AccessMessage::QuotaUsage(usage) => self.on_usage(&usage),
            AccessMessage::LoginChecked(checked) => self.on_login_checked(checked.0, checked.1),
        }
    }

    fn deliver_share_message(&mut self, from: ShardId, message: ShareMessage) {
        let (replicas, turn) = (&self.replicas, &mut self.turn);
        match message {
            ShareMessage::Acquire { token, request } => {
                self.share_partitions
                    .on_request((from, token), *request, replicas, turn);
            }
            ShareMessage::Acquired {
                token,
                parts,
                waits,
            } => self.on_records_acquired(from, token, parts, waits),
            ShareMessage::Woken { token } => self.on_share_owner_woken(from, token),
            ShareMessage::Unwatch { token } => self.share_partitions.unwatch((from, token), turn),
            ShareMessage::Route {
                token,
                place,
                request,
            } => self.route_share_request(token, place, *request),
            ShareMessage::Request {
                token,
                place,
                partition,
                request,
            } => {
                let (origin, image) = ((from, token, place), self.metadata.image());
                self.coordinators
                    .shares
                    .on_request(origin, partition, *request, image, turn);
            }
            ShareMessage::Response {
                token,
                place,
                response,
            } => self.on_share_response(token, place, *response),
            ShareMessage::EndOffsets {
                token,
                place,
                streams,
            } => {
                let ends = streams.into_iter();
                let ends = ends.map(|stream| stream.and_then(|stream| replicas.end_of(stream)));
                let response = Box::new(ShareResponse::Ends(ends.collect()));
                let message = ShareMessage::Response {
                    token,
                    place,
                    response,
                };
                turn.send(from, Message::Share(message));
            }
            ShareMessage::WriteDeadLetters { token, letters } => {
                self.write_dead_letters(token, &letters)
            }
        }
    }

    fn deliver_txn_message(&mut self, from: ShardId, message: TxnMessage) {
        match message {
            TxnMessage::Request {
                token,
                place,
                partition,
                request,
                newest,
            } => self.on_txn_request((from, token, place), partition, *request, newest),
            TxnMessage::Response {
                token,
                place,
                response,
            } => self.on_txn_response(token, place, *response),
            TxnMessage::Verify {
                token,
                request,
                newest,
            } => self.verify_txn_partition(token, *request, newest),
            TxnMessage::WriteMarker { token, marker } => self.send_txn_marker(token, &marker),
        }
    }
}
