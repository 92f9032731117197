//! The cause and duration of a rebalance, for logging.

use std::fmt;
use std::sync::Arc;

use super::context::Context;
use super::request::{GroupId, MemberId};
use thalweg_base::{Quoted, Ticks};

/// The event that triggered a rebalance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Joined,
    /// A member changed its subscription or its assignors.
    SubscriptionChanged,
    /// The leader of a classic group rejoined to compute a new assignment.
    LeaderRejoined,
    Left,
    /// A member's session expired.
    SessionTimeout,
    /// A member did not revoke partitions, rejoin or sync in time.
    RebalanceTimeout,
    /// A subscribed topic was created, deleted or given more partitions.
    TopicsChanged,
    /// The members of a consumer group prefer another assignor, or the default has changed.
    AssignorChanged,
    /// `group.streams.num.standby.replicas` changed.
    ConfigChanged,
    /// The last member using the consumer protocol left.
    Downgrade,
    /// A new coordinator has found more members than `group.max.size` allows.
    TooManyMembers,
}

impl Cause {
    fn description(self) -> &'static str {
        match self {
            Self::Joined => "joined",
            Self::SubscriptionChanged => "changed what it subscribes to",
            Self::LeaderRejoined => "leads the group and asked for it",
            Self::Left => "left",
            Self::SessionTimeout => "sent no heartbeat for longer than its session timeout",
            Self::RebalanceTimeout => "did not follow a rebalance in time",
            Self::TopicsChanged => "topics that the group reads have changed",
            Self::AssignorChanged => "the group has another assignor",
            Self::ConfigChanged => "there are to be more or fewer standby tasks",
            Self::Downgrade => "all members speak the classic protocol now",
            Self::TooManyMembers => "there were more members than group.max.size allows",
        }
    }
}

/// A member's identity in log messages. Includes the client id and host, because consumer and
/// streams member ids are random and short-lived.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberIdentity {
    pub member: MemberId,
    pub client_id: Arc<str>,
    /// The client address in Kafka's format, with a leading slash.
    pub client_host: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance: Option<Arc<str>>,
}

impl fmt::Display for MemberIdentity {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.client_host.trim_start_matches('/');
        let (member, client) = (Quoted(&self.member), Quoted(&self.client_id));
        write!(out, "member {member} (client {client} at {host}")?;
        if let Some(instance) = &self.instance {
            write!(out, ", group.instance.id {}", Quoted(instance))?;
        }
        out.write_str(")")
    }
}

/// The trigger and start time of a rebalance in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RebalanceReason {
    who: MemberIdentity,
    cause: Cause,
    since: Ticks,
    /// The number of further triggers during the rebalance.
    more: u32,
}

impl RebalanceReason {
    /// Records a trigger. The first one is kept, and later ones are only counted.
    pub fn add(reason: &mut Option<Self>, who: MemberIdentity, cause: Cause, now: Ticks) {
        match reason {
            Some(reason) => reason.more = reason.more.saturating_add(1),
            None => {
                *reason = Some(Self {
                    who,
                    cause,
                    since: now,
                    more: 0,
                });
            }
        }
    }

    /// Takes the reason, and reports the completed rebalance for logging.
    pub(super) fn report(
        reason: &mut Option<Self>,
        group: &GroupId,
        members: usize,
        generation: i32,
        cx: &mut Context<'_>,
    ) {
        let report = reason.take().map(|reason| Rebalanced {
            group: group.clone(),
            story: reason,
            members,
            generation,
            ended: cx.now.ticks,
        });
        cx.out.rebalanced.extend(report);
    }
}

/// The report of a completed rebalance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalanced {
    pub group: GroupId,
    pub story: RebalanceReason,
    pub members: usize,
    /// The group's generation or epoch.
    pub generation: i32,
    pub ended: Ticks,
}

impl Rebalanced {
    pub fn took_ms(&self) -> u64 {
        self.ended.since(self.story.since).0 / 1_000_000
    }
}

impl fmt::Display for Rebalanced {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RebalanceReason {
            who, cause, more, ..
        } = &self.story;
        write!(
            out,
            "group {} has rebalanced in {} ms: ",
            Quoted(&self.group),
            self.took_ms()
        )?;
        match cause {
            Cause::TopicsChanged
            | Cause::AssignorChanged
            | Cause::ConfigChanged
            | Cause::Downgrade
            | Cause::TooManyMembers => write!(out, "{}", cause.description())?,
            _ => write!(out, "{who} {}", cause.description())?,
        }
        if *more > 0 {
            write!(out, ", and {more} more changes")?;
        }
        write!(
            out,
            "; it has {} members in generation {}",
            self.members, self.generation
        )
    }
}
