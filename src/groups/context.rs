//! What a decision may use besides the group itself: time, alarms, records, answers.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;
use uuid::fmt::Hyphenated;

use super::ask::{Answer, Caller, GroupId, Holder, JoinAsk, Joined, MemberId, Synced};
use super::config::{ConsumerConfig, GroupConfig, StreamsConfig};
use super::error::GroupError;
use super::records::{Change, Record};
use super::story::Rebalanced;
use super::topics::Topics;
use crate::base::limits::MEMBER_ID_BYTES_MAX;
use crate::base::random::Random;
use crate::base::{ByName, Now, Span, Ticks};

/// The results of a question or of time passing.
#[derive(Debug, Default)]
pub struct Effects {
    pub answers: Vec<(Caller, Answer)>,
    /// To be appended to `__consumer_offsets` in this order; `Groups::written` tells of each.
    pub writes: Vec<Write>,
    /// Rebalances that are over, to be told in the log.
    pub rebalanced: Vec<Rebalanced>,
}

/// Names one write. Given in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// One batch for one partition of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    pub id: WriteId,
    pub partition: u32,
    pub records: Vec<Record>,
    /// The records belong to a transaction of this producer.
    pub held_by: Option<Holder>,
}

/// A write under way: what it changes, and what follows when it is durable.
#[derive(Debug)]
pub(super) struct OpenWrite {
    pub partition: u32,
    pub changes: Vec<Change>,
    /// For each change that commits an offset: the id that its topic had then.
    pub topic_ids: Vec<Option<Uuid>>,
    pub held_by: Option<Holder>,
    pub after: After,
    /// Answers that do not rest on it, but on what was decided before them.
    pub also: Vec<(Caller, Answer)>,
}

/// What follows when a write is durable, or has failed.
#[derive(Debug)]
pub(super) enum After {
    Nothing,
    /// More of the same follows at once. The last write of the row is told if this one failed.
    More,
    /// The leader's assignment is durable: all members that wait for it get it.
    Assigned {
        group: GroupId,
        generation: i32,
        assignments: BTreeMap<MemberId, bytes::Bytes>,
    },
    /// A static member has come back without a rebalance.
    Returned {
        caller: Caller,
        group: GroupId,
        joined: Box<Joined>,
    },
    /// An answer that rests on this write alone.
    Answer {
        caller: Caller,
        answer: Answer,
    },
    /// A group's tombstones.
    Deleted {
        group: GroupId,
        caller: Option<Caller>,
    },
}

/// The reason for an alarm.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum What {
    /// A member, or one that was given an id, has not been heard of.
    Session(MemberId),
    /// The join phase ends.
    Join,
    /// Members that have joined must have synced.
    Sync,
    /// A member of a consumer group must have done what it was asked to.
    Duty(MemberId),
}

/// Alarms of all groups. The group that is woken checks whether the reason still holds.
#[derive(Debug, Default)]
pub(super) struct Alarms {
    set: BTreeSet<(Ticks, GroupId, What)>,
}

impl Alarms {
    pub fn set(&mut self, at: Ticks, group: &GroupId, what: What) {
        self.set.insert((at, group.clone(), what));
    }

    /// Removes an alarm that has lost its reason: it may be days ahead, and there may be many.
    pub fn cancel(&mut self, at: Option<Ticks>, group: &GroupId, what: What) {
        if let Some(at) = at {
            self.set.remove(&(at, group.clone(), what));
        }
    }

    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.set.len()
    }

    #[cfg(test)]
    pub fn is_set(&self, at: Ticks, group: &GroupId, what: What) -> bool {
        self.set.contains(&(at, group.clone(), what))
    }

    pub fn pop_due(&mut self, now: Ticks) -> Option<(Ticks, GroupId, What)> {
        if self.next()? > now {
            return None;
        }
        self.set.pop_first()
    }

    pub fn next(&self) -> Option<Ticks> {
        self.set.first().map(|(at, _, _)| *at)
    }
}

/// Writes that are not durable yet.
#[derive(Debug, Default)]
pub(super) struct Writes {
    next: u64,
    pub open: BTreeMap<WriteId, OpenWrite>,
}

/// Memory that groups and offsets take, roughly.
#[derive(Debug, Default)]
pub(super) struct Usage {
    pub bytes: usize,
}

impl Usage {
    pub fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
    }

    pub fn sub(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// All that a decision may use, borrowed for it.
pub(super) struct Context<'a> {
    pub config: &'a GroupConfig,
    pub consumers: &'a ByName<ConsumerConfig>,
    pub streams: &'a ByName<StreamsConfig>,
    pub now: Now,
    pub out: &'a mut Effects,
    pub alarms: &'a mut Alarms,
    pub writes: &'a mut Writes,
    pub usage: &'a mut Usage,
    pub random: &'a mut Random,
    pub topics: &'a Topics,
}

impl Context<'_> {
    pub fn answer(&mut self, caller: Caller, answer: Answer) {
        self.out.answers.push((caller, answer));
    }

    pub fn joined(&mut self, caller: Caller, joined: Joined) {
        self.answer(caller, Answer::Joined(Box::new(joined)));
    }

    pub fn refuse_join(&mut self, caller: Caller, member: &str, error: GroupError) {
        self.joined(caller, Joined::refused(member, error));
    }

    pub fn synced(&mut self, caller: Caller, synced: Synced) {
        self.answer(caller, Answer::Synced(synced));
    }

    pub fn write(
        &mut self,
        partition: u32,
        changes: Vec<Change>,
        held_by: Option<Holder>,
        after: After,
    ) -> WriteId {
        self.writes.next += 1;
        let id = WriteId(self.writes.next);
        let topic_id = |change: &Change| Some(self.topics.find(change.committed_topic()?)?.id);
        let topic_ids: Vec<Option<Uuid>> = changes.iter().map(topic_id).collect();
        let records = changes.iter().zip(&topic_ids);
        self.out.writes.push(Write {
            id,
            partition,
            records: records.map(|(it, id)| it.encode_with(*id)).collect(),
            held_by: held_by.clone(),
        });
        let open = OpenWrite {
            partition,
            changes,
            topic_ids,
            held_by,
            after,
            also: Vec::new(),
        };
        self.writes.open.insert(id, open);
        id
    }

    /// Answers when that write is durable, or at once if it is: the answer may tell what it says.
    pub fn answer_after(&mut self, write: Option<WriteId>, caller: Caller, answer: Answer) {
        let open = write.and_then(|write| self.writes.open.get_mut(&write));
        match open {
            Some(open) => open.also.push((caller, answer)),
            None => self.answer(caller, answer),
        }
    }

    pub fn draw_uuid(&mut self) -> Uuid {
        let mut bytes = [0; 16];
        self.random.fill(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// `group.instance.id` or client id, and a random UUID, as Kafka's member ids are. A client id
    /// may be as long as any string of the protocol, and the member id has to fit into one as well.
    pub fn draw_member_id(&mut self, ask: &JoinAsk) -> MemberId {
        let uuid = self.draw_uuid();
        let name = ask.instance.as_ref().unwrap_or(&ask.client_id);
        let end = name.floor_char_boundary(MEMBER_ID_BYTES_MAX - Hyphenated::LENGTH - 1);
        format!("{}-{uuid}", &name[..end]).into()
    }

    /// The moment `ms` milliseconds from now.
    pub fn after_ms(&self, ms: i64) -> Ticks {
        self.now.ticks + Span::millis(u64::try_from(ms).unwrap_or(0))
    }

    /// True when the memory for groups is used up.
    pub fn is_full(&self) -> bool {
        self.usage.bytes as u64 >= self.config.memory.0
    }
}
