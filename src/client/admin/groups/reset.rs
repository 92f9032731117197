//! Changes the offsets at which a group resumes.

use std::collections::BTreeMap;

use super::{Admin, Offsets, shares};
use crate::coordinator::KeyType;
use crate::member::{self, GroupMember};
use crate::{Coordinator, EARLIEST, Failure, Interface, LATEST};
use thalweg_base::escape;
use thalweg_wire::membership::PartitionOf;

/// The `topic` of a reset for all of the group's topics. It is not a legal topic name.
pub const ALL_TOPICS: &str = "*";

#[derive(Clone, Copy, Debug)]
pub struct OffsetReset<'a> {
    pub group: &'a str,
    /// `TOPIC[:PARTITION,...]`, or `ALL_TOPICS`.
    pub topic: &'a str,
    /// What messages call the option with which the user gives `topic`.
    pub topic_option: &'static str,
    pub to: ResetTo,
    /// Whether the new offsets are committed.
    pub execute: bool,
}

/// The new offset in each partition. One outside the log becomes the nearest valid one.
#[derive(Clone, Copy, Debug)]
pub enum ResetTo {
    Earliest,
    Latest,
    Offset(i64),
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The committed offset, which must exist, plus this number.
    Shift(i64),
    /// The committed offset, or else the latest.
    Current,
}

/// A group's offsets before and after a reset.
#[derive(Debug, Default)]
pub struct ResetOffsets {
    pub current: Offsets,
    pub targets: Offsets,
    pub is_shared: bool,
}

/// Why a preview no longer holds, as a clause for a message.
#[derive(Debug, PartialEq, Eq)]
pub struct Outdated(pub String);

impl Admin {
    /// Computes the new offsets, and with `execute` commits them.
    pub fn reset_offsets(&self, reset: &OffsetReset<'_>) -> Result<ResetOffsets, Failure> {
        let named = (reset.topic != ALL_TOPICS).then(|| reset.parse_topic());
        let named = named.transpose()?;
        let mut coordinator = self.coordinator(KeyType::Group, reset.group)?;
        let (current, is_shared) = current_offsets(&mut coordinator)?;
        let mut targets = Offsets::new();
        for (topic, only) in reset.scope(named, &current)? {
            targets.extend(reset.targets_in(self, topic, &only, &current)?);
        }
        let offsets = ResetOffsets {
            current,
            targets,
            is_shared,
        };
        if reset.execute {
            self.commit_reset(&mut coordinator, &offsets)?;
        }
        Ok(offsets)
    }

    /// Commits exactly the targets of an earlier dry run, unless the group's offsets have changed
    /// since, or a target has left its log. A repetition succeeds, and changes nothing.
    pub fn commit_previewed(
        &self,
        group: &str,
        mut preview: ResetOffsets,
    ) -> Result<Result<ResetOffsets, Outdated>, Failure> {
        let mut coordinator = self.coordinator(KeyType::Group, group)?;
        let (current, is_shared) = current_offsets(&mut coordinator)?;
        preview.is_shared = is_shared;
        if let Some(outdated) = preview.changed_in(&current) {
            return Ok(Err(outdated));
        }
        for topic in super::topics_of(preview.targets.keys()) {
            // A group can skip to the end while the log start is unknown, as when the store fails.
            let starts = self.offsets_at(topic, EARLIEST).unwrap_or_default();
            let ends = self.offsets_at(topic, LATEST)?;
            if let Some(outdated) = preview.outside(&starts, &ends) {
                return Ok(Err(outdated));
            }
        }
        self.commit_reset(&mut coordinator, &preview)?;
        Ok(Ok(preview))
    }

    fn commit_reset(
        &self,
        coordinator: &mut Coordinator,
        offsets: &ResetOffsets,
    ) -> Result<(), Failure> {
        let group = coordinator.group_id();
        let what = format!("group {} (it must have no members)", group.as_str());
        match &offsets.targets {
            targets if targets.is_empty() => Ok(()),
            targets if offsets.is_shared => shares::alter_offsets(coordinator, targets, &what),
            targets => {
                let code = GroupMember::nobody().send_commit(coordinator, targets.clone())?;
                self.check(code, None, &what)
            }
        }
    }
}

/// Returns the group's offsets, and whether it is a share group.
fn current_offsets(coordinator: &mut Coordinator) -> Result<(Offsets, bool), Failure> {
    if shares::described(coordinator)?.is_none() {
        return Ok((member::committed(coordinator, None)?, false));
    }
    let positions = shares::positions(coordinator)?.into_iter();
    let starts = positions.filter_map(|(at, position)| Some((at, position.offset?)));
    Ok((starts.collect(), true))
}

impl ResetOffsets {
    /// Adds a row of a preview.
    pub fn add(&mut self, at: PartitionOf, current: Option<i64>, target: i64) {
        self.current.extend(current.map(|it| (at.clone(), it)));
        self.targets.insert(at, target);
    }

    /// Names a partition whose offset is `now` neither the previewed one nor its target.
    fn changed_in(&self, now: &Offsets) -> Option<Outdated> {
        let (at, _) = self.targets.iter().find(|(at, target)| {
            now.get(*at) != self.current.get(*at) && now.get(*at) != Some(*target)
        })?;
        let text = |of: &Offsets| of.get(at).map_or("none".to_owned(), i64::to_string);
        let (topic, before, now) = (escape::name(&at.0), text(&self.current), text(now));
        Some(Outdated(format!(
            "the group's offset in {topic}:{} has changed from {before} to {now}",
            at.1
        )))
    }

    /// Names a target that a consumer would replace by its `auto.offset.reset`.
    fn outside(&self, starts: &Offsets, ends: &Offsets) -> Option<Outdated> {
        ends.iter().find_map(|(at, end)| {
            let target = self.targets.get(at)?;
            let start = starts.get(at).unwrap_or(&0);
            let (topic, partition) = at;
            (!(start..=end).contains(&target)).then(|| {
                Outdated(format!(
                    "{topic}:{partition} now has the offsets {start} to {end}, and not {target}"
                ))
            })
        })
    }
}

impl<'r> OffsetReset<'r> {
    /// Parses `TOPIC[:PARTITION,...]`; an empty list means all. No topic name has a colon.
    fn parse_topic(&self) -> Result<(&'r str, Vec<i32>), Failure> {
        let (flag, option) = (self.topic, self.topic_option);
        let Some((topic, numbers)) = flag.split_once(':') else {
            return Ok((flag, Vec::new()));
        };
        let numbers = numbers.split(',').map(|number| {
            let number = number.trim();
            number.parse().map_err(|_| {
                Failure::usage(format!(
                    "{option} '{flag}': '{number}' is not a partition number; write it like \
                     orders:0,1"
                ))
            })
        });
        Ok((topic, numbers.collect::<Result<_, _>>()?))
    }

    /// Returns the named partitions, or else those in which the group has offsets.
    fn scope<'a>(
        &self,
        named: Option<(&'a str, Vec<i32>)>,
        current: &'a Offsets,
    ) -> Result<BTreeMap<&'a str, Vec<i32>>, Failure> {
        let mut scope = BTreeMap::from_iter(named);
        if scope.is_empty() {
            for (topic, number) in current.keys() {
                scope.entry(topic).or_default().push(*number);
            }
        }
        if scope.is_empty() {
            let (group, option) = (escape::name(self.group), self.topic_option);
            let message = format!("group {group} has no offsets; name a topic with {option}");
            return Err(Failure::failed(message));
        }
        Ok(scope)
    }

    /// Returns the target offsets for the partitions `only` of a topic, or for all if it is empty.
    fn targets_in(
        &self,
        admin: &Admin,
        topic: &str,
        only: &[i32],
        current: &Offsets,
    ) -> Result<Offsets, Failure> {
        // A group can skip to the end while the log start is unknown, as when the store fails.
        let lowest = match self.to {
            ResetTo::Latest => LATEST,
            _ => EARLIEST,
        };
        let mut earliest = admin.offsets_at(topic, lowest)?;
        let latest = admin.offsets_at(topic, LATEST)?;
        let interface = admin.connector().interface;
        let exists = |number: &&i32| earliest.contains_key(&(topic.to_owned(), **number));
        if let Some(absent) = only.iter().find(|number| !exists(number)) {
            let place = interface.choose("`thalweg topic describe`", "the topic's page");
            return Err(Failure::not_found(format!(
                "partition {topic}:{absent}; {place} shows the existing partitions"
            )));
        }
        earliest.retain(|(_, number), _| only.is_empty() || only.contains(number));
        let base = match self.to {
            ResetTo::Timestamp(time) => &admin.offsets_at(topic, time)?,
            _ => current,
        };
        self.targets(topic, &earliest, &latest, base, interface)
    }

    /// `base` has the offsets at the time of `ResetTo::Timestamp`, or else the committed ones.
    fn targets(
        &self,
        topic: &str,
        earliest: &Offsets,
        latest: &Offsets,
        base: &Offsets,
        interface: Interface,
    ) -> Result<Offsets, Failure> {
        if let ResetTo::Shift(_) = self.to {
            self.check_committed(topic, earliest, base, interface)?;
        }
        let targets = earliest.iter().filter_map(|(at, first)| {
            let end = *latest.get(at)?;
            let target = match self.to {
                ResetTo::Earliest => *first,
                ResetTo::Latest => end,
                ResetTo::Offset(offset) => offset,
                ResetTo::Timestamp(_) => *base.get(at)?,
                ResetTo::Shift(by) => base.get(at)?.saturating_add(by),
                ResetTo::Current => base.get(at).copied().unwrap_or(end),
            };
            Some((at.clone(), target.clamp(*first, end.max(*first))))
        });
        Ok(targets.collect())
    }

    /// Rejects `--shift-by` for partitions without a committed offset, as Kafka's tool does.
    fn check_committed(
        &self,
        topic: &str,
        wanted: &Offsets,
        current: &Offsets,
        interface: Interface,
    ) -> Result<(), Failure> {
        let absent = wanted.keys().filter(|at| !current.contains_key(*at));
        let absent: Vec<String> = absent.map(|(_, number)| number.to_string()).collect();
        if absent.is_empty() {
            return Ok(());
        }
        let (group, absent) = (self.group, absent.join(", "));
        let cause =
            format!("group {group} has no current committed offset in {topic} partition {absent}");
        Err(Failure::failed(interface.choose(
            format!(
                "--shift-by: {cause}; 'thalweg group describe {group}' shows where it has one, and \
                 --to-earliest, --to-latest and --to-offset need none"
            ),
            format!("{cause}; only a shift needs one"),
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reset(topic: &str, to: ResetTo) -> OffsetReset<'_> {
        OffsetReset {
            group: "g",
            topic,
            topic_option: "--topic",
            to,
            execute: false,
        }
    }

    fn parse_partitions(topic: &str) -> Result<(&str, Vec<i32>), Failure> {
        reset(topic, ResetTo::Latest).parse_topic()
    }

    /// Returns the target offsets in two partitions that span offsets 2 to 9, for a group that has
    /// committed 5 in partition 0 only.
    fn targets(to: ResetTo) -> Result<Vec<i64>, Failure> {
        let reset = reset("t", to);
        let all = |offset| Offsets::from([0, 1].map(|number| (("t".to_owned(), number), offset)));
        let current = Offsets::from([(("t".to_owned(), 0), 5)]);
        let targets = reset.targets("t", &all(2), &all(9), &current, Interface::Commands)?;
        Ok(targets.into_values().collect())
    }

    #[test]
    fn some_partitions_of_a_topic_are_named_as_for_kafkas_tool() {
        assert_eq!(parse_partitions("orders"), Ok(("orders", vec![])));
        assert_eq!(parse_partitions("orders:0"), Ok(("orders", vec![0])));
        assert_eq!(
            parse_partitions("orders:0, 12"),
            Ok(("orders", vec![0, 12]))
        );
        for wrong in ["orders:", "orders:0,", "orders:a"] {
            let refusal = parse_partitions(wrong).expect_err(wrong);
            assert!(refusal.message.contains("orders:0,1"), "{refusal:?}");
        }
    }

    #[test]
    fn a_preview_holds_until_the_group_commits_or_a_target_leaves_the_log() {
        let at = |offset| Offsets::from([(("t".to_owned(), 0), offset)]);
        let mut preview = ResetOffsets::default();
        preview.add(("t".to_owned(), 0), Some(5), 3);

        let changed = [at(5), at(3), at(6), Offsets::new()].map(|it| preview.changed_in(&it));
        let outside = [(3, 3), (4, 9), (0, 2)].map(|it| preview.outside(&at(it.0), &at(it.1)));

        assert_eq!(changed.map(|it| it.is_some()), [false, false, true, true]);
        assert_eq!(outside.map(|it| it.is_some()), [false, true, true]);
    }

    #[test]
    fn without_a_committed_offset_shift_by_fails_and_to_current_uses_the_end() {
        let refused = targets(ResetTo::Shift(-1)).expect_err("partition 1 has none");

        let expected = "no current committed offset in t partition 1;";
        assert!(refused.message.contains(expected), "{refused:?}");
        assert_eq!(targets(ResetTo::Current), Ok(vec![5, 9]));
    }
}
