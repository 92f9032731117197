//! The planned end of a random run: groups and producers move under faults, and perhaps return.

use super::access;
use super::admin::Admin;
use super::checks::LOST;
use super::consumers::{Member, consume_all, partitions_of};
use super::ledger::{BRIEF, KEYS, ORDERS};
use super::operator::Operator;
use super::plan::Ending;
use super::run::{GROUPS, Run};
use super::world::{FAILBACK, NEW, OLD, Site, Task, World};
use thalweg_base::Span;
use thalweg_base::failure::Failure;
use thalweg_mirror::Promoted;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

pub const PROMOTED: &str = "ending: promoted";
pub const FAILED_BACK: &str = "ending: failed back";
pub const COPIED_BACK: &str = "ending: copied back";
pub const GROUP_RETURNED: &str = "event: a group has returned before the promotion";
pub const MOVED_EARLY: &str = "event: producers have moved before the promotion";
pub const SOURCE_READ_ONLY: &str = "event: the source was made read-only";
const NOT_MOVED: &str = "a group cannot be moved";

impl Run {
    /// Moves the applications to the new cluster, and back if the plan says so.
    pub async fn migrate(&mut self) -> Option<()> {
        let shared = self.shared.clone();
        let topics = shared.with(|world| world.topic_names(OLD));
        let promoted = self.cut_over(&self.operator.clone(), &topics).await?;
        shared.count(PROMOTED);
        // A topic with later writes on its source has no way back.
        let unchanged = promoted.iter().filter(|topic| {
            (0..).zip(&topic.ends).all(|(index, end)| {
                let facts = shared.with(|world| world.facts(OLD, &topic.name, index));
                facts.is_some_and(|it| it.end.0 == *end)
            })
        });
        let topics = Vec::from_iter(unchanged.map(|it| it.name.to_string()));
        match self.plan.ending {
            _ if !topics.iter().any(|it| it == ORDERS) => Some(()),
            Ending::Failback => self.fail_back(&topics).await,
            Ending::WayBack => self.copy_back(topics).await,
            _ => Some(()),
        }
    }

    /// Starts the applications on the source, moves them, and checks the target.
    async fn cut_over(&mut self, operator: &Operator, topics: &[String]) -> Option<Vec<Promoted>> {
        let (shared, route) = (self.shared.clone(), operator.route);
        let writers = self
            .workload(route.from, Some(topics.to_vec()))
            .start(&shared);
        self.start_members(route.from);
        let _faults = self.faults_for(Span::millis(shared.pick(&[0, 3_000, 6_000])));
        shared.sleep_up_to(800).await;
        // A late group keeps reading the source until after the promotion.
        let late = shared.one_in(4).then(|| self.members.pop_last()).flatten();
        let members = std::mem::take(&mut self.members).into_iter();
        let moves = Vec::from_iter(members.map(|it| start_move(operator, it)));
        // Kafka has no such state, and the way back needs a writable source.
        if self.plan.ending != Ending::WayBack && !self.plan.is_old_kafka && shared.one_in(3) {
            make_read_only(operator, topics).await;
            drop(writers);
        } else {
            shared.finish(writers).await?;
        }
        let (is_early, workload) = (
            shared.one_in(2),
            self.workload(route.to, Some(topics.to_vec())),
        );
        if is_early {
            shared.count(MOVED_EARLY);
            self.producers = workload.start(&shared);
        }
        let promote = async || promote_or_follow_advice(operator, topics).await;
        let promoted = operator.repeat("promote fails", promote).await?;
        if !is_early {
            self.producers = workload.start(&shared);
        }
        shared.finish(moves).await?;
        if let Some((group, member)) = late {
            shared.finish([member]).await?;
            let ends = &promoted.iter().find(|it| &*it.name == ORDERS)?.ends;
            let commits = shared.with(|world| world.ledger.groups[group]);
            // It cannot move if it has read what the source got after the promotion.
            commits
                .iter()
                .zip(ends)
                .all(|(it, end)| it.sent <= *end)
                .then_some(())?;
            operator
                .repeat(NOT_MOVED, async || operator.move_group(group, false).await)
                .await?;
        }
        self.start_members(route.to);
        self.finish_on(route.to, topics).await?;
        shared.with(|world| world.check_promoted(route.to, topics));
        Some(promoted)
    }

    async fn fail_back(&mut self, topics: &[String]) -> Option<()> {
        let shared = self.shared.clone();
        if shared.one_in(2) {
            self.mirrors.clear();
        }
        let faults = self.faults_for(Span::millis(shared.below(1_000)));
        let reverse = async || self.operator.reverse(topics).await;
        self.operator.repeat("reverse fails", reverse).await?;
        drop(faults);
        let revoked = access::revoke_copied(&shared).await;
        let operator = Operator::new(&shared, FAILBACK).selecting(topics);
        self.start_mirrors(operator.clone());
        self.consumers = vec![consume_all(&shared, OLD)];
        self.cut_over(&operator, topics).await?;
        if let Some(principal) = revoked {
            access::check_revoked(&shared, &principal).await;
        }
        shared.count(FAILED_BACK);
        Some(())
    }

    async fn copy_back(&mut self, mut topics: Vec<String>) -> Option<()> {
        let shared = self.shared.clone();
        // The way back cannot reproduce gaps or the broker's timestamps.
        topics.retain(|name| {
            let is_stamped = shared.with(|world| {
                let overrides = &world.topic(OLD, name).expect("it exists").overrides;
                overrides.values().any(|it| it == "LogAppendTime")
            });
            !is_stamped && ![KEYS, BRIEF].contains(&name.as_str())
        });
        if topics.is_empty() {
            return Some(());
        }
        let operator = self.operator.selecting(&topics);
        self.producers = self.workload(NEW, Some(topics.clone())).start(&shared);
        self.start_members(NEW);
        shared.with(World::begin_faults);
        self.mirrors.push(operator.supervise(true));
        shared
            .sleep(Span::millis(1_000 + shared.below(3_000)))
            .await;
        shared.with(World::end_faults);
        self.stop_applications().await?;
        shared.heal().await?;
        for ((_, index), name) in shared.with(|world| partitions_of(world, NEW)) {
            if topics.contains(&name) {
                check_copied_back(&operator, &name, index).await?;
            }
        }
        if topics.iter().any(|it| it == ORDERS) {
            let group = GROUPS[0];
            (operator.repeat(NOT_MOVED, async || operator.move_group(group, true).await)).await?;
            shared.finish([Member::start(&shared, group, OLD)]).await?;
        }
        shared.count(COPIED_BACK);
        Some(())
    }
}

async fn promote_or_follow_advice(
    operator: &Operator,
    topics: &[String],
) -> Result<Vec<Promoted>, Failure> {
    let result = operator.promote(topics).await;
    if let Some(failure) = result.as_ref().err().filter(|it| !it.is_retriable()) {
        operator.attend().await;
        // In a failback, the old source may have compacted more than its copy ever did.
        let keeps_all = |world: &mut World| {
            world
                .topic(operator.route.from, KEYS)
                .is_some_and(|it| !it.config.cleanup.compact)
        };
        if failure.message.contains(KEYS)
            && operator.shared.with(keeps_all)
            && operator.lacks_records(KEYS).await == Some(true)
        {
            operator.restart(KEYS, true).await.ok();
        }
    }
    result
}

/// Starts a task that stops a group's member, moves the group, and runs a member on the target.
fn start_move(operator: &Operator, (group, member): (&'static str, Task)) -> Task {
    let operator = operator.clone();
    operator.shared.clone().spawn(async move |shared, stop| {
        let member = move_member(&operator, group, Some(member)).await;
        shared.until(|_| stop.is_set()).await;
        shared.finish(member).await;
    })
}

async fn move_member(
    operator: &Operator,
    group: &'static str,
    mut member: Option<Task>,
) -> Option<Task> {
    let (shared, route) = (&operator.shared, operator.route);
    // The direction of each move, and where the member is started after it.
    let mut moves = match shared.below(8) {
        0 => vec![(false, route.to), (true, route.from)],
        1 => vec![(false, route.from)],
        2 => vec![(false, route.to)],
        _ => Vec::new(),
    };
    moves.push((false, route.to));
    for (back, site) in moves {
        shared.finish(member.take()).await?;
        let is_promoted = |it: &mut World| it.state(route.to, ORDERS) == Some(MirrorState::None);
        let command = async || match operator.move_group(group, back).await {
            // The group may have read records that only the promoted topic has.
            Err(_) if back && shared.with(is_promoted) => Ok(false),
            result => result.map(|_| true),
        };
        if operator.repeat(NOT_MOVED, command).await? {
            shared.with(|world| world.outcome.tally.add(GROUP_RETURNED, back.into()));
            member = Some(Member::start(shared, group, site));
            shared.sleep_up_to(400).await;
        }
    }
    member
}

async fn make_read_only(operator: &Operator, topics: &[String]) {
    let mut admin = Admin::new(&operator.shared, operator.route.from);
    for topic in topics {
        (admin.set_config(topic, (MIRROR_STATE, MirrorState::ReadOnly.name()))).await;
    }
    operator.shared.count(SOURCE_READ_ONLY);
}

/// Waits until the source has the end of a promoted partition, and compares their records.
async fn check_copied_back(operator: &Operator, name: &str, index: i32) -> Option<()> {
    let shared = &operator.shared;
    let has_caught_up = shared.until(|world| {
        let ends = [OLD, NEW].map(|site| Some(world.facts(site, name, index)?.high_watermark));
        ends[OLD].is_some() && ends[OLD] >= ends[NEW]
    });
    (shared.require("the way back does not catch up", has_caught_up)).await?;
    let [old, new] = operator.read_both(name, index).await?;
    let start = old.start.max(new.start);
    if old.end != new.end
        || !old
            .committed
            .range(start..)
            .eq(new.committed.range(start..))
    {
        shared.violate(
            LOST,
            format_args!("the way back has changed {name}-{index}"),
        );
    }
    Some(())
}

impl World {
    fn check_promoted(&mut self, site: Site, topics: &[String]) {
        for name in topics {
            let retention = [OLD, NEW].map(|site| {
                let config = &self.topic(site, name)?.config;
                Some((config.retention_ms.is_some(), config.retention_bytes))
            });
            if retention[OLD] != retention[NEW] {
                self.violate("a promoted topic lacks its retention", name);
            }
            let is_complete = self.ledger.named(name).complete_before[site].is_some();
            if self.state(site, name) != Some(MirrorState::None) || !is_complete {
                self.violate("a promoted topic is not writable", name);
            }
        }
    }
}
