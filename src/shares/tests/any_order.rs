//! Randomized test of fetches, acknowledgements, lock expiry, and member and leader failures.

use std::collections::BTreeMap;

use super::*;
use thalweg_base::random::Random;

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const RECORDS: i64 = 120;

/// The test's reference model of the record states.
#[derive(Default)]
struct Model {
    /// The holder and lock deadline of each acquired record.
    held: BTreeMap<i64, (&'static str, Ticks)>,
    accepted: Vec<i64>,
    rejected: Vec<i64>,
    deliveries: BTreeMap<i64, i16>,
}

impl Model {
    /// Records an acquisition, asserting that no record was locked, accepted or rejected.
    fn on_acquired(
        &mut self,
        member: &'static str,
        until: Ticks,
        now: Ticks,
        acquired: &[Acquired],
    ) {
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
            assert!(!self.accepted.contains(&offset), "{offset} was redelivered");
            assert!(!self.rejected.contains(&offset), "{offset} was redelivered");
            *self.deliveries.entry(offset).or_default() += 1;
        }
    }

    /// Acknowledges a random record of the member. Returns false if it holds none.
    fn acknowledge_one(
        &mut self,
        share: &mut SharePartition,
        member: &str,
        random: &mut Random,
    ) -> bool {
        let mine = self
            .held
            .iter()
            .filter(|(_, (holder, _))| *holder == member);
        let mine: Vec<i64> = mine.map(|(offset, _)| *offset).collect();
        let Some(offset) = mine.get(random.below(mine.len().max(1) as u64) as usize) else {
            return false;
        };
        let verdict = match random.below(4) {
            0 => AckType::Release,
            1 => AckType::Reject,
            _ => AckType::Accept,
        };
        let taken = share.acknowledge(member, &[ack(*offset, *offset, verdict)]);
        assert_eq!(taken, Ok(()), "{offset} was acquired by {member}");
        self.held.remove(offset);
        match verdict {
            AckType::Accept => self.accepted.push(*offset),
            AckType::Reject | AckType::Gap => self.rejected.push(*offset),
            AckType::Release | AckType::Renew(_) => {}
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
fn every_record_eventually_completes_and_never_has_two_holders() {
    for seed in 0..300 {
        let mut random = Random::with_seed(seed);
        let log = batches(&mut random);
        let start = Saved::default();
        let mut share = SharePartition::new(&start, &config());
        let mut persisted = share.saved();
        let mut model = Model::default();
        let mut now = Ticks(0);
        let end = log.last().map_or(0, |last| last.last + 1);
        for turn in 0.. {
            assert!(turn < 100_000, "{seed}: no progress: {share:?}");
            if share.start() == end {
                break;
            }
            let member = MEMBERS[random.below(3) as usize];
            match random.below(12) {
                0..5 => {
                    let Some(from) = share.next() else { continue };
                    let rest = log.iter().filter(|batch| batch.last >= from);
                    let rest: Vec<LogBatch> = rest.copied().take(4).collect();
                    let until = Ticks(now.0 + 50);
                    let mut taker = acquirer(member, 1 + random.below(12) as usize);
                    taker.until = until;
                    model.on_acquired(member, until, now, &share.acquire(from, &rest, &taker));
                }
                5..10 => {
                    if model.acknowledge_one(&mut share, member, &mut random) {
                        // An acknowledgement is persisted before its response.
                        persisted = share.saved();
                    }
                }
                10 => {
                    now = Ticks(now.0 + random.below(60));
                    share.expire(now);
                    model.held.retain(|_, (_, until)| *until > now);
                }
                _ if random.one_in(4) => {
                    // A leader change drops all locks.
                    share = SharePartition::new(&persisted, &config());
                    model.held.clear();
                }
                _ => {
                    share.release_member(member);
                    model.held.retain(|_, (holder, _)| *holder != member);
                }
            }
        }
        for offset in log.iter().flat_map(|batch| batch.first..=batch.last) {
            let is_done = model.accepted.contains(&offset) || model.rejected.contains(&offset);
            let deliveries = model.deliveries.get(&offset).copied().unwrap_or(0);
            assert!(is_done || deliveries >= 5, "{seed}: {offset} was lost");
        }
    }
}
