//! Notices at a start that the metadata has missed a move between shards.
//!
//! A start deletes the copies that the metadata places on other shards. That is wrong if the
//! metadata has lost a switch, to damage or by a restore from a backup. Several nodes get it from
//! their quorum. On a single node, with or without a peer port, each shard stores how many switches
//! it has applied, before it empties an old replica. It also does so before it writes to a new one,
//! unless the journal is busy at the switch: the count then follows on the next tick.
//!
//! The count is the first index of the empty stream `StreamId::SWITCHES`. The metadata's version
//! would not do, because a failed start can advance it.

use crate::machine::Shard;
use thalweg_base::is_planted;
use thalweg_cluster::Metadata;
use thalweg_journal::{Index, Journal, JournalError, StreamId};

impl Shard {
    /// Stores the count of the switches in this shard's metadata, if it is new.
    pub(crate) fn store_switch_count(&mut self) -> Result<(), JournalError> {
        let count = self.metadata.image().map_or(0, Metadata::shard_switches);
        let journal = &mut self.replicas.journal;
        if stored_count(journal) < count {
            journal.trim(StreamId::SWITCHES, Index(count.into()))?;
        }
        Ok(())
    }

    /// Returns true, and logs why the node cannot start, if the metadata has lost a switch.
    pub(crate) fn has_lost_switches(&self) -> bool {
        let stored = stored_count(&self.replicas.journal);
        let recorded = self.metadata.image().map(Metadata::shard_switches);
        if recorded.is_none_or(|recorded| stored <= recorded)
            || is_planted("switches are not counted")
        {
            return false;
        }
        thalweg_base::error!(
            shard = %self.id,
            "a partition has moved to another shard, and the metadata does not know that: its \
             last changes, in the journal of shard 0, are lost or cannot be read, or that \
             directory is from a backup. Nothing was deleted; the broker stops. Check the device \
             of shard 0 (dmesg, smartctl) and start again, or restore the directories of all \
             shards from one backup"
        );
        true
    }
}

fn stored_count(journal: &Journal) -> u32 {
    let range = journal.range(StreamId::SWITCHES);
    range.map_or(0, |(first, _)| u32::try_from(first.0).unwrap_or(u32::MAX))
}
