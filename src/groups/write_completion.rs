//! Completion of `__consumer_offsets` writes: applies the records and sends deferred responses.

use uuid::Uuid;

use super::context::{Effects, OnWritten, WriteId};
use super::coordinator::Groups;
use super::error::GroupError;
use super::offset_store::StoredOffset;
use super::records::Change;
use super::request::{GroupId, GroupResponse};
use thalweg_base::Now;

impl Groups {
    /// Completes a write. Must be called for every write, in order within each partition.
    pub fn written(
        &mut self,
        id: WriteId,
        result: Result<(), GroupError>,
        now: Now,
        out: &mut Effects,
    ) {
        let Some(open) = self.writes.open.remove(&id) else {
            return;
        };
        let ids: Vec<GroupId> = open.changes.iter().map(Change::group).cloned().collect();
        for (change, topic_id) in open.changes.into_iter().zip(open.topic_ids) {
            match &open.held_by {
                Some(holder) if result.is_ok() => {
                    self.add_pending_offset(open.partition, holder.producer, change, topic_id)
                }
                Some(_) | None => self.apply_written(change, topic_id, result.is_ok()),
            }
        }
        let result = self.with_earlier(open.partition, &open.after, result);
        self.run_completion(open.after, result, now, out);
        for (caller, response) in open.deferred {
            out.answers.push((caller, response.after_write(result)));
        }
        for id in ids {
            self.remove_if_unused(&id);
        }
    }

    /// Combines a batch's result with those of earlier batches of the same operation.
    fn with_earlier(
        &mut self,
        partition: u32,
        after: &OnWritten,
        result: Result<(), GroupError>,
    ) -> Result<(), GroupError> {
        let Some(hosted) = self.partitions.get_mut(&partition) else {
            return result;
        };
        let result = hosted.failed.take().map_or(result, Err);
        if matches!(after, OnWritten::More) {
            hosted.failed = result.err();
        }
        result
    }

    fn apply_written(&mut self, change: Change, topic_id: Option<Uuid>, is_durable: bool) {
        if let Change::Claim { group, is_there } = &change {
            let usage = &mut self.usage;
            return (self.claims).on_written(group, *is_there, is_durable, usage);
        }
        let Some(group) = self.groups.get_mut(change.group()) else {
            return;
        };
        if let Some(consumer) = &mut group.consumer {
            consumer.pending.on_written(&change, is_durable);
        }
        if let (Some(streams), Change::Streams { .. }) = (&mut group.streams, &change) {
            streams.pending.on_written(&change, is_durable);
        }
        match change {
            Change::Group { value, .. } => {
                group.unwritten = group.unwritten.saturating_sub(1);
                if is_durable {
                    group.has_record = value.is_some();
                }
            }
            Change::Claim { .. } => {}
            Change::Part { .. } | Change::Streams { .. } => {
                group.unwritten = group.unwritten.saturating_sub(1);
            }
            Change::Offset { place, value, .. } => {
                let concerns_offset = value.is_some() || group.offsets.get(&place).is_some();
                group.has_had_offsets |= is_durable && concerns_offset;
                let value = is_durable.then(|| value.map(|it| StoredOffset::new(it, topic_id)));
                group.offsets.finish_write(&place, value, &mut self.usage);
            }
        }
    }

    fn run_completion(
        &mut self,
        after: OnWritten,
        result: Result<(), GroupError>,
        now: Now,
        out: &mut Effects,
    ) {
        let (groups, mut cx) = self.parts(now, out);
        match after {
            OnWritten::Nothing | OnWritten::More => {}
            OnWritten::Assigned {
                group,
                generation,
                assignments,
            } => {
                if let Some(group) = groups.get_mut(&group) {
                    group.on_assignment_written(generation, assignments, result, &mut cx);
                }
            }
            OnWritten::Rejoined {
                caller,
                group,
                joined,
            } => match result {
                Ok(()) => cx.respond(caller, GroupResponse::Joined(joined)),
                Err(error) => {
                    // The new member id is not durable, so the member must join from scratch.
                    cx.refuse_join(caller, "", error);
                    if let Some(group) = groups.get_mut(&group) {
                        group.remove(&joined.member, &mut cx);
                        group.on_member_removed(&mut cx);
                    }
                }
            },
            OnWritten::Respond { caller, response } => {
                cx.respond(caller, response.after_write(result));
            }
            OnWritten::Deleted { group, caller } => {
                if let Some(group) = groups.get_mut(&group) {
                    group.on_deleted(result, &mut cx);
                }
                if let Some(caller) = caller {
                    cx.respond(caller, GroupResponse::Deleted(result));
                }
            }
        }
    }
}
