//! Members that fetch, acknowledge, hesitate and die, and leaders that do, in any order.

use std::collections::BTreeMap;

use super::*;
use crate::base::random::Random;

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const RECORDS: i64 = 120;

/// What the test itself knows of the records.
#[derive(Default)]
struct Truth {
    /// Who has a record, and until when.
    held: BTreeMap<i64, (&'static str, Ticks)>,
    accepted: Vec<i64>,
    rejected: Vec<i64>,
    deliveries: BTreeMap<i64, i16>,
}

impl Truth {
    /// A record may be lent only if nobody has it and nobody is done with it.
    fn lent(&mut self, member: &'static str, until: Ticks, now: Ticks, acquired: &[Acquired]) {
        let offsets = || acquired.iter().flat_map(|one| one.first..=one.last);
        let is_last_attempt = |one: &Acquired| one.deliveries >= config().deliveries_max;
        assert!(
            offsets().count() == 1 || !acquired.iter().any(is_last_attempt),
            "a last attempt is not alone: {acquired:?}"
        );
        for offset in offsets() {
            let owner = self.held.insert(offset, (member, until));
            assert!(
                owner.is_none_or(|(_, until)| until <= now),
                "{offset} has two owners"
            );
            assert!(!self.accepted.contains(&offset), "{offset} came back");
            assert!(!self.rejected.contains(&offset), "{offset} came back");
            *self.deliveries.entry(offset).or_default() += 1;
        }
    }

    /// A member says something of one of its records, if it has any.
    fn judge(&mut self, own: &mut SharePartition, member: &str, random: &mut Random) -> bool {
        let mine = self.held.iter().filter(|(_, (who, _))| *who == member);
        let mine: Vec<i64> = mine.map(|(offset, _)| *offset).collect();
        let Some(offset) = mine.get(random.below(mine.len().max(1) as u64) as usize) else {
            return false;
        };
        let verdict = match random.below(4) {
            0 => Verdict::Release,
            1 => Verdict::Reject,
            _ => Verdict::Accept,
        };
        let taken = own.acknowledge(member, &[ack(*offset, *offset, verdict)]);
        assert_eq!(taken, Ok(()), "{offset} was lent to {member}");
        self.held.remove(offset);
        match verdict {
            Verdict::Accept => self.accepted.push(*offset),
            Verdict::Reject | Verdict::Pass => self.rejected.push(*offset),
            Verdict::Release | Verdict::Renew(_) => {}
        }
        true
    }
}

fn config() -> ShareConfig {
    ShareConfig {
        deliveries_max: 5,
        in_flight_max: 40,
        ..ShareConfig::default()
    }
}

fn batches(random: &mut Random) -> Vec<LogBatch> {
    let mut log = Vec::new();
    let mut first = 0;
    while first < RECORDS {
        // Some offsets have no record.
        first += i64::from(random.one_in(6));
        let last = first + random.below(7) as i64;
        log.push(batch(first, last));
        first = last + 1;
    }
    log
}

#[test]
fn every_record_is_done_with_at_last_and_never_has_two_owners() {
    for seed in 0..300 {
        let mut random = Random::with_seed(seed);
        let log = batches(&mut random);
        let start = Saved::default();
        let mut own = SharePartition::new(&start, &config());
        let mut kept = own.saved();
        let mut truth = Truth::default();
        let mut now = Ticks(0);
        let end = log.last().map_or(0, |last| last.last + 1);
        for turn in 0.. {
            assert!(turn < 100_000, "{seed}: no progress: {own:?}");
            if own.start() == end {
                break;
            }
            let member = MEMBERS[random.below(3) as usize];
            match random.below(12) {
                0..5 => {
                    let Some(from) = own.next() else { continue };
                    let rest = log.iter().filter(|batch| batch.last >= from);
                    let rest: Vec<LogBatch> = rest.copied().take(4).collect();
                    let until = Ticks(now.0 + 50);
                    let mut taker = taker(member, 1 + random.below(12) as usize);
                    taker.until = until;
                    truth.lent(member, until, now, &own.acquire(from, &rest, &taker));
                }
                5..10 => {
                    if truth.judge(&mut own, member, &mut random) {
                        // It is answered once this is kept.
                        kept = own.saved();
                    }
                }
                10 => {
                    now = Ticks(now.0 + random.below(60));
                    own.expire(now);
                    truth.held.retain(|_, (_, until)| *until > now);
                }
                _ if random.one_in(4) => {
                    // Another leader: nobody has anything.
                    own = SharePartition::new(&kept, &config());
                    truth.held.clear();
                }
                _ => {
                    own.give_back(member);
                    truth.held.retain(|_, (who, _)| *who != member);
                }
            }
        }
        for offset in log.iter().flat_map(|batch| batch.first..=batch.last) {
            let is_done = truth.accepted.contains(&offset) || truth.rejected.contains(&offset);
            let deliveries = truth.deliveries.get(&offset).copied().unwrap_or(0);
            assert!(is_done || deliveries >= 5, "{seed}: {offset} was lost");
        }
    }
}
