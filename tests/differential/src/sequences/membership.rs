//! The members of a consumer, share or streams group: they join, leave, change their subscription
//! and time out, and heartbeat until the group is stable.
//!
//! The assignment is the broker's choice. The test checks only that every subscribed partition is
//! assigned to a subscriber, and, except in share groups, to one at a time.

use std::collections::BTreeMap;

use kafka_protocol::messages::DeleteGroupsRequest;
use kafka_protocol::protocol::StrBytes;
use thalweg_base::random::Random;

use super::client::{Backoff, Client, Fallible, first_error, succeeded};
use super::draw::{below, pick};
use super::heartbeats::{Description, Heartbeat, HeartbeatResult, Protocol};
use super::outcome::Outcome;
use super::topics::{Partition, Partitions, TopicChange, Topics};

pub const MEMBERS: usize = 4;
const ALL_TOPICS: &[usize] = &[0, 1];
const SUBSCRIPTIONS: &[&[usize]] = &[ALL_TOPICS, ALL_TOPICS, &[0], &[1]];

const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// A session timeout, with a heartbeat interval that shows a member when the config is applied.
#[derive(Clone, Copy)]
struct Timing {
    session_ms: i32,
    interval_ms: i32,
}

const LONG: Timing = Timing {
    session_ms: 60_000,
    interval_ms: 6_000,
};
const SHORT: Timing = Timing {
    session_ms: 1_000,
    interval_ms: 500,
};

#[derive(Clone, Copy, Debug)]
pub enum MemberChange {
    /// The member joins, subscribing to the given topics.
    Join(usize, &'static [usize]),
    Subscribe(usize, &'static [usize]),
    Leave(usize),
    /// The member stops sending heartbeats, until its session has expired.
    TimeOut(usize),
    /// The member sends an epoch that it never had, is fenced, and joins again.
    Fence(usize),
    /// A static member leaves temporarily, and returns with a new member id.
    Restart(usize),
    /// A member that has left or timed out sends a heartbeat with its last epoch.
    LateHeartbeat(usize),
}

/// The group membership, as tracked by the step generators.
#[derive(Default)]
pub struct Roster {
    is_present: [bool; MEMBERS],
    has_joined: [bool; MEMBERS],
    /// Whether a member has timed out. A timeout takes a second, so a sequence has at most one.
    has_timed_out: bool,
}

impl Roster {
    /// Draws a change that is possible now, and applies it.
    pub fn draw_change(&mut self, random: &mut Random, protocol: Protocol) -> MemberChange {
        let member = below(random, MEMBERS);
        let subscription = match protocol {
            Protocol::Streams => ALL_TOPICS,
            _ => pick(random, SUBSCRIPTIONS),
        };
        if !self.is_present[member] {
            if self.has_joined[member] && random.one_in(4) {
                return MemberChange::LateHeartbeat(member);
            }
            (self.is_present[member], self.has_joined[member]) = (true, true);
            return MemberChange::Join(member, subscription);
        }
        match random.below(8) {
            0..=2 if protocol != Protocol::Streams => MemberChange::Subscribe(member, subscription),
            // Kafka does not let a static member join again before its session has expired.
            3 if !is_static(protocol, member) => MemberChange::Fence(member),
            3..=4 if is_static(protocol, member) => MemberChange::Restart(member),
            5 if !self.has_timed_out => {
                (self.is_present[member], self.has_timed_out) = (false, true);
                MemberChange::TimeOut(member)
            }
            _ => {
                self.is_present[member] = false;
                MemberChange::Leave(member)
            }
        }
    }

    /// Removes all members and returns their leave steps.
    pub fn empty(&mut self) -> Vec<MemberChange> {
        let was_present = std::mem::take(&mut self.is_present);
        let present = (0..MEMBERS).filter(|member| was_present[*member]);
        present.map(MemberChange::Leave).collect()
    }
}

/// Returns whether the member is static (KIP-345), as half of a consumer group's members are.
fn is_static(protocol: Protocol, member: usize) -> bool {
    matches!(protocol, Protocol::Consumer { .. }) && member % 2 == 1
}

/// A member's client-side state, which is kept after it leaves.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub id: StrBytes,
    pub instance_id: Option<StrBytes>,
    pub is_present: bool,
    pub epoch: i32,
    /// The epoch before the current one, if the member has had another since it joined.
    pub previous_epoch: Option<i32>,
    /// The member's partitions, each with the epoch in which it was assigned.
    pub owned: BTreeMap<Partition, i32>,
    subscription: &'static [usize],
}

impl Member {
    pub fn partitions(&self) -> Partitions {
        self.owned.keys().copied().collect()
    }

    /// Applies a successful response. Returns whether it changed anything.
    fn update(&mut self, result: &HeartbeatResult) -> bool {
        let before = (self.epoch, self.partitions());
        if result.epoch != self.epoch {
            self.previous_epoch = (self.epoch > 0).then_some(self.epoch);
            self.epoch = result.epoch;
        }
        if let Some(assignment) = &result.assignment {
            self.owned.retain(|it, _| assignment.contains(it));
            for partition in assignment {
                self.owned.entry(*partition).or_insert(result.epoch);
            }
        }
        before != (self.epoch, self.partitions())
    }
}

/// A group and its topics on one broker.
pub struct Group {
    pub client: Client,
    pub topics: Topics,
    pub members: [Member; MEMBERS],
    protocol: Protocol,
    joins: u8,
}

impl Group {
    pub fn new(client: Client, protocol: Protocol) -> Fallible<Self> {
        let mut group = Self {
            topics: Topics::new(&client),
            client,
            members: Default::default(),
            protocol,
            joins: 0,
        };
        group.set_timing(LONG)?;
        Ok(group)
    }

    pub fn present(&self) -> impl Iterator<Item = usize> + use<> {
        let is_present = self.members.each_ref().map(|member| member.is_present);
        (0..MEMBERS).filter(move |member| is_present[*member])
    }

    pub fn change_topic(&mut self, change: TopicChange, outcome: &mut Outcome) -> Fallible {
        self.topics.change(&mut self.client, change)?;
        self.stabilize(outcome)
    }

    pub fn change_member(&mut self, change: MemberChange, outcome: &mut Outcome) -> Fallible {
        match change {
            MemberChange::Join(member, subscription) => self.join(member, subscription),
            MemberChange::Subscribe(member, subscription) => {
                self.members[member].subscription = subscription;
                self.heartbeat(member, true).map(drop)
            }
            MemberChange::Leave(member) => self.leave(member, LEAVE_EPOCH),
            MemberChange::TimeOut(member) => self.time_out(member),
            MemberChange::Fence(member) => {
                let epoch = self.members[member].epoch + 1_000;
                outcome.observe("error", self.send(member, epoch, false)?.code);
                self.rejoin(member)
            }
            MemberChange::Restart(member) => {
                self.stabilize(outcome)?;
                let before = self.members[member].clone();
                self.leave(member, STATIC_LEAVE_EPOCH)?;
                self.join(member, before.subscription)?;
                let is_kept = self.members[member].partitions() == before.partitions();
                outcome.observe("keeps its partitions", is_kept);
                Ok(())
            }
            MemberChange::LateHeartbeat(member) => {
                let epoch = self.members[member].epoch;
                outcome.observe("error", self.send(member, epoch, false)?.code);
                Ok(())
            }
        }
    }

    /// Sends DeleteGroups, and returns whether the group was deleted.
    pub fn delete(&mut self, outcome: &mut Outcome) -> Fallible<bool> {
        let code = delete_group(&mut self.client)?;
        outcome.observe("error", code);
        Ok(code == 0)
    }

    fn join(&mut self, member: usize, subscription: &'static [usize]) -> Fallible {
        self.joins += 1;
        // Share sessions need a member id that is a UUID in base64.
        let id = format!("AAAAAAAAAAAAAAAAAA{:03}A", self.joins);
        let instance_id = StrBytes::from_string(format!("instance{member}"));
        self.members[member] = Member {
            id: StrBytes::from_string(id),
            instance_id: is_static(self.protocol, member).then_some(instance_id),
            is_present: true,
            subscription,
            ..Member::default()
        };
        self.rejoin(member)
    }

    fn rejoin(&mut self, member: usize) -> Fallible {
        self.members[member].epoch = 0;
        self.members[member].owned.clear();
        self.heartbeat(member, true).map(drop)
    }

    fn leave(&mut self, member: usize, epoch: i32) -> Fallible {
        self.members[member].is_present = false;
        succeeded("leaving", self.send(member, epoch, false)?.code)
    }

    /// Expires a member's session. Only this member heartbeats while the session timeout is short,
    /// so the other sessions cannot expire on a slow machine.
    fn time_out(&mut self, member: usize) -> Fallible {
        self.set_timing(SHORT)?;
        let mut backoff = Backoff::new();
        while self.heartbeat_once(member, false)?.0 != SHORT.interval_ms {
            if !backoff.pause() {
                return Err("the group's heartbeat interval is not applied".into());
            }
        }
        // The config may have changed in the middle of the last heartbeat. This one fails if the
        // session has expired already.
        self.send(member, self.members[member].epoch, false)?;
        self.set_timing(LONG)?;
        self.members[member].is_present = false;
        let id = self.members[member].id.clone();
        while self.describe()?.member_ids.contains(&id) {
            if !backoff.pause() {
                return Err("the session does not expire".into());
            }
        }
        Ok(())
    }

    fn set_timing(&mut self, timing: Timing) -> Fallible {
        let prefix = self.protocol.config_prefix();
        let session = format!("{prefix}.session.timeout.ms");
        let interval = format!("{prefix}.heartbeat.interval.ms");
        self.client.configure_group(&[
            (&session, timing.session_ms.to_string()),
            (&interval, timing.interval_ms.to_string()),
        ])
    }

    fn describe(&mut self) -> Fallible<Description> {
        self.protocol.describe(&mut self.client)
    }

    fn send(&mut self, member: usize, epoch: i32, subscribes: bool) -> Fallible<HeartbeatResult> {
        let member = &self.members[member];
        let heartbeat = Heartbeat {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            epoch,
            subscription: subscribes.then_some(member.subscription),
            owned: &member.partitions(),
        };
        (self.protocol).heartbeat(&mut self.client, &self.topics, heartbeat)
    }

    /// Returns the heartbeat interval, and whether the epoch or the assignment changed.
    fn heartbeat_once(&mut self, member: usize, subscribes: bool) -> Fallible<(i32, bool)> {
        let result = self.send(member, self.members[member].epoch, subscribes)?;
        succeeded(&format!("heartbeat of member {member}"), result.code)?;
        let has_changed = self.members[member].update(&result);
        self.check_exclusive(member)?;
        Ok((result.interval_ms, has_changed))
    }

    /// Sends heartbeats until the member has acknowledged its assignment and has the long session
    /// timeout. Returns whether the epoch or the assignment changed.
    fn heartbeat(&mut self, member: usize, subscribes: bool) -> Fallible<bool> {
        let mut backoff = Backoff::new();
        let (mut interval_ms, has_changed) = self.heartbeat_once(member, subscribes)?;
        let mut is_unacknowledged = has_changed;
        while is_unacknowledged || interval_ms == SHORT.interval_ms {
            if backoff.is_expired() || (!is_unacknowledged && !backoff.pause()) {
                return Err(format!("the heartbeats of member {member} do not settle"));
            }
            (interval_ms, is_unacknowledged) = self.heartbeat_once(member, false)?;
        }
        Ok(has_changed)
    }

    fn check_exclusive(&self, member: usize) -> Fallible {
        let owned = self.members[member].partitions();
        let overlaps = |other: &usize| !self.members[*other].partitions().is_disjoint(&owned);
        match self.present().filter(|it| *it != member).find(overlaps) {
            Some(other) if self.protocol != Protocol::Share => {
                Err(format!("members {member} and {other} own one partition"))
            }
            _ => Ok(()),
        }
    }

    /// Sends heartbeats for all members until every subscribed partition is stably assigned.
    pub fn stabilize(&mut self, outcome: &mut Outcome) -> Fallible {
        let mut backoff = Backoff::new();
        loop {
            let mut has_changed = false;
            for member in self.present() {
                has_changed |= self.heartbeat(member, false)?;
            }
            if has_changed && !backoff.is_expired() {
                continue;
            }
            let description = self.describe()?;
            let fault = match description.state.as_str() {
                "Assigning" | "Reconciling" => Some(format!("still {}", description.state)),
                _ if has_changed => Some("the assignment keeps changing".into()),
                _ => self.assignment_fault(),
            };
            match fault {
                None => break self.observe(&description, outcome),
                Some(fault) if !backoff.pause() => return Err(fault),
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Returns the partitions that the member may be assigned.
    fn subscribed(&self, member: usize) -> Partitions {
        let layout = &self.topics.layout;
        let is_ready = self.protocol != Protocol::Streams || layout.has_all_topics();
        let mut partitions = layout.partitions();
        partitions.retain(|it| is_ready && self.members[member].subscription.contains(&it.0));
        partitions
    }

    fn assignment_fault(&self) -> Option<String> {
        let mut unassigned: Partitions =
            (self.present().flat_map(|it| self.subscribed(it))).collect();
        for member in self.present() {
            let owned = self.members[member].partitions();
            if let Some(other) = owned.difference(&self.subscribed(member)).next() {
                return Some(format!("member {member} has {other:?}, not subscribed"));
            }
            unassigned.retain(|it| !owned.contains(it));
        }
        (!unassigned.is_empty()).then(|| format!("no member is assigned {unassigned:?}"))
    }

    fn observe(&self, description: &Description, outcome: &mut Outcome) {
        let index_of = |id: &StrBytes| self.members.iter().position(|member| member.id == *id);
        let mut members: Vec<_> = description.member_ids.iter().map(index_of).collect();
        members.sort_unstable();
        match description.code {
            0 => outcome.observe("group", (&description.state, members)),
            code => outcome.observe("group", code),
        }
        if self.protocol
            == (Protocol::Consumer {
                assignor: "uniform",
            })
        {
            outcome.observe("balanced", self.is_balanced());
        }
    }

    /// Returns whether no member could take a partition from another that has at least two more.
    fn is_balanced(&self) -> bool {
        let could_take = |taker: usize, giver: usize| {
            let given = self.members[giver].partitions();
            given.len() >= self.members[taker].owned.len() + 2
                && !given.is_disjoint(&self.subscribed(taker))
        };
        !(self.present()).any(|taker| self.present().any(|giver| could_take(taker, giver)))
    }
}

/// Sends DeleteGroups for the group of the sequence, and returns the error code.
pub fn delete_group(client: &mut Client) -> Fallible<i16> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![client.group()]);
    let (code, _) = client.call_retrying(&request, 2, |response| {
        first_error(response.results.iter().map(|it| it.error_code))
    })?;
    Ok(code)
}
