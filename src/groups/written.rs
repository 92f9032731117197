//! What follows when a write to `__consumer_offsets` is durable or has failed: its records take
//! effect, and the requests that waited for it are answered.

use uuid::Uuid;

use super::ask::{Answer, GroupId};
use super::context::{After, Effects, WriteId};
use super::coordinator::Groups;
use super::error::GroupError;
use super::offset_store::StoredOffset;
use super::records::Change;
use crate::base::Now;

impl Groups {
    /// The write is durable, or can not be made. Called for every write, for those of one partition
    /// in their order.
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
        let ids: Vec<GroupId> = open
            .changes
            .iter()
            .map(|change| change.group().clone())
            .collect();
        for (change, topic_id) in open.changes.into_iter().zip(open.topic_ids) {
            match &open.held_by {
                Some(holder) if result.is_ok() => {
                    self.hold(open.partition, holder.producer, change, topic_id)
                }
                Some(_) | None => self.settle(change, topic_id, result.is_ok()),
            }
        }
        let result = self.with_earlier(open.partition, &open.after, result);
        self.follow(open.after, result, now, out);
        let also = open.also.into_iter().map(|(caller, answer)| match result {
            Ok(()) => (caller, answer),
            Err(error) => (caller, answer.failed(error)),
        });
        out.answers.extend(also);
        for id in ids {
            self.forget_if_vacant(&id);
        }
    }

    /// The result of a write and of those before it that belong to it.
    fn with_earlier(
        &mut self,
        partition: u32,
        after: &After,
        result: Result<(), GroupError>,
    ) -> Result<(), GroupError> {
        let Some(shelf) = self.shelves.get_mut(&partition) else {
            return result;
        };
        let result = shelf.failed.take().map_or(result, Err);
        if matches!(after, After::More) {
            shelf.failed = result.err();
        }
        result
    }

    fn settle(&mut self, change: Change, topic_id: Option<Uuid>, is_durable: bool) {
        if let Change::Claim { group, is_there } = &change {
            let usage = &mut self.usage;
            return (self.claims).settle(group, *is_there, is_durable, usage);
        }
        let Some(group) = self.groups.get_mut(change.group()) else {
            return;
        };
        if let Some(own) = &mut group.consumer {
            match is_durable {
                true => own.is_visible = true,
                false => own.lost(change.clone()),
            }
        }
        if let (Some(own), Change::Streams { .. }) = (&mut group.streams, &change) {
            match is_durable {
                true => own.is_visible = true,
                false => own.lost(change.clone()),
            }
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
                group.offsets.ended(&place, value, &mut self.usage);
            }
        }
    }

    fn follow(
        &mut self,
        after: After,
        result: Result<(), GroupError>,
        now: Now,
        out: &mut Effects,
    ) {
        let (groups, mut cx) = self.parts(now, out);
        match after {
            After::Nothing | After::More => {}
            After::Assigned {
                group,
                generation,
                assignments,
            } => {
                if let Some(group) = groups.get_mut(&group) {
                    group.assigned(generation, assignments, result, &mut cx);
                }
            }
            After::Returned {
                caller,
                group,
                joined,
            } => match result {
                Ok(()) => cx.answer(caller, Answer::Joined(joined)),
                Err(error) => {
                    // Its new id is not durable: it has to begin anew.
                    cx.refuse_join(caller, "", error);
                    if let Some(group) = groups.get_mut(&group) {
                        group.remove(&joined.member, &mut cx);
                        group.member_gone(&mut cx);
                    }
                }
            },
            After::Answer { caller, answer } => {
                let answer = match result {
                    Ok(()) => answer,
                    Err(error) => answer.failed(error),
                };
                cx.answer(caller, answer);
            }
            After::Deleted { group, caller } => {
                if let Some(group) = groups.get_mut(&group) {
                    group.deleted(result, &mut cx);
                }
                if let Some(caller) = caller {
                    cx.answer(caller, Answer::Deleted(result));
                }
            }
        }
    }
}
