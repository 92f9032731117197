//! Keeps a standalone node from deleting the only copy of a partition.
//!
//! A start deletes the copies that the metadata places on other shards. That is wrong if the
//! metadata has lost a switch, to damage or by a restore from a backup. In a cluster it comes from
//! the quorum, but a standalone node must compare what its shards have.

use super::protocol::{Leftovers, ShardMoveMessage};
use crate::machine::Shard;
use crate::stop::EXIT_STORAGE;
use thalweg_base::{ShardId, is_planted};
use thalweg_journal::{Index, StreamId};

impl Shard {
    /// Sends shard 0 this shard's leftovers, before it joins. `former` has its former replicas.
    pub(crate) fn report_leftovers(&mut self, former: &[StreamId]) {
        let is_possible = self.nodes.is_none()
            && self.config.has_added_shards
            && !is_planted("leftovers are not compared");
        let Some(known) = self.metadata.known().filter(|_| is_possible) else {
            return;
        };
        let (partitions, journal) = (&self.owner.partitions, &self.owner.journal);
        let end_of = |stream: &StreamId| journal.range(*stream).map(|(_, end)| end);
        let unlisted = (former.iter().copied()).filter(|it| end_of(it) > Some(Index(0)));
        let is_newer = |it: &StreamId| partitions.leader_epoch(*it) > Some(known.leader_epoch());
        let places = known.topics().flat_map(|topic| topic.partitions());
        let listed = places.filter(|it| it.shard == self.id).map(|it| it.stream);
        // A stream without any index has been truncated, or else would not exist.
        let emptied = listed.filter(|it| end_of(it) == Some(Index(0)));
        let leftovers = Leftovers {
            outdated: emptied.chain(unlisted.clone().filter(is_newer)).collect(),
            unlisted: unlisted.collect(),
        };
        (self.turn).send_shard_move(ShardId::ZERO, ShardMoveMessage::Leftovers(leftovers));
    }

    /// Stops the start if a partition's records are not where the metadata places them.
    pub(super) fn on_leftovers(&mut self, leftovers: Leftovers) {
        let all = &mut self.shard_moves.leftovers;
        all.unlisted.extend(leftovers.unlisted);
        all.outdated.extend(leftovers.outdated);
        let Some(stream) = all.unlisted.iter().find(|it| all.outdated.contains(it)) else {
            return;
        };
        if self.lifecycle.exit_code.replace(EXIT_STORAGE).is_none() {
            thalweg_base::error!(
                stream = stream.0,
                "a partition has moved to another shard, and the metadata does not know that: its \
                 last changes, in the journal of shard 0, are lost or cannot be read, or that \
                 directory is from a backup. Nothing was deleted; the broker stops. Check the \
                 device of shard 0 (dmesg, smartctl) and start again, or restore the directories \
                 of all shards from one backup"
            );
        }
    }
}
