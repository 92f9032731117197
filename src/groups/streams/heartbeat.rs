//! StreamsGroupHeartbeat handling: member updates, target assignment and reconciliation.

use std::sync::Arc;

use super::assign::{TaskSpec, Worker, assign};
use super::configure::{Configured, configure};
use super::group::StreamsGroup;
use super::invariants::{assert_step, assert_targets};
use super::join::{affects_assignment, updated_profile};
use super::member::Profile;
use super::reconcile::{Goal, next_assignment};
use super::record::{GroupEpoch, StreamsRecord, TargetEpoch};
use super::request::{Status, StreamsHeartbeat, StreamsHeartbeatResult};
use super::topology::Topology;
use crate::context::Context;
use crate::error::GroupError;
use crate::modern::ModernGroup;
use crate::modern::assignment::Report;
use crate::modern::members::Membership;
use crate::rebalance_reason::{Cause, RebalanceReason};
use crate::request::MemberId;

const INITIAL_DELAY_DETAIL: &str =
    "Assignment delayed due to the configured initial rebalance delay.";
const INTERVAL_DETAIL: &str = "Assignment delayed due to the configured assignment interval.";

impl StreamsGroup {
    /// Handles StreamsGroupHeartbeat. On error, the group is unchanged.
    pub fn heartbeat(
        &mut self,
        request: &StreamsHeartbeat,
        cx: &mut Context<'_>,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        if request.epoch < 0 {
            return self.leave(request, cx);
        }
        self.check_capacity(request, cx)?;
        let membership = self.membership(request)?;
        let topology = self.topology_for(request)?;
        let fresh = self.configure(&topology, cx)?;
        let cached = self.configured.as_ref().map(|(_, cached)| cached);
        check_tasks(fresh.as_ref().or(cached), request)?;

        let id = match &membership {
            Membership::Replaces(old) => Some(old),
            Membership::Existing => Some(&request.member),
            Membership::New => None,
        };
        let before = id.and_then(|id| self.members.get(id));
        let before = before.map(|member| member.profile.clone());
        let before = before.unwrap_or_default();
        self.start_initial_delay(cx);
        if let Membership::Replaces(old) = &membership {
            self.replace(old, &request.member, cx);
        }
        if self.topology.as_ref() != Some(&topology) {
            self.record(StreamsRecord::Topology(Some(topology.clone())));
        }
        let mut next = self.epoch;
        if let Some(fresh) = fresh {
            next.topics = cx.topics.checksum(topology.topics());
            next.validated = if fresh.is_ready() { topology.epoch } else { -1 };
            self.configured = Some((cx.topics.version(), fresh));
        }
        next.standbys = cx.streams.of(&request.group).standby_replicas;
        let profile = updated_profile((*before).clone(), request);
        self.update_member(request, profile, next, cx);
        let delay = self.update_target(cx);
        let tasks_changed = self.reconcile(request, cx);
        if matches!(membership, Membership::Existing) && request.epoch == 0 {
            self.record_rejoin(&request.member);
        }
        self.members.renew_session(&request.member, cx);
        self.build_response(request, &before, tasks_changed, delay, cx)
    }

    /// Starts the initial rebalance delay when the first member joins.
    fn start_initial_delay(&mut self, cx: &Context<'_>) {
        let ms = i64::from(cx.streams.of(&self.members.group).initial_delay_ms);
        let is_over = self.delayed_until.is_none_or(|until| until <= cx.now.ticks);
        if self.members.is_empty() && is_over {
            self.delayed_until = (ms > 0).then(|| cx.after_ms(ms));
        }
    }

    /// Builds the heartbeat response. `before` is the member's metadata before this heartbeat.
    fn build_response(
        &mut self,
        request: &StreamsHeartbeat,
        before: &Profile,
        tasks_changed: bool,
        delay: Option<&str>,
        cx: &Context<'_>,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        let member = self.members.get(&request.member);
        let member = member.ok_or(GroupError::UnknownMember)?;
        let endpoint = &member.profile.endpoint;
        let endpoints_changed = *endpoint != before.endpoint || tasks_changed && endpoint.is_some();
        let endpoints_epoch = self.endpoints_epoch.wrapping_add(endpoints_changed.into());
        let send_assignment = request.epoch == 0
            || tasks_changed
            || member.current.awaits_report()
            || member.current.compare(request.owned.as_ref()) == Report::Differs;
        let config = cx.streams.of(&request.group);
        let configured = self.configured.as_ref();
        let result = StreamsHeartbeatResult {
            member: request.member.clone(),
            epoch: member.current.epoch,
            interval_ms: config.heartbeat_interval_ms,
            offsets_interval_ms: config.task_offset_interval_ms,
            acceptable_lag: config.acceptable_recovery_lag,
            status: self.status(&member.profile, delay),
            assigned: send_assignment.then(|| member.current.announced()),
            endpoints_epoch,
            endpoints: (endpoints_epoch != request.endpoints_epoch)
                .then(|| self.endpoints(cx.topics)),
            missing: configured.map_or_else(Vec::new, |(_, current)| current.missing.clone()),
        };
        self.endpoints_epoch = endpoints_epoch;
        Ok(result)
    }

    fn check_capacity(
        &self,
        request: &StreamsHeartbeat,
        cx: &Context<'_>,
    ) -> Result<(), GroupError> {
        let instance = request.instance.as_ref();
        let is_known = self.members.contains_key(&request.member)
            || instance.is_some_and(|instance| self.members.instance(instance).is_some());
        let is_full = self.members.len() >= cx.config.streams.members_max as usize || cx.is_full();
        if request.epoch == 0 && is_full && !is_known {
            Err(GroupError::GroupFull)
        } else {
            Ok(())
        }
    }

    /// Returns the group's topology after this heartbeat. As in Kafka 4.4, updates are rejected;
    /// members with an older topology stay and get a STALE_TOPOLOGY status.
    fn topology_for(&self, request: &StreamsHeartbeat) -> Result<Arc<Topology>, GroupError> {
        match (&self.topology, &request.topology) {
            (Some(current), None) => Ok(current.clone()),
            (Some(current), Some(requested))
                if current.epoch > requested.epoch || current == requested =>
            {
                Ok(current.clone())
            }
            (Some(_), Some(_)) => Err(GroupError::InvalidRequest(
                "Topology updates are not supported yet.",
            )),
            (None, Some(requested)) => Ok(requested.clone()),
            // The topology record was lost. Fence the member, so that it rejoins with its topology.
            (None, None) => Err(GroupError::FencedMemberEpoch),
        }
    }

    /// Validates the topology against the current topics. Returns `None` if neither has changed.
    fn configure(
        &self,
        topology: &Arc<Topology>,
        cx: &Context<'_>,
    ) -> Result<Option<Configured>, GroupError> {
        let version = self.configured.as_ref().map(|(version, _)| *version);
        let is_known = version == Some(cx.topics.version());
        if is_known && self.topology.as_ref() == Some(topology) {
            Ok(None)
        } else {
            configure(topology, cx.topics).map(Some)
        }
    }

    /// Updates a member's metadata and bumps the group epoch if needed. `next` holds the current
    /// topic hash and assignment settings.
    fn update_member(
        &mut self,
        request: &StreamsHeartbeat,
        profile: Profile,
        next: GroupEpoch,
        cx: &mut Context<'_>,
    ) {
        let id = &request.member;
        let before = self.members.get(id).map(|member| member.profile.clone());
        let is_changed = before
            .as_ref()
            .is_none_or(|before| affects_assignment(before, &profile));
        if before.as_deref() != Some(&profile) {
            self.record(StreamsRecord::Member(id.clone(), Some(Arc::new(profile))));
        }
        if request.offsets.is_some() || request.end_offsets.is_some() {
            self.members.change(id, false, |member| {
                let ends = request.end_offsets.clone();
                let (offsets, end_offsets) = (&mut member.offsets, &mut member.end_offsets);
                *offsets = request.offsets.clone().unwrap_or(std::mem::take(offsets));
                *end_offsets = ends.unwrap_or(std::mem::take(end_offsets));
            });
        }
        if request.shuts_down {
            self.shut_down_by.get_or_insert_with(|| id.clone());
        }
        let current = self.epoch;
        let cause = match () {
            () if before.is_none() => Cause::Joined,
            () if is_changed => Cause::SubscriptionChanged,
            () if (next.topics, next.validated) != (current.topics, current.validated) => {
                Cause::TopicsChanged
            }
            () if next.standbys != current.standbys => Cause::ConfigChanged,
            () => return,
        };
        self.bump_epoch(next);
        let identity = self.members.identity(id);
        RebalanceReason::add(&mut self.reason, identity, cause, cx.now.ticks);
    }

    /// Computes a new target assignment if the group epoch is ahead of the target epoch. Returns
    /// the status detail if the assignment is delayed.
    fn update_target(&mut self, cx: &Context<'_>) -> Option<&'static str> {
        if self.delayed_until.is_some_and(|until| cx.now.ticks < until) {
            return Some(INITIAL_DELAY_DETAIL);
        }
        self.delayed_until = None;
        if self.target.epoch >= self.epoch.epoch {
            return None;
        }
        let next_at =
            self.target.at + i64::from(cx.streams.of(&self.members.group).assignment_interval_ms);
        let now = cx.now.wall.0;
        if (self.target.at..next_at).contains(&now) {
            return Some(INTERVAL_DETAIL);
        }
        let task_spec = self.task_spec();
        let workers = self.members.values().map(|member| Worker {
            process: &member.profile.process,
            previous: &member.target,
            offsets: &member.offsets,
        });
        let targets = assign(&workers.collect::<Vec<_>>(), &task_spec);
        assert_targets(&targets, &task_spec.tasks);
        for (id, target) in self.members.ids().into_iter().zip(targets) {
            if self.members[&id].target != target {
                self.record(StreamsRecord::Target(id, Some(target)));
            }
        }
        let target = TargetEpoch {
            epoch: self.epoch.epoch,
            at: now,
        };
        self.record(StreamsRecord::TargetEpoch(Some(target)));
        None
    }

    /// Returns the tasks to assign, which are none until the topology is ready.
    fn task_spec(&self) -> TaskSpec {
        let configured = self.configured.as_ref().map(|(_, configured)| configured);
        let ready = configured.filter(|configured| configured.is_ready());
        let topology = self.topology.as_ref();
        let mut task_spec = TaskSpec {
            standbys: usize::try_from(self.epoch.standbys).unwrap_or(0),
            ..TaskSpec::default()
        };
        for (id, count) in ready.iter().flat_map(|configured| &configured.tasks) {
            let tasks = (0..*count).map(|number| (id.clone(), number as i32));
            let sub = topology.and_then(|topology| topology.subtopologies.get(id));
            if sub.is_some_and(|sub| sub.is_stateful()) {
                task_spec.stateful.extend(tasks.clone());
            }
            task_spec.tasks.extend(tasks);
        }
        task_spec
    }

    /// Moves a member towards its target assignment. Returns true if its assigned tasks changed.
    fn reconcile(&mut self, request: &StreamsHeartbeat, cx: &mut Context<'_>) -> bool {
        let id = &request.member;
        let Some(member) = self.members.get(id) else {
            return false;
        };
        let goal = Goal {
            epoch: self.target.epoch,
            target: &member.target,
            owned: request.owned.as_ref(),
            process: &member.profile.process,
            owners: &self.owners,
        };
        let step = next_assignment(&member.current, &goal);
        let is_step = step.is_some();
        let mut next = step.unwrap_or_else(|| member.current.clone());
        let (report, is_joining) = (next.compare(goal.owned), request.epoch == 0);
        next.is_unconfirmed = (member.current).is_unconfirmed_after(&next, report, is_joining);
        let tasks_changed = next.assigned != member.current.assigned;
        if is_step {
            assert_step(&member.current, &next, &goal);
            self.record_current(id, next);
            self.members.watch_revocation(id, cx);
        } else if next != member.current {
            self.record_current(id, next);
        }
        if self.reason.is_some() && self.is_stable() {
            let (group, members) = (&request.group, self.members.len());
            RebalanceReason::report(&mut self.reason, group, members, self.epoch.epoch, cx);
        }
        tasks_changed
    }

    fn status(&self, member: &Profile, delay: Option<&str>) -> Vec<(Status, String)> {
        let configured = self.configured.as_ref();
        let topic_status = configured.and_then(|(_, latest)| latest.status.clone());
        let latest = self.topology.as_ref().map_or(0, |topology| topology.epoch);
        let stale = (member.topology_epoch < latest).then(|| {
            let detail = format!(
                "The member's topology epoch {} is behind the group's topology epoch {latest}.",
                member.topology_epoch
            );
            (Status::StaleTopology, detail)
        });
        let delay = delay.map(|detail| (Status::AssignmentDelayed, detail.to_owned()));
        let shut_down = self.shut_down_by.as_ref().map(|id: &MemberId| {
            let detail = format!(
                "Streams group member {id} encountered a fatal error and requested a shutdown \
                 for the entire application."
            );
            (Status::ShutdownApplication, detail)
        });
        [stale, delay, topic_status, shut_down]
            .into_iter()
            .flatten()
            .collect()
    }
}

/// Rejects a heartbeat that reports tasks which are not in the topology.
fn check_tasks(
    configured: Option<&Configured>,
    request: &StreamsHeartbeat,
) -> Result<(), GroupError> {
    let Some(ready) = configured.filter(|configured| configured.is_ready()) else {
        return Ok(());
    };
    let owned = request.owned.iter();
    let mut tasks = owned.flat_map(|owned| owned.active.iter().chain(&owned.standby));
    if tasks.all(|task| ready.has_task(task)) {
        Ok(())
    } else {
        Err(GroupError::InvalidRequest(
            "The topology has no such subtopology, or the subtopology no such task.",
        ))
    }
}
