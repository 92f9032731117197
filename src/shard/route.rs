//! Sends messages between shards, and dispatches received ones to their handlers.

#![deny(clippy::wildcard_enum_match_arm)]
#![deny(clippy::match_wildcard_for_single_variants)]

use thalweg_base::stages::AppendStages;
use thalweg_base::{ShardId, Span};
use thalweg_log::{Appended, LogError};

use super::coordinator::shares;
use super::machine::Shard;
use super::message::{AccessMessage, FetchedPart, Message, Results, ShareMessage, TxnMessage};
use super::timers::{Token, TokenOwner};
use thalweg_shares::ShareResponse;

impl Message {
    /// Returns whether handling the message needs the work of a full turn. The results for clients
    /// do not, and a fetch does only if it is not served from memory.
    #[inline]
    fn may_affect_storage(&self) -> bool {
        if let Self::Produced { token, .. } | Self::Fetched { token, .. } | Self::Woken { token } =
            self
        {
            return token.owner() != TokenOwner::Call;
        }
        !matches!(
            self,
            Self::Fetch { .. }
                | Self::Changed { .. }
                | Self::FetchedEarlier { .. }
                | Self::Unwatch { .. }
        )
    }
}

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
    #[inline]
    pub(super) fn deliver(&mut self, from: ShardId, message: Message) {
        self.turn.may_affect_storage |= message.may_affect_storage();
        self.route(from, message);
    }

    fn route(&mut self, from: ShardId, message: Message) {
        match message {
            Message::Join => self.join_requested(from),
            Message::MetadataTailLost => self.metadata.history.is_tail_lost = true,
            Message::CompactionHolds(holds) => {
                self.metadata.compaction_holds.insert(from, holds);
            }
            Message::PauseCleanup { end } => self.pause_cleanup_until(end),
            Message::Snapshot { metadata } => self.metadata_received(*metadata),
            Message::Joined { epoch } => self.joined(from, epoch),
            Message::Listen => self.start_listening(),
            Message::Propose { token, commands } => {
                self.proposal_received(from, token, commands, None)
            }
            Message::ProposeUntil {
                token,
                commands,
                deadline,
            } => self.proposal_received(from, token, commands, Some(deadline)),
            Message::Proposed { token, outcomes } => self.on_proposal_decided(token, outcomes),
            Message::Changes { changes } => self.changes_received(changes),
            Message::Applied { version } => self.applied(from, version),
            Message::Failed => self.on_journal_failed(from),
            Message::Room(free_space) => self.on_free_space(from, free_space),
            Message::Troubled { is_so: is_offline } => self.on_storage_offline(from, is_offline),
            Message::Latencies(report) => self.on_shard_latencies(from, *report),
            Message::Quorum(seen) => self.on_quorum_status(*seen),
            Message::Confirmed { version, at } => self.on_metadata_confirmed(version, at),
            Message::Drained => _ = self.lifecycle.drained.insert(from),
            Message::Listeners(all) => self.apply_listeners(all),
            Message::ConnectionQuota(it) => self.clients.quota_message(it, &mut self.turn),
            Message::KnownClient(never) => match never {},
            Message::Access(AccessMessage::QuotaUsage(usage)) => self.on_usage(&usage),
            Message::Access(AccessMessage::LoginChecked(it)) => self.on_login_checked(it.0, it.1),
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
            Message::Produced { token, parts, took } => self.route_produced(token, parts, took),
            Message::Mirror(message) => self.replicas.mirror(from, *message),
            Message::Fetch { token, ask } => self.replicas.fetch(from, token, ask, &mut self.turn),
            Message::Fetched {
                token,
                parts,
                waits,
                disk,
            } => self.route_fetched(from, token, parts, waits, disk),
            Message::Woken { token } if token.owner() == TokenOwner::SharePartitions => {
                self.share_partitions.on_log_advanced(token, &mut self.turn)
            }
            Message::Woken { token } => self.on_fetch_woken(from, token),
            Message::Unwatch { token } => self.replicas.unwatch(from, token),
            Message::Changed {
                session,
                streams,
                reads,
            } => self.on_streams_changed(from, session, &streams, reads),
            Message::FetchedEarlier {
                owner,
                token,
                parts,
            } => self.on_fetched(owner, token, parts, false, Span(0)),
            Message::EndWatch { session, stream } => self.replicas.end_watch(from, session, stream),
            Message::Query { token, ask } => self.replicas.query(from, token, ask, &mut self.turn),
            Message::Queried { token, parts } if token.owner() == TokenOwner::SharePartitions => {
                (self.share_partitions).on_start_offset(
                    token,
                    parts,
                    &self.replicas,
                    &mut self.turn,
                )
            }
            Message::Queried { token, parts } if token.owner() == TokenOwner::Tier => {
                self.replicas.on_deletion_committed(token, &parts)
            }
            Message::Queried { token, parts } => self.on_queried(token, parts),
            Message::Group {
                token,
                place,
                partition,
                ask,
                topic_ids,
            } => self.on_group_request(from, (token, place), partition, *ask, &topic_ids),
            Message::Grouped {
                token,
                place,
                answer,
            } => self.on_group_response((token, place), *answer),
            Message::Relay(id, message) => self.on_relay(from, id, *message),
            Message::Link(message) => self.on_link_message(from, *message),
            Message::ShardMove(message) => self.on_shard_move_message(*message),
            Message::Disk(message) => self.on_disk_message(from, *message),
            Message::Tier(message) => self.on_tier_message(from, *message),

            Message::Txn(TxnMessage::Request {
                token,
                place,
                partition,
                request,
                newest,
            }) => self.on_txn_request(from, (token, place), partition, *request, newest),
            Message::Txn(TxnMessage::Response {
                token,
                place,
                response,
            }) => self.on_txn_response((token, place), *response),
            Message::Txn(TxnMessage::Verify {
                token,
                request,
                newest,
            }) => self.verify_txn_partition(token, *request, newest),
            Message::Txn(TxnMessage::WriteMarker { token, marker }) => {
                self.send_txn_marker(token, &marker)
            }

            Message::Share(ShareMessage::Acquire { token, request }) => {
                let (replicas, turn) = (&self.replicas, &mut self.turn);
                (self.share_partitions).on_request((from, token), *request, replicas, turn);
            }
            Message::Share(ShareMessage::Acquired {
                token,
                parts,
                waits,
            }) => self.on_records_acquired(from, token, parts, waits),
            Message::Share(ShareMessage::Woken { token }) => self.on_share_owner_woken(from, token),
            Message::Share(ShareMessage::Unwatch { token }) => {
                self.share_partitions.unwatch((from, token), &mut self.turn)
            }
            Message::Share(ShareMessage::Route {
                token,
                place,
                request,
            }) => self.route_share_request((token, place), *request),
            Message::Share(ShareMessage::Request {
                token,
                place,
                partition,
                request,
            }) => {
                let (shares, image) = (&mut self.coordinators.shares, self.metadata.image());
                let id = (token, place);
                shares.on_request(from, id, partition, *request, image, &mut self.turn);
            }
            Message::Share(ShareMessage::Response {
                token,
                place,
                response,
            }) => self.on_share_response((token, place), *response),
            Message::Share(ShareMessage::EndOffsets {
                token,
                place,
                streams,
            }) => {
                let ends = streams.into_iter().map(|it| self.replicas.end_of(it?));
                let response = ShareResponse::Ends(ends.collect());
                shares::respond(from, (token, place), response, &mut self.turn);
            }
            Message::Share(ShareMessage::WriteDeadLetters { token, letters }) => {
                self.write_dead_letters(token, &letters)
            }
        }
    }

    /// Passes the results of an append to the owner of its token.
    #[inline]
    fn route_produced(&mut self, token: Token, parts: Results<Appended>, took: AppendStages) {
        use TokenOwner::*;
        let (coordinators, turn) = (&mut self.coordinators, &mut self.turn);
        // The broker's own appends have one batch.
        let result = || parts.first().ok_or(LogError::UnknownPartition)?.1.map(drop);
        match token.owner() {
            Call => self.on_produced(token, parts, took),
            GroupCoordinator => coordinators.groups.on_appended(token, result(), turn),
            TxnCoordinator => coordinators.transactions.on_appended(token, result(), turn),
            ShareCoordinator => coordinators.shares.on_appended(token, result(), turn),
            TxnMarker => self.on_marker_appended(token, result()),
            DeadLetters => self.on_dead_letters_appended(token, result()),
            SharePartitions | TxnVerification | Lag | Balancer | Tier | Peer => {
                unreachable!("{:?} appends nothing", token.owner())
            }
        }
    }

    /// Passes the results of a read to the owner of its token.
    #[inline]
    fn route_fetched(
        &mut self,
        from: ShardId,
        token: Token,
        parts: Results<FetchedPart>,
        waits: bool,
        disk: Span,
    ) {
        use TokenOwner::*;
        let (coordinators, shares) = (&mut self.coordinators, &mut self.share_partitions);
        let turn = &mut self.turn;
        match token.owner() {
            Call => self.on_fetched(from, token, parts, waits, disk),
            GroupCoordinator => coordinators.groups.on_slice_read(token, parts, turn),
            TxnCoordinator => coordinators.transactions.on_slice_read(token, parts, turn),
            ShareCoordinator => coordinators.shares.on_slice_read(token, parts, turn),
            SharePartitions => shares.on_records_read(token, parts, waits, &self.replicas, turn),
            DeadLetters => shares.on_dlq_source_read(token, parts, &self.replicas, turn),
            TxnMarker | TxnVerification | Lag | Balancer | Tier | Peer => {
                unreachable!("{:?} reads nothing", token.owner())
            }
        }
    }
}
