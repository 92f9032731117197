//! The parts common to consumer groups (KIP-848) and streams groups (KIP-1071), which Kafka calls
//! modern groups: the coordinator computes the assignment, and members reconcile by heartbeats.
//!
//! Start reading at `ModernGroup`, then `members`. `lifecycle` loads, persists and removes a group.

pub mod assignment;
pub mod members;
pub mod pending_records;

mod lifecycle;
mod timeouts;

use crate::context::Context;
use crate::group::Group;
use crate::rebalance_reason::Cause;
use crate::records::Change;
use crate::request::{GroupId, MemberId};
use members::{CurrentOf, GroupMember, Members};
use pending_records::PendingRecords;

/// A group whose persistent state changes only by applying records.
pub trait ModernGroup: Default {
    type Record;
    type Member: GroupMember<Record = Self::Record>;

    /// Returns the field of `group` that holds a group of this type.
    fn slot(group: &mut Group) -> &mut Option<Box<Self>>;
    fn to_change(group: GroupId, record: Self::Record) -> Change;
    fn members(&mut self) -> &mut Members<Self::Member>;
    fn pending(&mut self) -> &mut PendingRecords;
    /// Returns the group's estimated memory.
    fn bytes(&self) -> usize;
    /// Applies a record. This is the only way to change the group's persistent state.
    fn apply(&mut self, record: &Self::Record);
    /// Returns the records of the group's state, except those of its members.
    fn group_records(&self) -> Vec<Self::Record>;
    /// Returns the tombstones of `group_records`.
    fn group_tombstones(&self) -> Vec<Self::Record>;
    /// Returns true if `tombstone`, which was just applied, is the last one of the group.
    fn is_deleted_by(&self, tombstone: &Self::Record) -> bool;
    /// Rebuilds the index of owners after loading. If a failed write left a partition or an active
    /// task with two owners, the member with the higher epoch keeps it.
    fn rebuild_owners(&mut self);
    /// Removes a member and bumps the group epoch, so that others get its assignment.
    fn remove_member(&mut self, id: &MemberId, cause: Cause, cx: &mut Context<'_>);

    fn new(id: &GroupId) -> Self {
        let mut group = Self::default();
        group.members().group = id.clone();
        group
    }

    /// Applies a record and queues it for writing.
    fn record(&mut self, record: Self::Record) {
        self.apply(&record);
        let change = Self::to_change(self.members().group.clone(), record);
        self.pending().push(change);
    }

    /// Updates a member's current assignment, and queues the record.
    fn record_current(&mut self, id: &MemberId, next: CurrentOf<Self::Member>) {
        if let Some(member) = self.members().get(id) {
            let record = member.current_record(id, next);
            self.record(record);
        }
    }

    /// Writes the current assignment of a member that joins again, to delay the response until
    /// this coordinator has committed a record.
    ///
    /// The member may have left at the previous coordinator. That record is not in this log, but
    /// survives if its replica leads again before anything is committed here. The assignment would
    /// then go to another member too.
    fn record_rejoin(&mut self, id: &MemberId) {
        if let Some(current) = self.members().get(id).map(|it| it.current().clone()) {
            self.record_current(id, current);
        }
    }

    /// Removes a member, releases its assignment and queues its tombstones.
    fn record_removal(&mut self, id: &MemberId, cx: &mut Context<'_>) {
        self.members().cancel_timers(id, cx);
        for record in Self::Member::tombstones(id) {
            self.record(record);
        }
    }

    /// Transfers a static member's state and assignment to its new member id.
    fn replace(&mut self, old: &MemberId, id: &MemberId, cx: &mut Context<'_>) {
        let Some(member) = self.members().get(old) else {
            return;
        };
        let [metadata, target, _] = member.records(id);
        let current = member.current().clone().after_static_rejoin();
        self.record_removal(old, cx);
        self.record(metadata);
        self.record(target);
        self.record_current(id, current);
    }

    /// Takes the records to write: the full group state if an earlier write failed.
    fn take_pending(&mut self) -> Vec<Change> {
        let (mut changes, needs_snapshot) = self.pending().take();
        if needs_snapshot {
            let mut records = self.group_records();
            records.extend(self.members().iter().flat_map(|(id, it)| it.records(id)));
            changes.retain(Change::is_tombstone);
            changes.extend(self.changes(records));
        }
        changes
    }

    /// Returns the tombstones that delete the group.
    fn tombstones(&mut self) -> Vec<Change> {
        let mut records = Vec::from_iter(self.members().keys().flat_map(Self::Member::tombstones));
        records.extend(self.group_tombstones());
        self.changes(records)
    }

    /// Cancels the timers and releases the memory of a group that becomes a classic group. Returns
    /// its last records.
    fn dissolve(&mut self, cx: &mut Context<'_>) -> Vec<Change> {
        cx.usage.sub(self.bytes());
        for id in self.members().ids() {
            self.members().cancel_timers(&id, cx);
        }
        let mut changes = self.take_pending();
        changes.extend(self.tombstones());
        changes
    }

    fn changes(&mut self, records: Vec<Self::Record>) -> Vec<Change> {
        let change = |record| Self::to_change(self.members().group.clone(), record);
        records.into_iter().map(change).collect()
    }
}
