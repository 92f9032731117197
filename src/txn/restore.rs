//! Loading of transactions from `__transaction_state` after a restart or leader change.

use bytes::Bytes;

use super::coordinator::{Effects, Entry, StatePartition, Transactions};
use super::records::{decode, decode_key};
use super::request::Id;
use thalweg_base::limits::TRANSACTION_MEMORY_BYTES;
use thalweg_base::{ByteCount, Now};

impl Transactions {
    /// Starts loading a partition. Requests for its ids are rejected until `loaded` is called.
    pub fn open(&mut self, partition: u32) {
        self.partitions.insert(partition, StatePartition::default());
    }

    /// Sets whether the partition has replicas on other nodes.
    pub fn set_replicated(&mut self, partition: u32, is_replicated: bool) {
        if let Some(hosted) = self.partitions.get_mut(&partition) {
            hosted.is_replicated = is_replicated;
        }
    }

    /// Records that the partition may have lost committed records before it was loaded.
    pub fn note_loss(&mut self, partition: u32) {
        if let Some(hosted) = self.partitions.get_mut(&partition) {
            hosted.may_lack_epochs = true;
        }
    }

    /// Returns true if a producer may have used a later epoch than the one that `id` has here.
    pub(super) fn may_lack_epochs(&self, id: &Id) -> bool {
        let entry = self.entries.get(id);
        let Some((entry, txn)) = entry.and_then(|it| Some((it, it.transaction.as_ref()?))) else {
            return false;
        };
        let id = txn.producer.id;
        let has_loss = (self.partitions.get(&entry.partition)).is_some_and(|it| it.may_lack_epochs);
        has_loss && entry.loaded_id == Some(id) || id < self.restored_below
    }

    /// Replays the next record of the log. Returns false if it cannot be decoded and was skipped.
    pub fn replay(&mut self, partition: u32, key: &[u8], value: Option<Bytes>) -> bool {
        let Some(id) = decode_key(key) else {
            return false;
        };
        let Some(value) = value else {
            self.remove(&id);
            return true;
        };
        let transaction = decode(&value);
        let is_read = transaction.is_some();
        if is_read {
            self.insert(id, Entry::new(partition, transaction));
            // An earlier release or another node may have stored more ids than the limit allows.
            // Clients that take a new id for each transaction must go on as their old ids expire.
            let stored = ByteCount(self.usage as u64 / 4 * 5).min(TRANSACTION_MEMORY_BYTES);
            self.memory = self.memory.max(stored);
        }
        is_read
    }

    /// Finishes loading a partition. Resends all markers of prepared transactions, because it is
    /// unknown which were written.
    pub fn loaded(&mut self, partition: u32, now: Now, out: &mut Effects) {
        if let Some(hosted) = self.partitions.get_mut(&partition) {
            hosted.is_loaded = true;
        }
        let all = self.entries.iter();
        let ids = all.filter(|(_, entry)| entry.partition == partition);
        let ids: Vec<Id> = ids.map(|(id, _)| id.clone()).collect();
        for id in ids {
            self.drive(&id, now, out);
        }
    }
}
