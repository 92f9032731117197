//! Sends messages between shards, and dispatches received ones to their handlers.

use crate::base::ShardId;

use super::machine::Shard;
use super::message::{Message, ShareMessage, TxnMessage};
use crate::shares::Answer;

impl Shard {
    /// Handles messages to this shard itself, and those that follow from them. Messages to other
    /// shards are kept for the end of the turn.
    pub(super) fn deliver_own(&mut self) {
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
        let turn = &mut self.turn;
        match message {
            Message::Join => self.join_requested(from),
            Message::Snapshot { metadata } => self.metadata_received(*metadata),
            Message::Joined { epoch } => self.joined(from, epoch),
            Message::Listen => self.start_listening(),
            Message::Propose { token, commands } => self.proposal_received(from, token, commands),
            Message::Proposed { token, outcomes } => self.proposed(token, outcomes),
            Message::Changes { changes } => self.changes_received(changes),
            Message::Applied { version } => self.applied(from, version),
            Message::Failed => self.other_journal_failed(from),
            Message::Room(room) => self.shard_has_room(from, room),
            Message::Troubled { is_so } => self.shard_troubled(from, is_so),
            Message::Quorum(seen) => self.learn_quorum(*seen),
            Message::Drained => self.shard_drained(from),
            Message::Listeners(all) => self.apply_listeners(all),
            Message::ConnectionQuota(message) => self.clients.quota_message(from, message, turn),
            Message::KnownClient(client) => self.clients.learn(client, turn),
            Message::Offloaded(ended) => self.offload_ended(*ended),
            Message::Compacted(worked) => self.owner.compacted(*worked),
            Message::Migrate(migrating) => self.clients.connection_migrated(*migrating),
            Message::MigratePeer(peer) => self.peer_migrated(*peer),

            Message::Produce {
                token,
                connection: client,
                parts,
                wait,
            } => (self.owner).produce((from, client), token, parts, wait, turn),
            Message::Produced { token, parts } => self.produced(token, parts),
            Message::Fetch { token, ask } => self.owner.fetch(from, token, ask, &mut turn.outbox),
            Message::Fetched {
                token,
                parts,
                waits,
            } => self.fetched(from, token, parts, waits),
            Message::Woken { token } => self.fetch_woken(from, token),
            Message::Unwatch { token } => self.owner.unwatch(from, token),
            Message::Changed { session, streams } => self.session_changed(from, session, streams),
            Message::EndWatch { session, stream } => self.owner.end_watch(from, session, stream),

            Message::Query { token, ask } => self.owner.query((from, token), ask, turn),
            Message::Queried { token, parts } => self.queried(token, parts),
            Message::Group {
                token,
                place,
                partition,
                ask,
                topic_ids,
            } => self.group_asked((from, token, place), partition, *ask, &topic_ids),
            Message::Grouped {
                token,
                place,
                answer,
            } => self.grouped(token, place, *answer),
            Message::Txn(message) => self.deliver_of_transactions(from, message),
            Message::Share(message) => self.deliver_of_shares(from, message),
        }
    }

    fn deliver_of_shares(&mut self, from: ShardId, message: ShareMessage) {
        let (owner, turn) = (&self.owner, &mut self.turn);
        match message {
            ShareMessage::Lend { token, ask } => {
                self.lending.asked((from, token), *ask, owner, turn);
            }
            ShareMessage::Lent {
                token,
                parts,
                waits,
            } => self.lent(from, token, parts, waits),
            ShareMessage::Woken { token } => self.lender_woken(from, token),
            ShareMessage::Unwatch { token } => self.lending.unwatch((from, token), turn),
            ShareMessage::Seek { token, place, ask } => self.seek_share_group(token, place, *ask),
            ShareMessage::Ask {
                token,
                place,
                partition,
                ask,
            } => {
                let (asked, known) = ((from, token, place), self.metadata.known());
                self.shares.asked(asked, partition, *ask, known, turn);
            }
            ShareMessage::Answer {
                token,
                place,
                answer,
            } => self.share_answered(token, place, *answer),
            ShareMessage::Ends {
                token,
                place,
                streams,
            } => {
                let ends = streams.into_iter();
                let ends = ends.map(|stream| stream.and_then(|stream| owner.end_of(stream)));
                let answer = Box::new(Answer::Ends(ends.collect()));
                let message = ShareMessage::Answer {
                    token,
                    place,
                    answer,
                };
                turn.tell(from, Message::Share(message));
            }
            ShareMessage::Bury { token, letters } => self.bury(token, &letters),
            ShareMessage::Relay {
                token,
                place,
                to,
                frame,
                refusal,
            } => self.relay_of_shares((from, token, place), to, &frame, *refusal),
        }
    }

    fn deliver_of_transactions(&mut self, from: ShardId, message: TxnMessage) {
        match message {
            TxnMessage::Ask {
                token,
                place,
                partition,
                ask,
                newest,
            } => self.coordinator_asked((from, token, place), partition, *ask, newest),
            TxnMessage::Answer {
                token,
                place,
                answer,
            } => self.transacted(token, place, *answer),
            TxnMessage::Verify { token, ask, newest } => self.verify(token, *ask, newest),
            TxnMessage::Relay { token, to, frame } => self.relay_request((from, token), to, &frame),
            TxnMessage::Relayed { token, reply } => self.peer_replied(token, reply),
            TxnMessage::Mark { token, mark } => self.mark(token, &mark),
        }
    }
}
