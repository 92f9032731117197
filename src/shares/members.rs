//! The members of a share group: heartbeats, epochs, sessions. They live in memory: a member that
//! is forgotten by a restart joins again, and loses nothing by it.

use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::ask::{Assignment, Beat, Beaten, DescribedMember, JOINS, LEAVES, ShareError};
use super::assignment::{Reading, assignment};
use super::config::ShareConfig;
use super::partition::MemberId;
use crate::base::Ticks;

/// A topic's id and how many partitions it has, if there is such a topic.
pub type Topics<'a> = &'a dyn Fn(&str) -> Option<(Uuid, u32)>;

#[derive(Debug, Default)]
pub struct Members {
    /// Rises with each change of what a member reads.
    pub epoch: i32,
    /// In the order in which they came.
    all: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    id: MemberId,
    epoch: i32,
    /// The one before: the reply that told of the newer may have been lost.
    epoch_before: i32,
    rack: Option<Arc<str>>,
    topics: Vec<Arc<str>>,
    /// `Beat::bytes` when it last said what it reads.
    bytes: usize,
    client_id: Arc<str>,
    client_host: Arc<str>,
    assignment: Assignment,
    /// When it is taken for dead.
    until: Ticks,
}

impl Members {
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// About the memory that they take.
    pub fn bytes(&self) -> usize {
        self.all.iter().map(|member| member.bytes).sum()
    }

    /// The names of the topics that a member subscribes to; none if it is not a member.
    pub fn subscription(&self, id: &MemberId) -> &[Arc<str>] {
        let member = self.all.iter().find(|member| member.id == *id);
        member.map_or(&[], |member| &member.topics)
    }

    pub fn beat(
        &mut self,
        beat: Beat,
        topics: Topics<'_>,
        config: &ShareConfig,
        now: Ticks,
    ) -> Result<Beaten, ShareError> {
        let known = self.all.iter().position(|member| member.id == beat.member);
        if beat.epoch == LEAVES {
            self.all.remove(known.ok_or(ShareError::UnknownMember)?);
            return Ok(Beaten {
                epoch: LEAVES,
                interval_ms: 0,
                assignment: None,
            });
        }
        let place = match known {
            Some(place) => place,
            None if beat.epoch != JOINS => return Err(ShareError::UnknownMember),
            None if self.all.len() >= config.members_max => return Err(ShareError::GroupIsFull),
            None => {
                self.all.push(Member::new(&beat));
                self.all.len() - 1
            }
        };
        let member = &mut self.all[place];
        let is_current = beat.epoch == member.epoch;
        if !is_current && beat.epoch != JOINS && beat.epoch != member.epoch_before {
            return Err(ShareError::FencedMember);
        }
        member.until = now + config.session_timeout;
        if beat.topics.is_some() {
            member.bytes = beat.bytes();
        }
        (member.client_id, member.client_host) = (beat.client_id, beat.client_host);
        let says_all = beat.topics.is_some() || !is_current;
        if let Some(mut topics) = beat.topics {
            topics.sort_unstable();
            topics.dedup();
            member.topics = topics;
        }
        let is_changed = self.assign(place, topics);
        let member = &self.all[place];
        Ok(Beaten {
            epoch: member.epoch,
            interval_ms: config.heartbeat_interval_ms,
            assignment: (says_all || is_changed).then(|| member.assignment.clone()),
        })
    }

    /// Looks what this member is to read now. True: that is something else than before.
    fn assign(&mut self, place: usize, topics: Topics<'_>) -> bool {
        let own = &self.all[place];
        let subscribed = self.all.iter().flat_map(|member| &member.topics);
        let subscribed: BTreeSet<&Arc<str>> = subscribed.collect();
        let readings = (0..).zip(subscribed).filter_map(|(rotation, topic)| {
            own.topics.binary_search(topic).ok()?;
            let (id, partitions) = topics(topic)?;
            let reads = |member: &&Member| member.topics.binary_search(topic).is_ok();
            Some(Reading {
                topic: id,
                partitions,
                place: self.all[..place].iter().filter(reads).count(),
                readers: self.all.iter().filter(reads).count(),
                rotation,
            })
        });
        let new = assignment(readings);
        let is_changed = new != own.assignment;
        if is_changed || own.epoch == JOINS {
            self.epoch += 1;
            let own = &mut self.all[place];
            own.assignment = new;
            own.epoch_before = own.epoch;
            own.epoch = self.epoch;
        }
        is_changed
    }

    /// Those who were silent for too long are gone. True: there were some.
    pub fn expire(&mut self, now: Ticks) -> bool {
        let before = self.all.len();
        self.all.retain(|member| member.until > now);
        self.all.len() < before
    }

    /// When the next is taken for dead.
    pub fn next_expiry(&self) -> Option<Ticks> {
        self.all.iter().map(|member| member.until).min()
    }

    pub fn described(&self) -> Vec<DescribedMember> {
        let described = |member: &Member| DescribedMember {
            member: member.id.clone(),
            epoch: member.epoch,
            rack: member.rack.clone(),
            topics: member.topics.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            assignment: member.assignment.clone(),
        };
        self.all.iter().map(described).collect()
    }
}

impl Member {
    fn new(beat: &Beat) -> Self {
        Self {
            id: beat.member.clone(),
            epoch: JOINS,
            epoch_before: JOINS,
            rack: beat.rack.clone(),
            topics: Vec::new(),
            bytes: 0,
            client_id: beat.client_id.clone(),
            client_host: beat.client_host.clone(),
            assignment: Assignment::new(),
            until: Ticks(0),
        }
    }
}
