//! ConsumerGroupHeartbeat: a member joins, says what it has, is told what it may have, or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::group::ConsumerGroup;
use super::member::{Member, Profile};
use super::part::Part;
use super::subscribe::look_up;
use crate::groups::ask::{BeatAsk, Beaten, GroupId, MemberId};
use crate::groups::context::Context;
use crate::groups::error::GroupError;
use crate::groups::newer::AWAY;
use crate::groups::story::Why;
use crate::groups::timing::Whose;
use crate::groups::topics::includes;

/// How the sender stands to the group.
pub(super) enum Standing {
    New,
    Known,
    /// The same `group.instance.id` under a new member id.
    Replaces(MemberId),
}

impl ConsumerGroup {
    /// Answers a heartbeat. An error changes nothing.
    pub fn beat(&mut self, ask: &BeatAsk, cx: &mut Context<'_>) -> Result<Beaten, GroupError> {
        if ask.epoch < 0 {
            return self.depart(ask, cx);
        }
        self.check_room(&ask.member, cx.config.consumer.members_max, cx)?;
        let id = match ask.member.is_empty() {
            true => cx.draw_uuid().to_string().into(),
            false => ask.member.clone(),
        };
        let standing = self.standing(ask, &id)?;
        let known = match &standing {
            Standing::Replaces(old) => old,
            Standing::New | Standing::Known => &id,
        };
        let known = self.members.get(known).map(|member| &*member.profile);
        let profile = updated(known.cloned().unwrap_or_default(), ask);
        let found = self.find_topics(&profile, cx)?;

        let group = &ask.group;
        let had = match standing {
            Standing::Replaces(old) => {
                self.replace(group, &old, &id, cx);
                None
            }
            Standing::New | Standing::Known => self.members.get(&id),
        };
        let had = had.map(|member| member.current.assigned.clone());
        self.subscribe(group, &id, profile, found, cx);
        self.give_out(group, cx);
        self.reconcile(group, &id, ask.owned.as_ref(), cx);
        self.heard(group, &id, cx);

        let current = self.members.get(&id).map(|member| member.current.clone());
        let current = current.unwrap_or_default();
        let is_told = ask.epoch == 0 || ask.is_full() || had.as_ref() != Some(&current.assigned);
        Ok(Beaten {
            member: id,
            epoch: current.epoch,
            interval_ms: cx.consumers.of(&ask.group).heartbeat_interval_ms,
            assigned: is_told.then_some(current.assigned),
        })
    }

    /// Whether there is room for a member.
    pub(super) fn check_room(
        &self,
        member: &str,
        members_max: u32,
        cx: &Context<'_>,
    ) -> Result<(), GroupError> {
        let is_full = self.members.len() >= members_max as usize || cx.is_full();
        match is_full && !self.members.contains_key(member) {
            true => Err(GroupError::GroupFull),
            false => Ok(()),
        }
    }

    /// Looks up a regular expression that the group does not know yet.
    fn find_topics(
        &self,
        profile: &Profile,
        cx: &Context<'_>,
    ) -> Result<Option<BTreeSet<Arc<str>>>, GroupError> {
        let new = profile.pattern.as_ref();
        let new = new.filter(|pattern| !self.patterns.contains_key(*pattern));
        new.map(|pattern| look_up(pattern, cx.topics)).transpose()
    }

    fn standing(&self, ask: &BeatAsk, id: &MemberId) -> Result<Standing, GroupError> {
        let known = self.members.known(id, ask.instance.as_ref());
        let Some((known, member)) = known else {
            let joins = ask.epoch == 0;
            return joins
                .then_some(Standing::New)
                .ok_or(GroupError::UnknownMember);
        };
        if known == id {
            check_epoch(member, ask)?;
            return Ok(Standing::Known);
        }
        if ask.epoch != 0 {
            return Err(GroupError::FencedInstance);
        }
        // A member that has not said that it leaves may be at work.
        match member.is_classic() || member.current.epoch == AWAY {
            true => Ok(Standing::Replaces(known.clone())),
            false => Err(GroupError::UnreleasedInstance),
        }
    }

    /// A static member is back under a new id, and gets what it had.
    pub(super) fn replace(
        &mut self,
        group: &GroupId,
        old: &MemberId,
        id: &MemberId,
        cx: &mut Context<'_>,
    ) {
        let Some(member) = self.members.get(old).cloned() else {
            return;
        };
        let whose = Whose { group, member: old };
        self.members.forget_alarms(whose, cx);
        self.note_removal(group, old);
        self.note(group, Part::Member(id.clone(), Some(member.profile)));
        self.note(group, Part::Target(id.clone(), Some(member.target)));
        self.note_current(group, id, member.current.back());
    }

    fn depart(&mut self, ask: &BeatAsk, cx: &mut Context<'_>) -> Result<Beaten, GroupError> {
        let member = self.members.sender(&ask.member, ask.instance.as_ref())?;
        if ask.epoch == AWAY {
            // It keeps its partitions for a session's time.
            let away = member.current.clone().away();
            self.note_current(&ask.group, &ask.member, away);
            self.release_of_duty(&ask.group, &ask.member, cx);
        } else {
            self.dismiss(&ask.group, std::slice::from_ref(&ask.member), Why::Left, cx);
        }
        Ok(Beaten {
            member: ask.member.clone(),
            epoch: ask.epoch,
            interval_ms: 0,
            assigned: None,
        })
    }

    /// Members are gone: the others get their partitions.
    pub fn dismiss(
        &mut self,
        group: &GroupId,
        members: &[MemberId],
        why: Why,
        cx: &mut Context<'_>,
    ) {
        let first = members.first().map(|first| self.members.who(first));
        for id in members {
            self.members.forget_alarms(Whose { group, member: id }, cx);
            self.note_removal(group, id);
        }
        if let Some(first) = first {
            self.drop_unused_patterns(group);
            self.begin_rebalance(group, first, why, cx);
        }
        if self.members.is_empty() {
            self.story = None;
        }
    }
}

fn check_epoch(member: &Member, ask: &BeatAsk) -> Result<(), GroupError> {
    let has_no_more = || {
        let owned = ask.owned.as_ref();
        owned.is_some_and(|owned| includes(&member.current.assigned, owned))
    };
    match ask.epoch {
        0 => Ok(()),
        epoch => member.current.check_epoch(epoch, has_no_more),
    }
}

/// What the member says of itself now. What it leaves out is as before.
fn updated(before: Profile, ask: &BeatAsk) -> Profile {
    let pattern = match &ask.pattern {
        Some(pattern) => Some(pattern.clone()).filter(|pattern| !pattern.is_empty()),
        None => before.pattern,
    };
    Profile {
        instance: ask.instance.clone().or(before.instance),
        rack: ask.rack.clone().or(before.rack),
        client_id: ask.client_id.clone(),
        client_host: ask.client_host.clone(),
        topics: ask.topics.clone().unwrap_or(before.topics),
        pattern,
        rebalance_timeout_ms: match ask.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            ms => ms,
        },
        assignor: ask.assignor.clone().or(before.assignor),
        classic: None,
    }
}
