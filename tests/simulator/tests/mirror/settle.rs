//! Waits until the copies of a healed run have caught up, and compares them with their sources.

use super::access;
use super::checks::LOST;
use super::client::Client;
use super::consumers::committed_offsets;
use super::ledger::{BRIEF, KEYS, ORDERS, UNCLEAN};
use super::operator::names;
use super::resets;
use super::run::{GROUPS, Run};
use super::world::{NEW, OLD, TIMEOUT, World};
use thalweg_base::Span;
use thalweg_base::failure::Failure;
use thalweg_mirror::TopicState;

pub const REFUSED_COMPACTED: &str = "check: promote refused a copy that had compacted too much";
pub const BACKUP_KEEPS: &str = "check: a backup has records that the source has deleted";
pub const CAUGHT_UP: &str = "ending: caught up";
const POLL_WAIT: Span = Span::millis(300);

impl Run {
    /// Waits until every copy equals its source, and checks both sides.
    pub async fn settle(&self) -> Option<()> {
        let (shared, mut last) = (&self.shared, String::new());
        let waiting = async {
            loop {
                match self.compare_copies().await {
                    Ok(equal) => return equal,
                    Err(difference) => last = difference,
                }
                shared.sleep(POLL_WAIT).await;
            }
        };
        let Some(mut equal) = shared.within(TIMEOUT, waiting).await else {
            shared.violate("the copy does not catch up", last);
            return None;
        };
        self.check_logs(OLD, &shared.with(|world| world.topic_names(OLD)))
            .await?;
        self.check_logs(NEW, &equal).await?;
        equal.retain(|name| name != UNCLEAN || !shared.with(has_lowered_start));
        let verify = async || {
            let found = self
                .operator
                .checked_verify(&equal)
                .await
                .filter(|it| it.len() == equal.len());
            found.ok_or(Failure::try_again("not all are equal"))
        };
        if !equal.is_empty() {
            (self
                .operator
                .repeat("verify calls equal sides different", verify))
            .await?;
        }
        self.check_consumers(NEW, &equal).await?;
        shared.count(CAUGHT_UP);
        Some(())
    }

    /// Returns the topics that are equal, if all others are promoted or are stopped backups.
    async fn compare_copies(&self) -> Result<Vec<String>, String> {
        let (shared, mut equal) = (&self.shared, Vec::new());
        let status = self.operator.attend().await.ok_or("status has failed")?;
        for name in shared.with(|world| world.topic_names(OLD)) {
            let found = status.topics.iter().find(|it| *it.name == name);
            match found.map(|it| (it.state, it.lag)) {
                Some((TopicState::Promoted, _)) => self.check_later_writes(&name).await?,
                Some((TopicState::Stopped, _)) if self.operator.options.keep => {}
                Some((TopicState::Copying, Some(0))) => equal.push(name),
                _ => return Err(format!("{name}: {found:?}")),
            }
        }
        for name in &equal {
            self.operator.difference(name).await.map_or(Ok(()), Err)?;
            // An election can lower the source's log start, which only a new copy can follow.
            if name == UNCLEAN && shared.with(has_lowered_start) && !self.operator.options.keep {
                self.operator.restart(name, true).await.ok();
            }
            shared.with(|world| self.compare_starts_and_configs(world, name))?;
        }
        if equal.iter().any(|it| it == KEYS) {
            self.check_ended_compaction().await?;
        }
        let mut client = Client::new(shared, NEW);
        for group in GROUPS
            .into_iter()
            .filter(|_| equal.iter().any(|it| it == ORDERS))
        {
            let expected =
                shared.with(|world| world.ledger.groups[group].map(|it| it.acknowledged));
            let found = committed_offsets(&mut client, group).await;
            if found != Some(expected) {
                return Err(format!("{group} is at {found:?}, not at {expected:?}"));
            }
        }
        if equal.iter().any(|it| it == ORDERS) {
            resets::compare(shared).await?;
        }
        if self.plan.has_logins {
            access::compare(shared).await?;
        }
        Ok(equal)
    }

    /// Fails if the source no longer compacts `KEYS`, and has a record that the copy has compacted.
    /// `promote` must refuse that copy, which is then made again.
    async fn check_ended_compaction(&self) -> Result<(), String> {
        let (shared, operator) = (&self.shared, &self.operator);
        let compacts = |site| {
            shared.with(|it| {
                it.topic(site, KEYS)
                    .is_none_or(|it| it.config.cleanup.compact)
            })
        };
        match (compacts(OLD), compacts(NEW)) {
            (true, _) => return Ok(()),
            (false, true) => return Err("cleanup.policy has not followed".to_owned()),
            (false, false) => {}
        }
        if !operator
            .lacks_records(KEYS)
            .await
            .ok_or("a topic is missing")?
        {
            return Ok(());
        }
        match operator.promote(&names(&[KEYS])).await {
            Ok(_) => shared.violate(LOST, "a copy that lacks records was promoted"),
            Err(_) => shared.count(REFUSED_COMPACTED),
        }
        operator.restart(KEYS, true).await.ok();
        Err(format!("{KEYS} lacks records"))
    }

    fn compare_starts_and_configs(&self, world: &mut World, name: &str) -> Result<(), String> {
        let retention = world.topic(NEW, name).map(|it| it.config.retention_ms);
        let keep = self.operator.options.keep;
        if retention != Some(None) {
            return Err(format!("{name} has the retention.ms {retention:?}"));
        }
        // A restored source may not have applied its retention again.
        let may_be_higher = [BRIEF, KEYS].contains(&name) && world.ledger.is_restored;
        for partition in 0..world.partition_count(OLD, name) {
            let starts = [OLD, NEW].map(|it| Some(world.facts(it, name, partition)?.log_start));
            let is_due = starts[OLD] == starts[NEW] || may_be_higher && starts[OLD] < starts[NEW];
            if !keep && !is_due {
                return Err(format!("{name}-{partition} starts at {starts:?}"));
            }
            let is_kept = keep && starts[NEW] < starts[OLD];
            world.outcome.tally.add(BACKUP_KEEPS, is_kept.into());
        }
        Ok(())
    }

    /// Checks that the mirror has reported what the source got after a promotion.
    async fn check_later_writes(&self, name: &str) -> Result<(), String> {
        for partition in 0..self.shared.with(|world| world.partition_count(NEW, name)) {
            let logs = self.operator.read_both(name, partition).await;
            let [source, target] = logs.ok_or("a topic is missing")?;
            let is_written = source.committed.range(target.end..).next().is_some();
            let start = format!("{name}:{partition} on the source has records from");
            let is_reported =
                |it: &mut World| it.transit.messages.iter().any(|it| it.contains(&start));
            if is_written && !self.shared.with(is_reported) {
                return Err(format!("the later writes to {name} are not reported"));
            }
        }
        Ok(())
    }
}

fn has_lowered_start(world: &mut World) -> bool {
    let starts = [OLD, NEW].map(|site| Some(world.facts(site, UNCLEAN, 0)?.log_start));
    starts[OLD].is_some() && starts[OLD] < starts[NEW] && world.ledger.named(UNCLEAN).had_election
}
