//! Checks what the commands say: a lag of 0, equal sides, and the reason why a topic is stopped.

use std::collections::{BTreeMap, BTreeSet};

use super::checks::difference;
use super::client::{Client, Log};
use super::ledger::{KEYS, ORDERS, TopicId, Transaction};
use super::operator::{Operator, names};
use super::world::{OLD, Site, World};
use thalweg_base::Span;
use thalweg_mirror::{Status, TopicState};
use thalweg_wire::batch::records;
use thalweg_wire::mirror::MirrorState;

const WRONG_LAG: &str = "status shows a lag of 0 for a copy that lacks records";
const WRONG_EQUAL: &str = "verify calls different sides equal";
const NO_CAUSE: &str = "a topic is stopped without a cause";
pub const STOPPED_CREATED_AGAIN: &str = "stopped: the topic was created again";
pub const STOPPED_TRUNCATED: &str = "stopped: the source was truncated";
pub const STOPPED_RESTORED: &str = "stopped: the source was restored";
pub const STOPPED_TOMBSTONE: &str = "stopped: a tombstone was missed";
pub const STOPPED_BACKUP: &str = "stopped: the source deleted what a backup lacked";
const STOPPED_MARKER: &str = "stopped: a marker may have been missed";
pub const DIFFERENCE_FOUND: &str = "check: verify has found a difference";
pub const RESTARTED: &str = "event: a stopped copy was deleted";

/// The acknowledged end of each partition, by the name and identity of its topic.
type Ends = BTreeMap<String, (TopicId, BTreeMap<i32, i64>)>;

impl World {
    /// Returns what the copies must have before they can be called complete.
    fn acknowledged_ends(&self) -> Ends {
        let mut ends = Ends::new();
        for (id, topic) in self.ledger.topics.iter().enumerate() {
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|(index, it)| (*index, it.acknowledged_end));
            ends.insert(topic.name.clone(), (id, partitions.collect()));
        }
        ends
    }

    /// Returns why the copy of a topic lacks what was acknowledged before, if that is known.
    fn shortfall(&mut self, site: Site, name: &str, before: &Ends) -> Option<String> {
        let (topic, ends) = before.get(name)?;
        let is_copy = self.state(site, name) == Some(MirrorState::Mirroring);
        let is_same = self.ledger.current(name) == Some(*topic);
        if !is_copy || !is_same || self.ledger.topics[*topic].had_election {
            return None;
        }
        let contents = self
            .ledger
            .contents
            .get(&(site, self.topic(site, name)?.id));
        if contents.is_some_and(|it| it < topic) {
            return Some(format!("{name} is the copy of a deleted topic"));
        }
        // The copy that the command has seen may have been deleted since.
        contents?;
        ends.iter().find_map(|(index, end)| {
            let found = match *index < self.partition_count(site, name) {
                true => self.facts(site, name, *index)?.end.0,
                false => 0,
            };
            (found < *end).then(|| format!("{name}-{index} ends at {found}, not at {end}"))
        })
    }

    /// Checks a message of any process. `status` never shows a stop that follows a promotion.
    pub fn check_message(&mut self, message: &str) {
        let is_stop = message.contains(&format!("the copy of {ORDERS} is stopped"));
        if is_stop && message.contains("truncated") && self.ledger.named(ORDERS).is_promoted() {
            self.violate(NO_CAUSE, message);
        }
    }

    /// Returns whether a key is live in a copy although it has a later tombstone, which the copy
    /// has passed or the source has removed.
    fn has_missed_tombstone(&self, name: &str, [source, target]: &[Log; 2]) -> bool {
        let (ledger, live) = (&self.ledger, target.live_keys());
        let topic = ledger.current(name);
        let mut tombstones = ledger.records.iter().filter(|it| it.padding.is_none());
        tombstones.any(|record| {
            let is_missed = |at: &i64| {
                let offset = record.acknowledged.map(|it| it.0);
                let is_gone = |it| it < target.stable_end || !source.committed.contains_key(&it);
                offset.is_none_or(|it| it > *at && is_gone(it))
            };
            Some(record.topic) == topic
                && ledger.transaction_of(record) != Transaction::NotCommitted
                && live.get(&Some(record.key())).is_some_and(is_missed)
        })
    }

    /// Returns whether the source has lost a batch that it had sent to a mirror.
    pub fn has_lost_served(&mut self, (name, partition): (&str, i32), source: &Log) -> bool {
        let served = self.transit.served.get(&(name.to_owned(), partition));
        let present = source
            .batches
            .iter()
            .map(|it| (it.0.base_offset, it.0.leader_epoch));
        let present = BTreeMap::from_iter(present);
        // A batch below the log start may have been replaced before it was deleted, and a log start
        // that the copy has moved to may have been lost.
        let mut served = served.into_iter().flatten();
        let is_lost = served.any(|(offset, epoch)| present.get(offset) != Some(epoch));
        let topic = self.ledger.named(name);
        let deleted = topic
            .partitions
            .get(&partition)
            .map_or(0, |it| it.deletion_requested);
        topic.had_election && (topic.had_loss || is_lost || deleted > source.start)
    }

    /// Returns the event for a reason to stop, if its cause is found in this partition.
    fn cause(&mut self, place: (&str, i32), reason: &str, logs: &[Log; 2]) -> Option<&'static str> {
        let ([source, target], name) = (logs, place.0);
        let is_open = target.stable_end < target.end;
        // An unclean election can lower the log start again after the mirror has seen it.
        let topic = self.ledger.named(name);
        let lowered = (topic.partitions.get(&place.1)).filter(|_| topic.had_election);
        let highest_start = lowered.map_or(0, |it| it.deletion_requested);
        [
            (
                "truncated",
                STOPPED_TRUNCATED,
                self.has_lost_served(place, source),
            ),
            (
                "tombstone",
                STOPPED_TOMBSTONE,
                self.has_missed_tombstone(name, logs),
            ),
            ("truncated", STOPPED_RESTORED, self.ledger.is_restored),
            ("restored", STOPPED_RESTORED, self.ledger.is_restored),
            ("the marker of", STOPPED_MARKER, name == KEYS && is_open),
            (
                "has deleted offsets",
                STOPPED_BACKUP,
                source.start.max(highest_start) > target.end,
            ),
        ]
        .into_iter()
        .find_map(|(word, event, is_found)| (is_found && reason.contains(word)).then_some(event))
    }
}

impl Operator {
    /// Reads a partition of the source and of the target.
    pub async fn read_both(&self, name: &str, partition: i32) -> Option<[Log; 2]> {
        let mut target = Client::new(&self.shared, self.route.to);
        let target = target.read_log(name, partition).await?;
        let mut source = Client::new(&self.shared, self.route.from);
        Some([source.read_log(name, partition).await?, target])
    }

    /// Runs `status`, and checks each lag of 0 against what was acknowledged before.
    pub async fn checked_status(&self) -> Option<Status> {
        let before = self.shared.with(|world| world.acknowledged_ends());
        let status = self.status(true).await.ok()?;
        for topic in status.topics.iter().filter(|it| it.lag == Some(0)) {
            self.shared.count("check: a lag of 0");
            let found = (self.shared).with(|it| it.shortfall(self.route.to, &topic.name, &before));
            (found.into_iter()).for_each(|detail| self.shared.violate(WRONG_LAG, detail));
        }
        Some(status)
    }

    /// Runs `verify`, and checks each equal topic against what was acknowledged before.
    pub async fn checked_verify(&self, topics: &[String]) -> Option<Vec<String>> {
        let before = self.shared.with(|world| world.acknowledged_ends());
        let verdicts = self.verify(topics).await.ok()?.topics.into_iter();
        let equal =
            verdicts.filter(|(_, it)| it.differences.is_empty() && it.unverified.is_empty());
        let equal = Vec::from_iter(equal.map(|(name, _)| name.to_string()));
        for name in &equal {
            self.shared.count("check: verified as equal");
            let found = (self.shared).with(|it| it.shortfall(self.route.to, name, &before));
            (found.into_iter()).for_each(|detail| self.shared.violate(WRONG_EQUAL, detail));
        }
        Some(equal)
    }

    /// Describes how the sides of a topic differ. Nothing may be writing to it.
    pub async fn difference(&self, name: &str) -> Option<String> {
        let sites = [self.route.from, self.route.to];
        let counts = (self.shared).with(|world| sites.map(|it| world.partition_count(it, name)));
        if counts[0] != counts[1] {
            return Some(format!("{name} has {counts:?} partitions"));
        }
        for partition in 0..counts[0] {
            let found = match self.read_both(name, partition).await {
                Some([source, target]) => difference(&source, &target, name == KEYS),
                None => Some("it is missing".to_owned()),
            };
            if let Some(found) = found {
                return Some(format!("{name}-{partition}: {found}"));
            }
        }
        None
    }

    /// Returns whether the source has a record that the copy lacks below its end.
    pub async fn lacks_records(&self, name: &str) -> Option<bool> {
        let records_from = |log: &Log, start| {
            let records = log
                .batches
                .iter()
                .flat_map(|it| records(&it.1, 64 << 20).into_iter().flatten());
            BTreeSet::from_iter(
                records
                    .flatten()
                    .map(|it| it.offset)
                    .filter(|it| *it >= start),
            )
        };
        for partition in 0..self
            .shared
            .with(|it| it.partition_count(self.route.from, name))
        {
            let [source, target] = self.read_both(name, partition).await?;
            let copied = records_from(&target, 0);
            if records_from(&source, source.start)
                .range(..target.end)
                .any(|it| !copied.contains(it))
            {
                return Some(true);
            }
        }
        Some(false)
    }

    /// Compares what `status` and `verify` say with the logs, while nothing changes them.
    pub async fn check_claims_at_rest(&self) {
        let brief = self.with(|options| options.timing.command = Span::millis(100));
        let status = brief.checked_status().await.unwrap_or_default();
        let equal = brief.checked_verify(&[]).await.unwrap_or_default();
        for topic in status
            .topics
            .iter()
            .filter(|it| it.state != TopicState::Promoted)
        {
            let Some(found) = self.difference(&topic.name).await else {
                continue;
            };
            match equal.iter().any(|it| **it == *topic.name) {
                true => self.shared.violate(WRONG_EQUAL, &found),
                false => self.shared.count(DIFFERENCE_FOUND),
            }
            // The lag counts offsets, and says nothing about the keys that a gap may have held.
            if topic.lag == Some(0) && !found.contains("live keys") {
                self.shared.violate(WRONG_LAG, &found);
            }
        }
    }

    /// Checks that what a stopped topic is said to have suffered has really occurred.
    pub async fn check_cause(&self, name: &str, reason: &str) -> Option<()> {
        let (shared, site) = (&self.shared, self.route.to);
        let id = shared.with(|world| Some(world.topic(site, name)?.id))?;
        let mut event = shared.with(|world| {
            let mut all = world.ledger.topics.iter().enumerate();
            let first = all.find(|it| it.1.name == name)?.0;
            let copied = world.ledger.contents.get(&(site, id)).copied();
            let exists = world.topic(OLD, name).is_some();
            let is_replaced = !exists || world.ledger.current(name)? > copied.unwrap_or(first);
            (is_replaced && reason.contains("created again")).then_some(STOPPED_CREATED_AGAIN)
        });
        for partition in 0..shared.with(|world| world.partition_count(site, name)) {
            if event.is_none() {
                let logs = self.read_both(name, partition).await?;
                event = shared.with(|world| world.cause((name, partition), reason, &logs));
            }
        }
        // An earlier `restart` may have been performed meanwhile.
        shared.with(|world| world.topic(site, name).filter(|it| it.id == id).map(drop))?;
        match event {
            Some(event) => shared.event(event, name),
            None => shared.violate(NO_CAUSE, format_args!("{name}: {reason}")),
        }
        Some(())
    }

    /// Runs `status`, and does what it advises for stopped topics and unfinished promotions.
    pub async fn attend(&self) -> Option<Status> {
        let (shared, site) = (&self.shared, self.route.to);
        let ids = || {
            shared.with(|world| {
                let topics = world.sims[site].metadata.topics();
                BTreeMap::from_iter(topics.map(|it| (it.name.clone(), it.id)))
            })
        };
        let before = ids();
        let status = self.checked_status().await?;
        for topic in &status.topics {
            let reason = topic.reason.as_deref().unwrap_or_default();
            let is_same = before.get(&topic.name) == ids().get(&topic.name);
            if topic.state == TopicState::ReadOnly {
                self.promote(&names(&[&topic.name])).await.ok();
            } else if topic.state == TopicState::Stopped && is_same {
                self.check_cause(&topic.name, reason).await;
                if !self.options.keep && self.restart(&topic.name, true).await.is_ok() {
                    shared.count(RESTARTED);
                }
            }
        }
        Some(status)
    }
}
