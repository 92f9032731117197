//! Measures rates over eleven windows of one second, as Kafka does by default. Mutations use a
//! token bucket instead (KIP-599), because one of them may be worth far more than these windows.

use std::collections::{BTreeMap, HashMap};

use super::config::{Limit, QuotaKind};
use thalweg_base::{ShardId, Span, Ticks};

const WINDOWS: usize = 11;
const WINDOW: Span = Span::seconds(1);
/// The time that the complete windows cover. A client may use this much of its quota at once.
const FULL_WINDOWS: Span = Span(WINDOW.0 * (WINDOWS as u64 - 1));
/// The capacity of a token bucket, as the time in which its quota fills it.
const BURST: Span = Span(WINDOW.0 * WINDOWS as u64);

/// The most buckets per shard. Clients choose their ids, so further ones share one bucket per kind.
const BUCKETS_MAX: usize = 100_000;

/// The identity of a bucket: a hash of the quota's kind and of the names that share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BucketId(pub(super) u64);

impl BucketId {
    /// Marks a token bucket, so that another shard can record usage without knowing the quota.
    const TOKENS: u64 = 1 << 63;

    pub(super) fn new(kind: QuotaKind, hash: u64) -> Self {
        match kind {
            QuotaKind::ControllerMutationRate => Self(hash | Self::TOKENS),
            _ => Self(hash & !Self::TOKENS),
        }
    }

    fn has_tokens(self) -> bool {
        self.0 & Self::TOKENS != 0
    }
}

/// An amount that a shard has charged to a quota. For a token bucket it is the nanoseconds in which
/// the quota replaces the tokens.
#[derive(Clone, Copy, Debug)]
pub struct QuotaUsage {
    pub shard: ShardId,
    pub bucket: BucketId,
    pub amount: u64,
}

#[derive(Debug, Default)]
struct Bucket {
    /// The amounts, indexed by window number modulo `WINDOWS`.
    amounts: [u64; WINDOWS],
    /// The number of the newest window.
    newest: u64,
    /// When a token bucket is full again. Such a bucket has no amounts.
    full_at: Ticks,
}

impl Bucket {
    fn total(&self, now: Ticks) -> u64 {
        let age = (now.0 / WINDOW.0).saturating_sub(self.newest);
        let kept = (WINDOWS as u64).saturating_sub(age).min(self.newest + 1);
        let amounts = (0..kept).map(|back| self.amounts[(self.newest - back) as usize % WINDOWS]);
        amounts.fold(0, u64::saturating_add)
    }

    fn add(&mut self, amount: u64, now: Ticks) {
        let window = (now.0 / WINDOW.0).max(self.newest);
        for expired in (self.newest + 1..=window).take(WINDOWS) {
            self.amounts[expired as usize % WINDOWS] = 0;
        }
        self.newest = window;
        let current = &mut self.amounts[window as usize % WINDOWS];
        *current = current.saturating_add(amount);
    }
}

/// One shard's view of what the clients of its node have used.
///
/// Each shard compares against the node's whole quota, because steering may put all connections of
/// a client on one. The shards exchange their usage through `take_unreported` and `add_remote`.
#[derive(Debug, Default)]
pub struct Meter {
    buckets: HashMap<BucketId, Bucket>,
    unreported: BTreeMap<BucketId, u64>,
}

impl Meter {
    /// Records usage, and returns how long the client must now be throttled.
    pub fn charge(&mut self, limit: Limit, amount: u64, now: Ticks) -> Span {
        let id = self.bucket_of(limit);
        let amount = match id.has_tokens() {
            true => earned_in(limit, amount).0,
            false => amount,
        };
        self.add(id, amount, now);
        let unreported = self.unreported.entry(id).or_default();
        *unreported = unreported.saturating_add(amount);
        self.delay(limit, now)
    }

    /// Returns the time after which the measured rate would be down to the quota.
    pub fn delay(&self, limit: Limit, now: Ticks) -> Span {
        let bucket = self.buckets.get(&self.bucket_of(limit));
        if limit.bucket.has_tokens() {
            let refill = bucket.map_or(0, |bucket| bucket.full_at.since(now).0);
            return Span(refill.saturating_sub(BURST.0));
        }
        let used = earned_in(limit, bucket.map_or(0, |bucket| bucket.total(now)));
        let delay = Span(used.0.saturating_sub(FULL_WINDOWS.0 + now.0 % WINDOW.0));
        match limit.kind {
            QuotaKind::RequestPercentage => delay.min(WINDOW),
            _ => delay,
        }
    }

    /// Returns the usage since the last call, for the other shards.
    pub fn take_unreported(&mut self) -> Vec<(BucketId, u64)> {
        std::mem::take(&mut self.unreported).into_iter().collect()
    }

    /// Records usage on another shard.
    pub fn add_remote(&mut self, id: BucketId, amount: u64, now: Ticks) {
        if self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(&id) {
            self.add(id, amount, now);
        }
    }

    /// Forgets the buckets that were not used within the measured time, and full token buckets.
    pub fn expire(&mut self, now: Ticks) {
        (self.buckets).retain(|_, bucket| bucket.total(now) > 0 || bucket.full_at > now);
    }

    fn add(&mut self, id: BucketId, amount: u64, now: Ticks) {
        let bucket = self.buckets.entry(id).or_default();
        if id.has_tokens() {
            bucket.full_at = Ticks(bucket.full_at.max(now).0.saturating_add(amount));
        } else {
            bucket.add(amount, now);
        }
    }

    fn bucket_of(&self, limit: Limit) -> BucketId {
        if self.buckets.len() < BUCKETS_MAX || self.buckets.contains_key(&limit.bucket) {
            return limit.bucket;
        }
        BucketId::new(limit.kind, limit.kind as u64)
    }
}

/// Returns the time for which the quota allows `amount`.
fn earned_in(limit: Limit, amount: u64) -> Span {
    Span((amount as f64 / limit.per_second * 1e9) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Limit = Limit {
        kind: QuotaKind::ProducerByteRate,
        bucket: BucketId(77),
        per_second: 1_000.0,
    };

    #[test]
    fn a_burst_of_ten_seconds_is_free_and_the_excess_is_waited_off() {
        let (mut meter, now) = (Meter::default(), Ticks(0));

        assert_eq!(meter.charge(LIMIT, 10_000, now), Span(0));
        assert_eq!(meter.charge(LIMIT, 2_000, now), Span::seconds(2));
        assert_eq!(meter.delay(LIMIT, now + Span::seconds(11)), Span(0));
    }

    #[test]
    fn a_client_that_waits_as_instructed_gets_its_quota() {
        let (mut meter, mut now, mut sent) = (Meter::default(), Ticks(0), 0);
        while now < Ticks(0) + Span::seconds(600) {
            sent += 100;
            now = now + meter.charge(LIMIT, 100, now) + Span::millis(1);
        }

        assert!((570_000..=630_000).contains(&sent), "{sent}");
    }

    #[test]
    fn usage_on_another_shard_counts_once() {
        let (mut one, mut other, now) = (Meter::default(), Meter::default(), Ticks(0));
        one.charge(LIMIT, 6_000, now);
        other.charge(LIMIT, 6_000, now);

        for (id, amount) in [one.take_unreported(), one.take_unreported()].concat() {
            other.add_remote(id, amount, now);
        }

        assert_eq!(other.delay(LIMIT, now), Span::seconds(2));
        assert_eq!(other.take_unreported(), [(LIMIT.bucket, 6_000)]);
    }

    #[test]
    fn the_debt_of_mutations_lasts_on_every_shard_until_it_is_repaid() {
        let kind = QuotaKind::ControllerMutationRate;
        let limit = Limit {
            kind,
            bucket: BucketId::new(kind, 77),
            per_second: 2.0,
        };
        let at = |seconds| Ticks(0) + Span::seconds(seconds);
        let (mut one, mut other) = (Meter::default(), Meter::default());

        assert_eq!(one.charge(limit, 22, at(500)), Span(0));
        assert_eq!(one.charge(limit, 200, at(500)), Span::seconds(100));
        for (id, amount) in one.take_unreported() {
            other.add_remote(id, amount, at(500));
        }

        for mut meter in [one, other] {
            meter.expire(at(560));
            assert_eq!(meter.delay(limit, at(560)), Span::seconds(40));
            assert_eq!(meter.delay(limit, at(600)), Span(0));
            meter.expire(at(611));
            assert!(meter.buckets.is_empty());
        }
    }

    #[test]
    fn endless_client_ids_neither_grow_the_table_nor_escape_the_quota() {
        let (mut meter, now) = (Meter::default(), Ticks(0));
        let delays = (0..BUCKETS_MAX as u64 + 20).map(|id| {
            let bucket = BucketId(100 + id);
            meter.charge(Limit { bucket, ..LIMIT }, 1_000, now)
        });

        assert_eq!(delays.max(), Some(Span::seconds(10)));
        assert_eq!(meter.buckets.len(), BUCKETS_MAX + 1);
        meter.expire(now + Span::seconds(11));
        assert!(meter.buckets.is_empty());
    }
}
