//! Changes the offsets at which a group resumes.

use std::collections::BTreeMap;

use super::{Admin, Offsets, shares};
use crate::cause::not_found;
use crate::coordinator::KeyType;
use crate::member::{self, GroupMember};
use crate::{EARLIEST, Failure, Interface, LATEST};
use thalweg_base::escape;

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
pub struct ResetOffsets {
    pub current: Offsets,
    pub targets: Offsets,
    pub is_shared: bool,
}

impl Admin {
    /// Computes the new offsets, and with `execute` commits them.
    pub fn reset_offsets(&self, reset: &OffsetReset<'_>) -> Result<ResetOffsets, Failure> {
        let named = (reset.topic != ALL_TOPICS).then(|| reset.parse_topic());
        let named = named.transpose()?;
        let mut coordinator = self.coordinator(KeyType::Group, reset.group)?;
        let is_shared = shares::described(&mut coordinator)?.is_some();
        let current = if is_shared {
            let positions = shares::positions(&mut coordinator)?.into_iter();
            let starts = positions.filter_map(|(at, position)| Some((at, position.offset?)));
            starts.collect()
        } else {
            member::committed(&mut coordinator, None)?
        };
        let mut targets = Offsets::new();
        for (topic, only) in reset.scope(named, &current)? {
            targets.extend(reset.targets_in(self, topic, &only, &current)?);
        }
        if reset.execute && !targets.is_empty() {
            let what = format!("group {} (it must have no members)", reset.group);
            if is_shared {
                shares::alter_offsets(&mut coordinator, &targets, &what)?;
            } else {
                let code = GroupMember::nobody().send_commit(&mut coordinator, targets.clone())?;
                self.check(code, None, &what)?;
            }
        }
        Ok(ResetOffsets {
            current,
            targets,
            is_shared,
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
            return Err(not_found(format!(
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
    fn without_a_committed_offset_shift_by_fails_and_to_current_uses_the_end() {
        let refused = targets(ResetTo::Shift(-1)).expect_err("partition 1 has none");

        let expected = "no current committed offset in t partition 1;";
        assert!(refused.message.contains(expected), "{refused:?}");
        assert_eq!(targets(ResetTo::Current), Ok(vec![5, 9]));
    }
}
